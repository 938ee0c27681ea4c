//! Random transactions in PostgreSQL reach tables with a primary key, through faults and compactions.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use perennial_test_seeds::{runs_or, seed_or};
use perennial_test_servers::iceberg::{Catalog, Java, Reader, Table};
use perennial_test_servers::postgres::Server;
use perennial_tests::{ClusterBuilder, Endpoint, wait_for};
use serde_json::Value;

use super::{Judges, LIMIT, check_filters, deploy, hold_commit, rest_catalog};
use crate::binary;
use crate::change_capture::{kill_leader, lose_taskmanager, under_load};

const KEYS: u32 = 3000;

/// Half of the statements use these keys, so that a key changes several times within a checkpoint.
const HOT_KEYS: u32 = 20;

const COLUMNS: [&str; 4] = ["id", "grp", "version", "note"];

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillLeader,
    LoseTaskManager,
    Rescale,
}

/// How often the long form injects each fault. The short form injects each once.
const FAULTS: [(Fault, usize); 3] = [(Fault::KillLeader, 10), (Fault::LoseTaskManager, 5), (Fault::Rescale, 4)];

/// Gives each row that it writes a new version, so that an outdated row differs from the current one.
struct Writer {
    random: Rng,
    version: u64,
    transactions: u64,
}

impl Writer {
    fn transaction(&mut self) -> String {
        self.transactions += 1;
        let statements = String::from_iter((0..self.random.usize(1..6)).map(|_| self.statement()));
        format!("BEGIN; {statements} {};\n", if self.random.u8(..10) == 0 { "ROLLBACK" } else { "COMMIT" })
    }

    fn statement(&mut self) -> String {
        self.version += 1;
        let keys = if self.random.bool() { HOT_KEYS } else { KEYS };
        let [a, b] = [(); 2].map(|()| self.random.u32(..keys));
        let version = self.version;
        let group = self.random.choice(["0", "1", "2", "NULL"]).unwrap_or_default();
        match self.random.u8(..6) {
            0 => format!("DELETE FROM items WHERE id = {a};"),
            1 => format!(
                "DELETE FROM items WHERE id = {b}; UPDATE items SET id = {b}, version = {version} WHERE id = {a};"
            ),
            2 | 3 => {
                format!("DELETE FROM items WHERE id = {a}; INSERT INTO items VALUES ({a}, {group}, {version}, 'ü{b}');")
            }
            4 => format!("UPDATE items SET grp = {group}, version = {version} WHERE id IN ({a}, {b});"),
            _ => format!("UPDATE items SET note = NULL, version = {version} WHERE id = {a};"),
        }
    }
}

/// Maintains a table while the job writes it.
struct Compactor {
    table: Table,
    /// The sequence number after the last compaction.
    compacted_at: u64,
    compactions: u64,
    /// Compactions during which the job committed.
    overtaken: u64,
}

impl Compactor {
    fn poll(&mut self, java: &Java) {
        // Some intervals are long enough for the sink to merge manifests.
        let interval = if self.compactions % 4 == 3 { 12 } else { 2 };
        if !java.exists(&self.table) || java.status(&self.table).sequence_number < self.compacted_at + interval {
            return;
        }
        let keys = java.rows(&self.table, "id");
        assert_eq!(keys.len(), BTreeSet::from_iter(&keys).len(), "a snapshot of {:?} repeats a key", self.table);
        let before = java.status(&self.table).sequence_number;
        java.compact(&self.table);
        self.compacted_at = java.status(&self.table).sequence_number;
        self.compactions += 1;
        self.overtaken += u64::from(self.compacted_at > before + 1);
    }
}

/// Asks the catalog, because Java is busy with compactions, and the next fault should not wait for their end.
fn await_commits(catalog: &Catalog, count: u64) -> Result<()> {
    let endpoint = Endpoint::at(catalog.uri().rsplit(':').next().context("the catalog has no port")?.parse()?);
    let sequence_number = || {
        let (_, body) = endpoint.request("GET", "/v1/namespaces/db/tables/by_bucket", LIMIT)?;
        serde_json::from_str::<Value>(&body)?
            .pointer("/metadata/last-sequence-number")
            .and_then(Value::as_u64)
            .context(body)
    };
    let first = wait_for("the table", LIMIT, sequence_number)?;
    wait_for("commits", LIMIT, || (sequence_number()? >= first + count).then_some(()).context("there are too few"))
}

