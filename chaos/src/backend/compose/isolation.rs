//! Separates the copy of a user's compose file from the project that the user has started from it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::container::{Role, option, words};
use super::file::{File, Service};

impl File {
    /// The copy shares no name, port, network or writable data with the original.
    pub(super) fn isolate(mut self) -> Result<Self> {
        self.keep_cluster();
        // `name`, `external` and `driver_opts` can all point to what the user's project uses.
        for definition in self.volumes.values_mut().chain(self.networks.values_mut()) {
            let is_internal = definition.get("internal").is_some_and(|it| it == true);
            *definition = if is_internal { json!({"internal": true}) } else { json!({}) };
        }
        let hosts: BTreeSet<String> =
            self.services.iter().flat_map(|(name, service)| service.host_names(name)).collect();
        let mut replaced = BTreeMap::new();
        for (name, service) in &mut self.services {
            let isolated = service.check(&hosts).and_then(|()| service.isolate(&mut replaced));
            isolated.with_context(|| {
                format!(
                    "cannot start a copy of the service {name} in isolation from the \
                original Compose project"
                )
            })?;
        }
        self.volumes.extend(replaced.into_values().map(|volume| (volume, json!({}))));
        Ok(self)
    }

    /// Keeps JobManagers, TaskManagers and their dependencies. Another service might submit a production job.
    fn keep_cluster(&mut self) {
        let mut all = std::mem::take(&mut self.services);
        let mut wanted: Vec<String> =
            all.iter().filter(|(_, it)| it.role().is_some()).map(|(name, _)| name.clone()).collect();
        while let Some(name) = wanted.pop() {
            let Some(service) = all.remove(&name) else { continue };
            let keys = ["depends_on", "links", "volumes_from", "network_mode"];
            wanted.extend(keys.iter().flat_map(|key| words(service.get(key))).map(str::to_owned));
            self.services.insert(name, service);
        }
    }

    /// Why an isolated file may still have effects outside its project.
    pub(super) fn risks(&self) -> Vec<String> {
        self.services.iter().filter_map(|(name, service)| Some(format!("{name} {}", service.risk()?))).collect()
    }
}

impl Service {
    fn host_names(&self, name: &str) -> Vec<String> {
        let aliases = self.networks.values().filter_map(|network| network.get("aliases"));
        let others = aliases.chain([self.get("container_name"), self.get("hostname")]).flat_map(words);
        others.chain([name]).map(str::to_owned).collect()
    }

    /// The hosts of the JobManagers that it connects to.
    fn peers(&self) -> Vec<String> {
        let settings = self.settings();
        let single = option(&settings, "jobmanager.rpc.address").or(option(&settings, "JOB_MANAGER_RPC_ADDRESS"));
        let list =
            option(&settings, "jobmanager.raft.peers").or(single.filter(|_| self.role() == Some(Role::TaskManager)));
        let hosts = list
            .into_iter()
            .flat_map(|list| list.split([',', ';']))
            .filter_map(|peer| peer.rsplit('=').next()?.split(':').next());
        hosts.filter(|host| !host.is_empty()).map(str::to_owned).collect()
    }

