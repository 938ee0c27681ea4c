//! What the probes of the job `gap_probe` have written: when its subtasks had their first records.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

/// Microseconds of the Unix epoch, now.
pub(crate) fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as u64)
}

/// When the first line ended of each subtask of a stage that has had its first record after a moment.
pub(crate) fn begun_after(directory: &Path, stage: &str, from_us: u64) -> Result<Vec<u64>> {
    let mut times = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().split('-').next() == Some(stage) {
            // A probe that has not written yet has an empty file.
            let text = fs::read_to_string(entry.path())?;
            let first = text.split_once(' ').map(|(time, _)| time.parse::<u64>()).transpose()?;
            times.extend(first.filter(|first| *first > from_us));
        }
    }
    Ok(times)
}
