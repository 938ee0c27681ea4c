//! The configuration of this process, and the client it makes.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use perennial_base::LogFiles;
use perennial_base::telemetry::{self, Stderr};
use perennial_client::Client;
use perennial_config::Loader;
use perennial_rpc::transport::{self, Bearer, Identity};
use perennial_security::{Members, RestTrust, ShownCertificates, Usage};
use perennial_storage::StorageResolver;
use perennial_types::config::{ConfigOption, PortRanges, options};
use perennial_types::{Configuration, WarningKind, with_port};
use tracing::info;

use crate::args::Global;
use crate::failure::{Exit, Failure};

/// Where the configuration file is when nobody says: here, or beside the directory of the program.
const DEFAULT_DIR: &str = "conf";

/// The variable by which Flink's processes are told the same.
const FLINK_DIR_VARIABLE: &str = "FLINK_CONF_DIR";

/// The configuration of the package and its systemd units.
pub(crate) const INSTALLED_FILE: &str = "/etc/perennial/config.yaml";

/// What the file may be called: as in Flink 2, or as in Flink 1.
const FILES: [&str; 2] = ["config.yaml", "flink-conf.yaml"];

/// Variable that names a file of options that hold where nobody says otherwise: those of an image or a package.
const DEFAULTS_VARIABLE: &str = "PERENNIAL_DEFAULTS";

/// Variable that holds a client's token.
const TOKEN_VARIABLE: &str = "PERENNIAL_TOKEN";

/// What clients log: only what a user has to know.
const CLIENT_LOG_LEVEL: &str = "warn";

/// Reads file, environment and flags. Warnings go to standard error.
pub fn load(global: &Global) -> Result<Configuration, Failure> {
    let mut loader = defaults()?;
    if let Some(path) = file(global) {
        read_file(&mut loader, &path)?;
    }
    // Options are text; a variable that is none cannot be one of ours.
    loader.environment(
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?))),
    );
    global.options.iter().for_each(|option| loader.flag(option));
    let loaded = loader.finish().map_err(|errors| {
        Failure::new(Exit::Usage, errors).hint("perennial config show --origin lists every option and its value")
    })?;
    loaded.warnings.iter().for_each(|warning| WarningKind::NoEffect.warning(warning).print());
    loaded.unknown.iter().for_each(|unknown| WarningKind::NoEffect.warning(format!("{unknown}; ignored")).print());
    Ok(loaded.config)
}

/// A loader with the options of the image or package, if there is one.
pub(crate) fn defaults() -> Result<Loader, Failure> {
    let mut loader = Loader::new();
    if let Some(path) = std::env::var_os(DEFAULTS_VARIABLE) {
        read_file(&mut loader, path.as_ref())?;
    }
    Ok(loader)
}

fn read_file(loader: &mut Loader, path: &Path) -> Result<(), Failure> {
    let text = read_text(path)
        .with_context(|| format!("cannot read configuration file {}", path.display()))
        .map_err(|error| Failure::of_file(Exit::Failed, error).hint("specify another file with --config FILE"))?;
    add_file(loader, path, &text);
    Ok(())
}

/// Adds the text of a configuration file, and Flink's file `masters` beside it.
pub(crate) fn add_file(loader: &mut Loader, path: &Path, text: &str) {
    loader.file(&path.display().to_string(), text);
    let masters = path.with_file_name("masters");
    if let Ok(hosts) = read_text(&masters) {
        loader.masters(&masters.display().to_string(), &hosts);
    }
}

/// Points a client without a configuration file to the `installed` one. Reading it by default would send the commands for a local test
/// cluster to the installed cluster.
pub(crate) fn unread_file_note(global: &Global, installed: &Path) -> Option<String> {
    (file(global).is_none() && installed.exists()).then(|| {
        format!(
            "note: for the addresses and TLS options of the installed cluster, set PERENNIAL_CONFIG={}",
            installed.display()
        )
    })
}

