//! Asks the store of a new materialized table about its output.

use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use perennial_sql_expr::Zone;
use perennial_sql_planner::table::Table;
use perennial_types::local_path;

use super::jdbc::Database;
use super::{elasticsearch, iceberg, kafka};

/// Below the default of `jobmanager.plan-timeout`.
const ROWS_TIMEOUT: Duration = Duration::from_secs(5);

/// Levels of partition directories that are searched.
const DEPTH_MAX: usize = 8;

/// A probe that takes too long is left to end at its client's own timeout.
fn within<T: Send + 'static>(timeout: Duration, table: &Table, ask: fn(&Table, Duration) -> T) -> Option<T> {
    let ((answer, answered), table) = (sync_channel(1), table.clone());
    thread::Builder::new().name("sql-probe".to_owned()).spawn(move || _ = answer.send(ask(&table, timeout))).ok()?;
    answered.recv_timeout(timeout).ok()
}

/// `None` without an answer.
pub(super) fn has_rows(table: &Table) -> Option<bool> {
    let ask = |table: &Table, timeout| match table.value("connector")? {
        "filesystem" => Some(has_files(local_path(table.value("path")?).ok()?.as_ref(), DEPTH_MAX)),
        "jdbc" => Database::of(table, &Zone::default()).ok()?.has_rows(),
        "kafka" | "upsert-kafka" => kafka::probe::has_records(table, timeout).ok(),
        "iceberg" => iceberg::has_rows(table),
        _ if elasticsearch::is_index(table) => elasticsearch::has_rows(table, timeout),
        _ => None,
    };
    within(ROWS_TIMEOUT, table, ask)?
}

/// Whether a directory has a file that a source would read.
fn has_files(directory: &Path, depth: usize) -> bool {
    let entries = directory.read_dir().into_iter().flatten().flatten();
    let mut visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with(['.', '_']));
    visible.any(|entry| entry.path().is_file() || depth > 0 && has_files(&entry.path(), depth - 1))
}