    fn risk(&self) -> Option<&'static str> {
        let has_mounts = self.volumes.iter().any(|mount| bind(mount).is_some())
            || ["configs", "secrets"].iter().any(|key| self.other.contains_key(*key));
        let risks = [
            (self.role().is_none(), "is neither a JobManager nor a TaskManager"),
            (self.settings().contains("://"), "has a URL in its settings, which may refer to an external server"),
            (has_mounts, "mounts files, which may refer to external servers"),
            (
                self.role() == Some(Role::TaskManager) && self.peers().is_empty(),
                "has no JobManager address in the Compose file, so it may register with a JobManager outside the test",
            ),
        ];
        risks.into_iter().find_map(|(applies, risk)| applies.then_some(risk))
    }

    /// Fails if the service cannot be isolated. `hosts` are the names of all services.
    fn check(&self, hosts: &BTreeSet<String>) -> Result<()> {
        for key in ["network_mode", "pid", "ipc"] {
            let mode = self.get(key).as_str().unwrap_or("none");
            let is_own = ["none", "private", "shareable"].contains(&mode) || mode.starts_with("service:");
            ensure!(is_own, "its setting `{key}: {mode}` is shared with other projects");
        }
        ensure!(
            !words(self.get("volumes_from")).contains(&"container"),
            "`volumes_from` names a container, whose volumes a test copy of the project would share"
        );
        ensure!(
            words(self.get("devices")).is_empty(),
            "the host devices in its setting `devices` are shared with \
            other projects"
        );
        let restores = ["restore-from", "RESTORE_FROM"].iter().any(|key| self.settings().contains(key));
        ensure!(
            !restores,
            "a test copy of the project would run the jobs of the backup in `jobmanager.backup.restore-from`"
        );
        if let Some(peer) = self.peers().iter().find(|peer| !hosts.contains(*peer)) {
            bail!("the JobManager at {peer} is not a service in the Compose file");
        }
        Ok(())
    }

    /// `replaced` has the volume that stands in for each directory of the host.
    fn isolate(&mut self, replaced: &mut BTreeMap<String, String>) -> Result<()> {
        // Reverse proxies route by labels, and a pull would move the tag of the user's image.
        self.other
            .retain(|key, _| !["ports", "labels", "label_file", "pull_policy", "restart"].contains(&key.as_str()));
        if let Some(Value::Object(deploy)) = self.other.get_mut("deploy") {
            deploy.remove("restart_policy");
        }
        // The copy must neither prune the original's backups nor resize its pool of TaskManagers.
        for (key, variable, disabled) in [
            ("jobmanager.backup.dir", "PERENNIAL__JOBMANAGER__BACKUP__INTERVAL", "0 s"),
            ("resourcemanager.provider.command", "PERENNIAL__RESOURCEMANAGER__PROVIDER__COMMAND", ""),
        ] {
            // An older image refuses a variable that it does not know.
            if option(&self.settings(), key).is_some() {
                self.environment.insert(variable.to_owned(), disabled.into());
            }
        }
        if self.networks.is_empty() && self.get("network_mode").is_null() {
            self.networks.insert("default".to_owned(), Value::Null);
        }
        // Other services may use the container's name as a host name.
        let name = self.other.remove("container_name");
        for network in self.networks.values_mut() {
            let aliases = network.get("aliases").and_then(Value::as_array).into_iter().flatten();
            let aliases: Vec<&Value> = aliases.filter(|alias| Some(*alias) != name.as_ref()).chain(&name).collect();
            *network = json!({"aliases": aliases});
        }
        for mount in &mut self.volumes {
            let Some(Bind { source, target, is_read_only }) = bind(mount) else { continue };
            let found = Path::new(source).metadata().ok();
            ensure!(
                found.as_ref().is_none_or(|it| it.is_dir() || it.is_file()),
                "the mount source {source} is a \
                socket or a device, which cannot be copied"
            );
            *mount = if found.is_some_and(|it| is_read_only || it.is_file() || is_installation(target)) {
                json!({"type": "bind", "source": source, "target": target, "read_only": true})
            } else {
                let next = format!("host-directory-{}", replaced.len());
                json!({"type": "volume", "source": replaced.entry(source.to_owned()).or_insert(next), "target": target})
            };
        }
        Ok(())
    }
}

/// Whether a path in the image is for configuration or code.
fn is_installation(path: &str) -> bool {
    let below = ["/opt/flink", "/opt/perennial"].iter().find_map(|home| Path::new(path).strip_prefix(home).ok());
    below.is_some_and(|below| ["conf", "lib", "plugins", "usrlib"].iter().any(|name| below.starts_with(name)))
}

/// A mount of a path of the host.
struct Bind<'a> {
    source: &'a str,
    target: &'a str,
    is_read_only: bool,
}

