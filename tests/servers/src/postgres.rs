//! A PostgreSQL of a test's own, from Debian's package `postgresql`.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tempfile::TempDir;

use crate::needs;

/// Longest time that a server may take to start, on a machine with much else to do.
const START_TIME_MAX: Duration = Duration::from_secs(120);

const LOGICAL: &str = "wal_level = logical\nmax_replication_slots = 64\nmax_wal_senders = 64";

/// A server that listens on a socket in its own directory, and ends with this process however that ends.
pub struct Server {
    dir: TempDir,
    programs: PathBuf,
    /// A part of the socket's name. Only [`listen_with_tls`](Self::listen_with_tls) opens it.
    port: u16,
    /// Kills the server when its input ends.
    keeper: Option<Child>,
}

impl Server {
    /// Creates an empty database and starts its server.
    pub fn start() -> Self {
        Self::new(installed_programs()).initialize("")
    }

    /// The same with logical decoding.
    pub fn start_logical() -> Self {
        Self::new(installed_programs()).initialize(LOGICAL)
    }

    /// The same with PostgreSQL 18, which `tests/run` installs where it has micromamba. Elsewhere the test is left out.
    pub fn start_logical_18() -> Option<Self> {
        let prefix = std::env::current_exe().unwrap().ancestors().nth(3).unwrap().join("tools/postgres18");
        if !prefix.join("bin/initdb").exists() {
            needs::leave_out("PostgreSQL 18");
            return None;
        }
        let mut server = Self::new(prefix.join("bin"));
        // The server's user cannot enter the home directory of root.
        if server.command("initdb").arg("--version").output().is_err() {
            assert!(Command::new("cp").arg("-a").arg(&prefix).arg(server.directory()).status().unwrap().success());
            server.programs = server.directory().join("postgres18/bin");
        }
        Some(server.initialize(LOGICAL))
    }

    fn new(programs: PathBuf) -> Self {
        let dir = TempDir::new().unwrap();
        if let Some((user, group)) = other_than_root() {
            chown(dir.path(), Some(user), Some(group)).unwrap();
        }
        Self { dir, programs, port: 5432, keeper: None }
    }

    fn initialize(mut self, settings: &str) -> Self {
        self.run("initdb", &["-A", "trust", "-U", "postgres", "-E", "UTF8", "--no-locale", "--no-sync", "-D", "data"]);
        self.configure(&format!("listen_addresses = ''\nfsync = off\n{settings}"));
        self.restart();
        self
    }

