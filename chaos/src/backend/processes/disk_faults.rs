//! Full, slow, failing and damaged disks of local processes, and lost writes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_cluster::{SyncFault, SyncFaultGuard, SyncInterceptor, is_artifact, wait_for};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use crate::Random;
use crate::scenario::DiskFault;
use crate::shell::Program;

/// Time for strace to attach.
const ATTACH_LIMIT: Duration = Duration::from_secs(30);

/// A fault of one disk. It ends when it is dropped.
pub(super) enum Injected {
    /// The file has no name, so closing it frees its blocks.
    Filler {
        _file: File,
    },
    Interceptor {
        _fault: SyncFaultGuard,
    },
    LostWrites(SyncFaultGuard),
    Tracer {
        _strace: Program,
    },
}

/// Returns once the fault has taken effect. The first of `pids` is the JobManager or TaskManager.
pub(super) fn inject(
    fault: DiskFault,
    home: &Path,
    pids: &[u32],
    interceptor: Option<&SyncInterceptor>,
) -> Result<Injected> {
    let (fault, effect) = match fault {
        DiskFault::Full => return Ok(Injected::Filler { _file: fill(home)? }),
        DiskFault::Slow(time) => (SyncFault::Delay(time), format!("delay_enter={}", time.as_micros())),
        DiskFault::Failing => (SyncFault::Error, "error=EIO".to_owned()),
        DiskFault::LosingWrites => {
            let interceptor = interceptor.context("`lose-writes` needs a seccomp filter")?;
            return Ok(Injected::LostWrites(interceptor.inject(pids, SyncFault::LostWrites)));
        }
    };
    let first = *pids.first().context("the disk fault has no target process")?;
    Ok(match interceptor {
        Some(interceptor) => Injected::Interceptor { _fault: interceptor.inject(pids, fault) },
        None => Injected::Tracer { _strace: trace(first, pids, &effect)? },
    })
}

fn fill(home: &Path) -> Result<File> {
    let file = tempfile::tempfile_in(home)?;
    // ext4 keeps the blocks that it has allocated before it ran out.
    let result = fallocate(&file, FallocateFlags::empty(), 0, super::DISK_MB << 20);
    ensure!(
        result == Err(Errno::NOSPC),
        "cannot fill the disk at {}: expected the error \"no space left\", but the \
        allocation returned {result:?}",
        home.display()
    );
    Ok(file)
}

fn trace(first: u32, pids: &[u32], effect: &str) -> Result<Program> {
    let mut command = Command::new("strace");
    command.args(["-f", "-o", "/dev/null", "-e", "trace=fsync,fdatasync", "-e"]);
    command.arg(format!("inject=fsync,fdatasync:{effect}")).args(pids.iter().map(|pid| format!("-p{pid}")));
    let strace = Program::start(&mut command)?;
    wait_for("strace to attach", ATTACH_LIMIT, || {
        // A failed sync may have ended the process already.
        let status = fs::read_to_string(format!("/proc/{first}/status"))?;
        ensure!(
            !status.contains("TracerPid:\t0\n") || status.contains("State:\tZ"),
            "strace, which injects the disk fault, has not attached to process {first}"
        );
        Ok(())
    })?;
    Ok(strace)
}

/// Damages every file with job state below a machine's directory. Returns how many.
pub(super) fn damage(home: &Path, random: &mut Random) -> usize {
    let is_state =
        |directory: &str| ["blobs", "checkpoints"].contains(&directory) || directory.starts_with("perennial-state-");
    // Missing bytes are noticed at once, which would hide the flipped bits beside them.
    let kinds = if random.within(0..3) == 0 { 3 } else { 1 };
    let damaged = files(home).into_iter().filter(|path| {
        is_below(path, home, is_state)
            && !path.ends_with("owner")
            && !is_artifact(path)
            && damage_file(path, kinds, random).is_ok()
    });
    damaged.count()
}

/// Changes the file in place, so its hard links change too. Fails for a file that is empty, or gone meanwhile.
fn damage_file(path: &Path, kinds: u64, random: &mut Random) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let at = random.within(0..file.metadata()?.len());
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    match random.within(0..kinds) {
        0 => file.write_all_at(&[byte[0] ^ (1 << random.within(0..8))], at),
        1 => file.set_len(at),
        _ => fs::remove_file(path),
    }
}

/// Bytes of the files below a machine's directory. Artifacts are left out, because their size depends on the build.
pub(super) fn used_bytes(home: &Path) -> u64 {
    let is_left_out = |path: &Path| {
        is_below(path, home, |directory| directory == "artifacts")
            || (is_below(path, home, |directory| directory == "blobs") && is_artifact(path))
    };
    let counted = files(home).into_iter().filter(|path| !is_left_out(path));
    counted.filter_map(|path| fs::metadata(path).ok()).map(|file| file.len()).sum()
}

fn is_below(path: &Path, home: &Path, is_wanted: impl Fn(&str) -> bool) -> bool {
    path.strip_prefix(home).is_ok_and(|below| below.iter().filter_map(|name| name.to_str()).any(is_wanted))
}

/// Regular files, in order. Symbolic links are not followed.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        match entry.file_type() {
            Ok(kind) if kind.is_dir() => found.extend(files(&entry.path())),
            Ok(kind) if kind.is_file() => found.push(entry.path()),
            _ => {}
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeds;

    use super::*;

    #[test]
    fn only_state_is_damaged_and_artifacts_are_not_counted() -> Result<()> {
        let state = ["jm/blobs/ab/ab12", "checkpoints/job/shared/1.state", "executors/job/perennial-state-7/run"];
        let others = ["jm/blobs/owner", "jm/log/1", "artifacts/cd34"];
        for seed in seeds(20) {
            let home = tempfile::tempdir()?;
            for path in state.iter().chain(&others).map(|name| home.path().join(name)) {
                fs::create_dir_all(path.parent().context("a directory")?)?;
                fs::write(path, "intact")?;
            }
            let program = home.path().join("jm/blobs/ab/ab34");
            fs::write(&program, b"\x7fELF and the rest of a program")?;
            assert_eq!(used_bytes(home.path()), 30);
            assert_eq!(damage(home.path(), &mut Random::new(seed)), 3);
            let is_intact = |name| fs::read(home.path().join(name)).is_ok_and(|bytes| bytes == b"intact");
            assert_eq!((state.map(is_intact), others.map(is_intact)), ([false; 3], [true; 3]));
            assert_eq!(fs::read(program)?, b"\x7fELF and the rest of a program");
        }
        Ok(())
    }
}
