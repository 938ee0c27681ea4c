//! Delays or fails the syncs of chosen processes.
//!
//! `strace` can do that too, but it stops a process twice at every system call. On a busy machine that delays its network I/O and
//! heartbeats by seconds, which a slow disk does not.

mod page_cache;
mod seccomp;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use self::page_cache::PageCache;
use self::seccomp::{Call, Listener, Response};
use crate::{Process, descendants};

/// How often delayed syncs are checked.
const POLL_INTERVAL_MS: i32 = 10;

/// What happens to each `fsync` and `fdatasync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncFault {
    /// It is executed after this time, or when the fault ends.
    Delay(Duration),
    /// It fails with `EIO`.
    Error,
    /// It fails with `EIO` if the file has new bytes from `pwrite`. Unless any process writes these bytes again, they are lost at
    /// [`SyncFaultGuard::drop_page_cache`]. This needs [`SyncInterceptor::with_writes`].
    LostWrites,
}

/// An injected fault. It ends when it is dropped.
#[must_use]
pub struct SyncFaultGuard {
    rule: Arc<Rule>,
}

impl SyncFaultGuard {
    /// Ends the fault, and removes the [lost writes](SyncFault::LostWrites) from their files, as a reboot does. No process may use them.
    pub fn drop_page_cache(self) -> Result<()> {
        self.rule.page_cache().evict().context("cannot remove the lost writes from a file")
    }
}

/// Starts processes whose syncs it can delay or fail. Drop it after them: its two threads end with it, and their syncs then fail.
pub struct SyncInterceptor {
    /// For the thread whose filter the processes inherit. It stays alive, because a process may end with the thread that started it.
    launcher: SyncSender<Box<dyn FnOnce() + Send>>,
    rules: Arc<Rules>,
}

type Rules = Mutex<Vec<Weak<Rule>>>;

struct Rule {
    fault: SyncFault,
    /// Whether the fault applies, by pid. A process that is not listed inherits that from its parent.
    affected: Mutex<BTreeMap<u32, bool>>,
    page_cache: Mutex<PageCache>,
}

impl Rule {
    fn page_cache(&self) -> MutexGuard<'_, PageCache> {
        self.page_cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn applies_to(&self, pid: u32) -> bool {
        let mut affected = self.affected.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ancestry = std::iter::successors(Some(pid), |pid| status_field(*pid, "PPid:"));
        let applies = ancestry.find_map(|pid| affected.get(&pid).copied()).unwrap_or(false);
        // An executor outlives its TaskManager, and keeps the fault then.
        affected.insert(pid, applies);
        applies
    }
}

impl SyncInterceptor {
    /// Fails before Linux 5.7, and where a container runtime intercepts system calls itself.
    pub fn new() -> Result<Self> {
        Self::install(false)
    }

    /// The same, and each `pwrite` is intercepted too, which makes it slower.
    pub fn with_writes() -> Result<Self> {
        Self::install(true)
    }

    fn install(with_writes: bool) -> Result<Self> {
        let (launcher, launches) = sync_channel::<Box<dyn FnOnce() + Send>>(0);
        thread::Builder::new().name("launcher".to_owned()).spawn(|| launches.into_iter().for_each(|run| run()))?;
        let interceptor = Self { launcher, rules: Arc::default() };
        let listener = interceptor
            .on_launcher(move || Listener::install(with_writes))?
            .context("cannot install a seccomp filter")?;
        let rules = Arc::downgrade(&interceptor.rules);
        thread::Builder::new().name("syncs".to_owned()).spawn(move || supervise(&listener, &rules))?;
        Ok(interceptor)
    }

    /// Applies `fault` to these processes, and to the processes that they start from now on.
    pub fn inject(&self, pids: &[u32], fault: SyncFault) -> SyncFaultGuard {
        let mut affected: BTreeMap<_, _> = pids.iter().copied().flat_map(descendants).map(|pid| (pid, false)).collect();
        affected.extend(pids.iter().map(|pid| (*pid, true)));
        let rule = Arc::new(Rule { fault, affected: Mutex::new(affected), page_cache: Mutex::default() });
        let mut rules = self.rules.lock().unwrap_or_else(PoisonError::into_inner);
        rules.retain(|rule| rule.strong_count() > 0);
        rules.push(Arc::downgrade(&rule));
        SyncFaultGuard { rule }
    }

    /// The same as [`Process::start`].
    pub(crate) fn start(&self, name: &str, command: Command, log: &Path) -> Result<Process> {
        let (name, log) = (name.to_owned(), log.to_owned());
        self.on_launcher(move || Process::start(&name, command, &log))?
    }

