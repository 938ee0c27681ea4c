//! A server of S3 for a test, over files that the test can look at.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use flate2::read::MultiGzDecoder;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::needs;

/// Longest time that the server may take to start on a busy machine.
const START_TIME_MAX: Duration = Duration::from_secs(120);

/// The only access key that the server accepts.
pub const ACCESS_KEY: &str = "perennial";

/// The secret of [`ACCESS_KEY`].
pub const SECRET_KEY: &str = "nobody-is-shown-this";

/// `s3s-fs`, which checks signatures, with the bucket `bucket`. The server ends when it is dropped.
pub struct Server {
    process: Child,
    /// Holds the log and the directory `buckets`.
    pub dir: TempDir,
    port: u16,
}

impl Server {
    /// Starts a server with an empty bucket on a free port.
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("buckets/bucket")).unwrap();
        let mut server = Self { process: spawn(dir.path(), 0), dir, port: 0 };
        server.port = server.wait_for_port();
        server
    }

    /// Starts the server again after [`kill`](Self::kill), with its objects and on its port.
    pub fn restart(&mut self) {
        self.process = spawn(self.dir.path(), self.port);
        self.wait_for_port();
    }

    fn wait_for_port(&self) -> u16 {
        let deadline = Instant::now() + START_TIME_MAX;
        loop {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap();
            let rest = log.rsplit_once("http://127.0.0.1:").map(|(_, rest)| rest);
            if let Some((port, _)) = rest.and_then(|rest| rest.split_once(|c: char| !c.is_ascii_digit())) {
                return port.parse().unwrap();
            }
            assert!(Instant::now() < deadline, "the S3 server did not start: {log}");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Kills the server and waits for its end.
    pub fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Sends a signal to the server's process.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// The server's URL.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// The file that holds the object with this key.
    pub fn path(&self, key: &str) -> PathBuf {
        self.dir.path().join("buckets/bucket").join(key)
    }

    /// Makes an object, which is there as a whole.
    pub fn add(&self, key: &str, bytes: &[u8]) {
        let (path, new) = (self.path(key), self.dir.path().join("new"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&new, bytes).unwrap();
        fs::rename(new, path).unwrap();
    }

    /// All objects below a directory.
    pub fn objects(&self, below: &str) -> Vec<PathBuf> {
        let (mut found, mut left) = (Vec::new(), vec![self.path(below)]);
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                if entry.path().is_dir() { left.push(entry.path()) } else { found.push(entry.path()) }
            }
        }
        found
    }

    /// Lines of all finished parts, in order.
    pub fn lines(&self, below: &str) -> Vec<String> {
        let is_hidden = |path: &Path| path.iter().any(|name| name.to_string_lossy().starts_with(".uploads"));
        let mut lines = Vec::new();
        for path in self.objects(below).into_iter().filter(|path| !is_hidden(path)) {
            let (mut text, file) = (String::new(), File::open(&path).unwrap());
            match path.extension().is_some_and(|name| name == "gz") {
                true => MultiGzDecoder::new(file).read_to_string(&mut text).unwrap(),
                false => { file }.read_to_string(&mut text).unwrap(),
            };
            lines.extend(text.lines().map(str::to_owned));
        }
        lines.sort();
        lines
    }

    /// Uploads that are neither completed nor dropped.
    pub fn uploads(&self) -> usize {
        let names = fs::read_dir(self.dir.path().join("buckets")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with(".upload-")).count()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(dir: &Path, port: u16) -> Child {
    let log = File::create(dir.join("log")).unwrap();
    let mut command = Command::new(needs::program("s3s-fs"));
    command.args(["--host", "127.0.0.1", "--port", &port.to_string()]);
    command.args(["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY]).arg(dir.join("buckets"));
    command.env("RUST_LOG", "info").stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    command.spawn().unwrap()
}
