use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use perennial_sql_expr::RowKind;
use perennial_sql_planner::{Action, Session};
use perennial_test_servers::postgres::Server;

use super::postgres::with as jdbc;
use super::{COLUMNS, ROWS, assert_fails, await_rows, start, table};
use crate::batch_mode::{BATCH, rows};

pub(super) fn with(host: &str, table: &str) -> String {
    format!(
        "'connector' = 'postgres-cdc', 'hostname' = '{host}', 'username' = 'postgres', 'database-name' = 'postgres',
        'schema-name' = 'shop', 'table-name' = '{table}', 'slot.name' = 'named', 'scan.incremental.snapshot.enabled' = 'true'"
    )
}

#[test]
fn wrong_options_are_refused_without_a_connection() {
    let tables = format!(
        "CREATE TABLE a (n INT) WITH ({}); CREATE TABLE b (n INT) WITH ({}); CREATE TABLE sink (n INT) WITH ('connector' = 'blackhole');",
        with("/nonexistent", "a"),
        with("/nonexistent", "b")
    );
    for (rest, expected) in [
        (
            "UNION ALL SELECT * FROM b /*+ OPTIONS('username' = 'other') */",
            "names the replication slot that the table `a` already uses",
        ),
        ("/*+ OPTIONS('changelog-mode' = 'upsert') */", "declare the database's PRIMARY KEY"),
        ("/*+ OPTIONS('decoding.plugin.name' = 'wal2json') */", "pgoutput"),
        ("/*+ OPTIONS('debezium.snapshot.mode' = 'never') */", "use 'scan.startup.mode'"),
        ("/*+ OPTIONS('slot.name' = 'My-Slot') */", "lower-case letters"),
        ("/*+ OPTIONS('port' = '70000') */", "a port number"),
    ] {
        assert_fails(&format!("{tables} INSERT INTO sink SELECT * FROM a {rest}"), expected);
    }
}

/// One test, because a server takes seconds to start.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn tables_are_captured() {
    let server = Server::start_logical();
    let host = server.directory().to_str().unwrap();
    server.sql("CREATE SCHEMA shop");
    batch_mode_reads_a_snapshot_without_a_slot(&server, host);
    a_keyed_sink_follows_the_table_in_transactions(&server, host);
    a_key_is_never_rounded(&server, host);
    snapshot_and_log_give_equal_values_whatever_the_defaults(&server, host);
}

fn batch_mode_reads_a_snapshot_without_a_slot(server: &Server, host: &str) {
    server.sql("CREATE TABLE shop.stock (n int PRIMARY KEY); INSERT INTO shop.stock VALUES (1), (2), (4)");
    let options = with(host, "stock") + ", 'debezium.snapshot.mode' = 'initial'";
    assert_eq!(rows(&format!("{BATCH} CREATE TABLE t (n INT) WITH ({options}); SELECT SUM(n) FROM t")), "7");
    assert_eq!(server.sql("SELECT count(*) FROM pg_replication_slots"), "0");
}

fn a_key_is_never_rounded(server: &Server, host: &str) {
    server.sql(
        "CREATE TABLE shop.readings (device int, ts timestamp, PRIMARY KEY (device, ts));
        INSERT INTO shop.readings VALUES (1, '2024-01-01 00:00:00.001')",
    );
    let query = |columns: &str, selected: &str| {
        format!(
            "CREATE TABLE t (device INT, {columns}, PRIMARY KEY (device, ts) NOT ENFORCED)
            WITH ({}, 'scan.startup.mode' = 'snapshot'); SELECT {selected} FROM t",
            with(host, "readings")
        )
    };
    assert_eq!(table(&query("ts TIMESTAMP(3)", "*")), ["1|2024-01-01 00:00:00.001"]);
    server.sql("INSERT INTO shop.readings VALUES (1, '2024-01-01 00:00:00.0011')");
    assert_fails(&query("ts TIMESTAMP(3)", "*"), "the key column `ts` has the value `2024-01-01 00:00:00.0011`");
    // Without the whole key, nothing takes the rows for distinct.
    assert_eq!(table(&query("ts TIMESTAMP(3)", "ts")).len(), 2);
    let precise = "ts TIMESTAMP(6), event_time AS CAST(ts AS TIMESTAMP(3)), WATERMARK FOR event_time AS event_time";
    assert_eq!(table(&query(precise, "*")).len(), 2);
}