    fn on_launcher<T: Send + 'static>(&self, run: impl FnOnce() -> T + Send + 'static) -> Result<T> {
        let (sender, result) = sync_channel(1);
        // A failed send drops `sender`, so `recv` reports it.
        _ = self.launcher.send(Box::new(move || _ = sender.send(run())));
        result.recv().map_err(|_| anyhow!("the thread that starts processes has ended"))
    }
}

/// Responds to system calls until the interceptor is dropped.
fn supervise(listener: &Listener, rules: &Weak<Rules>) {
    // By thread. A call that is repeated after a signal keeps its start, or a process that is often paused would never finish one.
    let mut suspended: BTreeMap<u32, (Call, Instant)> = BTreeMap::new();
    loop {
        if let Some(call) = listener.receive(POLL_INTERVAL_MS) {
            suspended.entry(call.thread).or_insert_with(|| (call, Instant::now())).0 = call;
        }
        let Some(rules) = rules.upgrade() else { return };
        let active: Vec<_> =
            rules.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect();
        suspended.retain(|thread, (call, since)| {
            let Some(response) = response_to(call, *since, &active) else { return true };
            !listener.respond(*call, response) && Path::new(&format!("/proc/{thread}")).exists()
        });
    }
}

/// Returns `None` while the call is delayed.
fn response_to(call: &Call, since: Instant, rules: &[Arc<Rule>]) -> Option<Response> {
    let rule = rule_of(call.thread, rules);
    if let Some(written) = call.written() {
        match rule.filter(|rule| rule.fault == SyncFault::LostWrites) {
            // The file cannot be read if the thread has just been killed. Then the write does not happen either.
            Some(rule) => _ = rule.page_cache().write_before_failure(&call.file(), written),
            None => rules.iter().for_each(|rule| rule.page_cache().write(&call.file(), &written)),
        }
        return Some(Response::Execute);
    }
    let Some(rule) = rule else { return Some(Response::Execute) };
    match rule.fault {
        SyncFault::Delay(delay) => (since.elapsed() >= delay).then_some(Response::Execute),
        SyncFault::Error => Some(Response::IoError),
        SyncFault::LostWrites if rule.page_cache().fail_sync(&call.file()) => Some(Response::IoError),
        SyncFault::LostWrites => Some(Response::Execute),
    }
}

/// The latest rule that applies to a thread.
fn rule_of(thread: u32, rules: &[Arc<Rule>]) -> Option<&Arc<Rule>> {
    if rules.is_empty() {
        return None;
    }
    let pid = status_field(thread, "Tgid:")?;
    rules.iter().rfind(|rule| rule.applies_to(pid))
}

