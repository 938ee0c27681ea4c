//! A release has committed the numbers 1 to 4 to an Iceberg table. Its checkpoint has 5 to 8 as a pending commit.

use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_test_servers::iceberg::Catalog;
use perennial_tests::{Endpoint, wait_for};
use serde_json::Value;

use super::sql_job::{restore_locally, write_input, write_script};
use super::{Release, items, releases_with};
use crate::LIMIT;

/// The catalog keeps metadata in memory, so it cannot register a file. A commit creates the table with its UUID, snapshot and properties.
const CREATE_TABLE: &str = "
    import json, requests, time
    table = json.load(open('table.json'))['metadata']
    [schema], [spec], [order], [snapshot] = (table[key] for key in ['schemas', 'partition-specs', 'sort-orders', 'snapshots'])
    updates = {
        'assign-uuid': {'uuid': table['table-uuid']},
        'add-schema': {'schema': schema},
        'set-current-schema': {'schema-id': -1},
        'add-spec': {'spec': spec},
        'set-default-spec': {'spec-id': -1},
        'add-sort-order': {'sort-order': order},
        'set-default-sort-order': {'sort-order-id': -1},
        'set-location': {'location': table['location']},
        'set-properties': {'updates': table['properties']},
        'add-snapshot': {'snapshot': snapshot | {'timestamp-ms': int(time.time() * 1000)}},
        'set-snapshot-ref': {'ref-name': 'main'} | table['refs']['main'],
    }
    catalog.create_namespace('shop')
    commit = {'requirements': [{'type': 'assert-create'}], 'updates': [{'action': key} | value for key, value in updates.items()]}
    response = requests.post(catalog.uri + '/v1/namespaces/shop/tables/lake', json=commit, timeout=60)
    assert response.ok, response.text
";

/// Prints the rows, those that the stored partitions and bounds select, and the number of commits of each writer.
const READ_TABLE: &str = "
    table = catalog.load_table('shop.lake')
    rows = [sorted(table.scan(filter).to_arrow()['n'].to_pylist()) for filter in ['true', 'parity = 1 and n > 6']]
    print(*rows, [int(value.split('-')[0]) for key, value in table.properties.items() if key.startswith('perennial.writer.')])
";

/// Prints the rows without those that a later equality delete matches. `PyIceberg` cannot apply these deletes itself.
const READ_UPSERTS: &str = "
    import pyarrow.parquet
    table = catalog.load_table('shop.lake')
    entries = [entry for manifest in table.current_snapshot().manifests(table.io) for entry in manifest.fetch_manifest_entry(table.io)]
    rows = []
    for entry in sorted(entries, key=lambda entry: (entry.sequence_number, not entry.data_file.equality_ids)):
        records = pyarrow.parquet.read_table(entry.data_file.file_path.removeprefix('file://')).to_pylist()
        key = lambda row: [row[table.schema().find_column_name(id)] for id in entry.data_file.equality_ids]
        rows = [row for row in rows if key(row) not in map(key, records)] if entry.data_file.equality_ids else rows + records
    print(sorted((row['remainder'], row['total']) for row in rows))
";

/// Continues the job of a fixture with the number 9, and returns the catalog after that commit.
fn continue_job(release: &Release, fixture: &str) -> Result<Catalog> {
    let (files, catalog) = (release.unpacked(fixture)?, Catalog::start());
    let (warehouse, uri) = (catalog.warehouse(), catalog.uri());
    // PyIceberg runs in this directory.
    let dir = warehouse.parent().context("the warehouse has no parent")?;
    for name in ["job.sql", "savepoint", "table.json", "warehouse"] {
        fs::rename(files.path().join(name), dir.join(name))?;
    }
    catalog.python(CREATE_TABLE);
    write_script(dir, &[("${URI}", &uri)])?;
    write_input(dir, 9..=9)?;

    let options = ["execution.checkpointing.interval=200ms", "parallelism.default=2"];
    let mut job = restore_locally(dir, fixture, &options)?;
    let endpoint = Endpoint::at(uri.rsplit(':').next().context("the catalog has no port")?.parse()?);
    wait_for("the pending commit and a new one", LIMIT, || {
        job.check_alive()?;
        let (_, body) = endpoint.request("GET", "/v1/namespaces/shop/tables/lake", LIMIT)?;
        let table: Value = serde_json::from_str(&body)?;
        ensure!(
            items(table.pointer("/metadata/snapshots").context("the table has no snapshots")?)?.len() == 3,
            "{body}"
        );
        Ok(())
    })?;
    Ok(catalog)
}

#[test]
#[ignore = "needs Apache Iceberg"]
fn a_pending_iceberg_commit_of_a_release_is_applied_once() -> Result<()> {
    for release in releases_with("iceberg.tar.gz")? {
        let catalog = continue_job(&release, "iceberg")?;
        assert_eq!(catalog.python(READ_TABLE), "[1, 2, 3, 4, 5, 6, 7, 8, 9] [7, 9] [3]");
    }
    Ok(())
}

/// The table has the sum of the numbers for each remainder modulo 3. The pending commit replaces all three rows.
#[test]
#[ignore = "needs Apache Iceberg"]
fn pending_iceberg_upserts_of_a_release_replace_their_rows() -> Result<()> {
    for release in releases_with("iceberg-upserts.tar.gz")? {
        let catalog = continue_job(&release, "iceberg-upserts")?;
        assert_eq!(catalog.python(READ_UPSERTS), "[(0, 18), (1, 12), (2, 15)]");
    }
    Ok(())
}