fn bind(mount: &Value) -> Option<Bind<'_>> {
    let Some(short) = mount.as_str() else {
        mount.get("type").filter(|kind| *kind == "bind")?;
        let is_read_only = mount.get("read_only").is_some_and(|it| it == true);
        return Some(Bind {
            source: mount.get("source")?.as_str()?,
            target: mount.get("target")?.as_str()?,
            is_read_only,
        });
    };
    let (source, rest) = short.split_once(':')?;
    let (target, flags) = rest.split_once(':').unwrap_or((rest, ""));
    let is_read_only = flags.split(',').any(|flag| flag == "ro");
    source.starts_with(['/', '.', '~']).then_some(Bind { source, target, is_read_only })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(text: &str) -> Result<File> {
        File::parse(text).unwrap().isolate()
    }

    #[test]
    fn a_copy_shares_nothing_writable_with_the_original() {
        let text = "
name: production
volumes: {a: {external: true, name: production_a}, b: {driver_opts: {device: /production}}}
networks: {default: {name: production_default, internal: true}}
services:
  one:
    command: jobmanager
    container_name: first
    depends_on: {two: {condition: service_started}}
    labels: {route: production}
    ports: ['8081:8081']
    volumes: ['a:/a:rw', './src:/data:rw', './src:/in:ro,Z', './Cargo.toml:/file', './src:/opt/flink/conf']
  two:
    volumes: [{type: bind, source: ./src, target: /data}]
  submit: {command: flink run production, depends_on: [one]}";
        let copy = copy(text).unwrap();
        assert_eq!(copy.risks().len(), 2);
        let copy = json!(copy);
        assert!(["production", "8081", "container_name"].iter().all(|it| !copy.to_string().contains(it)), "{copy}");
        let data = json!({"type": "volume", "source": "host-directory-0", "target": "/data"});
        let kept = |source, target| json!({"type": "bind", "source": source, "target": target, "read_only": true});
        let mounts = json!([
            "a:/a:rw",
            data,
            kept("./src", "/in"),
            kept("./Cargo.toml", "/file"),
            kept("./src", "/opt/flink/conf")
        ]);
        assert_eq!(copy.pointer("/services/one/volumes"), Some(&mounts));
        assert_eq!(copy.pointer("/services/two/volumes/0"), Some(&data));
        assert_eq!(copy.pointer("/services/one/networks/default/aliases/0").unwrap(), "first");
        assert_eq!(copy.pointer("/networks/default/internal").unwrap(), true);
    }

    #[test]
    fn a_copy_takes_no_scheduled_backup_and_runs_no_provider() {
        let isolated = |environment: &str| {
            let copy = copy(&format!("services:\n  one:\n    command: jobmanager\n    environment: {{{environment}}}"));
            copy.unwrap().services.remove("one").unwrap().environment
        };
        let provider = "PERENNIAL__RESOURCEMANAGER__PROVIDER__COMMAND";
        assert_eq!(isolated(&format!("{provider}: resize, {provider}_TIMEOUT: 1min")).get(provider).unwrap(), "");
        let with_backups = isolated("FLINK_PROPERTIES: 'jobmanager.backup.dir: s3://backups'");
        assert_eq!(with_backups.get("PERENNIAL__JOBMANAGER__BACKUP__INTERVAL").unwrap(), "0 s");
        assert!(isolated("").is_empty());
    }

    #[test]
    fn what_cannot_be_isolated_is_refused() {
        let with = |setting| copy(&format!("services:\n  one:\n    command: taskmanager\n    {setting}"));
        let plain = with("environment: {FLINK_PROPERTIES: 'jobmanager.raft.peers: a=one:6123'}");
        assert!(plain.unwrap().risks().is_empty());
        for setting in [
            "network_mode: host",
            "pid: 'container:x'",
            "volumes_from: ['container:x:rw']",
            "devices: [/dev/null]",
            "volumes: ['/dev/null:/device:ro']",
            "environment: {PERENNIAL__JOBMANAGER__BACKUP__RESTORE_FROM: /backup}",
            "environment: {JOB_MANAGER_RPC_ADDRESS: elsewhere}",
            "environment: {FLINK_PROPERTIES: 'jobmanager.raft.peers: a=one:6123,b=elsewhere:6123'}",
        ] {
            assert!(with(setting).is_err(), "{setting}");
        }
    }
}
