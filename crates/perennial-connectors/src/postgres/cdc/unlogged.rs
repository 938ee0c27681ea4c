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
    /// All older transactions had ended when the catalog was read.
    horizon: u32,
}

#[derive(Clone, Record, Deserialize)]
struct ColumnVersion {
    number: i32,
    /// The transaction that has last written its row in the catalog.
    transaction: u32,
    /// A hash of its type, default and other settings. Any rewrite clears `atthasmissing`, so that is among them.
    settings: i64,
    /// A hash of each value of its enum.
    labels: Vec<i64>,
}

impl Versions {
    pub(super) fn retain(&mut self, table: &TableIdentity) {
        self.columns.retain(|version| table.columns.iter().any(|column| column.number == version.number));
    }

    /// Whether the table or one of its `known` partitions has a new file, or the key a new index.
    fn has_new_file(&self, known: &TableIdentity, now: &Table) -> bool {
        let is_changed = |old: &Partition| {
            old.version.is_some()
                && now.identity.partitions.iter().all(|it| (it.oid, &it.version) != (old.oid, &old.version))
        };
        (self.file, self.key_index) != (now.versions.file, now.versions.key_index)
            || known.partitions.iter().any(is_changed)
    }

    /// Describes a column whose values may differ `now`.
    fn changed_values(&self, now: &Self, table: &TableIdentity) -> Option<String> {
        table.columns.iter().find_map(|column| {
            let [old, new] = [self, now].map(|it| it.columns.iter().find(|version| version.number == column.number));
            let (old, new, name) = (old?, new?, &column.name);
            // `VACUUM FULL` changes only the file, and other changes of a column show in its settings.
            if self.file != now.file && old.transaction != new.transaction {
                if old.settings == new.settings {
                    return Some(format!(
                        "the column `{name}` was rewritten by ALTER COLUMN, with a USING clause or by way of another type"
                    ));
                }
                tracing::warn!(
                    "the column `{name}` was altered and its table was rewritten; if a USING clause has changed its \
                     values, the results differ from the table"
                );
            }
            let is_renamed = old.labels.iter().any(|label| !new.labels.contains(label));
            is_renamed.then(|| format!("a value in the enum of the column `{name}` was renamed"))
        })
    }
}

/// Compares the catalog with what the source has `known`. In upsert mode a false alarm costs only a repair, so any doubt is an error.
pub(super) async fn check(
    connection: &mut Connection,
    settings: &Settings,
    known: &TableIdentity,
    versions: &Versions,
    table: &Table,
) -> Result<(), CdcError> {
    if settings.is_upsert && versions.has_new_file(known, table) {
        return Err(CdcError::Unlogged("the table, its key or a partition was truncated or rebuilt".to_owned()));
    }
    let mut problems = Vec::from_iter(versions.changed_values(&table.versions, &table.identity));
    for partition in table.identity.partitions.iter().filter(|partition| !known.knows(partition)) {
        if table.may_select {
            let name = attached_with_rows(connection, settings, partition.oid, versions.horizon).await?;
            problems.extend(name.map(|name| format!("the partition {name} was attached with rows")));
        } else if settings.is_upsert {
            problems.push("the table has a new partition, which may have been attached with rows".to_owned());
        } else {
            tracing::warn!(
                "{} has a new partition, and the database user may not read it; if it was attached with rows, they are \
                 missing from the results",
                settings.quoted_table()
            );
        }
    }
    for problem in problems {
        if !settings.skips_truncates {
            return Err(CdcError::Unlogged(problem));
        }
        tracing::warn!("{problem}, so the results may differ from the table {}", settings.quoted_table());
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

/// The name of a partition, if it has a row from before its entry in `pg_inherits`. A transaction that began earlier may still have
/// written after the attachment, so its rows prove nothing unless it is older than `horizon`.
async fn attached_with_rows(
    connection: &mut Connection,
    settings: &Settings,
    partition: u32,
    horizon: u32,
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
    if let Some(Attachment { name, bounds, transaction, command, has_existed, was_standalone }) =
        connection.query(&attachment).await?
    {
        // The user may have rights only on the root, so the bounds select the partition. A deletion overwrites `cmin`. An older
        // transaction can also write to a partition after its creation, so its rows count only if the table has existed before.
        let is_any_row_suspect = settings.is_upsert && was_standalone;
        let pages = if is_any_row_suspect { String::new() } else { format!("AND ctid < '({SEARCHED_PAGES},0)'") };
        let has_row = |condition: &str| {
            format!(
                "EXISTS (SELECT FROM {} WHERE {} {pages} \
                 AND tableoid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_tree({partition}::oid))) AND ({condition}))",
                settings.quoted_table(),
                bounds.as_deref().unwrap_or("true")
            )
        };
        let by_earlier_command = format!("xmin = '{transaction}' AND xmax = '0' AND cmin::text::int8 < {command}");
        let by_older_transaction = format!("{has_existed} AND age(xmin) > age('{transaction}'::xid)");
        let is_unlogged = format!(
            "{is_any_row_suspect} OR {by_earlier_command} OR {by_older_transaction} AND age(xmin) > age('{horizon}'::xid)"
        );
        if connection.is_true(&has_row(&is_unlogged)).await? {
            found = Some(name);
        } else if connection.is_true(&has_row(&by_older_transaction)).await? {
            tracing::warn!(
                "the partition {name} has rows of a transaction that began before it was attached; if they were \
                 written before the attachment, they are missing from the results"
            );
        }
    }
    connection.execute("COMMIT").await?;
    Ok(found)
}