/// Reads a text file in UTF-8, or in UTF-16 with a byte order mark.
pub fn read_text(path: &Path) -> io::Result<String> {
    perennial_config::decode_text(&std::fs::read(path)?).map_err(|line| {
        let problem = format!("line {line} is not UTF-8, or UTF-16 with a byte order mark; save the file as UTF-8");
        io::Error::new(ErrorKind::InvalidData, problem)
    })
}

fn file(global: &Global) -> Option<PathBuf> {
    match (&global.config, &global.config_dir) {
        (Some(file), _) => Some(file.clone()),
        (None, Some(dir)) => Some(file_in(dir).unwrap_or_else(|| dir.join(FILES[0]))),
        (None, None) => std::env::var_os(FLINK_DIR_VARIABLE)
            .and_then(|dir| file_in(dir.as_ref()))
            .or_else(|| file_in(DEFAULT_DIR.as_ref()))
            .or_else(|| file_in(&std::env::current_exe().ok()?.parent()?.parent()?.join(DEFAULT_DIR))),
    }
}

/// The first of them that sets anything, else the first that is there: an image has both, so that either can be added to.
fn file_in(dir: &Path) -> Option<PathBuf> {
    let there: Vec<PathBuf> = FILES.iter().map(|name| dir.join(name)).filter(|path| path.exists()).collect();
    let is_option = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    // One that cannot be read is an error that somebody has to see.
    let sets = |path: &&PathBuf| read_text(path).map_or(true, |text| text.lines().any(is_option));
    there.iter().find(sets).or(there.first()).cloned()
}

/// Sets up the log of a JobManager or TaskManager: on its standard error, and in files.
pub fn log(role: &str, config: &Configuration) -> Result<(), Failure> {
    let id = match role {
        "taskmanager" => config.get(&options::TASKMANAGER_RESOURCE_ID),
        _ => config.get(&options::JOBMANAGER_RESOURCE_ID),
    };
    let name = id.map_or_else(|| role.to_owned(), |id| format!("{role}-{id}"));
    let (mut files, mut unwritable) = (None, Vec::new());
    for dir in log_dirs(config) {
        match LogFiles::open(&dir, &name, config.get(&options::ENV_LOG_MAX)) {
            Ok(opened) => {
                files = Some(opened);
                break;
            }
            Err(error) => unwritable.push((dir, error)),
        }
    }
    let level = config.get(&options::LOG_LEVEL);
    let stderr = if config.get(&options::LOG_STDERR) { Stderr::Queued } else { Stderr::Off };
    let format = config.get(&options::LOG_FORMAT).parse();
    let done = format.and_then(|format| telemetry::init(&level, format, files, stderr));
    done.map_err(|error| Failure::new(Exit::Usage, error))?;
    for (dir, error) in unwritable {
        // A system that can only be read is no reason not to run.
        info!(dir = %dir.display(), %error, "cannot write log files to this directory (env.log.dir)");
    }
    Ok(())
}

/// Where the log files of a process may be: the first directory that can be written.
fn log_dirs(config: &Configuration) -> impl Iterator<Item = PathBuf> {
    let working = config.get(&options::PROCESS_WORKING_DIR);
    let working = working.unwrap_or_else(|| format!("{}/perennial", config.get(&options::IO_TMP_DIRS)));
    config.get(&options::ENV_LOG_DIR).map(PathBuf::from).into_iter().chain([Path::new(&working).join("log")])
}

/// What is wrong with the places of files that jobs would be refused for.
pub fn unserved_places(config: &Configuration) -> Vec<String> {
    let places = [options::CHECKPOINTING_DIR, options::SAVEPOINT_DIR, options::JOBMANAGER_ARCHIVE_DIR];
    let problem = |option: ConfigOption<Option<String>>| {
        let error = StorageResolver::new(config).open(&config.get(&option)?.into()).err()?;
        Some(format!("{}: {error}", option.key))
    };
    places.into_iter().filter_map(problem).collect()
}

