//! Finds the containers of a project, with their roles and addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::docker::{TIMEOUT, docker};
use crate::backend::{Act, Kind, word};
use crate::journal::Registration;
use crate::shell::Program;

const LABEL: &str = "com.docker.compose";

const DEFAULT_REST_PORT: u16 = 8081;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    JobManager,
    TaskManager,
}

/// The output of `docker inspect`.
#[derive(Debug, Deserialize)]
pub(super) struct Container {
    #[serde(rename = "Id")]
    pub(super) id: String,
    #[serde(flatten)]
    details: Value,
}

/// The containers of a project, including stopped ones.
pub(super) fn of_project(name: &str) -> Result<Vec<Container>> {
    list(&["--all", "--filter", &format!("label={LABEL}.project={name}")])
}

/// The running containers that were started from a file. `COMPOSE_PROJECT_NAME` chooses among projects.
pub(super) fn running_from(file: &Path) -> Result<Vec<Container>> {
    let project = std::env::var("COMPOSE_PROJECT_NAME").ok().filter(|name| !name.is_empty());
    let filter = format!("label={LABEL}.project{}", project.map(|name| format!("={name}")).unwrap_or_default());
    let mut containers = list(&["--filter", &filter])?;
    containers.retain(|container| container.is_from(file));
    let projects = Vec::from_iter(containers.iter().map(|it| it.label("project")).collect::<BTreeSet<_>>());
    ensure!(
        projects.len() <= 1,
        "{} is used by several running Compose projects ({}); choose one with COMPOSE_PROJECT_NAME",
        file.display(),
        projects.join(", ")
    );
    Ok(containers)
}

fn list(options: &[&str]) -> Result<Vec<Container>> {
    let ids = docker(["ps", "--quiet", "--filter", &format!("label={LABEL}.oneoff=False")].iter().chain(options))?;
    if ids.is_empty() { Ok(Vec::new()) } else { inspect(&ids) }
}

fn inspect(ids: &str) -> Result<Vec<Container>> {
    let json = docker(["container", "inspect"].into_iter().chain(ids.lines()))?;
    let mut containers: Vec<Container> =
        serde_json::from_str(&json).context("cannot parse the output of `docker inspect`")?;
    containers.sort_by(|one, other| one.text("/Name").cmp(other.text("/Name")));
    Ok(containers)
}

impl Container {
    pub(super) fn inspect_again(&self) -> Result<Self> {
        inspect(&self.id)?.pop().context("a container of the cluster no longer exists")
    }

    fn field(&self, pointer: &str) -> &Value {
        self.details.pointer(pointer).unwrap_or(&Value::Null)
    }

    fn text(&self, pointer: &str) -> &str {
        self.field(pointer).as_str().unwrap_or_default()
    }

    /// One of Compose's labels.
    pub(super) fn label(&self, name: &str) -> &str {
        self.text(&format!("/Config/Labels/{LABEL}.{name}"))
    }

    pub(super) fn image(&self) -> &str {
        self.text("/Image")
    }

    pub(super) fn image_name(&self) -> &str {
        self.text("/Config/Image")
    }

    pub(super) fn is_running(&self) -> bool {
        self.field("/State/Running") == true
    }

    fn is_from(&self, file: &Path) -> bool {
        let directory = Path::new(self.label("project.working_dir"));
        self.label("project.config_files").split(',').map(Path::new).any(|path| {
            // docker-compose 1.29 records the path as it was typed.
            let path = if path.is_absolute() { path.as_os_str() } else { path.file_name().unwrap_or_default() };
            directory.join(path).canonicalize().is_ok_and(|path| path == file)
        })
    }

    pub(super) fn role(&self) -> Option<Role> {
        role(self.field("/Config/Entrypoint"), self.field("/Config/Cmd"))
    }

    fn networks(&self) -> impl Iterator<Item = &Value> {
        self.field("/NetworkSettings/Networks").as_object().into_iter().flat_map(|networks| networks.values())
    }

    pub(super) fn ips(&self) -> Vec<Ipv4Addr> {
        self.networks().filter_map(|network| network.get("IPAddress")?.as_str()?.parse().ok()).collect()
    }

    pub(super) fn has_ipv6(&self) -> bool {
        self.networks().any(|network| network.get("GlobalIPv6Address").is_some_and(|address| address != ""))
    }

    pub(super) fn volumes(&self) -> impl Iterator<Item = &str> {
        self.field("/Mounts").as_array().into_iter().flatten().filter_map(|mount| mount.get("Name")?.as_str())
    }

