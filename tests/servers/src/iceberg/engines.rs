//! Other engines that share tables with the sink: Apache's Java library and `DuckDB`. They reach only tables in local files.
//!
//! Each is a process that reads one command from each line: the catalog, the table, the command and its arguments, separated by tabs. It
//! answers with a number of lines and then these lines, or exits with an error.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use tempfile::TempDir;

use super::java_command;
use crate::needs;

/// A table's address, from [`Catalog::table`](super::Catalog::table) or [`Table::in_hadoop_catalog`].
#[derive(Clone, Debug)]
pub struct Table {
    pub(super) catalog: String,
    pub(super) name: String,
}

impl Table {
    /// The table `NAMESPACE.TABLE` of the hadoop catalog in this directory.
    pub fn in_hadoop_catalog(warehouse: &Path, name: &str) -> Self {
        Self { catalog: format!("file://{}", warehouse.display()), name: name.to_owned() }
    }
}

/// An engine that reads a table's current snapshot, with deletes applied.
///
/// `columns` is `*`, or names separated by a comma and a space. Rows are sorted as text, and their values are separated by `|`. A null is
/// `null`, a date is days since 1970, a timestamp is microseconds since 1970, and bytes are hexadecimal. The engines print floating-point
/// numbers, times and nested values differently.
pub trait Reader {
    /// All rows.
    fn rows(&self, table: &Table, columns: &str) -> Vec<String>;

    /// The rows that match a column, one of `=`, `<` and `>`, and a value. The engine skips files by their partitions and bounds.
    fn rows_where(&self, table: &Table, columns: &str, filter: [&str; 3]) -> Vec<String>;
}

/// Figures of a table's metadata and current snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The table's format version.
    pub format_version: u64,
    /// Grows with each snapshot.
    pub sequence_number: u64,
    /// Live data files.
    pub data_files: u64,
    /// Live delete files.
    pub delete_files: u64,
    /// Live data files whose entries were copied to another manifest, as by a merge.
    pub merged_files: u64,
}

/// Apache's Java library. Its commits are repeated after conflicts.
///
/// Each scan of a table of format version 3 checks that row ids are unique, and that no data file has other ids than in an earlier scan.
pub struct Java(Process);

impl Java {
    /// Starts a JVM, which ends when it is dropped or this process ends.
    pub fn start() -> Self {
        Self(Process::start("the Java library", |_| java_command("Engine")))
    }

    /// Whether the catalog has the table.
    pub fn exists(&self, table: &Table) -> bool {
        self.0.ask(table, "exists", &[]) == ["true"]
    }

    /// The table's current figures.
    pub fn status(&self, table: &Table) -> Status {
        let figures = Vec::from_iter(self.0.ask(table, "status", &[]).iter().map(|line| line.parse().unwrap()));
        let [format_version, sequence_number, data_files, delete_files, merged_files] = figures.try_into().unwrap();
        Status { format_version, sequence_number, data_files, delete_files, merged_files }
    }

    /// Whether [`DuckDb`] can read all rows of the table.
    pub fn suits_duckdb(&self, table: &Table) -> bool {
        self.0.ask(table, "suits-duckdb", &[]) == ["true"]
    }

    /// Appends rows in the format of [`Reader`].
    pub fn append(&self, table: &Table, rows: &[&str]) {
        self.0.ask(table, "append", rows);
    }

    /// Rewrites all data files with the sequence number of the snapshot that it read, as Spark does. Rows keep their ids.
    pub fn compact(&self, table: &Table) {
        self.0.ask(table, "compact", &[]);
    }

    /// Changes the schema in one commit, even if existing rows become unreadable. Types are Iceberg's, without spaces.
    ///
    /// The changes are `add COLUMN TYPE [DEFAULT]`, `add-required COLUMN TYPE [DEFAULT]`, `default COLUMN WRITE_DEFAULT`,
    /// `rename COLUMN NAME`, `drop COLUMN`, `widen COLUMN TYPE`, `move-first COLUMN`, `require COLUMN` and `make-optional COLUMN`.
    pub fn alter(&self, table: &Table, changes: &[&str]) {
        self.0.ask(table, "alter", changes);
    }

    /// Adds a partition field with a transform such as `day` or `bucket[4]`.
    pub fn add_partition_field(&self, table: &Table, name: &str, transform: &str, column: &str) {
        self.0.ask(table, "partition", &[name, transform, column]);
    }

