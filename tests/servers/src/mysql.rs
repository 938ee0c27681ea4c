//! A MySQL from conda-forge's `mysql-server` and `mysql-client`, or a MariaDB from Debian's packages, of a test's own.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, process, thread};

use tempfile::TempDir;

use crate::needs;

/// Of the user `etl`, who has all rights.
pub const PASSWORD: &str = "p@ss&w?rd";

const START_TIME_MAX: Duration = Duration::from_secs(120);

/// Small files, and no waits for the disk: commits still survive `kill -9`. The server ignores `--user` unless root starts it.
const COMMON: &str = "--no-defaults --user=root --skip-name-resolve --performance-schema=OFF --innodb-use-native-aio=0 \
    --innodb-flush-method=nosync --innodb-flush-log-at-trx-commit=2 --innodb-doublewrite=0 --character-set-server=utf8mb4";

const MYSQL: &str = "--loose-mysqlx=OFF --innodb-redo-log-capacity=32M --sync-binlog=0";

/// The settings that are recommended for change capture.
const GTIDS_AND_METADATA: [&str; 3] = ["--gtid-mode=ON", "--enforce-gtid-consistency=ON", "--binlog-row-metadata=FULL"];

const MARIADB: &str = "--innodb-log-file-size=8M";

/// A server with the database `shop`. It ends with this process, however that ends.
pub struct Server {
    dir: TempDir,
    server: PathBuf,
    client: PathBuf,
    options: Vec<&'static str>,
    address: SocketAddr,
    /// Kills the server when its input ends.
    keeper: Option<Child>,
}

impl Server {
    /// Starts MySQL with a self-signed certificate, GTIDs, and the names of columns in its binary log.
    pub fn mysql() -> Self {
        Self::mysql_with(&GTIDS_AND_METADATA)
    }

    /// Starts MySQL with the default content of the binary log.
    pub fn mysql_with_defaults() -> Self {
        Self::mysql_with(&[])
    }

    /// Its data directory is a copy, because initializing one takes seconds.
    fn mysql_with(options: &[&'static str]) -> Self {
        let installed = env::current_exe().unwrap().ancestors().nth(3).unwrap().join("tools/mysql");
        let mut server = Self::new("MySQL", installed.join("bin/mysqld"), installed.join("bin/mysql"), MYSQL);
        server.options.extend(options);
        let template = installed.join("empty-data");
        if !template.exists() {
            let new = TempDir::new_in(&installed).unwrap();
            run(Command::new(&server.server)
                .args(&server.options)
                .env("TMPDIR", server.dir.path())
                .args(["--initialize-insecure", "--datadir"])
                .arg(new.path()));
            // Each copy generates its own UUID.
            fs::remove_file(new.path().join("auto.cnf")).unwrap();
            // Another test may have been faster.
            _ = fs::rename(new.path(), &template);
        }
        run(Command::new("cp").arg("-r").arg(template).arg(server.data()));
        server.start()
    }

    /// Starts MariaDB, without TLS.
    pub fn mariadb() -> Self {
        let server = Self::new("MariaDB", "/usr/sbin/mariadbd".into(), "/usr/bin/mariadb".into(), MARIADB);
        let mut install = Command::new("mariadb-install-db");
        // A starting server deletes the temporary tables in its directory, also those of another test's server.
        install.env("TMPDIR", server.dir.path());
        install.args(server.options.iter().filter(|option| !option.starts_with("--user")));
        run(install
            .args(["--auth-root-authentication-method=normal", "--skip-test-db"])
            .arg(option("datadir", &server.data())));
        server.start()
    }

    fn new(name: &str, server: PathBuf, client: PathBuf, options: &'static str) -> Self {
        if !server.exists() || !client.exists() {
            needs::lacks(name);
        }
        // On a loopback address of this process, no other test takes the port during a restart.
        let host = Ipv4Addr::from_bits(0x7f40_0000 | process::id());
        let address = TcpListener::bind((host, 0)).unwrap().local_addr().unwrap();
        let options = COMMON.split(' ').chain(options.split(' ')).collect();
        Self { dir: TempDir::new().unwrap(), server, client, options, address, keeper: None }
    }

    fn start(mut self) -> Self {
        self.restart();
        let setup =
            format!("CREATE DATABASE shop; CREATE USER etl IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON *.* TO etl");
        run(self.client().args(["-e", &setup]));
        self
    }

    /// Kills the server if it runs, and starts it.
    pub fn restart(&mut self) {
        self.kill();
        let script = r#"exec 3<&0; "$0" "$@" >>log 2>&1 & server=$!
            (cat <&3 >/dev/null; kill -9 $server) & wait $server; kill $! 2>/dev/null"#;
        let mut keeper = Command::new("bash");
        keeper.args(["-c", script]).arg(&self.server).args(&self.options);
        keeper.args([option("datadir", &self.data()), option("tmpdir", self.dir.path()), self.socket()]);
        keeper.args([format!("--bind-address={}", self.address.ip()), format!("--port={}", self.address.port())]);
        self.keeper = Some(keeper.current_dir(&self.dir).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let until = Instant::now() + START_TIME_MAX;
        while !self.client().args(["-e", "DO 1"]).output().unwrap().status.success() {
            let is_starting = Instant::now() < until && self.keeper.as_mut().unwrap().try_wait().unwrap().is_none();
            assert!(
                is_starting,
                "the server does not start: {}",
                fs::read_to_string(self.dir.path().join("log")).unwrap()
            );
            thread::sleep(Duration::from_millis(100));
        }
    }

    /// Kills the server as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut keeper) = self.keeper.take() {
            keeper.wait().unwrap();
        }
    }

    /// Where the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs statements as root in `shop`. Returns a line for each row, with `|` between values.
    pub fn sql(&self, statements: &str) -> String {
        self.session().sql(statements)
    }

    /// One connection for many statements.
    pub fn session(&self) -> Session {
        let mut client = self.client().arg("shop").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Session { output: BufReader::new(client.stdout.take().unwrap()), client }
    }

    /// The command-line client, as root.
    pub fn client(&self) -> Command {
        let mut client = Command::new(&self.client);
        client.args([
            "--no-defaults",
            "-BNnrc",
            "-uroot",
            "-hlocalhost",
            "--default-character-set=utf8mb4",
            &self.socket(),
        ]);
        client
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn socket(&self) -> String {
        option("socket", &self.dir.path().join("socket"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn option(name: &str, path: &Path) -> String {
    format!("--{name}={}", path.display())
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}

/// A running client.
pub struct Session {
    client: Child,
    output: BufReader<ChildStdout>,
}

impl Session {
    /// As [`Server::sql`].
    pub fn sql(&mut self, statements: &str) -> String {
        writeln!(self.client.stdin.as_ref().unwrap(), "{statements}; SELECT 'end-of-output';").unwrap();
        let lines = (&mut self.output).lines().map(Result::unwrap).chain(std::iter::from_fn(|| panic!("{statements}")));
        Vec::from_iter(lines.take_while(|line| line != "end-of-output")).join("\n").replace('\t', "|")
    }
}

impl Drop for Session {
    /// Waiting closes the input, at which the client exits.
    fn drop(&mut self) {
        _ = self.client.wait();
    }
}
