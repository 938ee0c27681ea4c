//! The process of an executor: started by this TaskManager, or by an earlier one and adopted.
//!
//! It is the leader of a process group of its own, so that a signal to the TaskManager's terminal does not reach it and
//! everything it starts ends with it. It is not tied to the TaskManager's life.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use perennial_types::{bucket_and_key, private};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

use crate::transfer::migrate;

/// Variables of the TaskManager that executors see. Everything else might be a secret that is none of theirs.
const ENVIRONMENT: [&str; 9] = [
    "PATH",
    "LANG",
    "LC_ALL",
    "TZ",
    "RUST_BACKTRACE",
    "RUST_LIB_BACKTRACE",
    "TMPDIR",
    // Which authorities connectors trust.
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
];

/// What the variables begin with that say how an object store is reached, for executors that write their checkpoints there.
const STORE_VARIABLES: [&str; 5] = ["AWS_", "HTTPS_PROXY", "NO_PROXY", "https_proxy", "no_proxy"];

/// Executors of 0.1.4 and 0.1.5 reach a checkpoint directory that this machine lacks at this REST address.
const REST_ADDRESS_VARIABLE: &str = "PERENNIAL_CHECKPOINT_KEEPER";

fn uses_s3(config: &BTreeMap<String, String>) -> bool {
    config.values().any(|value| bucket_and_key(value).is_some())
}

/// What an executor of a job with these options has for an environment.
pub(crate) fn environment(config: &BTreeMap<String, String>) -> Vec<(OsString, OsString)> {
    let has_store = uses_s3(config);
    let is_meant = |name: &str| {
        let names_bug = perennial_types::planted::ARE_COMPILED && name == perennial_types::planted::VARIABLE;
        names_bug
            || ENVIRONMENT.contains(&name)
            || (has_store && STORE_VARIABLES.iter().any(|start| name.starts_with(start)))
    };
    let own = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_meant));
    // A panic shows its trace. Errors have none unless that is asked for: one costs more than many a record.
    let traces =
        [("RUST_BACKTRACE", "1"), ("RUST_LIB_BACKTRACE", "0")].map(|(name, value)| (name.into(), value.into()));
    let rest = migrate::rest_address(config).map(|address| (REST_ADDRESS_VARIABLE.into(), address.into()));
    // Of two with one name the last one counts.
    traces.into_iter().chain(own).chain(rest).collect()
}

/// A file that some process is just writing cannot be executed. A fork elsewhere in this process may hold a freshly
/// fetched artifact open until its exec, which is over at once.
const BUSY_RETRIES: u32 = 50;
const BUSY_WAIT: Duration = Duration::from_millis(2);

/// How often `/proc` is read for an adopted process that has no pidfd.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// How a process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It exited by itself.
    Code(i32),
    /// A signal ended it.
    Signal(i32),
    /// It was adopted, and only its parent is told.
    Unknown,
}

/// Signals a process brings upon itself: number, name, and what it usually means of a job.
const OWN_SIGNALS: [(Signal, &str, &str); 7] = [
    (
        Signal::ABORT,
        "SIGABRT",
        "the job's code aborted: `std::process::abort`, a stack overflow, a failed memory allocation, or a \
         panic that cannot unwind",
    ),
    (Signal::SEGV, "SIGSEGV", "invalid memory access: usually a stack overflow, otherwise unsafe or native code"),
    (Signal::BUS, "SIGBUS", "bus error: a memory-mapped file was truncated, or its disk is full or broken"),
    (Signal::ILL, "SIGILL", "illegal instruction: the job may be built for another CPU"),
    (Signal::FPE, "SIGFPE", "native code divided by zero"),
    (Signal::TRAP, "SIGTRAP", "the job's code hit a trap or breakpoint"),
    (Signal::SYS, "SIGSYS", "the job made a forbidden system call"),
];

impl Ended {
    /// Whether its own code ended it, as opposed to somebody outside or nobody knows who.
    pub(crate) fn is_own_doing(self) -> bool {
        match self {
            Self::Code(_) => true,
            Self::Signal(number) => OWN_SIGNALS.iter().any(|(signal, ..)| signal.as_raw() == number),
            Self::Unknown => false,
        }
    }
}

impl std::fmt::Display for Ended {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Code(code) => write!(f, "exited with code {code}"),
            Self::Signal(number) => {
                write!(f, "killed by signal {number}")?;
                match OWN_SIGNALS.iter().find(|(signal, ..)| signal.as_raw() == *number) {
                    Some((_, name, meaning)) => write!(f, " ({name}: {meaning})"),
                    None => Ok(()),
                }
            }
            Self::Unknown => {
                f.write_str("ended; its exit status is known only to the TaskManager process that started it")
            }
        }
    }
}