/// Sets up the log of a command that asks a cluster.
pub(crate) fn client_log(config: &Configuration) -> Result<(), Failure> {
    let level =
        if config.is_set(&options::LOG_LEVEL) { config.get(&options::LOG_LEVEL) } else { CLIENT_LOG_LEVEL.to_owned() };
    telemetry::init(&level, telemetry::LogFormat::Text, None, Stderr::Direct)
        .map_err(|error| Failure::new(Exit::Usage, error))
}

/// Says who this process is to those it dials, as `security.ssl.*` has it.
pub fn identify_client(config: &Configuration) -> Result<(), Failure> {
    identify(config, Members::of_client(config)?, token(config)?, ShownCertificates::default());
    Ok(())
}

/// The same for a JobManager or TaskManager. Where tokens are asked for it has one of its own, which is nowhere but in its memory:
/// an application submits its job to the process that it is part of.
///
/// Fails if peers would reject its certificate for one of `usages`.
pub fn identify_server(config: &Configuration, usages: &[Usage]) -> Result<(), Failure> {
    let own = config.get(&options::TOKENS_FILE).map(|_| new_token()).transpose()?;
    let certificates = ShownCertificates::new(config);
    identify(config, Members::of_process(config, usages)?, own.and_then(|own| Bearer::new(&own)), certificates);
    Ok(())
}

/// A token that nobody has had before.
pub(crate) fn new_token() -> Result<String, Failure> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| anyhow::anyhow!("cannot generate random bytes: {error}"))?;
    Ok(format!("prn_{}", perennial_types::hex(&bytes)))
}

fn identify(config: &Configuration, members: Option<Members>, token: Option<Bearer>, certificates: ShownCertificates) {
    let (members, rest) = (members.map(Arc::new), Some(RestTrust::new(config)));
    transport::identify(Identity { members, rest, token, certificates });
}

/// What this process shows where tokens are asked for.
fn token(config: &Configuration) -> Result<Option<Bearer>, Failure> {
    let (text, from) = match (std::env::var(TOKEN_VARIABLE), config.get(&options::CLIENT_TOKEN_FILE)) {
        (Ok(text), _) if !text.trim().is_empty() => (text, TOKEN_VARIABLE.to_owned()),
        (_, Some(file)) => {
            let text = read_text(file.as_ref()).with_context(|| format!("cannot read the token in {file}"));
            (text.map_err(|error| Failure::from(error).hint("check client.token-file"))?, file)
        }
        _ => return Ok(None),
    };
    let bearer = Bearer::new(text.lines().next().unwrap_or_default().trim());
    let wrong = || Failure::new(Exit::Usage, anyhow::anyhow!("{from} does not contain a valid token"));
    bearer.map(Some).ok_or_else(wrong)
}

/// A client of the cluster that flags or configuration name. Fails if the endpoints belong to several clusters.
pub async fn client(global: &Global, config: &Configuration) -> Result<Client, Failure> {
    let client = unchecked_client(global, config)?;
    let hint = "list the JobManagers of one cluster in --endpoints, PERENNIAL_ENDPOINTS or client.endpoints";
    client.check_one_cluster().await.map_err(|error| Failure::new(Exit::Usage, error).hint(hint))?;
    Ok(client)
}

/// The same for commands that show each endpoint by itself. Must be called inside a tokio runtime.
pub fn unchecked_client(global: &Global, config: &Configuration) -> Result<Client, Failure> {
    Ok(Client::new(&endpoints(global, config), config.get(&options::CLIENT_TIMEOUT))?)
}

/// `--endpoints`, else `client.endpoints`, else the JobManager that `rest.address` or `jobmanager.rpc.address` names, else this machine's.
fn endpoints(global: &Global, config: &Configuration) -> Vec<String> {
    let given: Vec<String> =
        global.endpoints.iter().map(|endpoint| endpoint.trim().to_owned()).filter(|it| !it.is_empty()).collect();
    if !given.is_empty() {
        return given;
    }
    let configured = config.get(&options::CLIENT_ENDPOINTS);
    if !configured.is_empty() {
        return configured;
    }
    let host = config.get(&options::REST_ADDRESS);
    // As in Flink, whose configuration names one JobManager once.
    let host = host.or_else(|| {
        config.is_set(&options::JOBMANAGER_RPC_ADDRESS).then(|| config.get(&options::JOBMANAGER_RPC_ADDRESS))
    });
    let host = host.unwrap_or_else(|| "127.0.0.1".to_owned());
    vec![with_port(&host, rest_port(config))]
}

