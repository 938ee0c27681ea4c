//! A wall clock for each machine, by a library that its processes preload.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The library that gives processes clocks of their own.
#[derive(Debug, Clone)]
pub struct Clocks {
    library: PathBuf,
}

impl Clocks {
    /// Compiles the library into a directory. It needs `cc`.
    pub fn compile(directory: &Path) -> Result<Self> {
        let (source, library) = (directory.join("clock.c"), directory.join("clock.so"));
        fs::write(&source, include_str!("clock.c"))?;
        let mut cc = Command::new("cc");
        let output = cc.args(["-shared", "-fPIC", "-O", "-o"]).args([&library, &source]).arg("-ldl").output();
        let output = output.context("cannot start the C compiler `cc`")?;
        ensure!(output.status.success(), "the C compiler `cc` has failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { library })
    }

    /// The environment of a process whose offset stands in this file.
    pub(crate) fn environment(&self, file: &Path) -> [(&'static str, PathBuf); 2] {
        [("LD_PRELOAD", self.library.clone()), ("PERENNIAL_CLOCK", file.to_owned())]
    }
}

/// Writes an offset in place: processes have the file mapped.
pub(crate) fn set(file: &Path, seconds: i64) -> Result<()> {
    let file = File::options().create(true).write(true).truncate(false).open(file)?;
    Ok(file.write_all_at(&seconds.to_ne_bytes(), 0)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_sees_its_offset() {
        let directory = tempfile::tempdir().unwrap();
        let (clocks, file) = (Clocks::compile(directory.path()).unwrap(), directory.path().join("offset"));
        set(&file, -86_400).unwrap();
        let seconds = |date: &mut Command| -> i64 {
            String::from_utf8(date.arg("+%s").output().unwrap().stdout).unwrap().trim().parse().unwrap()
        };
        let (before, skewed) =
            (seconds(&mut Command::new("date")), seconds(Command::new("date").envs(clocks.environment(&file))));
        assert!((before..=seconds(&mut Command::new("date"))).contains(&(skewed + 86_400)));
    }
}