/// With a shorter interval, the compactor would spend its time on opening small files.
fn script(server: &Server, catalog: &Catalog) -> String {
    let columns = "(id BIGINT PRIMARY KEY NOT ENFORCED, grp INT, version BIGINT, note STRING)";
    format!(
        "SET 'execution.checkpointing.interval' = '1 s';
        CREATE TABLE items {columns} WITH ('connector' = 'postgres-cdc', 'hostname' = '{}', 'username' = 'postgres',
            'database-name' = 'postgres', 'table-name' = 'items', 'slot.name' = 'items');
        {}
        CREATE TABLE lake.db.by_group {columns} PARTITIONED BY (grp) WITH ('write.upsert.table-wide-deletes' = 'true');
        CREATE TABLE lake.db.by_bucket {columns} WITH ('partitioning' = 'bucket(4, id)', 'format-version' = '3');
        EXECUTE STATEMENT SET BEGIN
            INSERT INTO lake.db.by_group SELECT * FROM items;
            INSERT INTO lake.db.by_bucket SELECT * FROM items;
        END;",
        server.directory().display(),
        rest_catalog(catalog)
    )
}

#[test]
#[ignore = "needs Apache Iceberg, DuckDB and PostgreSQL; tests/run runs it"]
fn tables_equal_their_source_after_faults_and_compactions() -> Result<()> {
    let (judges, catalog, server) = (Judges::start(), Catalog::start(), Server::start_logical());
    let (java, mut session) = (&judges.java, server.session());
    session.sql(&format!(
        "CREATE TABLE items (id bigint PRIMARY KEY, grp int, version bigint, note text); ALTER TABLE items REPLICA IDENTITY FULL;
        INSERT INTO items SELECT id, id % 3, 0, 'first' FROM generate_series(0, {KEYS}) id;"
    ));
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(3).taskmanagers(2, 3).start()?;
    let tables = ["db.by_group", "db.by_bucket"].map(|name| catalog.table(name));
    let mut compactors = tables.clone().map(|table| Compactor { table, compacted_at: 0, compactions: 0, overtaken: 0 });
    let mut writer = Writer { random: Rng::with_seed(seed_or(1)), version: 0, transactions: 0 };
    let mut write = || _ = session.sql(&String::from_iter((0..10).map(|_| writer.transaction())));
    let job = under_load(&mut write, || deploy(&cluster, &script(&server, &catalog), ""))?;

    let mut random = Rng::with_seed(seed_or(1));
    for round in 0..usize::try_from(runs_or(1))? {
        for (fault, _) in FAULTS.into_iter().filter(|(_, count)| round < *count) {
            let inject = || {
                await_commits(&catalog, 2)?;
                if random.bool() {
                    hold_commit(&catalog, || Ok(()))?;
                }
                match fault {
                    Fault::KillLeader => kill_leader(&mut cluster)?,
                    Fault::LoseTaskManager => lose_taskmanager(&mut cluster, round % 2)?,
                    Fault::Rescale => {
                        _ = cluster.run_cli(&["rescale", &job.job, "-p", if round % 2 == 0 { "3" } else { "1" }])?
                    }
                }
                catalog.clear_faults();
                wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &job.job]))?;
                await_commits(&catalog, 2)
            };
            let compact = || compactors.iter_mut().for_each(|compactor| compactor.poll(java));
            under_load(&mut write, || under_load(compact, inject))?;

            // Later changes of a key would hide a lost one, so the tables are compared after each fault.
            let rows = server.sql("SELECT id, COALESCE(grp::text, 'null'), version, COALESCE(note, 'null') FROM items");
            let rows = Vec::from_iter(rows.lines().map(str::to_owned));
            for table in &tables {
                let context = || format!("{table:?} after {fault:?} in round {round}");
                judges.await_rows(&cluster, &job, table, &rows).with_context(context)?;
                check_filters(java, table, &COLUMNS, &rows, random.usize(..rows.len())).with_context(context)?;
                check_filters(&judges.duckdb, table, &COLUMNS, &rows, random.usize(..rows.len()))
                    .with_context(context)?;
            }
            println!("exact after {fault:?}, with {} rows", rows.len());
        }
    }
    println!("{} transactions, {} restarts", writer.transactions, cluster.restarts(&job)?);
    for (Compactor { table, compactions, overtaken, .. }, version) in compactors.iter().zip([2, 3]) {
        let status = java.status(table);
        println!("{status:?} after {compactions} compactions, {overtaken} of them during a commit");
        ensure!(status.format_version == version && *compactions > 0);
    }
    Ok(())
}
