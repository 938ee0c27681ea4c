//! What a run does through the command line, as a user would: its own jobs, and the scripts of steps.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use perennial_types::{JobId, Location};
use serde_json::Value;

use super::Play;
use crate::backend::Backend;
use crate::evidence::{SINK, SINK_EXPECTED, Stop, What};
use crate::parts;
use crate::scenario::Fault;
use crate::shell::Program;
use crate::user_options::configures_cluster;

/// Time to cancel a job when a run ends early.
const CANCEL_LIMIT: Duration = Duration::from_secs(60);

/// The object that `-o json` has printed among warnings.
pub(super) fn json_in(printed: &str) -> Option<Value> {
    serde_json::Deserializer::from_str(printed.get(printed.find("{\n")?..)?).into_iter().next()?.ok()
}

impl Play<'_> {
    /// A program that finds this cluster and today's `perennial`.
    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        let path = std::env::var_os("PATH").unwrap_or_default();
        let path = std::env::join_paths([self.scratch.join("bin")].into_iter().chain(std::env::split_paths(&path)));
        command.env("PATH", path.unwrap_or_default()).env("PERENNIAL_ENDPOINTS", self.backend.endpoints().join(","));
        // A test job that claims a savepoint from the user's configuration would delete it.
        command.env("PERENNIAL__EXECUTION__STATE_RECOVERY__PATH", "");
        command
    }

    /// `perennial` with the user's flags. They may have the certificates for a cluster that already runs.
    pub(super) fn perennial(&self) -> Command {
        let (mut command, global) = (self.command(self.scratch.join("bin/perennial")), self.plan.global);
        if configures_cluster(self.plan.options) {
            // The user's file may name the certificates and checkpoint directory of another cluster.
            command.env("PERENNIAL_CONFIG", "/dev/null").env_remove("PERENNIAL_CONF_DIR");
            let of_client = self.plan.user_options.iter().filter(|(key, _)| key.starts_with("client."));
            command.args(of_client.flat_map(|(key, value)| ["-D".to_owned(), format!("{key}={value}")]));
            return command;
        }
        command.envs(global.config.iter().map(|file| ("PERENNIAL_CONFIG", file)));
        command.envs(global.config_dir.iter().map(|directory| ("PERENNIAL_CONF_DIR", directory)));
        command.args(global.options.iter().flat_map(|option| ["-D", option]));
        command
    }

    /// Runs a program while faults go on. The inner result has what the program has printed.
    pub(super) fn run(&mut self, command: &mut Command) -> Result<Result<String>, Stop> {
        let mut program = Program::start(command)?;
        loop {
            if let Some(said) = program.ended() {
                self.programs.extend(said.is_ok().then_some(program));
                return Ok(said);
            }
            self.tick()?;
        }
    }

    /// Runs a script of a step in the directory of the cluster.
    pub(super) fn script(&mut self, script: &str) -> Result<Result<String>, Stop> {
        self.script_in(self.scratch, script)
    }

    fn script_in(&mut self, directory: &Path, script: &str) -> Result<Result<String>, Stop> {
        self.run(&mut self.bash(directory, script)?)
    }

    pub(super) fn bash(&self, directory: &Path, script: &str) -> Result<Command> {
        let mut command = self.command("bash");
        command.args(["-e", "-o", "pipefail", "-c", script]).current_dir(directory).env("DIR", self.scratch);
        let jobs = [("JOB", self.journal.now().job), ("FILES_JOB", self.files)];
        command.envs(jobs.into_iter().filter_map(|(name, job)| Some((name, job?.to_string()))));
        command.envs(self.plan.options.released.iter().map(|binary| ("RELEASED", binary)));
        for (name, nodes) in &self.variables {
            let mut values = BTreeMap::<&str, Vec<String>>::new();
            for node in nodes {
                values.entry("").or_default().push(node.name.clone());
                if let Backend::Compose(compose) = &self.backend {
                    values.entry("_rest").or_default().extend(compose.endpoint_of(node));
                }
                let Backend::Processes(processes) = &self.backend else { continue };
                values.entry("_pid").or_default().extend(processes.pids(node)?.iter().map(u32::to_string));
                for (suffix, address) in
                    ["_rest", "_rpc"].into_iter().zip(processes.addresses(node).into_iter().flatten())
                {
                    values.entry(suffix).or_default().push(address);
                }
            }
            command.envs(values.into_iter().map(|(suffix, values)| (format!("{name}{suffix}"), values.join(" "))));
        }
        if let Backend::Processes(processes) = &self.backend {
            command.env("PEERS", processes.cluster.peers());
        } else if let (Backend::Compose(compose), Some(file)) = (&self.backend, &self.plan.options.compose) {
            // The inherited values may name the original of a temporary copy.
            command.env("COMPOSE_PROJECT_NAME", compose.project_name());
            command.env("COMPOSE_FILE", compose.temporary_file().as_ref().unwrap_or(file));
        }
        Ok(command)
    }

    pub(super) fn must_succeed(&mut self, script: &str) -> Result<(), Stop> {
        let first = script.lines().next().unwrap_or_default();
        self.script(script)?.map(drop).map_err(|said| Stop::Failed(format!("`{first}` failed: {said:#}")))
    }

    /// Lines of an earlier run would count as duplicates. A script that fails has found no sink yet.
    pub(super) fn expect_empty_sink(&mut self) -> Result<(), Stop> {
        let Some(script) = &self.plan.options.committed else { return Ok(()) };
        _ = self.print_into(SINK, Path::new("."), script)?;
        match fs::metadata(self.scratch.join(SINK)) {
            Ok(printed) if printed.len() > 0 => Err(Stop::Inconclusive(
                "the script given with --committed prints lines before the job has run; empty your sink".to_owned(),
            )),
            _ => Ok(()),
        }
    }

    /// Runs a script whose standard output goes to a file in the directory of the cluster.
    fn print_into(&mut self, name: &str, directory: &Path, script: &str) -> Result<Result<String>, Stop> {
        self.script_in(directory, &format!("exec >\"$DIR/{name}\"\n{script}"))
    }

    /// Stores what the scripts for another sink print. Those of the command line run where the user is.
    pub(super) fn collect_sink(&mut self) -> Result<(), Stop> {
        let (options, sink) = (self.plan.options, &self.plan.scenario.file.sink);
        let (directory, committed, expected) = match (&options.committed, sink) {
            (Some(committed), _) => (Path::new("."), committed, &options.expected),
            // A SQL job writes to temporary tables, which the scenario's scripts cannot read.
            (None, Some(sink)) if self.plan.job.sql().is_none() => (self.scratch, &sink.committed, &sink.expected),
            (None, _) => return Ok(()),
        };
        // The committed lines come last: without the expected ones they would be judged by the default.
        for (script, name) in expected.iter().map(|script| (script, SINK_EXPECTED)).chain([(committed, SINK)]) {
            self.print_into(name, directory, script)?.with_context(|| {
                format!(
                    "the script that prints the contents \
                for {name} failed"
                )
            })?;
            fs::copy(self.scratch.join(name), self.plan.directory.join(name))
                .context("cannot write the recorded test data")?;
        }
        Ok(())
    }

    fn run_detached(
        &mut self,
        artifact: &Path,
        name: &str,
        savepoint: Option<&str>,
        args: Vec<String>,
    ) -> Result<JobId, Stop> {
        let mut command = self.perennial();
        command.args(["run", "-d", "-c", name, "-p", &self.load.parallelism.to_string()]);
        let options = self.load.job_options();
        command.args(options.iter().flat_map(|(key, value)| ["-D".to_owned(), format!("{key}={value}")]));
        command.args(savepoint.into_iter().flat_map(|path| ["-s", path])).arg(artifact).arg("--").args(args);
        let said = match self.run(&mut command)? {
            Err(said) if savepoint.is_some() => {
                return Err(Stop::Failed(format!("cannot restore the savepoint: {said:#}")));
            }
            said => said.context("cannot submit the job")?,
        };
        let job = said.split_once("JobID ").and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
        Ok(job.with_context(|| format!("the output of the job submission has no JobID: {said}"))?)
    }

    /// Submits the job that is verified.
    pub(super) fn submit(&mut self, savepoint: Option<&str>) -> Result<(), Stop> {
        if self.plan.scenario.faults().any(|fault| matches!(fault, Fault::Deploy(_))) {
            return self.create_deployment(savepoint);
        }
        let job = self.plan.job;
        let id =
            self.run_detached(&job.artifact, job.name(&self.load), savepoint, job.arguments(&self.load, &self.store))?;
        let mut now = self.journal.now();
        (now.job, now.seen) = (Some(id), None);
        Ok(())
    }

    /// The artifact is the binary of the cluster. So in an upgrade the job is one that an earlier release has compiled.
    pub(super) fn submit_files(&mut self) -> Result<(), Stop> {
        let Some(files) = self.load.files else { return Ok(()) };
        let (name, args) = parts::job(files, &self.scratch.join("files"));
        let artifact = match &self.backend {
            Backend::Processes(processes) => processes.cluster.binary().to_owned(),
            _ => std::env::current_exe().context("cannot determine the path of the running executable")?,
        };
        self.files = Some(self.run_detached(&artifact, name, None, args)?);
        Ok(())
    }

    /// Records the length of the input, without which files that lack their end would look complete.
    pub(super) fn stop_files(&mut self, job: JobId) -> Result<(), Stop> {
        let mut savepoint = self.stop_with_savepoint(job)?;
        if !matches!(self.backend, Backend::Processes(_)) {
            // The savepoint directory of a user's compose file is inside its containers.
            if !Location::new(&savepoint).is_cluster() {
                return Ok(());
            }
            let copy = self.scratch.join("files-savepoint").display().to_string();
            self.run(self.perennial().args(["savepoint", "get", &savepoint, &copy]))?
                .context("cannot copy the savepoint")?;
            savepoint = copy;
        }
        self.journal.record(What::FilesInput(parts::records_at(&savepoint)?));
        Ok(())
    }

    /// Gives the place of the savepoint.
    pub(super) fn stop_with_savepoint(&mut self, job: JobId) -> Result<String, Stop> {
        let mut command = self.perennial();
        command.args(["stop", "-o", "json", &job.to_string()]);
        if matches!(self.backend, Backend::Processes(_)) {
            command.arg("-p").arg(self.scratch.join("stopped"));
        }
        let said =
            self.run(&mut command)?.map_err(|said| Stop::Failed(format!("`perennial stop` failed: {said:#}")))?;
        let told = json_in(&said);
        let location = told.as_ref().and_then(|told| told.get("location")?.as_str());
        Ok(location.with_context(|| format!("the command's output has no savepoint location: {said}"))?.to_owned())
    }

    pub(super) fn resubmit(&mut self, parallelism: u32) -> Result<(), Stop> {
        let job = self.journal.now().job.context("cannot resubmit the test job, because it has not been submitted")?;
        let savepoint = self.stop_with_savepoint(job)?;
        self.load.parallelism = parallelism;
        self.submit(Some(&savepoint))
    }

    /// Cancels what the run has submitted and has not seen end.
    pub(super) fn cancel_own_jobs(&mut self) {
        let now = self.journal.now();
        let has_ended = now.seen.as_ref().is_some_and(|seen| seen.status.is_globally_terminal());
        let jobs = [now.job.filter(|_| !has_ended && now.deployment.is_none()), now.waiting];
        let delete = now.deployment.as_ref().map(|name| format!("deployment delete {name}"));
        drop(now);
        let run = |words: &str| Program::start(self.perennial().args(words.split(' ')))?.wait(CANCEL_LIMIT, || false);
        // Older clusters refuse `--delete-state`.
        let delete = delete.filter(|words| run(&format!("{words} --delete-state")).is_err());
        for words in delete.into_iter().chain(jobs.into_iter().flatten().map(|job| format!("cancel {job}"))) {
            if let Err(error) = run(&words) {
                eprintln!("cleanup failed; run this yourself: perennial {words}\n{error:#}");
            }
        }
    }
}