    /// Runs a program as the server's user, in its directory.
    pub fn run(&self, program: &str, arguments: &[&str]) {
        let output = self.command(program).args(arguments).output().unwrap();
        assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Has the socket, and the database's files in `data`.
    pub fn directory(&self) -> &Path {
        self.dir.path()
    }

    /// Shuts the server down cleanly, for which it waits for its replication clients.
    pub fn stop(&mut self) {
        self.run("pg_ctl", &["stop", "-D", "data", "-m", "fast"]);
        self.kill();
    }

    /// Restarts the server, and starts a copy of it with its slots. The copy is a standby that receives no further log.
    pub fn disconnected_standby(&mut self) -> Self {
        let mut standby = Self::new(self.programs.clone());
        self.stop();
        standby.run("cp", &["-a", self.data().to_str().unwrap(), "data"]);
        standby.run("touch", &["data/standby.signal"]);
        standby.restart();
        self.restart();
        standby
    }

    /// Starts the server, again and again while processes of the one before are still there.
    pub fn restart(&mut self) {
        let until = Instant::now() + START_TIME_MAX;
        while !self.command("pg_isready").arg("-qh").arg(self.dir.path()).status().unwrap().success() {
            assert!(Instant::now() < until, "the server does not start: {}", fs::read_to_string(self.log()).unwrap());
            if self.keeper.as_mut().is_none_or(|keeper| keeper.try_wait().unwrap().is_some()) {
                self.keeper = Some(self.keep());
            }
            thread::sleep(Duration::from_millis(50));
        }
    }

    fn keep(&self) -> Child {
        let script = r#"exec 3<&0; "$0" -D "$1" -k "$2" >>"$3" 2>&1 & server=$!
            (cat <&3 >/dev/null; kill -9 $server) & wait $server; kill $! 2>/dev/null"#;
        let mut keeper = self.command("bash");
        keeper
            .args(["-c", script])
            .arg(self.programs.join("postgres"))
            .arg(self.data())
            .arg(self.dir.path())
            .arg(self.log());
        keeper.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap()
    }

    /// Kills the server as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut keeper) = self.keeper.take() {
            drop(keeper.stdin.take());
            keeper.wait().unwrap();
        }
    }

    fn configure(&self, lines: &str) {
        let mut file = fs::OpenOptions::new().append(true).open(self.data().join("postgresql.conf")).unwrap();
        writeln!(file, "{lines}").unwrap();
    }

    /// Restarts the server with a port of this machine alone, and a certificate that nobody knows. Returns its address.
    pub fn listen_with_tls(&mut self) -> String {
        needs::program("openssl");
        let mut openssl = self.command("openssl");
        openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=localhost"]);
        openssl.args([
            "-addext",
            "subjectAltName=IP:127.0.0.1",
            "-addext",
            "basicConstraints=critical,CA:FALSE",
            "-keyout",
            "data/server.key",
            "-out",
            "data/server.crt",
        ]);
        assert!(openssl.output().unwrap().status.success());
        self.kill();
        self.port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        self.configure(&format!("listen_addresses = '127.0.0.1'\nport = {}\nssl = on", self.port));
        self.restart();
        format!("postgresql://postgres:secret@127.0.0.1:{}/postgres", self.port)
    }

    /// The connection URL, through the socket.
    pub fn address(&self) -> String {
        format!("postgresql://postgres:secret@{}/postgres", self.dir.path().display().to_string().replace('/', "%2F"))
    }

    /// What `psql` prints, without decoration.
    pub fn sql(&self, commands: &str) -> String {
        let mut psql = self.psql();
        psql.stdin.take().unwrap().write_all(commands.as_bytes()).unwrap();
        let output = psql.wait_with_output().unwrap();
        assert!(output.status.success(), "{commands}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// One connection for many commands, which is much cheaper than [`sql`](Self::sql) for each.
    pub fn session(&self) -> Session {
        let mut psql = self.psql();
        Session { output: BufReader::new(psql.stdout.take().unwrap()), psql }
    }

    fn psql(&self) -> Child {
        let mut psql = self.command("psql");
        psql.args(["-XqAt", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-h"]).arg(self.dir.path());
        psql.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    fn command(&self, program: &str) -> Command {
        let path = self.programs.join(program);
        let mut command = Command::new(if path.exists() { path.as_path() } else { Path::new(program) });
        command.current_dir(self.dir.path()).env("PGPORT", self.port.to_string());
        command.env("PGOPTIONS", "-c client_min_messages=warning");
        if let Some((user, group)) = other_than_root() {
            command.uid(user).gid(group);
        }
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn installed_programs() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    versions.map(|version| version.unwrap().path().join("bin")).max().unwrap_or_else(|| needs::lacks("PostgreSQL"))
}

/// The user and group of the package, if this is root: the server refuses to run as root.
fn other_than_root() -> Option<(u32, u32)> {
    let id = |arguments: &[&str]| {
        let output = Command::new("id").args(arguments).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().parse().unwrap()
    };
    (id(&["-u"]) == 0).then(|| (id(&["-u", "postgres"]), id(&["-g", "postgres"])))
}

/// A running `psql`.
pub struct Session {
    psql: Child,
    output: BufReader<ChildStdout>,
}

impl Session {
    /// What the commands print, as [`Server::sql`] returns it.
    pub fn sql(&mut self, commands: &str) -> String {
        const END: &str = "end-of-output\n";
        write!(self.psql.stdin.as_ref().unwrap(), "{commands};\n\\echo {END}").unwrap();
        let mut output = String::new();
        while !output.ends_with(END) {
            assert!(self.output.read_line(&mut output).unwrap() > 0, "{commands}");
        }
        output.trim_end_matches(END).trim_end().to_owned()
    }
}

impl Drop for Session {
    /// Waiting closes the input, at which `psql` exits.
    fn drop(&mut self) {
        _ = self.psql.wait();
    }
}
