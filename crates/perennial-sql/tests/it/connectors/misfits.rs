//! Rows that do not fit a sink: they fail the job with their cause, or go to the rejects table and leave no older version behind.

use std::fs;

use perennial_test_servers::iceberg::{Catalog, Java, Reader};
use perennial_test_servers::kafka::broker;
use perennial_test_servers::{mysql, opensearch, postgres};
use serde_json::{Value, json};

use super::{assert_fails, table};

/// The rows 1 and 3 turn bad, 2 turns good, 3 is then deleted, and 4 is always good.
const HISTORY: [(i32, Option<bool>, Option<bool>); 8] = [
    (1, None, Some(false)),
    (2, None, Some(true)),
    (3, None, Some(false)),
    (4, None, Some(false)),
    (1, Some(false), Some(true)),
    (2, Some(true), Some(false)),
    (3, Some(false), Some(true)),
    (3, Some(true), None),
];

/// Writes the [`HISTORY`] to the table `t (k, v)` that `ddl` declares. Afterwards it must have the keys 2 and 4. Returns the kinds of the
/// rejected changes.
#[track_caller]
fn write_history(ddl: &str, [good, bad]: [&str; 2], cause: &str) -> Vec<String> {
    let error = assert_fails(&format!("{ddl} INSERT INTO t SELECT 77, {bad}"), cause);
    assert!(error.contains("77") && error.contains("SET 'table.exec.errors.table'"), "{error}");

    let directory = tempfile::tempdir().unwrap();
    let (input, output) = (directory.path().join("changes"), directory.path().join("rejects"));
    let line = |(k, before, after): (i32, Option<bool>, Option<bool>)| {
        let row = |is_bad: Option<bool>| is_bad.map(|is_bad| json!({"k": k, "is_bad": is_bad}));
        let op = if before.is_none() { "c" } else { after.map_or("d", |_| "u") };
        format!("{}\n", json!({"op": op, "before": row(before), "after": row(after)}))
    };
    fs::write(&input, String::from_iter(HISTORY.map(line))).unwrap();
    let rejects = format!(
        "CREATE TABLE rejects (stage STRING, table_name STRING, kind STRING, raw_row STRING, error STRING)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'json');",
        output.display()
    );
    table(&format!(
        "{ddl} {rejects} SET 'table.exec.errors.table' = 'rejects'; SET 'table.exec.errors.max-rate' = '100%';
        SET 'parallelism.default' = '2';
        CREATE TABLE changes (k INT PRIMARY KEY NOT ENFORCED, is_bad BOOLEAN)
            WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
        INSERT INTO t SELECT k, CASE WHEN is_bad THEN {bad} ELSE {good} END FROM changes",
        input.display()
    ));
    let query = "SELECT stage, table_name, JSON_VALUE(raw_row, '$.k'), error FROM rejects WHERE kind LIKE '+%'";
    let rejected = table(&format!("{rejects} {query}"));
    assert_eq!(rejected.len(), 3, "{rejected:?}");
    for (line, k) in rejected.iter().zip(1..) {
        assert!(line.starts_with(&format!("sink|t|{k}|")) && line.contains(cause), "{line}");
    }
    table(&format!("{rejects} SELECT kind FROM rejects"))
}

const KEY: &str = "k INT PRIMARY KEY NOT ENFORCED";
const MAPS: [&str; 2] = ["MAP['a', 1]", "MAP[CAST(NULL AS STRING), 1]"];

