//! Slow or unanswered name lookups for each machine, by a library that its processes preload.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::preload::{self, Library};

/// The host name of every JobManager. It also resolves in programs that do not preload the library.
pub(crate) const HOST: &str = "localhost";

/// The library that delays `getaddrinfo`.
#[derive(Debug, Clone)]
pub struct Dns(pub(crate) Library);

/// What happens to each name lookup of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsFault {
    /// It is answered after this time, or when the fault ends.
    Delay(Duration),
    /// It fails after 10 s, unless the fault ends before.
    Timeout,
}

impl Dns {
    /// Compiles the library into a directory. It needs `cc`.
    pub fn compile(directory: &Path) -> Result<Self> {
        Library::compile(directory, "dns", include_str!("dns.c"), "PERENNIAL_DNS_DELAY").map(Self)
    }
}

/// Applies a fault to the processes that have this file, or ends it.
pub(crate) fn set(file: &Path, fault: Option<DnsFault>) -> Result<()> {
    let delay_ms = match fault {
        None => 0,
        Some(DnsFault::Delay(time)) => time.as_millis().try_into()?,
        Some(DnsFault::Timeout) => -1,
    };
    preload::set(file, delay_ms)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use tempfile::TempDir;

    use super::*;
    use crate::Process;

    const LIMIT: Duration = Duration::from_secs(60);

    fn look_up(fault: DnsFault) -> Result<(Process, TempDir)> {
        let directory = tempfile::tempdir()?;
        let (file, mut command) = (directory.path().join("delay"), Command::new("getent"));
        set(&file, Some(fault))?;
        Dns::compile(directory.path())?.0.add_to(command.args(["--no-addrconfig", "ahosts", HOST]), &file)?;
        Ok((Process::start("getent", command, &directory.path().join("log"))?, directory))
    }

    #[test]
    fn a_slow_lookup_is_answered_late() -> Result<()> {
        let delay = Duration::from_millis(300);
        let (mut lookup, _directory) = look_up(DnsFault::Delay(delay))?;
        assert!(lookup.wait(LIMIT)?.success() && lookup.started().elapsed() >= delay);
        assert!(lookup.log().lines().all(|line| line.starts_with("127.0.0.1 ")), "{}", lookup.log());
        Ok(())
    }

    #[test]
    fn a_lookup_waits_until_the_fault_ends() -> Result<()> {
        for fault in [DnsFault::Timeout, DnsFault::Delay(Duration::from_secs(3600))] {
            let (mut lookup, directory) = look_up(fault)?;
            assert!(lookup.wait(Duration::from_millis(200)).is_err(), "{fault:?}");
            set(&directory.path().join("delay"), None)?;
            assert!(lookup.wait(LIMIT)?.success(), "{fault:?}");
        }
        Ok(())
    }
}