/// A process. Dropping it leaves it running.
#[derive(Debug)]
pub(crate) struct Process {
    pid: Pid,
    start_ticks: u64,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Child(Child),
    Adopted(pipe::Receiver),
    /// Adopted without a pidfd: Linux has none before 5.3, and a seccomp profile may forbid it.
    Polled,
}

impl Process {
    /// Starts `<program> exec --spec <spec>` with its output appended to `stdout`.
    pub(crate) async fn spawn(
        program: &Path,
        spec: &Path,
        stdout: &Path,
        environment: Vec<(OsString, OsString)>,
    ) -> io::Result<Self> {
        let output = private::append(stdout)?;
        let mut command = Command::new(program);
        command.arg("exec").arg("--spec").arg(spec).env_clear().process_group(0);
        command.envs(environment);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let mut busy = 0;
        let mut child = loop {
            match command.spawn() {
                Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy && busy < BUSY_RETRIES => {
                    busy += 1;
                    tokio::time::sleep(BUSY_WAIT).await;
                }
                spawned => break spawned?,
            }
        };
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| io::Error::other("internal error: the job's process has no pid"))?;
        // An exit meanwhile leaves the entry in /proc until the child is waited for.
        let start_ticks = match start_ticks(pid) {
            Ok(ticks) => ticks,
            Err(error) => {
                child.kill().await?;
                return Err(error);
            }
        };
        Ok(Self { pid, start_ticks, kind: Kind::Child(child) })
    }

    /// The process with this id and start time, if it is alive.
    pub(crate) fn adopt(pid: i32, start_ticks: u64) -> Option<Self> {
        let pid = Pid::from_raw(pid)?;
        // Linux before 5.10 refuses `NONBLOCK`, which is not needed because the handle is never read.
        Self::adopt_with(pid, start_ticks, pidfd_open(pid, PidfdFlags::empty()).ok())
    }

    fn adopt_with(pid: Pid, start_ticks: u64, handle: Option<OwnedFd>) -> Option<Self> {
        // Compared after opening: from here on the handle cannot come to mean another process.
        if self::start_ticks(pid).ok()? != start_ticks || !is_running(pid) {
            return None;
        }
        // A process handle becomes readable when the process ends. tokio's pipe waits for that on any descriptor, and
        // unlike its `AsyncFd` without unsafe code.
        let handle = handle.and_then(|handle| pipe::Receiver::from_owned_fd_unchecked(handle).ok());
        Some(Self { pid, start_ticks, kind: handle.map_or(Kind::Polled, Kind::Adopted) })
    }

    /// Process id.
    pub(crate) fn pid(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// When it started, in clock ticks since boot.
    pub(crate) fn start_ticks(&self) -> u64 {
        self.start_ticks
    }

    /// Whether its first thread would go on if it got a processor: its machine is busy, and it does not stand still.
    pub(crate) fn is_ready_to_run(&self) -> bool {
        stat_field(self.pid, 3).is_ok_and(|state| state == "R")
    }

    /// Resolves when it has ended. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> Ended {
        match &mut self.kind {
            Kind::Child(child) => match child.wait().await {
                Ok(status) => match (status.code(), status.signal()) {
                    (Some(code), _) => Ended::Code(code),
                    (None, Some(signal)) => Ended::Signal(signal),
                    (None, None) => Ended::Unknown,
                },
                Err(_) => Ended::Unknown,
            },
            Kind::Adopted(handle) => {
                // Readable means ended; an error can only mean that it cannot be watched any more.
                _ = handle.readable().await;
                Ended::Unknown
            }
            Kind::Polled => {
                while !has_ended(self.pid, self.start_ticks) {
                    tokio::time::sleep(POLL_PERIOD).await;
                }
                Ended::Unknown
            }
        }
    }

    /// Ends it and all it has started, at once.
    pub(crate) fn kill(&self) {
        // The only error is that nobody of the group is left.
        _ = kill_process_group(self.pid, Signal::KILL);
    }
}

/// Field 22 of `/proc/<pid>/stat`. Fields are counted after the name, which may itself hold spaces and brackets.
fn start_ticks(pid: Pid) -> io::Result<u64> {
    stat_field(pid, 22)?.parse().map_err(io::Error::other)
}

/// Neither ended nor waiting to be collected by its parent.
fn is_running(pid: Pid) -> bool {
    stat_field(pid, 3).is_ok_and(|state| state != "Z" && state != "X")
}

/// Whether the process with this start time is known to have ended. Other errors, such as a lack of file descriptors, prove nothing.
fn has_ended(pid: Pid, started: u64) -> bool {
    match start_ticks(pid) {
        Ok(ticks) => ticks != started || stat_field(pid, 3).is_ok_and(|state| state == "Z" || state == "X"),
        Err(error) => matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::SRCH)),
    }
}