/// Ports on which a JobManager may listen for REST.
pub fn rest_ports(config: &Configuration) -> PortRanges {
    config.get(&options::REST_BIND_PORT).unwrap_or_else(|| config.get(&options::REST_PORT).into())
}

/// Where clients look for a JobManager: `rest.port`, else the first port that it may listen on.
fn rest_port(config: &Configuration) -> u16 {
    let port = config.get(&options::REST_PORT);
    if config.is_set(&options::REST_PORT) { port } else { rest_ports(config).iter().next().unwrap_or(port) }
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn endpoints_come_from_the_flag_then_the_configuration() {
        let mut global = Global { endpoints: Vec::new(), config: None, config_dir: None, options: Vec::new() };
        let mut config = Configuration::new();
        assert_eq!(endpoints(&global, &config), ["127.0.0.1:8081"]);
        let flag = |key: &str| Origin::Flag(key.to_owned());
        config.set("rest.port", "9", flag("rest.port")).unwrap();
        config.set("jobmanager.rpc.address", "jobmanager", flag("jobmanager.rpc.address")).unwrap();
        assert_eq!(endpoints(&global, &config), ["jobmanager:9"]);
        config.set("rest.bind-port", "8-10", flag("rest.bind-port")).unwrap();
        assert_eq!(endpoints(&global, &config), ["jobmanager:9"]);
        config.set("rest.address", "fd00::1", flag("rest.address")).unwrap();
        assert_eq!(endpoints(&global, &config), ["[fd00::1]:9"]);
        config.set("rest.address", "jm", flag("rest.address")).unwrap();
        assert_eq!(endpoints(&global, &config), ["jm:9"]);
        config.set("client.endpoints", "a:1,b:2", flag("client.endpoints")).unwrap();
        assert_eq!(endpoints(&global, &config), ["a:1", "b:2"]);
        global.endpoints = vec![" c:3".to_owned(), String::new()];
        assert_eq!(endpoints(&global, &config), ["c:3"]);
    }

    #[test]
    fn places_that_nothing_serves_are_told() {
        let mut config = Configuration::new();
        for (key, place) in [
            ("execution.checkpointing.dir", "hdfs:///checkpoints"),
            ("execution.checkpointing.savepoint-dir", "file:/savepoints"),
            ("jobmanager.archive.fs.dir", "archives"),
        ] {
            config.set(key, place, Origin::Flag(key.to_owned())).unwrap();
        }
        let told = unserved_places(&config).join("\n");
        assert!(told.contains("dir: `hdfs:///checkpoints`: unsupported storage scheme `hdfs`"), "{told}");
        assert!(told.contains("fs.dir: `archives` is not an absolute path") && !told.contains("savepoint"), "{told}");
    }

    #[test]
    fn a_file_that_was_named_has_to_be_there() {
        let global = Global {
            endpoints: Vec::new(),
            config: Some("/no/such/file".into()),
            config_dir: None,
            options: Vec::new(),
        };
        let failure = load(&global).unwrap_err().to_string();
        assert!(failure.contains("cannot read configuration file /no/such/file: No such file"), "{failure}");
    }

    #[test]
    fn only_a_client_without_a_file_is_pointed_to_the_installed_one() {
        let installed = tempfile::NamedTempFile::new().unwrap();
        let mut global = Global { endpoints: Vec::new(), config: None, config_dir: None, options: Vec::new() };
        assert!(unread_file_note(&global, installed.path()).unwrap().contains("PERENNIAL_CONFIG=/"));
        assert_eq!(unread_file_note(&global, "/no/such/file".as_ref()), None);
        global.config = Some("own.yaml".into());
        assert_eq!(unread_file_note(&global, installed.path()), None);
    }
}
