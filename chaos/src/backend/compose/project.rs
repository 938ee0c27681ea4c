//! A temporary Compose project. Nothing else in this backend removes containers or volumes.

use std::fs::{self, OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use perennial_base::free_ports;
use perennial_types::JobId;

use super::container::{self, Container, Role};
use super::docker::{self, docker, output};
use super::file::{File, POINTS, SHARED};
use crate::console;
use crate::scenario::Setup;
use crate::shell::Program;

/// `up` may build the image from source.
const UP_TIMEOUT: Duration = Duration::from_secs(3600);

const FILE: &str = "docker-compose.yml";

/// Dropped, it removes the project and leaves its logs in the directory.
pub(super) struct Project {
    name: String,
    directory: PathBuf,
}

impl Project {
    /// Starts a copy of the user's file, or else the scenario's cluster.
    pub(super) fn up(source: Option<&Path>, setup: &Setup, directory: &Path) -> Result<Self> {
        let run = directory.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        // Runs with the same scenario and seed may share a Docker engine, and must not remove each other's containers.
        let name = format!("{run}-{:.8}", JobId::random().to_string());
        let mut file = match source {
            Some(source) => File::read(source)?.isolate()?,
            None => File::generate(setup, &name, directory)?,
        };
        file.instrument(directory, free_ports(file.count(Role::JobManager))?)?;
        // The file may contain secrets, and the shared directories are writable for whichever user a container runs as.
        fs::set_permissions(directory, Permissions::from_mode(0o700))?;
        for shared in SHARED.map(|name| directory.join(name)) {
            fs::create_dir(&shared)?;
            fs::set_permissions(shared, Permissions::from_mode(0o777))?;
        }
        fs::write(directory.join(FILE), serde_json::to_string_pretty(&file)?)?;
        let project = Self { name, directory: directory.to_owned() };
        // Building or pulling an image takes minutes, so Ctrl-C interrupts this part.
        if source.is_some() {
            let mut create = Program::start(project.compose()?.args(["up", "--no-start"]))?;
            create.wait(UP_TIMEOUT, console::is_interrupted).context("the containers cannot be created")?;
        }
        output(project.compose()?.args(["up", "--detach"])).context("the cluster does not start")?;
        if let Some(ended) = project.containers()?.iter().find(|it| it.role().is_some() && !it.is_running()) {
            bail!("{} has exited: {}", ended.label("service"), ended.end_of_log());
        }
        Ok(project)
    }

    fn compose(&self) -> Result<Command> {
        let mut command = docker::compose()?;
        command.args(["-f", FILE, "-p", &self.name]).current_dir(&self.directory);
        Ok(command)
    }

    pub(super) fn file(&self) -> PathBuf {
        self.directory.join(FILE)
    }

    pub(super) fn containers(&self) -> Result<Vec<Container>> {
        container::of_project(&self.name)
    }

    /// The JobManager that reaches this point for the n-th time aborts.
    pub(super) fn arm(&self, point: &str, nth: u64) -> Result<()> {
        ensure!(
            !point.contains('/'),
            "`{point}` is not a crash point (a named place in the code where a JobManager \
            can be made to crash)"
        );
        let draft = self.directory.join("crash-point.draft");
        fs::write(&draft, nth.to_string())?;
        fs::set_permissions(&draft, Permissions::from_mode(0o644))?;
        Ok(fs::rename(draft, self.directory.join(POINTS).join(point))?)
    }

    /// A JobManager removes the point's file before it aborts.
    pub(super) fn is_armed(&self, point: &str) -> bool {
        self.directory.join(POINTS).join(point).exists()
    }

    /// Removes a stopped container and the volumes that only it uses. Returns its replacement, which is not started.
    pub(super) fn recreate(&self, old: &Container) -> Result<Container> {
        self.save_log(old)?;
        docker(["rm", &old.id])?;
        let others = self.containers()?;
        let service = old.label("service");
        let (shared, own): (Vec<_>, Vec<_>) =
            old.volumes().partition(|name| others.iter().flat_map(Container::volumes).any(|it| it == *name));
        ensure!(
            shared.is_empty() || !own.is_empty(),
            "cannot wipe {service}: other containers use all its volumes, \
            so none can be deleted"
        );
        own.into_iter().try_for_each(|volume| docker(["volume", "rm", volume]).map(drop))?;
        output(self.compose()?.args(["up", "--no-start", "--no-deps", service]))?;
        let new = self.containers()?.into_iter().find(|it| it.label("service") == service);
        new.with_context(|| format!("Compose has not recreated {service}"))
    }

    fn save_log(&self, container: &Container) -> Result<()> {
        let name = match container.label("container-number") {
            "1" => format!("{}.log", container.label("service")),
            number => format!("{}-{number}.log", container.label("service")),
        };
        let mut file = OpenOptions::new().create(true).append(true).open(self.directory.join(name))?;
        // Some logging drivers cannot be read.
        Ok(writeln!(file, "{}", container.log("all").unwrap_or_else(|error| format!("{error:#}")))?)
    }

    fn remove(&self) -> Result<()> {
        let containers = self.containers().unwrap_or_default();
        let saved = containers.iter().try_for_each(|container| self.save_log(container));
        // Unlike `down`, this also removes paused containers. `down` reports what is left.
        _ = docker(["rm", "--force", "--volumes"].into_iter().chain(containers.iter().map(|it| it.id.as_str())));
        output(self.compose()?.args(["down", "--volumes", "--timeout", "0"]))?;
        for shared in SHARED.map(|name| self.directory.join(name)) {
            // Subdirectories belong to the containers' user.
            if fs::remove_dir_all(&shared).is_err()
                && let Some(member) = containers.iter().find(|container| container.role().is_some())
            {
                let mount = format!("--volume={}:/shared", shared.display());
                let run = ["run", "--rm", "--user=0", "--network=none", "--entrypoint=find", &mount, member.image()];
                docker(run.into_iter().chain([
                    "/shared",
                    "-mindepth",
                    "1",
                    "-type",
                    "d",
                    "-exec",
                    "chmod",
                    "777",
                    "{}",
                    "+",
                ]))?;
            }
        }
        // Compose names an image after the project if the service has `build` but no `image`.
        for image in containers.iter().map(Container::image_name).filter(|name| name.starts_with(&self.name)) {
            _ = docker(["image", "rm", "--no-prune", image]);
        }
        saved
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        if let Err(error) = self.remove() {
            eprintln!("cannot remove the Compose project {}: {error:#}", self.name);
        }
    }
}