fn stat_field(pid: Pid, number: usize) -> io::Result<String> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()))?;
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let field = fields.split_ascii_whitespace().nth(number - 3);
    field.map(str::to_owned).ok_or_else(|| io::Error::other(format!("field {number} of /proc/<pid>/stat is missing")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn script(dir: &Path, text: &str) -> std::path::PathBuf {
        use std::os::unix::fs::PermissionsExt;
        let path = dir.join("program");
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    async fn spawn(dir: &Path, text: &str) -> Process {
        Process::spawn(&script(dir, text), Path::new("spec"), &dir.join("stdout"), environment(&BTreeMap::new()))
            .await
            .unwrap()
    }

    #[tokio::test]
    async fn output_is_appended_and_the_environment_is_clean() {
        let tmp = tempfile::tempdir().unwrap();
        let mut process = spawn(tmp.path(), "echo \"$@\" \"$CARGO_MANIFEST_DIR\"; echo oops >&2; exit 3").await;
        assert_eq!(process.ended().await, Ended::Code(3));
        assert_eq!(fs::read_to_string(tmp.path().join("stdout")).unwrap(), "exec --spec spec \noops\n");
    }

    /// The tests' own variables serve: cargo sets none that begins with `AWS_`, and `PATH` is always there.
    #[test]
    fn both_schemes_of_s3_need_its_keys() {
        let config =
            |directory: &str| BTreeMap::from([("execution.checkpointing.dir".to_owned(), directory.to_owned())]);
        assert_eq!(
            ["s3://b/c", "s3a://b/c", "/s3/c"].map(|directory| uses_s3(&config(directory))),
            [true, true, false]
        );
    }

    #[test]
    fn keys_of_an_object_store_are_for_those_who_write_there() {
        let names = |directory: &str| -> Vec<OsString> {
            let config = BTreeMap::from([("execution.checkpointing.dir".to_owned(), directory.to_owned())]);
            environment(&config).into_iter().map(|(name, _)| name).collect()
        };
        let meant = |name: &OsString| !STORE_VARIABLES.iter().any(|start| name.to_string_lossy().starts_with(start));
        assert!(names("file:///checkpoints").contains(&"PATH".into()));
        assert!(names("file:///checkpoints").iter().all(meant));
        let of_store = std::env::vars_os().filter(|(name, _)| !meant(name)).count();
        assert_eq!(names("s3://bucket/checkpoints").len(), names("file:///checkpoints").len() + of_store);
    }

    #[tokio::test]
    async fn killing_ends_what_it_has_started_too() {
        let tmp = tempfile::tempdir().unwrap();
        let mut process = spawn(tmp.path(), "sleep 600 & echo $!; wait").await;
        let grandchild = loop {
            if let Ok(pid) = fs::read_to_string(tmp.path().join("stdout")).unwrap_or_default().trim().parse::<i32>() {
                break Pid::from_raw(pid).unwrap();
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        };
        process.kill();
        assert_eq!(process.ended().await, Ended::Signal(9));
        while is_running(grandchild) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[tokio::test]
    async fn a_busy_process_is_told_from_a_stopped_one() {
        let tmp = tempfile::tempdir().unwrap();
        let process = spawn(tmp.path(), "while :; do :; done").await;
        while !process.is_ready_to_run() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        kill_process_group(process.pid, Signal::STOP).unwrap();
        while process.is_ready_to_run() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        process.kill();
    }

    #[tokio::test]
    async fn only_the_very_same_process_is_adopted() {
        let tmp = tempfile::tempdir().unwrap();
        let mut child = spawn(tmp.path(), "exec sleep 600").await;
        assert!(Process::adopt(child.pid(), child.start_ticks() + 1).is_none());
        let mut adopted = Process::adopt(child.pid(), child.start_ticks()).unwrap();
        adopted.kill();
        assert_eq!(adopted.ended().await, Ended::Unknown);
        child.ended().await;
        assert!(Process::adopt(child.pid(), child.start_ticks()).is_none());
    }

    #[tokio::test]
    async fn a_process_is_adopted_and_watched_without_a_pidfd() {
        let tmp = tempfile::tempdir().unwrap();
        let mut child = spawn(tmp.path(), "exec sleep 600").await;
        assert!(Process::adopt_with(child.pid, child.start_ticks + 1, None).is_none());
        let mut adopted = Process::adopt_with(child.pid, child.start_ticks, None).unwrap();
        assert!(tokio::time::timeout(3 * POLL_PERIOD, adopted.ended()).await.is_err(), "it still runs");
        adopted.kill();
        assert_eq!(adopted.ended().await, Ended::Unknown, "its parent has not collected it yet");
        child.ended().await;
        assert_eq!(adopted.ended().await, Ended::Unknown);
    }
}