    /// Removes the partition fields whose source is this column.
    pub fn remove_partition_fields(&self, table: &Table, column: &str) {
        self.0.ask(table, "unpartition", &[column]);
    }

    /// Sets a property. `format-version` upgrades the table.
    pub fn set_property(&self, table: &Table, key: &str, value: &str) {
        self.0.ask(table, "set", &[key, value]);
    }

    /// Expires all snapshots but the current one, and removes the files, schemas and partition specs that only they used.
    pub fn expire(&self, table: &Table) {
        self.0.ask(table, "expire", &[]);
    }

    /// Adds an empty snapshot and [expires](Self::expire) all others, in one commit.
    ///
    /// Use it while a job commits. In the REST protocol, the removal of a partition spec does not conflict with a simultaneous commit of
    /// files that have this spec, and the two corrupt the table. The new snapshot makes them conflict.
    pub fn commit_and_expire(&self, table: &Table) {
        self.0.ask(table, "commit-and-expire", &[]);
    }

    /// Removes the files in the table's location that are unreferenced and were last written before this time. Returns their number.
    pub fn remove_orphans(&self, table: &Table, before: SystemTime) -> usize {
        let millis = before.duration_since(UNIX_EPOCH).unwrap().as_millis();
        self.0.ask(table, "remove-orphans", &[&millis.to_string()]).concat().parse().unwrap()
    }
}

impl Reader for Java {
    fn rows(&self, table: &Table, columns: &str) -> Vec<String> {
        self.0.rows(table, columns, &[])
    }

    fn rows_where(&self, table: &Table, columns: &str, filter: [&str; 3]) -> Vec<String> {
        self.0.rows(table, columns, &filter)
    }
}

/// `DuckDB` with its Iceberg extension.
///
/// Version 1.5.5 has these faults, also with tables that only Java wrote:
///
/// - It fails if the source column of an old partition spec was dropped, or if a key was widened since an equality delete.
///   [`Java::suits_duckdb`] detects both.
/// - A filter fails on a decimal that is partitioned by `truncate`, and misses times before 1970 that are partitioned by `day` or `month`.
pub struct DuckDb(Process);

impl DuckDb {
    /// Starts a process, which ends when it is dropped or this process ends.
    pub fn start() -> Self {
        Self(Process::start("DuckDB", |dir| {
            let mut python = Command::new(needs::installed("DuckDB", "duckdb", "has").join("bin/python"));
            python.args(["-I", "-Xutf8", "-c", include_str!("../../iceberg/duckdb_reader.py")]);
            // The user's proxies and extensions must not apply.
            python.env_clear().env("HOME", dir).current_dir(dir);
            python
        }))
    }
}

impl Reader for DuckDb {
    fn rows(&self, table: &Table, columns: &str) -> Vec<String> {
        self.0.rows(table, columns, &[])
    }

    fn rows_where(&self, table: &Table, columns: &str, filter: [&str; 3]) -> Vec<String> {
        self.0.rows(table, columns, &filter)
    }
}

struct Process {
    name: &'static str,
    child: Child,
    /// Locked from a command to the end of its answer.
    output: Mutex<BufReader<ChildStdout>>,
    dir: TempDir,
}

impl Process {
    fn start(name: &'static str, command: impl FnOnce(&Path) -> Command) -> Self {
        let dir = TempDir::new().unwrap();
        let log = File::create(dir.path().join("log")).unwrap();
        let mut child = command(dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        Self { name, output: Mutex::new(BufReader::new(child.stdout.take().unwrap())), child, dir }
    }

    fn rows(&self, table: &Table, columns: &str, filter: &[&str]) -> Vec<String> {
        let mut rows = self.ask(table, "rows", &[&[columns], filter].concat());
        rows.sort_unstable();
        rows
    }

    fn ask(&self, table: &Table, command: &str, arguments: &[&str]) -> Vec<String> {
        let mut output = self.output.lock().unwrap_or_else(PoisonError::into_inner);
        let line = [&[&table.catalog, &table.name, command], arguments].concat().join("\t");
        // If the process has exited, the read below reports why.
        _ = writeln!(self.child.stdin.as_ref().unwrap(), "{line}");
        let mut read_line = || {
            let log = || fs::read_to_string(self.dir.path().join("log")).unwrap();
            (&mut *output)
                .lines()
                .next()
                .unwrap_or_else(|| panic!("{} failed at `{line}`: {}", self.name, log()))
                .unwrap()
        };
        let count: usize = read_line().parse().unwrap();
        (0..count).map(|_| read_line()).collect()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}
