//! The compose file of a temporary project.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::container::{Role, rest_port, role, settings};
use super::docker::{compose, output};
use crate::scenario::Setup;

/// The directory whose files arm crash points.
pub(super) const POINTS: &str = "crash-points";

/// Subdirectories of the run's directory that JobManagers and TaskManagers see under the same path.
pub(super) const SHARED: [&str; 3] = [POINTS, "files", "savepoints"];

/// A file as `docker compose config` prints it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct File {
    pub(super) services: BTreeMap<String, Service>,
    pub(super) volumes: Map<String, Value>,
    pub(super) networks: Map<String, Value>,
    secrets: Map<String, Value>,
    configs: Map<String, Value>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Service {
    pub(super) environment: Map<String, Value>,
    pub(super) volumes: Vec<Value>,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub(super) networks: Map<String, Value>,
    #[serde(flatten)]
    pub(super) other: Map<String, Value>,
}

pub(super) fn image() -> String {
    std::env::var("PERENNIAL_IMAGE").ok().filter(|it| !it.is_empty()).unwrap_or_else(|| "perennial:latest".to_owned())
}

impl File {
    /// The cluster that a scenario describes.
    pub(super) fn generate(setup: &Setup, project: &str, directory: &Path) -> Result<Self> {
        let peers: Vec<String> = (1..=setup.jobmanagers).map(|it| format!("jm-{it}=jm-{it}:6123")).collect();
        let mut common = format!("jobmanager.raft.peers: {}\n", peers.join(","));
        for (key, value) in setup.process_options() {
            common += &format!("{key}: {}\n", value.replace("$DIR", &directory.to_string_lossy()));
        }
        let mut file = Self::default();
        for (command, prefix, count) in
            [("jobmanager", "jm", setup.jobmanagers), ("taskmanager", "tm", setup.taskmanagers)]
        {
            for name in (1..=count).map(|number| format!("{prefix}-{number}")) {
                let address = if prefix == "jm" { format!("jobmanager.rpc.address: {name}\n") } else { String::new() };
                let service = json!({
                    "image": image(),
                    "container_name": format!("{project}-{name}"),
                    "command": command,
                    "environment": {"FLINK_PROPERTIES": format!("{address}{command}.resource-id: {name}\n{common}")},
                    "volumes": ["/data"],
                });
                file.services.insert(name, serde_json::from_value(service)?);
            }
        }
        Ok(file)
    }

    /// Compose resolves variables, relative paths and includes.
    pub(super) fn read(path: &Path) -> Result<Self> {
        let text = output(compose()?.arg("-f").arg(path).arg("config"));
        text.and_then(|text| Self::parse(&text)).with_context(|| format!("cannot read {}", path.display()))
    }

    pub(super) fn parse(text: &str) -> Result<Self> {
        // By way of `Value`, because the YAML parser is large, and is compiled again for each type.
        Ok(serde_json::from_value(serde_saphyr::from_str(text).map_err(|error| anyhow!("{error}"))?)?)
    }

    pub(super) fn count(&self, role: Role) -> usize {
        self.services.values().filter(|service| service.role() == Some(role)).count()
    }

    /// Publishes the JobManagers on these ports, and enables crash points.
    pub(super) fn instrument(&mut self, directory: &Path, mut ports: Vec<u16>) -> Result<()> {
        ensure!(self.count(Role::JobManager) > 0, "no service has the command `jobmanager` in the Compose file");
        ensure!(self.count(Role::TaskManager) > 0, "no service has the command `taskmanager` in the Compose file");
        let path = |name| directory.join(name).to_string_lossy().replace('$', "$$");
        for service in self.services.values_mut().filter(|service| service.role().is_some()) {
            // The relay needs loose reverse path filtering.
            service.other.entry("sysctls").or_insert(json!(["net.ipv4.conf.all.rp_filter=2"]));
            service.volumes.extend(SHARED.map(|name| json!(format!("{0}:{0}:z", path(name)))));
            if service.role() == Some(Role::JobManager) {
                let inside = rest_port(&service.settings());
                let outside = ports.pop().context("there is no free host port for a JobManager's REST endpoint")?;
                service.other.insert("ports".to_owned(), json!([format!("127.0.0.1:{outside}:{inside}")]));
                // A crash point aborts the process, and a core dump would delay its end.
                service.other.entry("ulimits").or_insert(json!({"core": 0}));
                service.environment.insert("PERENNIAL_CRASH_POINTS".to_owned(), path(POINTS).into());
            }
        }
        Ok(())
    }
}

impl Service {
    pub(super) fn get(&self, key: &str) -> &Value {
        self.other.get(key).unwrap_or(&Value::Null)
    }

    pub(super) fn role(&self) -> Option<Role> {
        role(self.get("entrypoint"), self.get("command"))
    }

    pub(super) fn settings(&self) -> String {
        settings(&json!([self.environment, self.get("command")]))
    }
}
