//! What operators copy from `deploy/`: it parses, refers to what is there, and the binary takes its options.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use perennial_tests::Process;
use serde_json::Value;

use crate::{LIMIT, binary, cluster};

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy")
}

/// Every document of a file.
fn documents(path: &Path) -> Result<Vec<Value>> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    serde_saphyr::from_multiple(&text).with_context(|| path.display().to_string())
}

fn text<'a>(value: &'a Value, pointer: &str) -> Result<&'a str> {
    value.pointer(pointer).and_then(Value::as_str).with_context(|| format!("no {pointer} in {value}"))
}

fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn map(value: &Value, pointer: &str) -> BTreeMap<String, Value> {
    let map = value.pointer(pointer).and_then(Value::as_object).cloned().unwrap_or_default();
    map.into_iter().collect()
}

/// The options in force in a process.
struct Options(BTreeMap<String, String>);

impl Options {
    /// With this environment and no configuration file. Nothing may be warned of.
    fn of(environment: &[(String, String)]) -> Result<Self> {
        let mut command = Command::new(binary());
        command.env_clear().envs(environment.iter().cloned()).current_dir("/").args(["config", "show", "-o", "json"]);
        let output = command.output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success() && stderr.is_empty(), "{environment:?}: {stderr}");
        let shown: Vec<Value> = serde_json::from_slice(&output.stdout)?;
        let shown =
            shown.iter().map(|option| Ok((text(option, "/key")?.to_owned(), text(option, "/value")?.to_owned())));
        Ok(Self(shown.collect::<Result<_>>()?))
    }

    fn get(&self, key: &str) -> Result<&str> {
        self.0.get(key).map(String::as_str).with_context(|| format!("no option {key}"))
    }
}

fn check_verb(arguments: &str) -> Result<()> {
    let verb = arguments.split_whitespace().next().unwrap_or_default();
    ensure!(["jobmanager", "taskmanager", "standalone-job"].contains(&verb), "`{verb}` is no verb of the image");
    Ok(())
}

