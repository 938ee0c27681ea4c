//! DDL that adds rows or changes values without a change in the log, but leaves a trace in the catalog.

use perennial::Record;
use serde::Deserialize;

use super::Settings;
use super::catalog::Table;
use super::connection::Connection;
use super::state::{Partition, TableIdentity};
use crate::cdc::CdcError;

/// So many pages of a new partition are searched. Rows from before its attachment were written first, and the search must stay short.
const SEARCHED_PAGES: u32 = 1024;

/// The versions of the table's file and of the columns that are read.
#[derive(Clone, Default, Record, Deserialize)]
pub(super) struct Versions {
    /// 0 for a partitioned table, whose partitions have versions of their own.
    file: u32,
    /// The OID of the primary key's index. Between two such indexes, rows may have shared a key.
    key_index: u32,
    columns: Vec<ColumnVersion>,
}

#[derive(Clone, Record, Deserialize)]
struct ColumnVersion {
    number: i32,
    /// The transaction that has last written its row in the catalog.
    transaction: u32,
    /// A hash of each value of its enum.
    labels: Vec<i64>,
}

impl Versions {
    pub(super) fn retain(&mut self, table: &TableIdentity) {
        self.columns.retain(|version| table.columns.iter().any(|column| column.number == version.number));
    }

    /// Whether the table or one of its `known` partitions has a new file.
    fn is_rewritten(&self, known: &TableIdentity, now: &Table) -> bool {
        let is_changed = |old: &Partition| {
            old.version.is_some()
                && now.identity.partitions.iter().any(|it| it.oid == old.oid && it.version != old.version)
        };
        self.file != now.versions.file || known.partitions.iter().any(is_changed)
    }

    /// Describes a column whose values may differ `now`. The catalog does not show whether `ALTER COLUMN` had a `USING` clause.
    fn changed_values(&self, now: &Table, is_rewritten: bool) -> Option<String> {
        now.identity.columns.iter().find_map(|column| {
            let [old, new] =
                [self, &now.versions].map(|it| it.columns.iter().find(|version| version.number == column.number));
            let (old, new, name) = (old?, new?, &column.name);
            if is_rewritten && old.transaction != new.transaction {
                return Some(format!("the column `{name}` was rewritten"));
            }
            let is_renamed = old.labels.iter().any(|label| !new.labels.contains(label));
            is_renamed.then(|| format!("a value in the enum of the column `{name}` was renamed"))
        })
    }
}

/// Compares the catalog with what the source has `known`.
pub(super) async fn check(
    connection: &mut Connection,
    settings: &Settings,
    known: &TableIdentity,
    versions: &Versions,
    table: &Table,
) -> Result<(), CdcError> {
    let (integrity, is_rewritten) = (settings.integrity, versions.is_rewritten(known, table));
    // A false alarm then costs only a repair or a verification, and does not fail the job.
    let is_cautious = settings.is_upsert || integrity.has_checksum();
    if let Some(problem) = versions.changed_values(table, is_rewritten) {
        integrity.doubt(problem)?;
    }
    if is_cautious && is_rewritten {
        integrity.doubt("the table or a partition was truncated or rebuilt")?;
    }
    if settings.is_upsert && versions.key_index != table.versions.key_index {
        integrity.doubt("the index of the primary key was rebuilt")?;
    }
    for partition in table.identity.partitions.iter().filter(|partition| !known.knows_attachment(partition)) {
        let searches_rows = table.may_select && !is_cautious;
        if let Some(name) = attached_with_rows(connection, settings, partition.oid, searches_rows).await? {
            integrity.doubt(format!("the partition {name} was attached with rows, or got them soon afterwards"))?;
        }
    }
    Ok(())
}

#[derive(Deserialize)]
struct Attachment {
    name: String,
    /// The condition that the rows of the partition meet. `None` for a default partition without siblings.
    bounds: Option<String>,
    transaction: u32,
    command: u32,
    /// Whether the table is older than the transaction that attached it.
    has_existed: bool,
    /// False only if it was created as a partition: `ATTACH PARTITION` updates the catalog rows of all its columns.
    was_standalone: bool,
}

/// The name of a partition, if it may have had rows before its entry in `pg_inherits`. Unless it `searches_rows` for such an old one, any
/// page counts.
async fn attached_with_rows(
    connection: &mut Connection,
    settings: &Settings,
    partition: u32,
    searches_rows: bool,
) -> Result<Option<String>, CdcError> {
    // These queries lock the table. Waiting behind DDL would keep the snapshot from yielding to that DDL.
    connection.execute("BEGIN READ ONLY; SET LOCAL lock_timeout = '1s'").await?;
    // The catalog rows of system columns stay as the table's creation wrote them.
    let attachment = format!(
        "SELECT inhrelid::regclass AS name, pg_get_partition_constraintdef(inhrelid) AS bounds, \
         i.xmin::text::int8 AS transaction, i.cmin::text::int8 AS command, NOT a.xmin = i.xmin AS has_existed, \
         NOT EXISTS (SELECT FROM pg_attribute u WHERE u.attrelid = inhrelid AND u.attinhcount > 0 AND u.xmin = a.xmin \
           AND u.cmin = a.cmin) AS was_standalone \
         FROM pg_inherits i JOIN pg_attribute a ON attrelid = inhrelid AND attname = 'ctid' WHERE inhrelid = {partition}"
    );
    let mut found = None;
    if let Some(Attachment { name, bounds, transaction, command, has_existed, was_standalone: true }) =
        connection.query(&attachment).await?
    {
        let tree = format!("pg_partition_tree({partition}::oid)");
        let is_suspect = if searches_rows {
            // The user may have rights only on the root, so the bounds select the partition. A deletion overwrites `cmin`. An older
            // transaction can also write to a partition after its creation, so its rows count only if the table has existed before.
            format!(
                "EXISTS (SELECT FROM {} WHERE {} AND ctid < '({SEARCHED_PAGES},0)' \
                 AND tableoid = ANY (ARRAY(SELECT relid::oid FROM {tree})) \
                 AND (xmin = '{transaction}' AND xmax = '0' AND cmin::text::int8 < {command} \
                   OR {has_existed} AND age(xmin) > age('{transaction}'::xid)))",
                settings.quoted_table(),
                bounds.as_deref().unwrap_or("true")
            )
        } else {
            format!("EXISTS (SELECT FROM {tree} WHERE pg_relation_size(relid) > 0)")
        };
        found = connection.is_true(&is_suspect).await?.then_some(name);
    }
    connection.execute("COMMIT").await?;
    Ok(found)
}
