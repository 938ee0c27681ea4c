//! The second job of a scenario: the sample `running_sums`, which writes with the file sink.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use perennial::testing::wire;

use crate::check::{self, Outcome};
use crate::evidence::Part;
use crate::scenario::Files;

/// Its keys. Each has its records from one subtask of the source, at every parallelism that divides this number. The state of a subtask
/// is too large to ride in the metadata.
pub(crate) const KEYS: u64 = 48_000;

/// How `running_sums` was started.
#[derive(Debug, Clone, Copy)]
pub struct SumsShape {
    /// Its `--keys`, a multiple of the parallelism.
    pub keys: u64,
    /// Its `--every`.
    pub every: u64,
    /// Its parallelism.
    pub parallelism: u64,
}

/// Its name and arguments.
pub(crate) fn job(files: Files, out: &Path) -> (&'static str, Vec<String>) {
    let mut args =
        ["--keys", &KEYS.to_string(), "--rate", "10000", "--out", &out.to_string_lossy()].map(str::to_owned).to_vec();
    args.extend((files == Files::Rolling).then(|| "--roll".to_owned()));
    ("running_sums", args)
}

/// Copies all finished parts below `out` into one file of the evidence.
pub(crate) fn collect(out: &Path, to: &Path) -> Result<()> {
    let file = File::create(to)?;
    Ok(read(out)?.iter().try_for_each(|part| wire::send(&file, part))?)
}

/// Says how many lines `running_sums` has finished below `out`. Fails with the first line that is not exact.
pub fn verify_sums(out: &Path, shape: SumsShape) -> Result<String> {
    let finding = check::parts(&read(out)?, shape);
    match finding.outcome {
        Outcome::Holds => Ok(finding.seen),
        Outcome::Broken(witness) => bail!(witness),
        Outcome::Untested | Outcome::Untimed => bail!("there is no output"),
    }
}

fn read(out: &Path) -> Result<Vec<Part>> {
    let (mut paths, mut left) = (Vec::new(), vec![out.to_owned()]);
    while let Some(directory) = left.pop() {
        for entry in fs::read_dir(&directory).with_context(|| format!("cannot list {}", directory.display()))? {
            let entry = entry?;
            match entry.path() {
                // The sink has not finished these.
                _ if entry.file_name().as_encoded_bytes().starts_with(b".") => {}
                path if path.is_dir() => left.push(path),
                path => paths.push(path),
            }
        }
    }
    paths.sort();
    let part = |path: &PathBuf| {
        Ok(Part { name: path.strip_prefix(out)?.display().to_string(), lines: fs::read_to_string(path)? })
    };
    paths.iter().map(part).collect()
}
