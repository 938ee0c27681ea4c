//! Unmaps the code and constants that were needed only at startup.
//!
//! Linux maps at least 64 KiB around each page that a process touches, so code is most of an idle JobManager's resident set. Unmapped
//! pages stay in the page cache, where they are reclaimed first, and are mapped again when they are used.

use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::time::Duration;

use perennial_base::{OnError, TaskGroup};
use rustix::mm::{Advice, madvise};
use tracing::debug;

/// How often pages are released while the process settles.
const PERIOD: Duration = Duration::from_secs(1);

/// The first election and the replay of the log usually end within so many periods.
const SETTLING_PERIODS: usize = 10;

/// Releases the pages now, and again until the process has settled.
pub(super) fn release(tasks: &TaskGroup) {
    let token = tasks.token().clone();
    tasks.spawn("startup-pages", OnError::Report, async move {
        for delay in [Duration::ZERO].into_iter().chain([PERIOD; SETTLING_PERIODS]) {
            if token.run_until_cancelled(tokio::time::sleep(delay)).await.is_some()
                && let Err(error) = unmap_executable()
            {
                debug!(%error, "startup code stays mapped");
            }
        }
        Ok::<(), Infallible>(())
    });
}

fn unmap_executable() -> io::Result<()> {
    let own_code = (unmap_executable as *const ()).addr();
    for range in unmodified_ranges(&std::fs::read_to_string("/proc/self/maps")?, own_code) {
        #[expect(unsafe_code, reason = "the resident set of an idle JobManager shrinks by a quarter")]
        // SAFETY: the range maps a file read-only and has no relocations, so the next access finds the same bytes.
        unsafe { madvise(std::ptr::without_provenance_mut(range.start), range.len(), Advice::LinuxDontNeed) }?;
    }
    Ok(())
}

/// The code at an address, and the first segment of its file, which has the relocation table and constants. Later read-only
/// segments are left out, because the loader has written relocations to them.
fn unmodified_ranges(maps: &str, code_address: usize) -> Vec<Range<usize>> {
    let mappings: Vec<Mapping<'_>> = maps.lines().filter_map(Mapping::parse).collect();
    let Some(code) = mappings.iter().find(|it| it.permissions == "r-xp" && it.range.contains(&code_address)) else {
        return Vec::new();
    };
    let first = mappings
        .iter()
        .filter(|it| (it.permissions, it.offset, it.inode, it.range.end) == ("r--p", 0, code.inode, code.range.start));
    first.chain([code]).map(|it| it.range.clone()).collect()
}

/// A line of `/proc/self/maps` that maps a file.
struct Mapping<'a> {
    range: Range<usize>,
    permissions: &'a str,
    offset: usize,
    inode: &'a str,
}

impl<'a> Mapping<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [addresses, permissions, offset, _device, inode, ..] = *fields else { return None };
        let (start, end) = addresses.split_once('-').filter(|_| inode != "0")?;
        let hex = |digits| usize::from_str_radix(digits, 16).ok();
        Some(Self { range: hex(start)?..hex(end)?, permissions, offset: hex(offset)?, inode })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmodified_parts_of_the_executable_are_unmapped() {
        let maps = "1000-2000 r--p 00000000 fe:00 4711   /opt/my perennial
            2000-a000 r-xp 00001000 fe:00 4711   /opt/my perennial
            a000-b000 r--p 00009000 fe:00 4711   /opt/my perennial
            b000-c000 rwxp 0000a000 fe:00 4711   /opt/my perennial
            c000-d000 r--p 00000000 fe:00 12     /lib/libc.so.6
            d000-e000 r-xp 00000000 00:00 0";
        assert_eq!(unmodified_ranges(maps, 0x2400), [0x1000..0x2000, 0x2000..0xa000]);
        for address in [0xa400, 0xb400, 0xd400] {
            assert!(unmodified_ranges(maps, address).is_empty(), "{address:x}");
        }
        unmap_executable().unwrap();
    }
}
