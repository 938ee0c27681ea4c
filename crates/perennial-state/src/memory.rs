//! Large blocks of memory, straight from the kernel.
//!
//! An allocator keeps freed memory for a while, and a budget does not count it. So large blocks are mappings of their own.
//!
//! Lookups in a very large table miss the TLB, so such blocks ask for transparent huge pages. Smaller blocks do not: a fault on a huge page
//! can occupy a core for milliseconds, which shows in the latency of the tasks on that core.

use std::alloc::Layout;
use std::ptr::NonNull;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use allocator_api2::alloc::{AllocError, Allocator, Global};
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

/// Bytes that an x86 CPU loads at once.
pub(crate) const CACHE_LINE: usize = 64;

/// Bytes of a huge page wherever it matters; others round more off.
const HUGE_PAGE: usize = 2 << 20;

/// Smaller blocks use ordinary pages.
const HUGE_PAGES_MIN: usize = 64 << 20;

/// Bytes that one system call populates. The process cannot map other memory meanwhile.
const POPULATE_STEP: usize = 256 << 10;

/// No page is smaller, so a mapping has this alignment.
const PAGE_MIN: usize = 4 << 10;

/// The usual memory for small blocks, and a mapping for each block of `MAPPED_MIN` bytes or more.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Memory<const MAPPED_MIN: usize>;

/// Small tables come and go with windows, and are quicker in memory that was used before.
type TableBlocks = Memory<HUGE_PAGE>;

/// The memory of a hash table, and where its allocation is reported.
#[derive(Debug, Default)]
pub(crate) struct TableMemory(pub(crate) Option<Arc<Progress>>);

/// How much of a block is populated, for another thread to read.
#[derive(Debug, Default)]
pub(crate) struct Progress(AtomicU64);

impl Progress {
    /// From 0 to 1.
    pub(crate) fn fraction(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn set(&self, fraction: f64) {
        self.0.store(fraction.to_bits(), Ordering::Relaxed);
    }
}

/// A list that lives as long as a run, or as the work on a run.
pub(crate) type MappedVec<T> = allocator_api2::vec::Vec<T, Memory<{ 32 * PAGE_MIN }>>;

impl<const MAPPED_MIN: usize> Memory<MAPPED_MIN> {
    fn maps(layout: Layout) -> bool {
        layout.size() >= MAPPED_MIN && layout.align() <= PAGE_MIN
    }
}

#[expect(unsafe_code, reason = "collections get their memory by an unsafe trait")]
// SAFETY: a block has exactly the size of its layout, so the layout says again where the block came from. An allocator without state is the
// same as its copies.
unsafe impl<const MAPPED_MIN: usize> Allocator for Memory<MAPPED_MIN> {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        if !Self::maps(layout) {
            return Ok(NonNull::slice_from_raw_parts(Global.allocate(layout)?.cast(), layout.size()));
        }
        let (anywhere, access) = (std::ptr::null_mut(), ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the kernel chooses the address, so no other memory is touched.
        let first = unsafe { mmap_anonymous(anywhere, layout.size(), access, MapFlags::PRIVATE) };
        let first = first.ok().and_then(|first| NonNull::new(first.cast())).ok_or(AllocError)?;
        let memory = NonNull::slice_from_raw_parts(first, layout.size());
        if memory.len() >= HUGE_PAGES_MIN {
            ask_for_huge_pages(memory);
        }
        Ok(memory)
    }

    unsafe fn deallocate(&self, memory: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller promises that `allocate` gave this block for this layout, and that nobody uses the block any more.
        unsafe {
            match Self::maps(layout) {
                true => _ = munmap(memory.as_ptr().cast(), layout.size()),
                false => Global.deallocate(memory, layout),
            }
        }
    }
}

#[expect(unsafe_code, reason = "collections get their memory by an unsafe trait")]
// SAFETY: all blocks come from `TableBlocks`, and return there.
unsafe impl Allocator for TableMemory {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        let memory = TableBlocks::default().allocate(layout)?;
        if !TableBlocks::maps(layout) {
            return Ok(memory);
        }
        // Otherwise each of a table's first records would wait for a page fault.
        for start in (0..memory.len()).step_by(POPULATE_STEP) {
            let end = memory.len().min(start + POPULATE_STEP);
            // SAFETY: the range is within the new mapping, and the advice changes no content.
            let _refused_by_old_kernels =
                unsafe { madvise(memory.byte_add(start).as_ptr().cast(), end - start, Advice::LinuxPopulateWrite) };
            if let Some(progress) = &self.0 {
                progress.set(end as f64 / memory.len() as f64);
            }
        }
        Ok(memory)
    }

    unsafe fn deallocate(&self, memory: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller promises the same.
        unsafe { TableBlocks::default().deallocate(memory, layout) }
    }
}

fn ask_for_huge_pages(mapping: NonNull<[u8]>) {
    // To keep its own memory out of huge pages, mimalloc has disabled them for the whole process.
    #[cfg(feature = "mimalloc")]
    let _refused_by_old_kernels = rustix::thread::disable_transparent_huge_pages(false);
    #[expect(unsafe_code, reason = "advice may in general take memory away")]
    // SAFETY: this advice changes no content.
    let _refused_by_old_kernels = unsafe { madvise(mapping.as_ptr().cast(), mapping.len(), Advice::LinuxHugepage) };
}

/// Has an x86 processor load an address into its second cache, without waiting. Stable Rust has no such call for other processors.
#[inline(always)]
pub(crate) fn prefetch<T>(address: *const T) {
    #[cfg(target_arch = "x86_64")]
    #[expect(unsafe_code, reason = "a count of half a million keys takes a third less time")]
    // SAFETY: every x86-64 processor has the instruction, which reads nothing and takes any address.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T1 }>(address.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Starts to load the elements into the CPU's cache, without waiting.
#[inline(always)]
pub fn prefetch_slice<T>(elements: &[T]) {
    let Some(last) = size_of_val(elements).checked_sub(1) else { return };
    (0..last).step_by(CACHE_LINE).for_each(|at| prefetch(elements.as_ptr().wrapping_byte_add(at)));
    prefetch(elements.as_ptr().wrapping_byte_add(last));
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
    fn only_very_large_memory_is_in_huge_pages_where_linux_has_them() {
        if !fs::exists("/sys/kernel/mm/transparent_hugepage/enabled").unwrap() {
            return;
        }
        let is_huge = |at: *const u8| flags_of(at.wrapping_add(2 * HUGE_PAGE)).split(' ').any(|flag| flag == "hg");
        let mut memory = allocator_api2::vec::Vec::with_capacity_in(5 * HUGE_PAGE, TableMemory::default());
        memory.push(1);
        assert!(!is_huge(memory.as_ptr()));
        memory.reserve(HUGE_PAGES_MIN);
        assert!(is_huge(memory.as_ptr()));
        memory.extend(std::iter::repeat_n(2, 6 * HUGE_PAGE));
        assert_eq!((memory.first(), memory.last(), memory.len()), (Some(&1), Some(&2), 6 * HUGE_PAGE + 1));
    }

    #[test]
    fn small_memory_is_as_it_always_is() {
        let mut memory = allocator_api2::vec::Vec::<u64, _>::new_in(TableMemory::default());
        memory.extend(0..1000);
        assert_eq!(memory.iter().sum::<u64>(), 499_500);
    }
}
