//! The publication, which decides what the server sends.

use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use super::catalog::Table;
use super::connection::Connection;
use super::{NAME_BYTES_MAX, Settings};
use crate::cdc::CdcError;

pub(super) fn default_name(schema: &str, table: &str) -> String {
    let name = format!("perennial_{schema}_{table}");
    if name.len() <= NAME_BYTES_MAX { name } else { format!("perennial_{:016x}", xxh3_64(name.as_bytes())) }
}

#[derive(Deserialize)]
struct Publication {
    has_row_operations: bool,
    pubtruncate: bool,
    tablename: Option<String>,
    rowfilter: Option<String>,
    attnames: Option<Vec<String>>,
}

/// Checks that the publication has all changes of the table. If it does not exist, returns the statement that creates it.
pub(super) async fn check(
    connection: &mut Connection,
    settings: &Settings,
    table: &Table,
) -> Result<Option<String>, CdcError> {
    let [publication, schema, name] =
        [&settings.publication, &settings.schema, &settings.table].map(|it| escape_literal(it));
    let sql = format!(
        "SELECT pubinsert AND pubupdate AND pubdelete AS has_row_operations, pubtruncate, t.* FROM pg_publication p \
         LEFT JOIN pg_publication_tables t ON (t.pubname, schemaname, tablename) = ({publication}, {schema}, {name}) \
         WHERE p.pubname = {publication}"
    );
    let name = escape_identifier(&settings.publication);
    let Some(found) = connection.query::<Publication>(&sql).await? else {
        // From version 18, updates fail if the replica identity has an unpublished generated column.
        let generated = if table.server_version >= 18 { ", publish_generated_columns = stored" } else { "" };
        let target = settings.quoted_table();
        let create = format!(
            "CREATE PUBLICATION {name} FOR TABLE ONLY {target} WITH (publish_via_partition_root = true{generated})"
        );
        if !table.may_publish {
            return Err(CdcError::setup(
                "the database user may not create a publication for the table",
                format!("have the table's owner run {create}"),
            ));
        }
        return Ok(Some(create));
    };
    let problem = if found.tablename.is_none() {
        "does not include the table, or lacks publish_via_partition_root"
    } else if !found.has_row_operations || !(found.pubtruncate || settings.skips_truncates) {
        "omits operations that the source needs (see its `publish` parameter)"
    } else if found.rowfilter.is_some() {
        "filters rows"
    } else if found.attnames.is_some_and(|names| table.identity.columns.iter().any(|it| !names.contains(&it.name))) {
        "omits columns that the source reads"
    } else {
        return Ok(None);
    };
    Err(CdcError::setup(
        format!("the publication {name} {problem}"),
        "alter or drop the publication, or specify a new one",
    ))
}

/// Identifies the catalog rows that publish a table. It differs even after a change that was undone, but not for other tables' changes.
pub(super) async fn version(connection: &mut Connection, settings: &Settings, table: u32) -> Result<String, CdcError> {
    let sql = format!(
        "SELECT oid, xmin, ARRAY(SELECT DISTINCT objid FROM pg_depend owner JOIN pg_depend member USING (classid, objid) \
           WHERE owner.refclassid = p.tableoid AND owner.refobjid = p.oid AND member.refobjid IN ( \
             SELECT unnest(ARRAY[oid, relnamespace]) FROM pg_class \
             WHERE oid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_ancestors({table}::oid)) || {table}::oid)) ORDER BY 1) \
         FROM pg_publication p WHERE pubname = {}",
        escape_literal(&settings.publication)
    );
    Ok(connection.execute(&sql).await?.join("/"))
}

pub(super) async fn check_version(
    connection: &mut Connection,
    settings: &Settings,
    table: u32,
    known: &str,
) -> Result<(), CdcError> {
    if version(connection, settings, table).await? == known {
        return Ok(());
    }
    Err(CdcError::Gap(format!(
        "the publication `{}` was altered or dropped, so changes may be missing",
        settings.publication
    )))
}