#[test]
fn a_changelog_in_files_has_neither_a_bad_row_nor_its_retraction() {
    for (ty, values, cause) in [
        ("INT NOT NULL", ["1", "CAST(NULL AS INT)"], "the column `v` of `t` is NOT NULL"),
        ("MAP<STRING, INT>", MAPS, "v`: a map has a null key"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let ddl = format!(
            "CREATE TABLE t (k INT, v {ty}) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');",
            directory.path().display()
        );
        assert_eq!(write_history(&ddl, values, cause), ["+I", "+U", "+U", "-D", "-U"]);
        assert_eq!(table(&format!("{ddl} SELECT k FROM t")), ["2", "4"]);
    }
}

#[test]
fn files_of_each_format_get_only_the_rows_that_they_can_hold() {
    let long = ["'a'", "REPEAT('a', 300)"];
    for (ty, partitioning, format, [good, bad]) in [
        ("MAP<STRING, INT>", "", "'json'", MAPS),
        ("MAP<STRING, INT>", "", "'avro'", MAPS),
        ("MAP<STRING, INT>", "", "'parquet'", MAPS),
        ("STRING", "", "'csv', 'csv.disable-quote-character' = 'true'", ["'a'", "'a,b'"]),
        ("STRING", "PARTITIONED BY (v)", "'json'", long),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let ddl = format!(
            "CREATE TABLE t (k INT, v {ty}) {partitioning} WITH ('connector' = 'filesystem', 'path' = '{0}/t', 'format' = {format});
            CREATE TABLE rejects (stage STRING, raw_row STRING, error STRING)
                WITH ('connector' = 'filesystem', 'path' = '{0}/rejects', 'format' = 'json');",
            directory.path().display()
        );
        let insert = format!(
            "INSERT INTO t SELECT k, CASE WHEN k = 77 THEN {bad} ELSE {good} END FROM (VALUES (1), (77), (3)) AS v (k);"
        );
        let error = assert_fails(&format!("{ddl} {insert}"), "SET 'table.exec.errors.table'");
        assert!(error.contains("77"), "{error}");
        table(&format!(
            "{ddl} SET 'table.exec.errors.table' = 'rejects'; SET 'table.exec.errors.max-rate' = '100%'; {insert}"
        ));
        assert_eq!(table(&format!("{ddl} SELECT k FROM t")), ["1", "3"], "{format}");
        assert_eq!(table(&format!("{ddl} SELECT stage, JSON_VALUE(raw_row, '$.k') FROM rejects")), ["sink|77"]);
    }
}

const NULL: &str = "CAST(NULL AS STRING)";

/// The stored type, the declared one, a good and a bad value, and the cause.
type Case = (&'static str, &'static str, [&'static str; 2], &'static str);

const DATABASE_CASES: [Case; 7] = [
    ("varchar(3)", "STRING", ["'äöü'", "'long'"], "column `v`: the value `long` is too long"),
    ("text NOT NULL", "STRING", ["'a'", NULL], "column `v`: the value is null"),
    ("smallint", "INT", ["-32768", "32768"], "column `v`: the value `32768` is out of range"),
    ("bigint", "STRING", ["'12'", "'twelve'"], "is not a number"),
    ("decimal(4, 2)", "DECIMAL(9, 2)", ["99.99", "100.00"], "is out of range"),
    ("decimal(4, 1)", "DECIMAL(9, 2)", ["1.10", "1.15"], "the column `v` would round"),
    ("mood", "STRING", ["'it''s ok'", "'sad'"], "is none of the labels"),
];

/// `sql` runs statements in a database where `options` name the table `t`.
fn check_database(sql: &dyn Fn(&str) -> String, options: &str, mood: &str, own: &[Case]) {
    for (number, (stored, declared, values, cause)) in DATABASE_CASES.iter().chain(own).enumerate() {
        let stored = stored.replace("mood", mood);
        sql(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t (k int PRIMARY KEY, v {stored})"));
        let guarantee = if number % 2 == 0 { "exactly-once" } else { "at-least-once" };
        let ddl = format!(
            "CREATE TABLE t ({KEY}, v {declared}) WITH ({options}, 'sink.delivery-guarantee' = '{guarantee}');"
        );
        write_history(&ddl, *values, cause);
        assert_eq!(sql("SELECT k FROM t ORDER BY k"), "2\n4", "{stored}");
    }
    sql("DROP TABLE t; CREATE TABLE t (k int PRIMARY KEY, v int CHECK (v > 0))");
    let script = format!("CREATE TABLE t ({KEY}, v INT) WITH ({options}); INSERT INTO t VALUES (1, 0)");
    assert_fails(&script, "a record that only the server finds invalid");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn postgresql_gets_only_the_rows_that_its_columns_take() {
    let server = postgres::Server::start();
    server.sql("CREATE TYPE mood AS ENUM ('it''s ok'); CREATE DOMAIN code AS varchar(2) NOT NULL");
    let options = format!("'connector' = 'jdbc', 'url' = 'jdbc:{}', 'table-name' = 't'", server.address());
    let own = [
        ("code", "STRING", ["'ab'", NULL], "the value is null"),
        ("text", "STRING", ["'a'", "CHR(0)"], "has a character that the column cannot store"),
        ("uuid", "STRING", ["'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", "'a0'"], "is not a UUID"),
        ("smallint[]", "ARRAY<INT>", ["ARRAY[1]", "ARRAY[1, 99999]"], "`99999` is out of range"),
    ];
    check_database(&|statements| server.sql(statements), &options, "mood", &own);

    server.sql(
        "DROP TABLE t; CREATE TABLE t (k int, v int NOT NULL);
        CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v := 5; RETURN NEW; END';
        CREATE TRIGGER fill BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION fill()",
    );
    table(&format!("CREATE TABLE t (k INT, v INT) WITH ({options}); INSERT INTO t (k) VALUES (1)"));
    assert_eq!(server.sql("TABLE t"), "1|5");
}

#[test]
#[ignore = "needs MySQL and MariaDB; tests/run runs it"]
fn mysql_gets_only_the_rows_that_its_columns_take() {
    for server in [mysql::Server::mysql, mysql::Server::mariadb].into_iter().map(|start| start()) {
        let options = format!(
            "'connector' = 'jdbc', 'url' = 'jdbc:mysql://{}/shop', 'username' = 'etl', 'password' = '{}', 'table-name' = 't'",
            server.address(),
            mysql::PASSWORD
        );
        let times = ["TIMESTAMP '2025-01-01 00:00:00'", "TIMESTAMP '2200-01-01 00:00:00'"];
        let own = [
            ("tinyint unsigned", "INT", ["255", "-1"], "is out of range"),
            ("varchar(9) CHARSET utf8mb3", "STRING", ["'€'", "'😀'"], "has a character that the column cannot store"),
            ("varbinary(1)", "BYTES", ["x'00'", "x'0000'"], "is too long"),
            ("timestamp NULL", "TIMESTAMP(0)", times, "is out of range"),
        ];
        check_database(&|statements| server.sql(statements), &options, "enum('it''s ok')", &own);
    }
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn kafka_gets_a_tombstone_for_a_version_that_it_cannot_take() {
    for (topic, ty, values, cause) in [
        ("misfit-large", "STRING", ["'a'", "REPEAT('a', 2000)"], "the record is too large"),
        ("misfit-map", "MAP<STRING, INT>", MAPS, "column `v`: a map has a null key"),
    ] {
        let ddl = format!(
            "CREATE TABLE t ({KEY}, v {ty}) WITH ('connector' = 'upsert-kafka', 'topic' = '{topic}', 'key.format' = 'json',
                'value.format' = 'json', 'properties.bootstrap.servers' = '{}', 'properties.max.request.size' = '1000',
                'scan.bounded.mode' = 'latest-offset');",
            broker().address
        );
        write_history(&ddl, values, cause);
        assert_eq!(table(&format!("{ddl} SELECT k FROM t")), ["2", "4"]);
    }
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn iceberg_gets_only_the_rows_that_its_schema_takes() {
    let catalog = Catalog::start();
    catalog.python(
        "
        import pyarrow as pa
        catalog.create_namespace('db')
        catalog.create_table('db.t', pa.schema([pa.field('k', pa.int32(), nullable=False), pa.field('v', pa.string(), nullable=False)]))",
    );
    let ddl = format!(
        "CREATE TABLE t ({KEY}, v STRING) WITH ('connector' = 'iceberg', 'catalog-name' = 'c', 'catalog-type' = 'rest', 'uri' = '{}',
            'catalog-database' = 'db');",
        catalog.uri()
    );
    write_history(&ddl, ["'a'", NULL], "`v`");
    assert_eq!(Java::start().rows(&catalog.table("db.t"), "k"), ["2", "4"]);
}

#[test]
#[ignore = "needs OpenSearch; tests/run runs it"]
fn an_index_gets_only_the_numbers_that_its_mapping_takes() {
    let server = opensearch::Server::start();
    server.request("PUT", "t", r#"{"mappings": {"properties": {"v": {"type": "byte"}}}}"#);
    let ddl = format!(
        "CREATE TABLE t ({KEY}, v INT) WITH ('connector' = 'opensearch', 'hosts' = '{}', 'index' = 't');",
        server.url()
    );
    write_history(&ddl, ["127", "128"], "out of range");
    server.request("POST", "t/_refresh", "");
    let found: Value = serde_json::from_str(&server.request("GET", "t/_search?sort=k", "")).unwrap();
    let ids = found.pointer("/hits/hits").unwrap().as_array().unwrap().iter().map(|hit| hit["_id"].as_str().unwrap());
    assert_eq!(Vec::from_iter(ids), ["2", "4"]);
}
