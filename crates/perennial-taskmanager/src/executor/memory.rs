//! Whether the kernel ended a process for want of memory. It sends SIGKILL without a word, but counts.
//!
//! Counted for the control group of this TaskManager, which its executors share, or for the whole machine without cgroup v2.

use std::fs;
use std::path::PathBuf;

use perennial_base::memory;
use perennial_types::ByteSize;

/// Looks after which a count is of an executor that has outlived it.
const LOOKS: usize = 3;

/// Watches one count of the OOM killer.
#[derive(Debug)]
pub(super) struct MemoryWatch {
    /// The control group of this process; none when the machine has no memory control.
    group: Option<PathBuf>,
    /// Counts of the last looks, the newest first. The kernel counts before a large process is gone, so only the oldest is old news.
    kills: [u64; LOOKS],
}

impl MemoryWatch {
    /// What is counted from now on is news.
    pub(super) fn start() -> Self {
        Self::of(memory::control_group())
    }

    fn of(group: Option<PathBuf>) -> Self {
        let mut this = Self { group, kills: [0; LOOKS] };
        this.kills = [this.count(); LOOKS];
        this
    }

    /// The executor lives: what was counted some looks ago is no news any more.
    pub(super) fn look(&mut self) {
        let [newest, next, _] = self.kills;
        self.kills = [self.count(), newest, next];
    }

    /// What to say of a process that was killed by SIGKILL, or may have been.
    pub(super) fn explain(&self) -> String {
        let [.., old] = self.kills;
        if self.count() <= old {
            return "the kernel's OOM killer has not killed any process recently".to_owned();
        }
        let limit = self.describe_limit(memory::of_machine());
        format!("out of memory: the kernel's OOM killer ended it; {limit}")
    }

    fn describe_limit(&self, machine: Option<u64>) -> String {
        // cgroup v1 reports "unlimited" as a huge number.
        let limit = self.group.as_deref().and_then(memory::limit);
        match limit.filter(|(limit, _)| machine.is_none_or(|machine| *limit < machine)) {
            Some((limit, file)) => format!("the cgroup memory limit is {}, set in {}", ByteSize(limit), file.display()),
            None => match machine {
                Some(bytes) => format!("the machine has {} of memory", ByteSize(bytes)),
                None => "the memory limit is not known".to_owned(),
            },
        }
    }

    fn count(&self) -> u64 {
        let mut events = self.group.iter().flat_map(|group| group.ancestors()).map(|group| group.join("memory.events"));
        let file = events.find(|file| file.is_file()).unwrap_or_else(|| PathBuf::from("/proc/vmstat"));
        oom_kills(&fs::read_to_string(file).unwrap_or_default())
    }
}

/// The count in `memory.events` or `/proc/vmstat`; 0 when there is none.
fn oom_kills(text: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_files_are_understood() {
        assert_eq!(oom_kills("low 0\noom 7\noom_kill 3\noom_group_kill 1\n"), 3);
        assert_eq!(oom_kills("nr_free_pages 1\n"), 0);
    }

    #[test]
    fn a_kill_since_the_last_look_is_told_with_the_limit() {
        let tmp = tempfile::tempdir().unwrap();
        let group = tmp.path().join("slice/service");
        fs::create_dir_all(&group).unwrap();
        let events = |kills: u64| fs::write(group.join("memory.events"), format!("oom 9\noom_kill {kills}\n")).unwrap();
        fs::write(group.join("memory.max"), "max\n").unwrap();
        fs::write(tmp.path().join("slice/memory.max"), "2147483648\n").unwrap();
        events(1);
        let mut watch = MemoryWatch::of(Some(group.clone()));
        assert!(watch.explain().contains("has not killed any process"));
        events(2);
        let said = watch.explain();
        assert!(
            said.starts_with("out of memory") && said.contains("limit is 2 gb, ") && said.ends_with("slice/memory.max")
        );
        watch.look();
        assert!(watch.explain().starts_with("out of memory"), "it may be on its way out");
        (1..LOOKS).for_each(|_| watch.look());
        assert!(watch.explain().contains("has not killed any process"));
    }

    #[test]
    fn a_v1_container_is_named_unless_the_machine_is_smaller() {
        let group = tempfile::tempdir().unwrap();
        fs::write(group.path().join("memory.limit_in_bytes"), "314572800\n").unwrap();
        let watch = MemoryWatch::of(Some(group.path().to_owned()));
        assert!(watch.describe_limit(Some(24 << 30)).starts_with("the cgroup memory limit is 300 mb, set in "));
        assert_eq!(watch.describe_limit(Some(200 << 20)), "the machine has 200 mb of memory");
    }
}