/// Returns `None` if the thread has ended.
fn status_field(thread: u32, field: &str) -> Option<u32> {
    // The kernel truncates a thread's name, even within a UTF-8 character.
    let status = fs::read(format!("/proc/{thread}/status")).ok()?;
    String::from_utf8_lossy(&status).lines().find_map(|line| line.strip_prefix(field)?.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use anyhow::ensure;
    use rustix::process::Signal;
    use tempfile::TempDir;

    use super::*;
    use crate::{stand_still, wait_for};

    const LIMIT: Duration = Duration::from_secs(60);
    const HANG: SyncFault = SyncFault::Delay(Duration::from_secs(3600));

    fn interceptor() -> Result<SyncInterceptor> {
        SyncInterceptor::new().inspect_err(|error| eprintln!("this test needs seccomp: {error:#}"))
    }

    /// Starts a shell that runs `script` once the file `go` exists.
    fn shell(interceptor: &SyncInterceptor, script: &str) -> Result<(Process, TempDir)> {
        let directory = tempfile::tempdir()?;
        let mut command = Command::new("sh");
        command.current_dir(&directory).env("LC_ALL", "C");
        command.args(["-c", &format!("until [ -e go ]; do sleep 0.01; done; {script}")]);
        Ok((interceptor.start("shell", command, &directory.path().join("log"))?, directory))
    }

    fn go(directory: &TempDir) -> Result<()> {
        Ok(fs::write(directory.path().join("go"), "")?)
    }

    fn wait_for_fsync(process: &Process) -> Result<()> {
        wait_for("the process to be in fsync", LIMIT, || {
            let call = fs::read_to_string(format!("/proc/{}/syscall", process.pid()))?;
            ensure!(call.starts_with(&format!("{} ", libc::SYS_fsync)), "{call}");
            Ok(())
        })
    }

    #[test]
    #[ignore = "needs seccomp; tests/run runs it"]
    fn only_the_chosen_process_and_its_new_descendants_get_errors() -> Result<()> {
        let interceptor = interceptor()?;
        let script = "(sync go; true); exec sync --data go";
        let (mut chosen, chosen_home) = shell(&interceptor, script)?;
        let (mut other, other_home) = shell(&interceptor, script)?;
        let _fault = interceptor.inject(&[chosen.pid()], SyncFault::Error);
        [&chosen_home, &other_home].into_iter().try_for_each(go)?;
        assert!(other.wait(LIMIT)?.success() && other.log().is_empty(), "{}", other.log());
        assert!(!chosen.wait(LIMIT)?.success());
        assert_eq!(chosen.log().matches("Input/output error").count(), 2, "{}", chosen.log());
        Ok(())
    }

    #[test]
    #[ignore = "needs seccomp; tests/run runs it"]
    fn a_later_sync_does_not_save_lost_writes_but_a_later_write_does() -> Result<()> {
        let (interceptor, file) = (SyncInterceptor::with_writes()?, tempfile::NamedTempFile::new()?);
        fs::write(&file, "......")?;
        let write = |text: &str, offset: u64| {
            let program =
                format!("f = os.open(sys.argv[1], os.O_WRONLY); os.pwrite(f, b'{text}', {offset}); os.fsync(f)");
            shell(&interceptor, &format!("exec python3 -c \"import os, sys; {program}\" {}", file.path().display()))
        };
        let ((mut first, first_home), (mut second, second_home)) = (write("abcd", 1)?, write("de", 4)?);
        let fault = interceptor.inject(&[first.pid()], SyncFault::LostWrites);
        go(&first_home)?;
        assert!(!first.wait(LIMIT)?.success() && first.log().contains("Input/output error"), "{}", first.log());
        go(&second_home)?;
        assert!(second.wait(LIMIT)?.success(), "{}", second.log());
        assert_eq!(fs::read_to_string(&file)?, ".abcde");
        fault.drop_page_cache()?;
        assert_eq!(fs::read_to_string(&file)?, "....de");
        Ok(())
    }

    #[test]
    #[ignore = "needs seccomp; tests/run runs it"]
    fn a_name_that_is_not_utf8_does_not_hide_a_process() -> Result<()> {
        let interceptor = interceptor()?;
        let (mut process, home) =
            shell(&interceptor, r#"name=$(printf './\303'); ln -s "$(command -v sync)" $name; exec $name go"#)?;
        let _fault = interceptor.inject(&[process.pid()], SyncFault::Error);
        go(&home)?;
        assert!(!process.wait(LIMIT)?.success());
        assert!(String::from_utf8_lossy(&fs::read(home.path().join("log"))?).contains("Input/output error"));
        Ok(())
    }

    #[test]
    #[ignore = "needs seccomp; tests/run runs it"]
    fn a_hanging_sync_survives_a_pause_and_succeeds_when_the_fault_ends() -> Result<()> {
        let interceptor = interceptor()?;
        let (mut process, home) = shell(&interceptor, "exec sync go")?;
        let fault = interceptor.inject(&[process.pid()], HANG);
        go(&home)?;
        wait_for_fsync(&process)?;
        // A power cut needs this.
        stand_still(&[&process])?;
        process.signal(Signal::CONT)?;
        wait_for_fsync(&process)?;
        let status = fs::read_to_string(format!("/proc/{}/status", process.pid()))?;
        assert!(status.contains("TracerPid:\t0\n"), "{status}");
        drop(fault);
        assert!(process.wait(LIMIT)?.success(), "{}", process.log());
        Ok(())
    }

    #[test]
    #[ignore = "needs seccomp; tests/run runs it"]
    fn pauses_do_not_restart_a_delay() -> Result<()> {
        let delay = Duration::from_secs(1);
        let interceptor = interceptor()?;
        let (mut process, home) = shell(&interceptor, "exec sync go")?;
        let _fault = interceptor.inject(&[process.pid()], SyncFault::Delay(delay));
        let started = Instant::now();
        go(&home)?;
        let status = wait_for("the sync to finish", LIMIT, || {
            [Signal::STOP, Signal::CONT].into_iter().try_for_each(|signal| process.signal(signal))?;
            process.status().context("it is still delayed")
        })?;
        assert!(status.success() && started.elapsed() >= delay, "{status} after {:?}", started.elapsed());
        Ok(())
    }
}
