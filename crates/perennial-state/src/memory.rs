//! Memory of large tables, in huge pages.
//!
//! A look-up in a table of a million keys misses the processor's caches, and with pages of 4 KiB its page tables, too. Linux gives huge pages
//! to those who ask for them, which is its default, so tables ask. glibc can ask for all memory of a process (`glibc.malloc.hugetlb=1`), but
//! in version 2.36 it depends on what happens to lie on its stack whether it does: it compares a text that it has read and not ended.

use std::alloc::Layout;
use std::ptr::NonNull;

use allocator_api2::alloc::{AllocError, Allocator, Global};
use rustix::mm::{Advice, madvise};

/// Bytes of a huge page wherever it matters; others round more off.
const HUGE_PAGE: usize = 2 << 20;

/// The usual memory. What is large asks for huge pages.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TableMemory;

#[expect(unsafe_code, reason = "tables get their memory by an unsafe trait")]
// SAFETY: all memory is that of `Global`, unchanged, and goes back to it. An allocator without state is the same as its copies.
unsafe impl Allocator for TableMemory {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        let memory = Global.allocate(layout)?;
        ask_for_huge_pages(memory);
        Ok(memory)
    }

    unsafe fn deallocate(&self, memory: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller promises of this allocator what `Global` asks for, and both are one.
        unsafe { Global.deallocate(memory, layout) }
    }
}

/// Only for huge pages that lie in it whole. They are had at once: else the first records of a table would wait for all of its pages.
fn ask_for_huge_pages(memory: NonNull<[u8]>) {
    let to_first = memory.cast::<u8>().align_offset(HUGE_PAGE);
    let whole = memory.len().saturating_sub(to_first) / HUGE_PAGE * HUGE_PAGE;
    if whole == 0 {
        return;
    }
    #[expect(unsafe_code, reason = "advice may in general take memory away")]
    // SAFETY: the range lies in `memory`, which was allocated just now, and neither advice changes any content.
    let _refused_by_old_kernels = unsafe {
        let first = memory.cast::<u8>().add(to_first);
        let advise = |at: usize, bytes, advice| madvise(first.add(at).as_ptr().cast(), bytes, advice);
        _ = advise(0, whole, Advice::LinuxHugepage);
        // One at a time, because the process cannot map other memory meanwhile.
        (0..whole).step_by(HUGE_PAGE).try_for_each(|at| advise(at, HUGE_PAGE, Advice::LinuxPopulateWrite))
    };
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Flags of the mapping in which this lies.
    fn flags_of(at: *const u8) -> String {
        let at = at.addr();
        let maps = fs::read_to_string("/proc/self/smaps").unwrap();
        let mut inside = false;
        for line in maps.lines() {
            let range = line.split_once(' ').and_then(|(range, _)| range.split_once('-'));
            let range = range.map(|(from, to)| (usize::from_str_radix(from, 16), usize::from_str_radix(to, 16)));
            match (range, line.strip_prefix("VmFlags:")) {
                (Some((Ok(from), Ok(to))), _) => inside = (from..to).contains(&at),
                (_, Some(flags)) if inside => return flags.to_owned(),
                _ => {}
            }
        }
        panic!("{at:x} lies nowhere");
    }

    #[test]
    fn large_memory_is_in_huge_pages_where_linux_has_them() {
        if !fs::exists("/sys/kernel/mm/transparent_hugepage/enabled").unwrap() {
            return;
        }
        let mut memory = allocator_api2::vec::Vec::<u8, TableMemory>::with_capacity_in(5 * HUGE_PAGE, TableMemory);
        memory.push(1);
        let inside = memory.as_ptr().wrapping_add(2 * HUGE_PAGE);
        assert!(flags_of(inside).split(' ').any(|flag| flag == "hg"), "{}", flags_of(inside));
        memory.extend(std::iter::repeat_n(2, 6 * HUGE_PAGE));
        assert_eq!((memory.first(), memory.last(), memory.len()), (Some(&1), Some(&2), 6 * HUGE_PAGE + 1));
    }

    #[test]
    fn small_memory_is_as_it_always_is() {
        let mut memory = allocator_api2::vec::Vec::<u64, TableMemory>::new_in(TableMemory);
        memory.extend(0..1000);
        assert_eq!(memory.iter().sum::<u64>(), 499_500);
    }
}
