//! How the allocator is set for the processes of a cluster, which idle most of the time.

use std::ffi::{c_int, c_long};

/// `mi_option_arena_max_object_size` of mimalloc 3, which libmimalloc-sys has no constant for.
const ARENA_MAX_OBJECT_SIZE: c_int = 45;

const ARENA_MAX_OBJECT_KIB: c_long = 512;

/// Takes large blocks from the system and gives them back at once.
///
/// sled asks for 24 MB of zeros and hardly uses them. The system's pages are zero without being touched. In its own memory mimalloc writes
/// the zeros, and a restarted JobManager was measured with 30 MB of its own instead of 7.
#[expect(unsafe_code, reason = "mimalloc's options are a C interface")]
pub(super) fn map_large_blocks() {
    // SAFETY: this is the signature in mimalloc.h. The function stores a number, and no other thread runs yet.
    unsafe extern "C" {
        safe fn mi_option_set(option: c_int, value: c_long);
    }
    mi_option_set(ARENA_MAX_OBJECT_SIZE, ARENA_MAX_OBJECT_KIB);
}