fn a_keyed_sink_follows_the_table_in_transactions(server: &Server, host: &str) {
    server.sql(
        r#"CREATE TABLE shop."It's" (k int PRIMARY KEY, "V" text); ALTER TABLE shop."It's" REPLICA IDENTITY FULL;
        INSERT INTO shop."It's" VALUES (1, 'a'), (2, 'b'); CREATE TABLE shop.copy (k int PRIMARY KEY, v text)"#,
    );
    let source = |columns| format!("CREATE TABLE t ({columns}) WITH ({});", with(host, "It''s"));
    let sink = format!(
        "CREATE TABLE c (k INT PRIMARY KEY NOT ENFORCED, v STRING) WITH ({});",
        jdbc(server, "copy").replace("'password' = 'p@ss&w?rd',", "")
    );
    let columns = "k INT PRIMARY KEY NOT ENFORCED, V STRING, op_ts TIMESTAMP_LTZ(3) METADATA VIRTUAL, table_name STRING METADATA VIRTUAL";
    let insert = "INSERT INTO c SELECT k, IF(op_ts > TO_TIMESTAMP_LTZ(1700000000000, 3), table_name, V) FROM t";
    let job = start(format!("{} {sink} {insert}", source(columns)));
    let query = format!("{sink} SELECT * FROM c");
    await_rows(&job, &query, &["1|a", "2|b"]);
    server.sql(r#"UPDATE shop."It's" SET k = 3 WHERE k = 1"#);
    await_rows(&job, &query, &["2|b", "3|It's"]);
    assert_eq!(server.sql("SELECT count(*) FROM pg_tables WHERE tablename = 'perennial_staged'"), "1");
    // These queries run while the job holds the named slot.
    assert_fails(
        &format!("{} SELECT * FROM t", source("V INT")),
        "the column `V` has the value `b`, which is not a valid INT",
    );
    assert_fails(&format!("{} SELECT * FROM t", source("V STRING PRIMARY KEY NOT ENFORCED")), "primary key is (\"k\")");
    job.cancel().unwrap();
}

fn snapshot_and_log_give_equal_values_whatever_the_defaults(server: &Server, host: &str) {
    server.sql(
        "CREATE TABLE shop.everything (id int PRIMARY KEY, ok bool, t smallint, sm smallint, b bigint, f real, d float8, p numeric(38, 10),
            s text, bin bytea, dt date, tm time, ts timestamp, ltz timestamptz, a text[], nested int[] DEFAULT '[0:1][1:2]={{1,NULL},{3,4}}');
        ALTER TABLE shop.everything REPLICA IDENTITY FULL",
    );
    let zone = "SET 'table.local-time-zone' = 'Europe/Berlin';";
    table(&format!("{zone} CREATE TABLE t ({COLUMNS}) WITH ({}); INSERT INTO t {ROWS}", jdbc(server, "everything")));
    for setting in
        ["DateStyle = German", "TimeZone = 'America/St_Johns'", "bytea_output = escape", "extra_float_digits = -15"]
    {
        server.sql(&format!("ALTER DATABASE postgres SET {setting}"));
    }
    let query = format!(
        "{zone} CREATE TABLE t ({COLUMNS}, nested ARRAY<ARRAY<INT>>) WITH ({}); SELECT * FROM t",
        with(host, "everything")
    );
    let expected =
        Vec::from_iter(table(&format!("{zone} {ROWS}")).iter().map(|row| format!("{row}|[[1, NULL], [3, 4]]")));
    assert_eq!(table(&format!("{query} /*+ OPTIONS('scan.startup.mode' = 'snapshot') */")), expected);

    let mut session = Session::new();
    let statements = session.load("query.sql", &query).unwrap();
    let mut actions = Vec::from_iter(statements.iter().map(|it| perennial_sql::execute(&mut session, it).unwrap()));
    let Some(Action::Query(job)) = actions.pop() else { panic!("no query") };
    let (mut rows, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(120));
    let mut receive = |batch: Vec<_>| {
        if rows.is_empty() && !batch.is_empty() {
            server.sql("DELETE FROM shop.everything WHERE id = 1");
        }
        rows.extend(batch);
        rows.len() < 3 && Instant::now() < deadline
    };
    perennial_sql::run_local(&job, BTreeMap::new(), &mut receive).unwrap();
    let [inserted, _, deleted] = rows.as_slice() else { panic!("{rows:?}") };
    assert_eq!((deleted.kind, &deleted.values), (RowKind::Delete, &inserted.values));
}
