//! The programs under test. The fast tier starts those that Cargo builds with the tests. The slow tier sets `PERENNIAL_TEST_BINARY` to
//! the optimized binary.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use perennial_tests::optimized_binary;

static OPTIMIZED_BINARY: LazyLock<Option<PathBuf>> = LazyLock::new(optimized_binary);

pub(crate) fn is_optimized() -> bool {
    OPTIMIZED_BINARY.is_some()
}

/// The program `perennial`.
pub(crate) fn binary() -> &'static Path {
    OPTIMIZED_BINARY.as_deref().unwrap_or(Path::new(env!("CARGO_BIN_EXE_perennial")))
}

/// A small artifact with the sample and test jobs. The client, each JobManager and each TaskManager hash and store an artifact, so its
/// size decides how long a submission takes.
pub(crate) fn artifact() -> &'static str {
    static OPTIMIZED_ARTIFACT: LazyLock<Option<String>> =
        LazyLock::new(|| Some(OPTIMIZED_BINARY.as_ref()?.with_file_name("perennial-examples").display().to_string()));
    OPTIMIZED_ARTIFACT.as_deref().unwrap_or(env!("CARGO_BIN_EXE_perennial-test-artifact"))
}