    /// A JobManager's REST address. A fixed published port is preferred, because it survives a restart.
    pub(super) fn endpoint(&self) -> Option<String> {
        self.role().filter(|role| *role == Role::JobManager)?;
        let port = rest_port(&settings(self.field("/Config")));
        let binding = |key| self.text(&format!("/HostConfig/PortBindings/{port}~1tcp/0/{key}"));
        let address = match binding("HostPort").parse() {
            Ok(published @ 1..) => {
                let ip = binding("HostIp").parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified());
                SocketAddr::new(ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), published)
            }
            _ => SocketAddr::new((*self.ips().first()?).into(), port),
        };
        Some(address.to_string())
    }

    /// The TaskManager in this container. A dead one may still be registered with the same address.
    pub(super) fn name_among<'a>(&self, registered: &'a BTreeMap<String, Registration>) -> Option<&'a String> {
        let own = [self.text("/Config/Hostname"), self.label("service"), self.text("/Name").trim_start_matches('/')];
        let aliases: Vec<&str> = self.networks().filter_map(|network| network.get("Aliases")).flat_map(words).collect();
        let is_own = |host: &str| {
            own.contains(&host) || aliases.contains(&host) || host.parse().is_ok_and(|ip| self.ips().contains(&ip))
        };
        let by_address = registered.iter().filter(|(_, it)| is_own(&it.host)).min_by_key(|(_, it)| it.heartbeat_age);
        registered.keys().find(|name| own.contains(&name.as_str())).or(by_address.map(|(name, _)| name))
    }

    /// The pids, inside the container, of the executors or else of the TaskManager.
    pub(super) fn pids(&self, kind: Kind) -> Result<Vec<String>> {
        ensure!(
            self.text("/HostConfig/PidMode").is_empty(),
            "cannot identify the container's processes, because the container shares its PID namespace"
        );
        let table = docker(["exec", &self.id, "ps", "-A", "-o", "pid,args"])?;
        let pid = |line: &str| match (kind, &line.split_whitespace().collect::<Vec<_>>()[..]) {
            (Kind::Executor, [pid, args @ ..]) => args.contains(&"--spec").then(|| (*pid).to_owned()),
            (_, [pid, program, "taskmanager", ..]) => program.ends_with("perennial").then(|| (*pid).to_owned()),
            _ => None,
        };
        Ok(table.lines().filter_map(pid).collect())
    }

    /// The arguments of `docker` for an act. `None` if there is no process left to resume.
    pub(super) fn command(&self, act: Act, kind: Kind) -> Result<Option<Vec<String>>> {
        let signal = match (act, kind) {
            (Act::Kill, Kind::Executor) => "-KILL",
            (Act::Stop, Kind::Executor) => "-TERM",
            (Act::Pause, Kind::Executor | Kind::TaskManager) => "-STOP",
            (Act::Resume, Kind::Executor | Kind::TaskManager) => "-CONT",
            (Act::Resume, _) => return Ok(Some(vec!["unpause".to_owned(), self.id.clone()])),
            _ => return Ok(Some(vec![word(act), self.id.clone()])),
        };
        let pids = self.pids(kind)?;
        ensure!(
            !pids.is_empty() || act == Act::Resume,
            "no {} process runs in the container {}",
            word(kind),
            self.label("service")
        );
        // An executor may have exited since it was listed.
        let script =
            format!("for pid in {}; do kill {signal} $pid || [ ! -e /proc/$pid ] || exit; done", pids.join(" "));
        Ok((!pids.is_empty()).then(|| ["exec", &self.id, "sh", "-c", &script].map(str::to_owned).to_vec()))
    }

    /// The last lines of both output streams: a number of them, or `all`.
    pub(super) fn log(&self, lines: &str) -> Result<String> {
        Program::start(Command::new("docker").args(["logs", "--tail", lines, &self.id]))?.wait(TIMEOUT, || false)
    }

    pub(super) fn end_of_log(&self) -> String {
        self.log("3").unwrap_or_default()
    }
}

/// The words of a value, in any of Compose's notations.
pub(super) fn words(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => text
            .split(|letter: char| letter.is_whitespace() || "=:;'\"".contains(letter))
            .filter(|it| !it.is_empty())
            .collect(),
        Value::Array(items) => items.iter().flat_map(words).collect(),
        Value::Object(entries) => {
            entries.iter().flat_map(|(key, it)| [vec![key.as_str()], words(it)].concat()).collect()
        }
        _ => Vec::new(),
    }
}

