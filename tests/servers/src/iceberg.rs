//! Apache Iceberg's REST catalog, with `PyIceberg`, Apache's Java library and `DuckDB` as independent readers and writers of its tables.

mod engines;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Mutex;

use tempfile::TempDir;

pub use self::engines::{DuckDb, Java, Reader, Status, Table};
use crate::{needs, s3};

/// Runs the script in its first argument. The other arguments are the catalog's properties. The script is compiled separately so that
/// tracebacks have its line numbers.
const PYTHON_PRELUDE: &str = "
import sys, textwrap
from pyiceberg.catalog.rest import RestCatalog
catalog = RestCatalog('test', **dict(argument.split('=', 1) for argument in sys.argv[2:]))
exec(compile(textwrap.dedent(sys.argv[1]), 'script', 'exec'), {'catalog': catalog})
";

/// Runs a class of the directory `iceberg`, with options for a quick start.
fn java_command(class: &str) -> Command {
    let installed = needs::installed("Apache Iceberg", "iceberg", &format!("{class}.class"));
    let mut java = Command::new(needs::program("java"));
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx1g"]);
    java.args(["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", "-cp", ".:*", class]);
    java.current_dir(installed);
    java
}

/// How a table commit fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The commit is applied if its requirements hold, but the response is 504.
    LoseResponse,
    /// The response is 503, and the commit is not applied.
    Unavailable,
    /// The response is 504. The commit is applied just before the next commit of any client, if its requirements hold.
    ApplyLate,
    /// The response is 403, and the commit is not applied.
    Forbidden,
}

/// A catalog that starts without namespaces and keeps table metadata in memory. It ends when it is dropped or this process ends.
pub struct Catalog {
    process: Child,
    /// Locked from a command to its answer.
    output: Mutex<BufReader<ChildStdout>>,
    dir: TempDir,
    uri: String,
    s3_endpoint: Option<String>,
}

impl Catalog {
    /// Starts a catalog whose tables have `file://` locations below [`warehouse`](Self::warehouse).
    pub fn start() -> Self {
        Self::launch(None)
    }

    /// Starts a catalog whose tables are below a location such as `s3://bucket/warehouse`. Only clients access that location.
    pub fn with_warehouse(location: &str) -> Self {
        Self::launch(Some(location))
    }

    fn launch(location: Option<&str>) -> Self {
        let dir = TempDir::new().unwrap();
        let warehouse = dir.path().join("warehouse");
        fs::create_dir(&warehouse).unwrap();
        let mut process = java_command("Launcher")
            .arg(location.map_or_else(|| format!("file://{}", warehouse.display()), str::to_owned))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let output = Mutex::new(BufReader::new(process.stdout.take().unwrap()));
        let mut catalog = Self { process, output, dir, uri: String::new(), s3_endpoint: None };
        catalog.uri = catalog.read_line(&mut catalog.output.lock().unwrap());
        catalog
    }

    /// The catalog's URI, without `/v1`.
    pub fn uri(&self) -> String {
        self.uri.clone()
    }

    /// The local warehouse. A table's files are in `NAMESPACE/TABLE` below it.
    pub fn warehouse(&self) -> PathBuf {
        self.dir.path().join("warehouse")
    }

    /// The address of the table `NAMESPACE.TABLE`, for [`Java`] and [`DuckDb`].
    pub fn table(&self, name: &str) -> Table {
        Table { catalog: self.uri(), name: name.to_owned() }
    }

    /// Queues one fault for each of the next table commits. Commits of [`python`](Self::python) and [`Java`] are exempt.
    pub fn fail_next_commits(&self, faults: &[Fault]) {
        for fault in faults {
            self.control(&format!("fault {fault:?}"));
        }
    }

    /// Removes the queued faults.
    pub fn clear_faults(&self) {
        self.control("clear");
    }

    /// The number of queued faults that no commit has triggered yet.
    pub fn pending_faults(&self) -> usize {
        self.control("pending").parse().unwrap()
    }

    /// Rejects requests without this bearer token with 401, except those of the other engines. `POST /v1/oauth/tokens` issues the
    /// token to the client `id` with the secret `secret`. Another call replaces the token.
    pub fn require_token(&self, token: &str) {
        self.control(&format!("token {token}"));
    }

    /// Gives [`python`](Self::python) access to `s3://` locations on this server.
    pub fn use_s3(&mut self, server: &s3::Server) {
        self.s3_endpoint = Some(server.endpoint());
    }

    /// Runs a script, which may be indented, with the variable `catalog` connected to this catalog. Returns its trimmed output.
    pub fn python(&self, script: &str) -> String {
        let mut python = Command::new(needs::installed("PyIceberg", "pyiceberg", "has").join("bin/python"));
        python.args(["-I", "-Xutf8", "-c", PYTHON_PRELUDE, script, &format!("uri={}", self.uri)]);
        // Without an S3 server, requests fail at the catalog instead of going to AWS.
        python.arg(format!("s3.endpoint={}", self.s3_endpoint.as_ref().unwrap_or(&self.uri)));
        python.arg(format!("s3.access-key-id={}", s3::ACCESS_KEY));
        python.arg(format!("s3.secret-access-key={}", s3::SECRET_KEY));
        python.args(["s3.region=us-east-1", "s3.resolve-region=false"]);
        // The user's proxies, credentials and configuration files must not apply.
        python.env_clear().env("HOME", self.dir.path()).env("AWS_EC2_METADATA_DISABLED", "true");
        let output = python.current_dir(&self.dir).output().unwrap();
        assert!(output.status.success(), "{script}\n{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn control(&self, command: &str) -> String {
        let mut output = self.output.lock().unwrap();
        writeln!(self.process.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.read_line(&mut output)
    }

    fn read_line(&self, output: &mut BufReader<ChildStdout>) -> String {
        let log = || fs::read_to_string(self.dir.path().join("log")).unwrap();
        output.lines().next().unwrap_or_else(|| panic!("the catalog has exited: {}", log())).unwrap()
    }
}

impl Drop for Catalog {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
