//! Unmaps the code that ran only at startup.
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

/// The first election and the replay of the log usually end within this time.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// Releases the pages now, and again when the process has settled.
pub(super) fn release(tasks: &TaskGroup) {
    let token = tasks.token().clone();
    tasks.spawn("startup-pages", OnError::Report, async move {
        for delay in [Duration::ZERO, SETTLING_TIME] {
            if token.run_until_cancelled(tokio::time::sleep(delay)).await.is_some()
                && let Err(error) = unmap_code()
            {
                debug!(%error, "startup code stays mapped");
            }
        }
        Ok::<(), Infallible>(())
    });
}

fn unmap_code() -> io::Result<()> {
    let own_code = (unmap_code as *const ()).addr();
    let maps = std::fs::read_to_string("/proc/self/maps")?;
    let code =
        maps.lines().filter_map(file_code).find(|range| range.contains(&own_code)).ok_or(io::ErrorKind::NotFound)?;
    #[expect(unsafe_code, reason = "the resident set of an idle JobManager shrinks by a quarter")]
    // SAFETY: the range maps a file read-only and has no relocations, so the next access finds the same bytes.
    unsafe { madvise(std::ptr::without_provenance_mut(code.start), code.len(), Advice::LinuxDontNeed) }?;
    Ok(())
}

/// The addresses of a line of `/proc/self/maps`, if it maps executable code from a file.
fn file_code(line: &str) -> Option<Range<usize>> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [addresses, "r-xp", _offset, _device, inode, ..] = *fields else { return None };
    let (start, end) = addresses.split_once('-').filter(|_| inode != "0")?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_read_only_code_of_a_file_is_unmapped() {
        for (line, range) in [
            ("1000-a000 r-xp 00c96000 fe:00 4711   /opt/my perennial", Some(0x1000..0xa000)),
            ("1000-a000 r--p 00c96000 fe:00 4711   /opt/perennial", None),
            ("1000-a000 rwxp 00c96000 fe:00 4711   /opt/perennial", None),
            ("1000-a000 r-xp 00000000 00:00 0", None),
        ] {
            assert_eq!(file_code(line), range, "{line}");
        }
        unmap_code().unwrap();
    }
}
