//! A real Apache Kafka.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::{env, fs};

use tempfile::TempDir;

use crate::needs;

/// Names the directory of a running broker that `deploy/kafka/start DIR --secure` has started. `tests/run` sets it, because nextest runs
/// each test in a process of its own and a broker takes many seconds to start.
const SHARED_BROKER: &str = "PERENNIAL_TEST_KAFKA";

/// Shell commands that kill the broker of the directory `$1` and wait for all its threads to exit, so that its files can be changed.
const KILL: &str = r#"pid=$(cat "$1/pid"); kill -9 "$pid"
    while grep -qs '^State:\s*[^Z[:space:]]' /proc/"$pid"/task/*/status; do sleep 0.01; done"#;

/// A running broker.
pub struct Broker {
    /// `host:port` of the port without security.
    pub address: String,
    /// Its directory, with the options of clients for each port.
    pub dir: PathBuf,
    /// Kills the broker and removes its directory when its input closes, so also when this process dies. A broker that `tests/run` has
    /// started has no supervisor.
    supervisor: Option<Child>,
}

/// The broker that tests share, across crates and processes. Each test must use its own topics, groups and transactional ids.
pub fn broker() -> &'static Broker {
    static BROKER: OnceLock<Broker> = OnceLock::new();
    BROKER.get_or_init(|| env::var_os(SHARED_BROKER).map_or_else(Broker::start, |dir| Broker::running_in(dir.into())))
}

impl Broker {
    fn running_in(dir: PathBuf) -> Self {
        let properties = fs::read_to_string(dir.join("server.properties")).unwrap();
        let listeners = properties.lines().find_map(|line| line.strip_prefix("listeners=PLAINTEXT://")).unwrap();
        let (address, _) = listeners.split_once(',').unwrap();
        Self { address: address.to_owned(), dir, supervisor: None }
    }

    /// Starts a broker for a test that kills it or changes its files. The broker ends when it is dropped or this process ends.
    pub fn start() -> Self {
        let dir = TempDir::new().unwrap();
        let script = &format!(r#"trap '' INT; "$0" "$1" --secure || exit; cat >/dev/null; {KILL}; rm -rf "$1""#);
        let start = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/kafka/start");
        let mut supervisor = Command::new("bash")
            .args(["-c", script, start])
            .arg(dir.path())
            .env("KAFKA_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut address = String::new();
        BufReader::new(supervisor.stdout.take().unwrap()).read_line(&mut address).unwrap();
        if address.is_empty() {
            // What `deploy/kafka/jars` answers without Java or Maven.
            let is_missing = supervisor.wait().unwrap().code() == Some(77);
            assert!(is_missing, "the broker did not start");
            needs::lacks("Apache Kafka");
        }
        Self { address: address.trim().to_owned(), dir: dir.keep(), supervisor: Some(supervisor) }
    }

    /// Runs one of Kafka's tools on the broker.
    pub fn tool(&self, class: &str, arguments: &[&str]) {
        let tool = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/kafka/tool");
        let run =
            Command::new(tool).args([class, "--bootstrap-server", &self.address]).args(arguments).output().unwrap();
        assert!(run.status.success(), "{run:?}");
    }

    /// Makes a topic with four partitions that takes no larger batches.
    pub fn make_topic(&self, topic: &str, bytes_max: u32) {
        let config = format!("max.message.bytes={bytes_max}");
        self.tool("TopicCommand", &["--create", "--topic", topic, "--partitions", "4", "--config", &config]);
    }

    /// Kills the broker, and starts it again with its data and on its port.
    pub fn crash_and_restart(&self) {
        self.crash_and_restart_after("true");
    }

    /// Does the same, and in between runs a script on its directory, `$1`.
    pub fn crash_and_restart_after(&self, between: &str) {
        let script = &format!(r#"set -e; {KILL}; {between}; exec "$0" "$1""#);
        let start = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/kafka/start");
        let restarted = Command::new("bash").args(["-c", script, start]).arg(&self.dir).output().unwrap();
        assert!(restarted.status.success(), "{restarted:?}");
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        if let Some(supervisor) = &mut self.supervisor {
            drop(supervisor.stdin.take());
            _ = supervisor.wait();
        }
    }
}
