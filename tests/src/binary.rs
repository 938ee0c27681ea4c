//! The binary that the slow tier tests.

use std::path::PathBuf;

/// The absolute path that `PERENNIAL_TEST_BINARY` names. `tests/run` sets it to an optimized build of `perennial`.
pub fn optimized_binary() -> Option<PathBuf> {
    std::env::var_os("PERENNIAL_TEST_BINARY").map(PathBuf::from)
}
