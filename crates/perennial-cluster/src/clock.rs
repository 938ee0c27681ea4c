//! A wall clock for each machine, by a library that its processes preload.

use std::path::Path;

use anyhow::Result;

use crate::preload::Library;

/// The library that gives processes clocks of their own.
#[derive(Debug, Clone)]
pub struct Clocks(pub(crate) Library);

impl Clocks {
    /// Compiles the library into a directory. It needs `cc`.
    pub fn compile(directory: &Path) -> Result<Self> {
        Library::compile(directory, "clock", include_str!("clock.c"), "PERENNIAL_CLOCK").map(Self)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::{Dns, preload};

    #[test]
    fn a_process_sees_its_offset_beside_another_library() {
        let directory = tempfile::tempdir().unwrap();
        let (clocks, file) = (Clocks::compile(directory.path()).unwrap(), directory.path().join("offset"));
        preload::set(&file, -86_400).unwrap();
        let mut date = Command::new("date");
        clocks.0.add_to(&mut date, &file).unwrap();
        Dns::compile(directory.path()).unwrap().0.add_to(&mut date, &directory.path().join("delay")).unwrap();
        let seconds = |date: &mut Command| -> i64 {
            String::from_utf8(date.arg("+%s").output().unwrap().stdout).unwrap().trim().parse().unwrap()
        };
        let (before, skewed) = (seconds(&mut Command::new("date")), seconds(&mut date));
        assert!((before..=seconds(&mut Command::new("date"))).contains(&(skewed + 86_400)));
    }
}
