//! Whether executors can be started here, and be reached by others.
//!
//! A TaskManager whose disk is full, whose directory is gone or whose name leads elsewhere is well as far as its heartbeats tell, and has the most free
//! slots, since nothing stays on it. So it looks at itself, and offers none as long as something is wrong.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use perennial_rpc::transport::{Fallback, open_tcp};
use perennial_types::{ByteSize, Incarnation, with_port};
use rustix::fs::StatVfsMountFlags;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::owner::{Event, Events};
use crate::settings::Settings;

/// Time between two looks.
const PERIOD: Duration = Duration::from_secs(5);

/// Free space without which no executor is started: its artifact, its output and what its job writes need some.
const FREE_BYTES_MIN: u64 = 32 << 20;

/// Time in which this machine has to reach itself by the name it gives to others.
const REACH_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest time for which a TaskManager offers no slots after executors could not be started.
const REST_MAX: Duration = Duration::from_secs(300);

/// Looks at the directories of this TaskManager and at its address, and tells when what is wrong has changed; first how it is.
pub(crate) async fn watch(directories: Vec<PathBuf>, settings: Arc<Settings>, events: Events, stop: CancellationToken) {
    let (mut told, mut is_reached) = (None, false);
    while !stop.is_cancelled() {
        // Not cancelled: whoever stops this removes the directories then.
        let wanted = directories.clone();
        let looked = perennial_base::spawn_blocking(move || examine(&wanted)).await;
        let mut found = looked.unwrap_or_else(|error| Err(error.to_string()));
        let work = async {
            settings.host.replace_if_lost().await;
            // Nothing changes a name that has led here, but a name server that fails for a moment.
            if found.is_ok() && !is_reached {
                found = reach(&settings).await;
                is_reached = found.is_ok();
            }
            if told.as_ref() != Some(&found) {
                events.tell(Event::Examined(found.clone())).await;
                told = Some(found);
            }
            sleep(PERIOD).await;
        };
        stop.run_until_cancelled(work).await;
    }
}

/// Whether executors can be started in these directories. One that was removed, as cleaners of `/tmp` do, is made again.
fn examine(directories: &[PathBuf]) -> Result<(), String> {
    for directory in directories {
        let unusable =
            |error: &dyn std::fmt::Display| format!("directory {} is not usable: {error}", directory.display());
        fs::create_dir_all(directory).map_err(|error| unusable(&error))?;
        let probe = directory.join(".probe");
        fs::write(&probe, [0; 4096]).and_then(|()| fs::remove_file(&probe)).map_err(|error| unusable(&error))?;
        let disk = rustix::fs::statvfs(directory).map_err(|error| unusable(&error))?;
        if disk.f_flag.contains(StatVfsMountFlags::NOEXEC) {
            return Err(unusable(
                &"the directory's file system is mounted `noexec`; set process.working-dir to another file system",
            ));
        }
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free < FREE_BYTES_MIN {
            let (free, wanted) = (ByteSize(free), ByteSize(FREE_BYTES_MIN));
            return Err(unusable(&format_args!(
                "the disk has {free} free, and job processes need at least {wanted} to \
                start"
            )));
        }
    }
    Ok(())
}

/// Whether the name or address that executors elsewhere are given leads to this machine: what is sent there has to arrive here.
async fn reach(settings: &Settings) -> Result<(), String> {
    // Without a free port nobody can be reached either, and executors say so themselves.
    let Ok(listener) = TcpListener::bind(with_port(&settings.bind_host, settings.data_port)).await else {
        return Ok(());
    };
    let Ok(port) = listener.local_addr().map(|address| address.port()) else { return Ok(()) };
    // What no other process says.
    let word = *Incarnation::random().as_bytes();
    let send = async {
        let address = with_port(&settings.host.get(), settings.port_told(port));
        let mut stream = open_tcp(&address, Fallback::None, REACH_TIMEOUT).await?;
        stream.write_all(&word).await?;
        stream.shutdown().await?;
        // Until the other side has closed, too.
        stream.read_to_end(&mut Vec::new()).await.map(drop)
    };
    let receive = async {
        loop {
            let (mut stream, _) = listener.accept().await?;
            let mut heard = [0; 16];
            if stream.read_exact(&mut heard).await.is_ok() && heard == word {
                return Ok::<_, std::io::Error>(());
            }
        }
    };
    let met = timeout(REACH_TIMEOUT, async {
        tokio::select! {
            received = receive => received,
            sent = send => match sent {
                Ok(()) => Err(std::io::Error::other("another process answers at that address")),
                Err(error) => Err(error),
            },
        }
    });
    let problem = match met.await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no answer within {} s", REACH_TIMEOUT.as_secs()),
    };
    Err(format!(
        "this TaskManager advertises the address {}, but is not reachable there: {problem}; correct taskmanager.host",
        settings.host.get()
    ))
}

