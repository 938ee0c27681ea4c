//! A single node of `OpenSearch` from conda-forge, without TLS or authentication.

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io::{Seek, Write};
use std::os::unix::fs::{chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::geteuid;
use tempfile::TempDir;

use crate::needs;

/// Longest time that the server may take to start on a busy machine.
const START_TIME_MAX: Duration = Duration::from_secs(300);

/// The user and group of a server that root starts: it refuses to run as root.
const NOBODY: u32 = 65534;

/// Tuned for start-up time. The package's own script would start several other JVMs first and instrument classes with an agent.
const JAVA_OPTIONS: &str = "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData \
    -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -Dlog4j2.disable.jmx=true -Dopensearch.distribution.type=tar";

/// With the serial collector, the real-memory circuit breaker would count garbage and reject requests at random.
const SETTINGS: &str = "\
node.name: test
node.portsfile: true
discovery.type: single-node
network.host: 127.0.0.1
transport.port: 0
http.max_content_length: 1mb
cluster.routing.allocation.disk.threshold_enabled: false
indices.breaker.total.use_real_memory: false
";

const LOGGING: &str = "\
appender.console.type = Console
appender.console.name = console
rootLogger.level = info
rootLogger.appenderRef.console.ref = console
";

/// A server that accepts requests of up to 1 MiB. It ends when it is dropped or this process ends.
pub struct Server {
    installed: PathBuf,
    home: TempDir,
    port: u16,
    /// Kills the server when its input ends.
    keeper: Option<Child>,
}

impl Server {
    /// Starts a server without indices on a free port.
    pub fn start() -> Self {
        Self::start_with_modules(&[])
    }

    /// The same with further modules of the distribution, such as `ingest-common`.
    pub fn start_with_modules(modules: &[&str]) -> Self {
        // The server's user may be unable to reach the link to the installation.
        let installed = needs::installed("OpenSearch", "opensearch", "bin/opensearch").canonicalize().unwrap();
        let mut server = Self { installed, home: TempDir::new().unwrap(), port: 0, keeper: None };
        for directory in ["", "config", "modules", "plugins", "tmp"] {
            fs::create_dir_all(server.path(directory)).unwrap();
            chown(server.path(directory), other_than_root(), other_than_root()).unwrap();
        }
        // Each further module would slow down the start.
        let modules = modules.iter().chain(&["transport-netty4"]).map(|name| format!("modules/{name}"));
        for part in ["agent", "bin", "lib"].map(String::from).into_iter().chain(modules) {
            symlink(server.installed.join("libexec/opensearch").join(&part), server.path(&part)).unwrap();
        }
        fs::write(server.path("config/opensearch.yml"), SETTINGS).unwrap();
        fs::write(server.path("config/log4j2.properties"), LOGGING).unwrap();
        // Below the ephemeral range, so that the kernel does not give the port to another test during a restart.
        let first = 20_000 + RandomState::new().hash_one(0) % 10_000;
        server.launch(&format!("{first}-{}", first + 100));
        server
    }

    /// Kills the server if it runs, and starts it with its data and on its port. Returns when all primary shards have recovered.
    pub fn restart(&mut self) {
        self.kill();
        fs::remove_file(self.path("logs/http.ports")).unwrap();
        self.launch(&self.port.to_string());
    }

    fn launch(&mut self, ports: &str) {
        let script = r#"exec 3<&0; "$0" "$@" >>log 2>&1 & server=$!
            (read -ru 3; kill -9 $server) & wait $server; kill $!"#;
        let mut keeper = Command::new("bash");
        keeper.args(["-c", script]).arg(self.installed.join("bin/java")).args(JAVA_OPTIONS.split(' '));
        for (name, path) in
            [("opensearch.path.home", ""), ("opensearch.path.conf", "config"), ("java.io.tmpdir", "tmp")]
        {
            keeper.arg(format!("-D{name}={}", self.path(path).display()));
        }
        // The server needs the agent's policy classes even without the agent.
        let agent = fs::read_dir(self.path("agent")).unwrap().map(|entry| entry.unwrap().file_name());
        let policy = agent.filter_map(|name| name.into_string().ok()).find(|name| name.contains("bootstrap")).unwrap();
        keeper.arg(format!("-Xbootclasspath/a:agent/{policy}"));
        keeper.args(["-cp", "lib/*", "org.opensearch.bootstrap.OpenSearch", &format!("-Ehttp.port={ports}")]);
        if let Some(user) = other_than_root() {
            keeper.uid(user).gid(user);
        }
        self.keeper = Some(keeper.current_dir(&self.home).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let until = Instant::now() + START_TIME_MAX;
        while !self.poll_ready() {
            let is_starting = Instant::now() < until && self.keeper.as_mut().unwrap().try_wait().unwrap().is_none();
            assert!(is_starting, "OpenSearch does not start: {}", fs::read_to_string(self.path("log")).unwrap());
            thread::sleep(Duration::from_millis(100));
        }
    }

    fn poll_ready(&mut self) -> bool {
        let Ok(address) = fs::read_to_string(self.path("logs/http.ports")) else { return false };
        self.port = address.trim().rsplit_once(':').unwrap().1.parse().unwrap();
        self.request("GET", "/_cluster/health?wait_for_status=yellow&timeout=5s", "").contains(r#""timed_out":false"#)
    }

    /// Kills the server as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut keeper) = self.keeper.take() {
            keeper.wait().unwrap();
        }
    }

    /// The server's URL, without a trailing slash.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Sends a request whose body is JSON, NDJSON or empty. Returns the body of the response, whatever its status.
    pub fn request(&self, method: &str, path: &str, body: &str) -> String {
        let mut curl = Command::new(needs::program("curl"));
        curl.args(["-q", "-sS", "--globoff", "--noproxy", "*", "--max-time", "120", "-X", method]);
        if !body.is_empty() {
            // An argument is limited to 128 KiB.
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(body.as_bytes()).unwrap();
            file.rewind().unwrap();
            curl.args(["-H", "Content-Type: application/json", "--data-binary", "@-"]).stdin(file);
        }
        let output = curl.arg(format!("{}/{}", self.url(), path.trim_start_matches('/'))).output().unwrap();
        assert!(output.status.success(), "{method} {path}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.home.path().join(relative)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn other_than_root() -> Option<u32> {
    geteuid().is_root().then_some(NOBODY)
}
