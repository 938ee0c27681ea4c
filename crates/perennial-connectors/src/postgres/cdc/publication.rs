//! The publication, which decides what the server sends.

use std::collections::{BTreeMap, BTreeSet};

use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use super::capture::Capture;
use super::connection::Connection;
use super::{NAME_BYTES_MAX, Settings};
use crate::cdc::{CdcError, InTable};

pub(super) fn default_name(schema: &str, table: &str) -> String {
    let name = format!("perennial_{schema}_{table}");
    if name.len() <= NAME_BYTES_MAX { name } else { format!("perennial_{:016x}", xxh3_64(name.as_bytes())) }
}

#[derive(Deserialize)]
struct Publication {
    has_row_operations: bool,
    pubtruncate: bool,
    pubviaroot: bool,
    tablename: Option<String>,
    rowfilter: Option<String>,
    attnames: Option<Vec<String>>,
}

/// Checks that the publications of new tables have all their changes. Returns the statements that have to run first.
pub(super) async fn prepare(connection: &mut Connection, captures: &[&Capture]) -> Result<Vec<String>, CdcError> {
    let (mut statements, mut missing) = (Vec::new(), BTreeMap::<String, Vec<&Capture>>::new());
    for capture in captures {
        let (settings, publication) = (&capture.settings, capture.settings.publication());
        let [literal, schema, name] = [&publication, &settings.schema, &settings.table].map(|it| escape_literal(it));
        let sql = format!(
            "SELECT pubinsert AND pubupdate AND pubdelete AS has_row_operations, pubtruncate, pubviaroot, t.* \
             FROM pg_publication p \
             LEFT JOIN pg_publication_tables t ON (t.pubname, schemaname, tablename) = ({literal}, {schema}, {name}) \
             WHERE p.pubname = {literal}"
        );
        match connection.query::<Publication>(&sql).await? {
            Some(found) => statements.extend(check(&found, capture).in_table(&capture.source.id)?),
            None => missing.entry(publication).or_default().push(capture),
        }
    }
    for (name, captures) in missing {
        // From version 18, updates fail if the replica identity has an unpublished generated column.
        let is_version_18 = captures.iter().any(|it| it.table.server_version >= 18);
        let generated = if is_version_18 { ", publish_generated_columns = stored" } else { "" };
        let tables = BTreeSet::from_iter(captures.iter().map(|it| format!("ONLY {}", it.settings.quoted_table())));
        let create = format!(
            "CREATE PUBLICATION {} FOR TABLE {} WITH (publish_via_partition_root = true{generated})",
            escape_identifier(&name),
            Vec::from_iter(tables).join(", ")
        );
        if let Some(capture) = captures.iter().find(|it| !it.table.may_publish) {
            let problem = "the database user may not create a publication for the table";
            let error = CdcError::setup(problem, format!("have the table's owner run {create}"));
            return Err(error).in_table(&capture.source.id);
        }
        statements.push(create);
    }
    // Two outputs may read one table.
    statements.sort();
    statements.dedup();
    Ok(statements)
}

/// Returns the statement that adds the table, if the source may do that.
fn check(found: &Publication, Capture { source, settings, table, .. }: &Capture) -> Result<Option<String>, CdcError> {
    let name = escape_identifier(&settings.publication());
    let omits = |names: &Vec<String>| table.identity.columns.iter().any(|it| !names.contains(&it.name));
    let problem = if table.is_partitioned && !found.pubviaroot {
        "lacks publish_via_partition_root"
    } else if !found.has_row_operations || !(found.pubtruncate || settings.skips_truncates) {
        "omits operations that the source needs (see its `publish` parameter)"
    } else if found.rowfilter.is_some() {
        "filters rows"
    } else if found.attnames.as_ref().is_some_and(omits) {
        "omits columns that the source reads"
    } else if found.tablename.is_some() {
        return Ok(None);
    } else {
        let add = format!("ALTER PUBLICATION {name} ADD TABLE ONLY {}", settings.quoted_table());
        // A named publication may have other subscribers, who do not expect a table that it has never had.
        if table.may_publish && (settings.publication.is_none() || source.is_being_repaired()) {
            return Ok(Some(add));
        }
        let problem = format!("the publication {name} does not include the table");
        return Err(CdcError::setup(problem, format!("run {add}, or specify a new publication")));
    };
    Err(CdcError::setup(
        format!("the publication {name} {problem}"),
        "alter or drop the publication, or specify a new one",
    ))
}

/// Refuses a partition whose ancestor is in one of the reader's publications: the server would send its changes as the ancestor's.
pub(super) async fn check_partitions(connection: &mut Connection, captures: &[Capture]) -> Result<(), CdcError> {
    if captures.len() < 2 {
        return Ok(());
    }
    let oids = Vec::from_iter(captures.iter().map(|it| it.table.identity.oid.to_string())).join(",");
    let names = Vec::from_iter(captures.iter().map(|it| escape_literal(&it.settings.publication()))).join(",");
    let sql = format!(
        "SELECT captured::regclass, relid FROM unnest('{{{oids}}}'::oid[]) captured, pg_partition_ancestors(captured) \
         WHERE relid <> captured AND (relid = ANY ('{{{oids}}}'::oid[]) OR EXISTS ( \
           SELECT FROM pg_publication_tables, pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
           WHERE c.oid = relid AND (schemaname, tablename) = (nspname, relname) AND pubname IN ({names})))"
    );
    match connection.execute(&sql).await?.as_slice() {
        [partition, ancestor] => Err(CdcError::setup(
            format!("{partition} is a partition of {ancestor}, and one replication slot cannot publish both"),
            "read the partition through another slot",
        )),
        _ => Ok(()),
    }
}

/// Identifies the catalog rows that publish a table. It differs even after a change that was undone, but not for other tables' changes.
pub(super) async fn version(connection: &mut Connection, settings: &Settings, table: u32) -> Result<String, CdcError> {
    let sql = format!(
        "SELECT oid, xmin, ARRAY(SELECT DISTINCT objid FROM pg_depend owner JOIN pg_depend member USING (classid, objid) \
           WHERE owner.refclassid = p.tableoid AND owner.refobjid = p.oid AND member.refobjid IN ( \
             SELECT unnest(ARRAY[oid, relnamespace]) FROM pg_class \
             WHERE oid = ANY (ARRAY(SELECT relid::oid FROM pg_partition_ancestors({table}::oid)) || {table}::oid)) ORDER BY 1) \
         FROM pg_publication p WHERE pubname = {}",
        escape_literal(&settings.publication())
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
        settings.publication()
    )))
}