/// The environment of a service, written as a list or as a map.
fn environment_of(service: &Value) -> Vec<(String, String)> {
    let listed = list(service, "/environment").iter().filter_map(|item| item.as_str()?.split_once('='));
    let mapped = map(service, "/environment");
    let mapped = mapped.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
    listed.chain(mapped).map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The services that are processes of the cluster. Those in a profile are clients, which `tests/compose` runs.
fn processes(file: &Value) -> BTreeMap<String, Value> {
    map(file, "/services").into_iter().filter(|(_, service)| service.get("profiles").is_none()).collect()
}

fn check_service(file: &Value, name: &str, service: &Value) -> Result<()> {
    check_verb(text(service, "/command")?)?;
    let options = Options::of(&environment_of(service))?;
    for port in list(service, "/ports") {
        let port = port.as_str().context("a port is a text")?;
        ensure!(port.ends_with(&format!(":{}", options.get("rest.port")?)), "port {port} is not that of REST");
    }
    for volume in list(service, "/volumes") {
        let source = volume.as_str().and_then(|volume| volume.split(':').next()).context("a volume is a text")?;
        let known = source.starts_with('$') || map(file, "/volumes").contains_key(source);
        ensure!(known, "volume {source} is not there");
    }
    for other in list(service, "/depends_on") {
        ensure!(map(file, "/services").contains_key(other.as_str().unwrap_or_default()), "{other} is not there");
    }
    let (address, peers) = (options.get("jobmanager.rpc.address")?, options.get("jobmanager.raft.peers")?);
    if text(service, "/command")?.starts_with("taskmanager") {
        let services = map(file, "/services");
        let known = !peers.is_empty() || services.contains_key(address);
        ensure!(known, "it looks for its JobManager at {address}");
    } else {
        ensure!(address == name, "others reach it at {address}");
        let member = format!("{name}={name}:{}", options.get("jobmanager.rpc.port")?);
        ensure!(peers.is_empty() || peers.split(',').any(|peer| peer == member), "{member} is not in {peers}");
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn compose_files_refer_to_what_is_there_and_their_options_are_known() -> Result<()> {
    for name in ["session.yml", "ha.yml", "application.yml"] {
        let [file] = &documents(&deploy().join("compose").join(name))?[..] else { bail!("{name}: one document") };
        let services = processes(file);
        ensure!(services.contains_key("taskmanager"), "{name}");
        for (service, value) in &services {
            check_service(file, service, value).with_context(|| format!("{name}: {service}"))?;
        }
    }
    Ok(())
}

#[test]
fn compose_files_publish_only_on_loopback() -> Result<()> {
    let mut published = 0;
    for entry in fs::read_dir(deploy().join("compose"))?.chain(fs::read_dir(deploy().join("test"))?) {
        let path = entry?.path();
        let files = if path.extension().is_some_and(|it| it == "yml") { documents(&path)? } else { Vec::new() };
        for service in files.iter().flat_map(|file| map(file, "/services").into_values()) {
            for port in list(&service, "/ports") {
                let port = port.as_str().context("a port is a text")?;
                let default = port.split_once(":-").map_or(port, |(_variable, default)| default);
                ensure!(default.starts_with("127.0.0.1:"), "{} publishes {port}", path.display());
                published += 1;
            }
        }
    }
    ensure!(published > 0, "no port was found");
    Ok(())
}

/// Prometheus asks every service of those files, on the port that the image opens, and what is mounted is there.
#[test]
fn observability_knows_every_service_of_the_other_compose_files() -> Result<()> {
    let read = |path: &str| -> Result<Value> {
        documents(&deploy().join(path))?.pop().with_context(|| format!("{path} is empty"))
    };
    let prometheus = read("prometheus/prometheus.yml")?;
    let asked = prometheus.pointer("/scrape_configs/0/dns_sd_configs/0").context("nobody is asked")?;
    let names: Vec<&str> = list(asked, "/names").iter().filter_map(Value::as_str).collect();
    for file in ["session.yml", "ha.yml", "application.yml"] {
        for service in processes(&read(&format!("compose/{file}"))?).keys() {
            ensure!(names.contains(&service.as_str()), "{service} of {file} is not asked");
        }
    }
    let image = read("docker/defaults.yaml")?;
    ensure!(asked.get("port") == image.get("metrics.reporter.prom.port"), "the image opens another port");
    let file = read("compose/observability.yml")?;
    for (name, service) in map(&file, "/services") {
        for volume in list(&service, "/volumes") {
            let source = volume.as_str().and_then(|volume| volume.split(':').next()).context("a volume is a text")?;
            let is_there = match source.starts_with('.') {
                true => deploy().join("compose").join(source).is_file(),
                false => map(&file, "/volumes").contains_key(source),
            };
            ensure!(is_there, "{name} mounts {source}, which is not there");
        }
    }
    let source = read("grafana/datasource.yml")?;
    ensure!(text(&source, "/datasources/0/url")? == "http://prometheus:9090", "{source}");
    Ok(())
}

/// The only document of a file.
fn document(path: &Path) -> Result<Value> {
    let [document] = &documents(path)?[..] else { bail!("{}: one document", path.display()) };
    Ok(document.clone())
}

/// All objects that clusters in Kubernetes begin with, by kind and name.
fn objects() -> Result<BTreeMap<(String, String), Value>> {
    let mut objects = BTreeMap::new();
    let folder = deploy().join("kubernetes/session");
    for file in list(&document(&folder.join("kustomization.yaml"))?, "/resources") {
        for object in documents(&folder.join(file.as_str().context("a file has a name")?))? {
            let (kind, name) = (text(&object, "/kind")?.to_owned(), text(&object, "/metadata/name")?.to_owned());
            let version = match kind.as_str() {
                "Service" => "v1",
                "PodDisruptionBudget" => "policy/v1",
                "StatefulSet" | "Deployment" => "apps/v1",
                kind => bail!("nobody expects a {kind}"),
            };
            ensure!(text(&object, "/apiVersion")? == version, "{kind} {name} is of another version");
            ensure!(objects.insert((kind, name.clone()), object).is_none(), "{name} is there twice");
        }
    }
    Ok(objects)
}

/// The environment of a pod of this name in the cluster of a folder.
fn pod_environment(container: &Value, pod: &str, folder: &Path) -> Result<Vec<(String, String)>> {
    let mut variables: Vec<(String, String)> = Vec::new();
    for variable in list(container, "/env") {
        let value = match variable.pointer("/valueFrom/fieldRef/fieldPath").and_then(Value::as_str) {
            Some("metadata.name") => pod.to_owned(),
            Some("status.podIP") => "10.0.0.7".to_owned(),
            Some(other) => bail!("nobody expects the field {other}"),
            None => match text(variable, "/value") {
                Ok(value) => {
                    let filled =
                        |value: String, (name, known): &(String, String)| value.replace(&format!("$({name})"), known);
                    variables.iter().fold(value.to_owned(), filled)
                }
                Err(_) => {
                    let generator = document(&folder.join("kustomization.yaml"))?;
                    let generator = generator.pointer("/configMapGenerator/0").context("no ConfigMap")?;
                    let key = text(variable, "/valueFrom/configMapKeyRef/key")?;
                    let name = text(variable, "/valueFrom/configMapKeyRef/name")?;
                    ensure!(text(generator, "/name")? == name && text(generator, "/files/0")? == key, "{generator}");
                    fs::read_to_string(folder.join(key))?
                }
            },
        };
        variables.push((text(variable, "/name")?.to_owned(), value));
    }
    Ok(variables)
}

/// Ports and probes of a container against what the process in it listens on.
fn check_ports(container: &Value, options: &Options) -> Result<()> {
    let mut ports = BTreeMap::new();
    for port in list(container, "/ports") {
        let name = text(port, "/name")?;
        let option = match name {
            "rpc" => "jobmanager.rpc.port",
            "rest" => "rest.port",
            "metrics" => "metrics.reporter.prom.port",
            "probes" => "taskmanager.rpc.port",
            other => bail!("nobody listens on a port {other}"),
        };
        let number = port.get("containerPort").context("no containerPort")?.to_string();
        ensure!(number == options.get(option)?, "port {name} is {number}, and {option} {}", options.get(option)?);
        ports.insert(name, number);
    }
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        if let Some(probe) = container.get(probe) {
            ensure!(ports.contains_key(text(probe, "/httpGet/port")?), "{probe}");
            ensure!(["/livez", "/readyz"].contains(&text(probe, "/httpGet/path")?), "{probe}");
        }
    }
    Ok(())
}

fn check_volumes(workload: &Value, container: &Value) -> Result<()> {
    let mut volumes: Vec<&str> = Vec::new();
    for volume in list(workload, "/spec/template/spec/volumes") {
        volumes.push(text(volume, "/name")?);
    }
    for template in list(workload, "/spec/volumeClaimTemplates") {
        volumes.push(text(template, "/metadata/name")?);
    }
    for mount in list(container, "/volumeMounts") {
        ensure!(volumes.contains(&text(mount, "/name")?), "{mount} mounts nothing");
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn kubernetes_manifests_refer_to_what_is_there_and_their_options_are_known() -> Result<()> {
    let objects = objects()?;
    let mut pods = Vec::new();
    for ((kind, name), object) in &objects {
        if kind != "StatefulSet" && kind != "Deployment" {
            continue;
        }
        let labels = map(object, "/spec/template/metadata/labels");
        ensure!(map(object, "/spec/selector/matchLabels") == labels, "{name} selects other pods than its own");
        let container = object.pointer("/spec/template/spec/containers/0").context("no container")?;
        check_verb(text(container, "/args/0")?)?;
        check_volumes(object, container).with_context(|| name.clone())?;
        for folder in ["session", "ha"].map(|folder| deploy().join("kubernetes").join(folder)) {
            let pod = format!("{name}-0");
            let options = Options::of(&pod_environment(container, &pod, &folder)?)?;
            check_ports(container, &options).with_context(|| name.clone())?;
            if kind == "StatefulSet" {
                let service = text(object, "/spec/serviceName")?;
                let replicas = document(&folder.join("kustomization.yaml"))?;
                // Without a list the group is this one.
                let count = replicas.pointer("/replicas/0/count").and_then(Value::as_u64).unwrap_or(0);
                let members = (0..count).map(|ordinal| format!("{name}-{ordinal}={name}-{ordinal}.{service}:6123"));
                let members = members.collect::<Vec<_>>().join(",");
                ensure!(options.get("jobmanager.raft.peers")? == members, "other peers than pods");
                ensure!(options.get("jobmanager.rpc.address")? == format!("{pod}.{service}"));
                ensure!(options.get("jobmanager.resource-id")? == pod && options.get("jobmanager.rpc.port")? == "6123");
            }
        }
        pods.push((labels, container));
    }
    ensure!(pods.len() == 2, "{} workloads", pods.len());
    for ((kind, name), object) in &objects {
        let selector = match kind.as_str() {
            "Service" => "/spec/selector",
            "PodDisruptionBudget" => "/spec/selector/matchLabels",
            _ => continue,
        };
        let selected = pods.iter().find(|(labels, _)| *labels == map(object, selector));
        let (_, container) = selected.with_context(|| format!("{kind} {name} selects nothing"))?;
        for port in list(object, "/spec/ports") {
            let named = list(container, "/ports").iter().any(|of| of.get("name") == port.get("targetPort"));
            ensure!(named, "{kind} {name}: {port} leads nowhere");
        }
    }
    Ok(())
}

#[test]
fn the_provisioning_overlay_names_the_deployment_that_its_role_may_scale() -> Result<()> {
    let folder = deploy().join("kubernetes/provisioning");
    let patch = document(&folder.join("jobmanager.yaml"))?;
    let container = patch.pointer("/spec/template/spec/containers/0").context("no container")?;
    let options = Options::of(&pod_environment(container, "", &folder)?)?;
    let deployment = options.get("resourcemanager.provider.kubernetes-deployment")?;
    ensure!(objects()?.contains_key(&("Deployment".to_owned(), deployment.to_owned())));
    let [account, role, _] = &documents(&folder.join("rbac.yaml"))?[..] else { bail!("three documents") };
    ensure!(text(account, "/metadata/name")? == text(&patch, "/spec/template/spec/serviceAccountName")?);
    ensure!(list(role, "/rules").iter().flat_map(|rule| list(rule, "/resourceNames")).all(|name| name == deployment));
    Ok(())
}

/// The units, with the binary under test in the place of the installed one.
#[test]
#[ignore = "slow: real processes"]
fn systemd_units_are_valid_and_their_commands_are_understood() -> Result<()> {
    let dir = std::env::temp_dir().join(format!("perennial-units-{}", std::process::id()));
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("config.yaml"), "")?;
    let mut units = 0;
    for entry in fs::read_dir(deploy().join("systemd"))? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "service") {
            continue;
        }
        units += 1;
        let name = path.file_name().context("a file has a name")?.to_string_lossy().into_owned();
        let unit = fs::read_to_string(&path)?.replace("/usr/bin/perennial", &binary().to_string_lossy());
        fs::write(dir.join(&name), &unit)?;
        let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).context("no ExecStart")?;
        let words: Vec<&str> = command.split(' ').collect();
        let [program, verb, "--configDir", "/etc/perennial", options @ ..] = &words[..] else { bail!("{command}") };
        ensure!(binary().as_os_str() == *program && unit.contains("Type=notify"), "{name}");
        // After five starts in ten seconds systemd would leave it down for good.
        ensure!(unit.lines().any(|line| line == "StartLimitIntervalSec=0"), "{name}");
        check_verb(verb)?;
        let shown = Command::new(binary()).args(["config", "show", "--configDir"]).arg(&dir).args(options).output()?;
        ensure!(shown.status.success(), "{name}: {}", String::from_utf8_lossy(&shown.stderr));
        let verified = Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(dir.join(&name)).output();
        // Where there is no systemd nobody can tell.
        if let Ok(verified) = verified {
            let complaints = String::from_utf8_lossy(&verified.stderr).into_owned();
            ensure!(!complaints.contains(&name), "{complaints}");
        }
    }
    fs::remove_dir_all(&dir)?;
    ensure!(units == 2, "{units} units");
    Ok(())
}

