//! Upsert mode under random migrations, the loss of a column, and a backup whose log is gone.

use std::fs;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use fastrand::Rng;
use perennial_test_seeds::{runs_or, seed_or};
use perennial_tests::{Cluster, ClusterBuilder, wait_for};

use super::{Database, LIMIT, await_changelog, changelog_table, deploy, lose_taskmanager, under_load};
use crate::backup::{RESTORE_FROM, destroy};
use crate::binary;

const TABLES: [&str; 2] = ["plain", "parted"];

/// Transactions use the keys below it. Attached partitions have higher ones.
const KEYS: usize = 2000;

/// The statements of one database. In migrations `@` is one of the tables, `#` a unique number, and `#0` to `#9` are unused keys.
pub(super) struct Dialect {
    /// Creates both tables with the columns `k`, `v`, `big` and `unread`.
    tables: &'static str,
    migrations: [&'static str; 9],
}

pub(super) const POSTGRES: Dialect = Dialect {
    tables: "CREATE TABLE plain (k int PRIMARY KEY, v int, big text, unread int); ALTER TABLE plain ALTER big SET STORAGE EXTERNAL;
        CREATE TABLE parted (LIKE plain INCLUDING ALL) PARTITION BY RANGE (k);
        CREATE TABLE parted_0 PARTITION OF parted FOR VALUES FROM (0) TO (2000)",
    migrations: [
        "ALTER TABLE @ ALTER v TYPE bigint",
        "ALTER TABLE @ ADD c# int DEFAULT random() * 9",
        "ALTER TABLE @ DROP unread; ALTER TABLE @ ADD unread int",
        "ALTER TABLE @ ALTER v TYPE int USING v % 1000 + 1",
        "BEGIN; ALTER TABLE @ DROP v; ALTER TABLE @ ADD v int DEFAULT #; COMMIT",
        "CREATE TABLE p# (LIKE parted INCLUDING ALL); INSERT INTO p# (k, v, big) VALUES (#0, 1, 'a'), (#1, 2, 'b');
            ALTER TABLE parted ATTACH PARTITION p# FOR VALUES FROM (#0) TO (#9)",
        "CREATE TABLE kept AS SELECT * FROM @ WHERE k % 7 <> # % 7; TRUNCATE @; INSERT INTO @ SELECT * FROM kept; DROP TABLE kept",
        "CREATE TABLE n# (LIKE plain INCLUDING ALL); INSERT INTO n# SELECT * FROM plain WHERE k % 9 <> # % 9;
            BEGIN; ALTER TABLE plain RENAME TO o#; ALTER TABLE n# RENAME TO plain; COMMIT",
        "CREATE TABLE n# (LIKE plain INCLUDING ALL); INSERT INTO n# SELECT * FROM plain; UPDATE n# SET v = -k WHERE k % 5 = 0;
            DROP TABLE plain; SELECT pg_sleep(random()); ALTER TABLE n# RENAME TO plain",
    ],
};

pub(super) const MYSQL: Dialect = Dialect {
    tables: "CREATE TABLE plain (k int PRIMARY KEY, v int, big text, unread int); CREATE TABLE parted LIKE plain;
        ALTER TABLE parted PARTITION BY RANGE (k) (PARTITION p0 VALUES LESS THAN (2000))",
    migrations: [
        "ALTER TABLE @ MODIFY v bigint",
        "ALTER TABLE @ ADD c# int DEFAULT 7 FIRST, ALGORITHM = COPY",
        "ALTER TABLE @ DROP unread, ALGORITHM = COPY; ALTER TABLE @ ADD unread int, ALGORITHM = COPY",
        "ALTER TABLE @ MODIFY v decimal(20, 0); ALTER TABLE @ MODIFY v int",
        "ALTER TABLE @ DROP v, ADD v int DEFAULT #, ALGORITHM = COPY",
        "CREATE TABLE p# LIKE parted; ALTER TABLE p# REMOVE PARTITIONING; INSERT INTO p# (k, v, big) VALUES (#0, 1, 'a'), (#1, 2, 'b');
            ALTER TABLE parted ADD PARTITION (PARTITION p# VALUES LESS THAN (#9)); ALTER TABLE parted EXCHANGE PARTITION p# WITH TABLE p#",
        "CREATE TABLE kept AS SELECT * FROM @ WHERE k % 7 <> # % 7; TRUNCATE @; INSERT INTO @ SELECT * FROM kept; DROP TABLE kept",
        "CREATE TABLE n# LIKE plain; INSERT INTO n# SELECT * FROM plain WHERE k % 9 <> # % 9; RENAME TABLE plain TO o#, n# TO plain",
        "CREATE TABLE n# LIKE plain; INSERT INTO n# SELECT * FROM plain; UPDATE n# SET v = -k WHERE k % 5 = 0;
            DROP TABLE plain; DO SLEEP(RAND()); RENAME TABLE n# TO plain",
    ],
};

/// Every fiftieth key has a value that PostgreSQL stores outside its row.
fn row(key: usize, value: u32) -> String {
    format!("({key}, {value}, REPEAT('x', {}))", if key.is_multiple_of(50) { 3000 + key } else { key % 9 })
}

fn transaction(random: &mut Rng) -> String {
    let statements = (0..random.usize(1..6)).map(|_| {
        let table = random.choice(TABLES).unwrap_or_default();
        let (a, b, value) = (random.usize(..KEYS), random.usize(..KEYS), random.u32(..1000));
        match random.u8(..8) {
            0 => format!("DELETE FROM {table} WHERE k = {a};"),
            1 => format!("DELETE FROM {table} WHERE k = {b}; UPDATE {table} SET k = {b} WHERE k = {a};"),
            2..5 => {
                format!("DELETE FROM {table} WHERE k = {a}; INSERT INTO {table} (k, v, big) VALUES {};", row(a, value))
            }
            _ => format!("UPDATE {table} SET v = {value} WHERE k BETWEEN {a} AND {a} + 9;"),
        }
    });
    format!("BEGIN; {} COMMIT;\n", String::from_iter(statements))
}

pub(super) fn are_followed(mut database: impl Database, dialect: &Dialect) -> Result<()> {
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 3).start()?;
    let mut script =
        format!("SET 'execution.checkpointing.interval' = '200 ms'; {}", changelog_table(&cluster, "changes"));
    database.sql(dialect.tables);
    for table in TABLES {
        let rows = Vec::from_iter((0..KEYS).map(|key| row(key, 0))).join(",");
        database.sql(&format!("INSERT INTO {table} (k, v, big) VALUES {rows}"));
        script += &format!(
            "CREATE TABLE {table} (k BIGINT PRIMARY KEY NOT ENFORCED, v BIGINT, big STRING) WITH ({}, 'changelog-mode' = 'upsert');",
            database.source_options_for(table)
        );
    }
    let select = |text: fn(&str) -> String| {
        let [k, v, big] = ["k", "v", "CHAR_LENGTH(big)"].map(text);
        TABLES
            .map(|table| format!("SELECT CONCAT('{table}/', {k}, '/', {v}, '/', {big}) FROM {table}"))
            .join(" UNION ALL ")
    };
    script += &format!("INSERT INTO changes {}", select(|column| format!("CAST({column} AS STRING)")));
    fs::write(cluster.dir().join("totals.sql"), script)?;

    let (changes, database) = (cluster.dir().join("changes"), Mutex::new(database));
    let database = || database.lock().unwrap_or_else(PoisonError::into_inner);
    let await_equality = || await_changelog(&changes, &database().sql(&select(str::to_owned)));
    let mut load = Rng::with_seed(seed_or(4));
    let mut write = || _ = database().sql(&String::from_iter((0..10).map(|_| transaction(&mut load))));
    let job = deploy(&cluster, "first")?;
    await_equality()?;

    let (mut random, mut numbers) = (Rng::with_seed(seed_or(4) + 1), 1000..);
    for round in 0..usize::try_from(runs_or(1))? {
        let mut migrations = dialect.migrations;
        random.shuffle(&mut migrations);
        // The later migrations of a group race with the repairs of the earlier ones.
        for (group, migrations) in migrations.chunks(3).enumerate() {
            under_load(&mut write, || {
                for (migration, number) in migrations.iter().zip(&mut numbers) {
                    let table = random.choice(TABLES).unwrap_or_default();
                    database().sql(&migration.replace('@', table).replace('#', &number.to_string()));
                    wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &job]))?;
                }
                match (round + group) % 3 {
                    0 => lose_taskmanager(&mut cluster, 0),
                    1 => cluster.run_cli(&["rescale", &job, "-p", &(1 + round % 3).to_string()]).map(drop),
                    _ => Ok(()),
                }
            })?;
            await_equality()?;
        }
    }

    database().sql("ALTER TABLE plain DROP v");
    let has_named_it = |cluster: &Cluster| cluster.processes().any(|process| process.log().contains("no column `v`"));
    wait_for("the name of the lost column", LIMIT, || has_named_it(&cluster).then_some(()).context("no log has it"))?;
    database().sql("ALTER TABLE plain ADD v int DEFAULT 5; DELETE FROM plain WHERE k < 100");
    await_equality()?;

    let backups = cluster.dir().join("backups").display().to_string();
    cluster.run_cli(&["checkpoint", &job])?;
    cluster.run_cli(&["backup", "create", &backups])?;
    destroy(&mut cluster)?;
    (0..20).for_each(|_| write());
    database().discard_log();
    cluster.set_config(RESTORE_FROM, &backups);
    cluster.start_all()?;
    let has_refused = || cluster.processes().any(|process| process.log().contains("restored from an older state"));
    wait_for("the refusal of the repair", LIMIT, || has_refused().then_some(()).context("no log has it"))?;

    destroy(&mut cluster)?;
    cluster.set_config("execution.state-recovery.accept-inexact-output", "true");
    cluster.start_all()?;
    await_equality()
}
