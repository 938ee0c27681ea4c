//! Small C libraries that the processes of a machine preload. Each reads one number from a file that it has mapped.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// A compiled library.
#[derive(Debug, Clone)]
pub(crate) struct Library {
    path: PathBuf,
    /// The environment variable that names the file with the number.
    variable: &'static str,
}

impl Library {
    /// Compiles `source` into a directory. It needs `cc`.
    pub(crate) fn compile(directory: &Path, name: &str, source: &str, variable: &'static str) -> Result<Self> {
        let (source_file, path) = (directory.join(format!("{name}.c")), directory.join(format!("{name}.so")));
        fs::write(&source_file, source)?;
        let mut cc = Command::new("cc");
        let output = cc.args(["-shared", "-fPIC", "-O", "-o"]).args([&path, &source_file]).arg("-ldl").output();
        let output = output.context("cannot start the C compiler `cc`")?;
        ensure!(output.status.success(), "the C compiler `cc` has failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(Self { path, variable })
    }

    /// Adds the library to those that `command` preloads. Its number is in `file`, and is 0 unless it was set before.
    pub(crate) fn add_to(&self, command: &mut Command, file: &Path) -> Result<()> {
        if !file.exists() {
            set(file, 0)?;
        }
        let mut libraries = self.path.clone().into_os_string();
        if let Some((_, Some(others))) = command.get_envs().find(|(name, _)| *name == "LD_PRELOAD") {
            libraries.push(":");
            libraries.push(others);
        }
        command.env("LD_PRELOAD", libraries).env(self.variable, file);
        Ok(())
    }
}

/// Writes a number in place: processes have the file mapped.
pub(crate) fn set(file: &Path, number: i64) -> Result<()> {
    let file = File::options().create(true).write(true).truncate(false).open(file)?;
    Ok(file.write_all_at(&number.to_ne_bytes(), 0)?)
}
