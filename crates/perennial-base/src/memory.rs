//! How much memory processes may have: the machine's, or that of their control group.

use std::fs;
use std::path::{Path, PathBuf};

/// Where control groups are mounted.
const CGROUPS: &str = "/sys/fs/cgroup";

/// A limit in bytes, and the file that sets it.
pub type Limit = (u64, PathBuf);

/// The directory of this process's memory cgroup, v1 or v2.
pub fn control_group() -> Option<PathBuf> {
    find_group(Path::new(CGROUPS), &fs::read_to_string("/proc/self/cgroup").ok()?)
}

/// The lowest limit of a group and its ancestors at which the kernel kills processes.
pub fn limit(group: &Path) -> Option<Limit> {
    let limits = [lowest(group, "memory.max"), lowest(group, "memory.limit_in_bytes"), inherited_v1(group)];
    limits.into_iter().flatten().min_by_key(|(bytes, _)| *bytes)
}

/// What the machine has.
pub fn of_machine() -> Option<u64> {
    parse_machine(&fs::read_to_string("/proc/meminfo").unwrap_or_default())
}

/// What this process may have, with all that it starts.
pub fn available() -> u64 {
    control_group().and_then(|group| usable(&group)).into_iter().chain(of_machine()).min().unwrap_or_default()
}

/// Above `memory.high` nothing is killed, but the kernel throttles the group almost to a halt.
fn usable(group: &Path) -> Option<u64> {
    limit(group).into_iter().chain(lowest(group, "memory.high")).map(|(bytes, _)| bytes).min()
}

fn lowest(group: &Path, name: &str) -> Option<Limit> {
    let files = group.ancestors().map(|group| group.join(name));
    files.filter_map(|file| Some((fs::read_to_string(&file).ok()?.trim().parse().ok()?, file))).min()
}

/// Includes the ancestors that a container cannot see.
fn inherited_v1(group: &Path) -> Option<Limit> {
    let file = group.join("memory.stat");
    let text = fs::read_to_string(&file).ok()?;
    Some((text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok())?, file))
}

/// `own` is the text of `/proc/self/cgroup`. On a hybrid system it lists both versions, and v1 has the controller.
fn find_group(mounts: &Path, own: &str) -> Option<PathBuf> {
    let groups = || own.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let v1 = groups().find(|(controllers, _)| controllers.split(',').any(|name| name == "memory"));
    let (controllers, path) = v1.or_else(|| groups().find(|(controllers, _)| controllers.is_empty()))?;
    // A container without a cgroup namespace sees the host's path, but has only its own subtree mounted.
    let suffixes = std::iter::successors(Some(path), |path| Some(path.split_once('/')?.1)).chain([""]);
    suffixes.map(|suffix| mounts.join(controllers).join(suffix)).find(|group| group.is_dir())
}

/// `MemTotal` of `/proc/meminfo`, in bytes.
fn parse_machine(meminfo: &str) -> Option<u64> {
    let kilobytes = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim().strip_suffix("kB")?;
    kilobytes.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_files_are_understood() {
        assert_eq!(parse_machine("MemTotal:       16384 kB\nMemFree: 1 kB\n"), Some(16 << 20));
    }

    #[test]
    fn the_lowest_limit_applies_in_every_cgroup_layout() {
        for (own, files) in [
            ("0::/", "memory.max=100;memory.high=max"),
            ("12:pids:/x\n0::/a/b", "a/b/memory.max=200;a/memory.max=100"),
            ("0::/a/b", "a/b/memory.max=200;a/memory.high=100"),
            ("0::/a/b", "a/b/cgroup.procs=1;a/memory.max=100"),
            ("4:memory:/a/b\n0::/", "memory/a/b/memory.limit_in_bytes=200;memory/a/memory.limit_in_bytes=100"),
            ("4:cpu,memory:/a", "cpu,memory/a/memory.limit_in_bytes=100"),
            ("4:memory:/docker/1", "memory/memory.limit_in_bytes=100"),
            ("4:memory:/docker/1/a", "memory/memory.limit_in_bytes=200;memory/a/memory.limit_in_bytes=100"),
            ("4:memory:/pod/1", "memory/memory.limit_in_bytes=200;memory/memory.stat=hierarchical_memory_limit 100"),
        ] {
            let mounts = tempfile::tempdir().unwrap();
            for (name, text) in files.split(';').filter_map(|file| file.split_once('=')) {
                let path = mounts.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, format!("{text}\n")).unwrap();
            }
            assert_eq!(usable(&find_group(mounts.path(), own).unwrap()), Some(100), "{own}: {files}");
        }
    }
}
