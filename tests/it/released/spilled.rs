//! A release has stopped sample jobs whose state was on disk: sorted runs, timer queues, and pages of lists, windows and joins.

use std::process::Command;

use anyhow::{Result, ensure};
use perennial_examples::{broadcast_rules, join, window_count};
use perennial_tests::Process;

use super::{Golden, releases_with};
use crate::LIMIT;
use crate::golden::sorted_lines;
use crate::programs::binary;

/// The jobs of `tests/released/writers/spilled`.
const JOBS: [Golden; 3] = [
    ("broadcast_rules", "--keys 2 --count 12000", || broadcast_rules::expected(12_000)),
    ("join", "--keys 1 --count 12000", || join::expected(12_000, 1)),
    ("window_count", "--keys 12 --count 12000", || window_count::expected(12_000, 12)),
];

/// Today's build continues at another parallelism, and adds exactly the lines that the release has not written.
#[test]
#[ignore = "slow: real processes"]
fn jobs_continue_from_pages_and_timer_queues_of_a_release() -> Result<()> {
    for release in releases_with("spilled.tar.gz")? {
        for (parallelism, budget) in [(1, "256mb"), (3, "48kb")] {
            let files = release.unpacked("spilled")?;
            for (name, arguments, expected) in JOBS {
                let dir = files.path().join(name);
                let mut command = Command::new(binary());
                command.current_dir(&dir).args(["-c", name, "-D", "execution.state-recovery.path=savepoint"]);
                command.args(["-D", &format!("parallelism.default={parallelism}")]);
                command.args(["-D", &format!("taskmanager.memory.managed.size={budget}")]);
                command.args(arguments.split(' ')).args(["--out", "/proc/self/cwd/out"]);
                let mut job = Process::start(name, command, &dir.join("log"))?;
                let (status, log) = (job.wait(LIMIT)?, job.log());
                // An unreadable timer queue is rebuilt from the state, so only a warning reveals it.
                ensure!(status.success() && !log.contains("cannot be opened"), "{name}: {status}: {log}");
                ensure!(sorted_lines(&dir.join("out"))? == expected(), "{name} has other lines with {budget}");
            }
        }
    }
    Ok(())
}