/// Why this TaskManager offers no slots, if it does not.
#[derive(Debug, Default)]
pub(crate) struct Fitness {
    /// What was found; none before the first look.
    examined: Option<Result<(), String>>,
    /// Why executors could not be started, and until when none is.
    resting: Option<(String, Instant)>,
    /// How often that happened since one was.
    failures: u32,
}

impl Fitness {
    /// Whether it has looked at itself.
    pub(crate) fn is_known(&self) -> bool {
        self.examined.is_some()
    }

    /// What is wrong.
    pub(crate) fn problem(&self) -> Option<&str> {
        let examined = self.examined.as_ref().and_then(|examined| examined.as_ref().err());
        examined.or(self.resting.as_ref().map(|(cause, _)| cause)).map(String::as_str)
    }

    /// It has looked at itself.
    pub(crate) fn examined(&mut self, found: Result<(), String>) {
        self.examined = Some(found);
    }

    /// An executor could not be started, for a reason that is none of its job's.
    pub(crate) fn failed(&mut self, cause: String, now: Instant) {
        let rest = PERIOD.saturating_mul(1 << self.failures.min(16)).min(REST_MAX);
        self.failures += 1;
        self.resting = Some((cause, now + rest));
    }

    /// An executor takes commands.
    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// Time goes on. Returns whether it has rested enough.
    pub(crate) fn tick(&mut self, now: Instant) -> bool {
        self.resting.take_if(|(_, until)| *until <= now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use perennial_types::Configuration;
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn a_directory_that_is_gone_is_made_again_and_one_that_cannot_be_is_named() {
        let tmp = tempfile::tempdir().unwrap();
        let wanted = tmp.path().join("executors");
        assert_eq!(examine(from_ref(&wanted)), Ok(()));
        fs::remove_dir(&wanted).unwrap();
        assert_eq!(examine(from_ref(&wanted)), Ok(()));
        fs::remove_dir(&wanted).unwrap();
        fs::write(&wanted, "").unwrap();
        assert!(examine(from_ref(&wanted)).unwrap_err().contains(wanted.to_str().unwrap()));
        // No program runs from there, wherever the tests run.
        assert!(examine(&["/proc/self".into()]).is_err());
    }

    #[tokio::test]
    async fn a_name_that_leads_elsewhere_is_noticed() {
        let reached = async |host: &str| {
            let mut config = Configuration::new();
            for (key, value) in [("taskmanager.host", host), ("taskmanager.bind-host", "127.0.0.1")] {
                config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
            }
            reach(&Settings::read(&config).await).await
        };
        assert_eq!(reached("127.0.0.1").await, Ok(()));
        // An address of this machine on which nobody listens.
        let problem = reached("127.0.0.2").await.unwrap_err();
        assert!(problem.contains("127.0.0.2") && problem.contains("taskmanager.host"), "{problem}");
    }

    #[test]
    fn it_rests_longer_after_each_failure_in_a_row() {
        let (mut fitness, start) = (Fitness::default(), Instant::now());
        fitness.examined(Ok(()));
        let mut now = start;
        for rest in [5, 10, 20, 40, 80, 160, 300, 300] {
            fitness.failed("no memory".to_owned(), now);
            assert!(!fitness.tick(now + Duration::from_secs(rest - 1)) && fitness.problem() == Some("no memory"));
            now += Duration::from_secs(rest);
            assert!(fitness.tick(now) && fitness.problem().is_none());
        }
        fitness.succeeded();
        fitness.failed("no memory".to_owned(), now);
        assert!(fitness.tick(now + PERIOD));
        fitness.examined(Err("full".to_owned()));
        assert_eq!(fitness.problem(), Some("full"));
    }
}
