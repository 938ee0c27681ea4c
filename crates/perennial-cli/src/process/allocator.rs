//! How the allocator is set for the processes of a cluster, which idle most of the time.

use std::ffi::c_long;

use libmimalloc_sys::{mi_option_arena_max_object_size, mi_option_purge_delay, mi_option_set};

const ARENA_MAX_OBJECT_KIB: c_long = 512;

/// Takes large blocks from the system and gives them back at once.
///
/// sled asks for 24 MB of zeros and hardly uses them. The system's pages are zero without being touched. In its own memory mimalloc writes
/// the zeros, and a restarted JobManager was measured with 30 MB of its own instead of 7.
#[expect(unsafe_code, reason = "mimalloc's options are a C interface")]
pub(super) fn map_large_blocks() {
    // SAFETY: the function stores a number, and no other thread runs yet.
    unsafe { mi_option_set(mi_option_arena_max_object_size, ARENA_MAX_OBJECT_KIB) };
}

/// Returns freed pages to the system without a delay.
///
/// With mimalloc's default delay, the buffers of checkpoint uploads stayed resident: a TaskManager grew by 2 MB a second under a job
/// with 2 MB of state, and a JobManager by 100 MB while it replicated 24 MB.
#[expect(unsafe_code, reason = "mimalloc's options are a C interface")]
pub(super) fn purge_immediately() {
    // SAFETY: the function stores a number, and no other thread runs yet.
    unsafe { mi_option_set(mi_option_purge_delay, 0) };
}
