//! Asks the store of a new materialized table about its output.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use perennial::UserError;
use perennial_sql_expr::Zone;
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::Table;
use perennial_types::{error_chain, local_path};

use super::jdbc::Database;
use super::{elasticsearch, iceberg, kafka};

/// Below the default of `jobmanager.plan-timeout`.
const ROWS_TIMEOUT: Duration = Duration::from_secs(5);

/// Levels of partition directories that are searched.
const DEPTH_MAX: usize = 8;

/// A probe that takes too long is left to end at its client's own timeout.
pub(super) fn has_rows(table: &Table) -> Result<bool, SqlError> {
    let ((answer, answered), asked) = (sync_channel(1), table.clone());
    let probe = thread::Builder::new().name("sql-probe".to_owned()).spawn(move || _ = answer.send(ask(&asked)));
    let silent = |_| Err(format!("no answer within {} s", ROWS_TIMEOUT.as_secs()).into());
    let found = probe.map_err(UserError::from).and_then(|_| answered.recv_timeout(ROWS_TIMEOUT).unwrap_or_else(silent));
    found.map_err(|cause| SqlError::new(table.span, error_chain(&*cause)))
}

fn ask(table: &Table) -> Result<bool, UserError> {
    match table.value("connector").unwrap_or_default() {
        "filesystem" => {
            let path = table.value("path").and_then(|path| local_path(path).ok());
            has_files(path.ok_or("its path is not on this machine")?.as_ref(), DEPTH_MAX)
        }
        "jdbc" => Database::of(table, &Zone::default())?.has_rows(),
        "kafka" | "upsert-kafka" => kafka::probe::has_records(table, ROWS_TIMEOUT),
        "iceberg" => iceberg::has_rows(table),
        _ if elasticsearch::is_index(table) => elasticsearch::has_rows(table, ROWS_TIMEOUT),
        connector => Err(format!("the connector `{connector}` cannot look for rows").into()),
    }
}

/// Whether a path is or contains a file that a source would read.
fn has_files(path: &Path, depth: usize) -> Result<bool, UserError> {
    let entries = match path.metadata().and_then(|found| found.is_dir().then(|| path.read_dir()).transpose()) {
        Ok(Some(entries)) => entries,
        Ok(None) => return Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(format!("cannot read {}: {error}", path.display()).into()),
    };
    for entry in entries {
        let entry = entry.map_err(|error| format!("cannot list {}: {error}", path.display()))?;
        let is_visible = !entry.file_name().to_string_lossy().starts_with(['.', '_']);
        if is_visible && (depth > 0 || !entry.path().is_dir()) && has_files(&entry.path(), depth.saturating_sub(1))? {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_missing_directory_has_no_rows_and_an_unreadable_one_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        let (table, partition) = (root.path().join("t"), root.path().join("t/day=1"));
        assert!(!has_files(&table, DEPTH_MAX).unwrap());
        fs::create_dir_all(&partition).unwrap();
        fs::write(partition.join("_SUCCESS"), "").unwrap();
        assert!(!has_files(&table, DEPTH_MAX).unwrap());
        // Unlike missing rights, a link to itself also stops root.
        std::os::unix::fs::symlink("hour=1", partition.join("hour=1")).unwrap();
        let error = has_files(&table, DEPTH_MAX).unwrap_err().to_string();
        assert!(error.contains("cannot read") && error.contains("hour=1"), "{error}");
        fs::remove_file(partition.join("hour=1")).unwrap();
        fs::write(partition.join("part-0"), "1").unwrap();
        assert!(has_files(&table, DEPTH_MAX).unwrap());
    }
}
