//! What the sink asks of a catalog, and how it repeats requests.

mod hadoop;
mod rest;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use perennial::{Record, RuntimeContext};
use serde_json::Value;

pub(super) use hadoop::HadoopCatalog;
pub(super) use rest::{RestCatalog, is_property};

use super::error::IcebergError;
use super::layout::Layout;
use super::metadata::Metadata;
use crate::pauses::{PAUSES, wait};

/// A conflict means that another writer has succeeded, so it gets more attempts and shorter pauses than an outage.
const CONFLICTS_MAX: u64 = 30;

#[derive(Clone, Debug, Default, PartialEq, Eq, Record)]
pub(super) struct TableName {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl TableName {
    pub(super) fn invalid(&self, problem: impl ToString) -> IcebergError {
        IcebergError::Invalid { table: self.to_string(), problem: problem.to_string() }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.namespace, self.name)
    }
}

pub(super) trait Catalog: Send + Sync {
    fn load(&mut self, table: &TableName) -> Result<Option<Metadata>, IcebergError>;

    /// Fails with a conflict if the table exists.
    fn create(&mut self, table: &TableName, definition: &NewTable) -> Result<Metadata, IcebergError>;

    /// Fails with a conflict unless the table still has the main branch, the schema and the default spec of `base`.
    fn commit(&mut self, base: &Metadata, commit: &Commit) -> Result<(), IcebergError>;
}

pub(super) struct NewTable {
    pub(super) layout: Layout,
    pub(super) format_version: u8,
    pub(super) properties: BTreeMap<String, String>,
}

/// Changes that a catalog applies together.
pub(super) struct Commit {
    /// Each one is the parent of the next.
    pub(super) snapshots: Vec<Value>,
    /// The id of the last snapshot, to which the main branch moves.
    pub(super) head: i64,
    /// The id of an unpartitioned spec that the snapshots use and that is not the default. It is added if it is missing.
    pub(super) unpartitioned_spec: Option<i32>,
    pub(super) properties: BTreeMap<String, String>,
}

/// Repeats `attempt` after outages and conflicts. It must begin by loading the table, because a failed request may have been applied.
pub(super) fn retry<T>(
    task: &RuntimeContext,
    attempt: &mut dyn FnMut() -> Result<T, IcebergError>,
) -> Result<T, IcebergError> {
    let (mut pauses, mut conflicts) = (PAUSES.into_iter(), 1..=CONFLICTS_MAX);
    loop {
        let error = match attempt() {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let jitter = getrandom::u64()?;
        let pause = match error {
            IcebergError::Unavailable { .. } => pauses.next(),
            _ if error.is_conflict() => conflicts.next().map(|count| Duration::from_millis(jitter % (50 * count))),
            _ => None,
        };
        if !pause.is_some_and(|pause| wait(pause, "the Iceberg catalog", &error, Some(task))) {
            return Err(error);
        }
    }
}
