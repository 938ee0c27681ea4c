//! A real broker of Apache Kafka.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;

use crate::send_signal;

/// A broker of Apache Kafka. It ends with this value.
pub struct KafkaBroker {
    dir: PathBuf,
    address: String,
}

impl KafkaBroker {
    /// Starts a broker with its data in this directory.
    pub fn start(dir: &Path) -> Result<Self> {
        Ok(Self { dir: dir.to_owned(), address: start(dir, &[])? })
    }

    /// Starts a further broker of this one's cluster. The id of the new one is its port.
    pub fn add(&self, dir: &Path) -> Result<Self> {
        Ok(Self { dir: dir.to_owned(), address: start(dir, &["--join".as_ref(), self.dir.as_ref()])? })
    }

    /// Where it listens, as `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Sends a signal to its process.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = fs::read_to_string(self.dir.join("pid"))?.trim().parse()?;
        send_signal(pid, signal)
    }
}

impl Drop for KafkaBroker {
    fn drop(&mut self) {
        if let Err(error) = self.signal(Signal::KILL) {
            eprintln!("the broker is not killed: {error:#}");
        }
    }
}

fn start(dir: &Path, options: &[&OsStr]) -> Result<String> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/kafka/start");
    let started = Command::new(&script)
        .arg(dir)
        .args(options)
        .output()
        .with_context(|| format!("cannot run {}", script.display()))?;
    ensure!(started.status.success(), "{}", String::from_utf8_lossy(&started.stderr));
    Ok(String::from_utf8(started.stdout)?.trim().to_owned())
}