/// A TaskManager tells the service manager that started it, and health checks ask the JobManager of their machine.
#[test]
#[ignore = "slow: real processes"]
fn service_managers_and_health_checks_hear_how_it_is() -> Result<()> {
    let mut cluster = cluster().taskmanagers(0, 1).start()?;
    let socket = cluster.dir().join("notify");
    let manager = UnixDatagram::bind(&socket)?;
    manager.set_read_timeout(Some(LIMIT))?;
    let mut command = cluster.command("taskmanager", "tm-1")?;
    command.env("NOTIFY_SOCKET", &socket);
    let mut taskmanager = Process::start("tm-1", command, &cluster.dir().join("tm-1.log"))?;
    let hear = || -> Result<String> {
        let mut bytes = [0; 64];
        let length = manager.recv(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes[..length]).into_owned())
    };
    assert_eq!(hear()?, "READY=1");
    ensure!(taskmanager.terminate(LIMIT)?.success());
    assert_eq!(hear()?, "STOPPING=1");

    let port = cluster.endpoint(0)?.to_string().replace("127.0.0.1:", "rest.port=");
    let elsewhere = ["health", "-D", "rest.address=192.0.2.1", "-D", &port];
    let healthy = cluster.run_cli(&elsewhere)?;
    ensure!(healthy.starts_with("healthy: jm-1 is ready"), "{healthy}");
    cluster.take_jobmanager(0)?.kill()?;
    let gone = cluster.cli(&elsewhere).output()?;
    ensure!(gone.status.code() == Some(3), "{gone:?}");
    Ok(())
}
