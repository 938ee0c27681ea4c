use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use perennial_sql_expr::RowKind;
use perennial_sql_planner::{Action, Session};
use perennial_test_servers::postgres::Server;

use super::postgres::with as jdbc;
use super::{COLUMNS, ROWS, assert_fails, await_rows, start, table};
use crate::batch_mode::{BATCH, rows};
use crate::rejects::Tables;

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

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn bad_rows_of_a_database_go_to_the_rejects_table() {
    let server = Server::start_logical();
    let host = server.directory().to_str().unwrap();
    server.sql("CREATE SCHEMA shop");
    let on = "SET 'table.exec.errors.table' = 'rejects';";
    for (name, mode) in [("whole", "all"), ("copied", "upsert")] {
        server.sql(&format!(
            "CREATE TABLE shop.{name} (id int PRIMARY KEY, n text); ALTER TABLE shop.{name} REPLICA IDENTITY FULL;
            INSERT INTO shop.{name} VALUES (1, '1'), (2, 'x'), (3, '3'), (4, '2'), (5, 'y');
            CREATE TABLE shop.{name}_out (id int PRIMARY KEY, q int)"
        ));
        let tables = Tables::new();
        let script = format!(
            "{} {on} CREATE TABLE t (id INT PRIMARY KEY NOT ENFORCED, n INT) WITH ({}, 'changelog-mode' = '{mode}');
            CREATE TABLE quotients (id INT PRIMARY KEY NOT ENFORCED, q INT) WITH ({});",
            tables.outputs(),
            with(host, name).replace("'named'", &format!("'{name}'")),
            jdbc(&server, &format!("shop.{name}_out"))
        );
        let insert = format!("{script} INSERT INTO quotients SELECT id, 6 / n FROM t");
        let job = perennial::testing::TestJob::start(&tables.job(&insert, 2)).unwrap();
        let query = format!("{script} SELECT * FROM quotients");
        await_rows(&job, &query, &["1|6", "3|2", "4|3"]);
        for (id, n) in [(1, "z"), (2, "6"), (3, "0"), (4, "0"), (4, "1")] {
            server.sql(&format!("UPDATE shop.{name} SET n = '{n}' WHERE id = {id}"));
        }
        server.sql(&format!("DELETE FROM shop.{name} WHERE id = 5; INSERT INTO shop.{name} VALUES (6, '6')"));
        await_rows(&job, &query, &["2|1", "4|6", "6|1"]);
        job.stop().unwrap();
        let rejects = tables.rejects("JSON_VALUE(raw_row, '$.id'), stage");
        assert_eq!(rejects, ["1|decoding", "2|decoding", "3|expression", "4|expression", "5|decoding"], "{mode}");
    }
    let ddl = format!(
        "CREATE TABLE d (id INT, n INT) WITH ({}); CREATE VIEW ids AS SELECT id, PROCTIME() AS pt FROM (VALUES (1), (2), (3), (9)) AS v (id);",
        jdbc(&server, "shop.whole")
    );
    let (scan, lookup) = (Tables::new(), Tables::new());
    assert_fails(&format!("{ddl} SELECT * FROM d"), "SET 'table.exec.errors.table'");
    assert_eq!(scan.run(&ddl, "SELECT * FROM d"), ["2|6", "3|0", "4|1", "6|6"]);
    assert_eq!(scan.rejects("stage, raw_row"), [r#"decoding|{"id":1,"n":"z"}"#]);
    let query =
        "SELECT ids.id, d.n FROM ids LEFT JOIN d FOR SYSTEM_TIME AS OF ids.pt ON ids.id = d.id AND ids.id / d.n >= 0";
    assert_eq!(lookup.run(&ddl, query), ["2|6", "9|NULL"]);
    assert_eq!(lookup.rejects("JSON_VALUE(raw_row, '$.id'), stage"), ["1|decoding", "3|expression"]);
}