/// `jobmanager` is also a common host name, so it counts only as a subcommand.
pub(super) fn role(entrypoint: &Value, command: &Value) -> Option<Role> {
    let all = [words(entrypoint), vec!["docker-entrypoint.sh"], words(command)].concat();
    let names: Vec<&str> = all.iter().filter_map(|word| word.rsplit('/').next()).collect();
    names.windows(2).find_map(|pair| match pair {
        ["perennial" | "docker-entrypoint.sh", "jobmanager"] | ["jobmanager.sh", _] => Some(Role::JobManager),
        ["perennial" | "docker-entrypoint.sh", "taskmanager"] | ["taskmanager.sh", _] => Some(Role::TaskManager),
        _ => None,
    })
}

/// An environment and a command as text, for [`option`].
pub(super) fn settings(value: &Value) -> String {
    let lines: Vec<String> = match value {
        Value::String(text) => text.lines().filter(|it| !it.trim_start().starts_with('#')).map(str::to_owned).collect(),
        Value::Array(items) => items.iter().map(settings).collect(),
        Value::Object(entries) => entries.iter().map(|(key, it)| format!("{key}={}", settings(it))).collect(),
        other => vec![other.to_string()],
    };
    lines.join("\n")
}

/// The value of an option that is set by its full key, or by its variable.
pub(super) fn option<'a>(settings: &'a str, key: &str) -> Option<&'a str> {
    let variable = format!("PERENNIAL__{}", key.replace('.', "__").replace('-', "_").to_uppercase());
    // A longer key may start with this one.
    let after = |name: &str| {
        settings.rmatch_indices(name).find_map(|(at, _)| settings.get(at + name.len()..)?.strip_prefix([':', '=']))
    };
    after(&variable)
        .or_else(|| after(key))?
        .lines()
        .next()?
        .split([' ', '"', '\'', '[', ']'])
        .find(|word| !word.is_empty())
}

pub(super) fn rest_port(settings: &str) -> u16 {
    let port = ["rest.bind-port", "rest.port"].iter().find_map(|key| option(settings, key)?.parse().ok());
    port.unwrap_or(DEFAULT_REST_PORT)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    fn container(binding: &Value) -> Container {
        let details = json!({
            "Config": {"Cmd": ["jobmanager"], "Env": ["FLINK_PROPERTIES=\nrest.port: 9000"], "Hostname": "abc"},
            "HostConfig": {"PortBindings": {"9000/tcp": [binding]}},
            "NetworkSettings": {"Networks": {"default": {"IPAddress": "192.0.2.5"}}},
        });
        Container { id: "abc".into(), details }
    }

    #[test]
    fn the_role_follows_from_the_command() {
        for (command, expect) in [
            (json!("jobmanager -Dx=y"), Some(Role::JobManager)),
            (json!(["/opt/flink/bin/jobmanager.sh", "start-foreground"]), Some(Role::JobManager)),
            (json!("sh -c 'wait-for jobmanager; /docker-entrypoint.sh taskmanager'"), Some(Role::TaskManager)),
            (json!("flink run -m jobmanager:8081 /job"), None),
            (Value::Null, None),
        ] {
            assert_eq!(role(&Value::Null, &command), expect, "{command}");
        }
    }

    #[test]
    fn only_a_fixed_published_port_is_used() {
        for (binding, expect) in [
            (json!({"HostIp": "0.0.0.0", "HostPort": "81"}), "127.0.0.1:81"),
            (json!({"HostIp": "::1", "HostPort": "81"}), "[::1]:81"),
            (json!({"HostIp": "127.0.0.1", "HostPort": ""}), "192.0.2.5:9000"),
            (Value::Null, "192.0.2.5:9000"),
        ] {
            assert_eq!(container(&binding).endpoint().unwrap(), expect);
        }
    }

    #[test]
    fn a_taskmanager_is_found_by_its_name_or_else_by_its_address() {
        let entry = |(name, host, age): (&str, &str, u64)| {
            (name.to_owned(), Registration { pid: 7, host: host.to_owned(), heartbeat_age: Duration::from_secs(age) })
        };
        let mut all = [("dead", "192.0.2.5", 4), ("live", "192.0.2.5", 1), ("other", "192.0.2.6", 0)].map(entry).into();
        assert_eq!(container(&Value::Null).name_among(&all).unwrap(), "live");
        all.extend([entry(("abc", "192.0.2.7", 9))]);
        assert_eq!(container(&Value::Null).name_among(&all).unwrap(), "abc");
    }
}
