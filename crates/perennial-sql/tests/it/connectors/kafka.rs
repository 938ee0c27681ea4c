use std::time::Duration;

use perennial_kafka::Cluster;
use perennial_kafka::producer::await_commits;
use perennial_test_servers::kafka::broker;

use super::{COUNTED, COUNTS, NUMBERS, assert_fails, assert_round_trip, await_rows, has_rows, start, table};
use crate::batch_mode::{BATCH, rows};
use crate::rejects::Tables;

/// The options of a table that reads what its topic has, and ends.
fn with(connector: &str, topic: &str, format: &str) -> String {
    let start = if connector == "kafka" { "'scan.startup.mode' = 'earliest-offset'," } else { "" };
    format!(
        "'connector' = '{connector}', 'topic' = '{topic}', 'properties.bootstrap.servers' = '{}', {start}
        'scan.bounded.mode' = 'latest-offset', 'value.format' = '{format}'",
        broker().address
    )
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn all_types_round_trip() {
    for format in ["json", "avro"] {
        assert_round_trip(&with("kafka", format, format));
    }
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_missing_topic_has_no_rows() {
    let servers = broker().address.to_string();
    let options = [("connector", "kafka"), ("topic", "never-created"), ("properties.bootstrap.servers", &servers)];
    assert_eq!(has_rows(&options), Some(false));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn keys_metadata_and_offsets() {
    let ddl = format!(
        "SET 'parallelism.default' = '1';
        CREATE TABLE t (ts TIMESTAMP_LTZ(3) METADATA FROM 'timestamp', k_id STRING, id INT, headers MAP<STRING, STRING> METADATA,
            topic STRING METADATA VIRTUAL, p INT METADATA FROM 'partition' VIRTUAL, o INT METADATA FROM 'offset' VIRTUAL)
        WITH ({}, 'key.format' = 'json', 'key.fields' = 'k_id', 'key.fields-prefix' = 'k_', 'value.fields-include' = 'EXCEPT_KEY');
        CREATE TABLE plain (k STRING, v STRING) WITH ({}, 'key.format' = 'raw', 'key.fields' = 'k', 'value.fields-include' = 'EXCEPT_KEY');",
        with("kafka", "keys", "json"),
        with("kafka", "keys", "raw"),
    );
    let run = |statement: &str| table(&format!("{ddl} {statement}"));
    run("INSERT INTO t SELECT TO_TIMESTAMP_LTZ(n, 0), 'a', n, MAP['h', 'v'] FROM (VALUES (1), (2), (3)) AS v (n)");
    assert_eq!(run("SELECT SECOND(ts), k_id, headers, topic, o FROM t WHERE id = 2"), ["2|a|{h=v}|keys|1"]);
    assert_eq!(run("SELECT k, MIN(v) FROM plain GROUP BY k"), [r#"{"id":"a"}|{"id":1}"#]);
    let partition = run("SELECT DISTINCT p FROM t").concat();
    let offset = |offset| format!("partition:{partition},offset:{offset}");
    for (mode, key, start, stop) in [
        ("timestamp", "timestamp-millis", "2000", "3000"),
        ("specific-offsets", "specific-offsets", &offset(1), &offset(2)),
    ] {
        let hint = format!(
            "'scan.startup.mode' = '{mode}', 'scan.startup.{key}' = '{start}', 'scan.bounded.mode' = '{mode}', 'scan.bounded.{key}' = '{stop}'"
        );
        assert_eq!(run(&format!("SELECT id FROM t /*+ OPTIONS({hint}) */")), ["2"], "{mode}");
    }
    let group = "'scan.startup.mode' = 'group-offsets', 'properties.group.id' = 'g', 'properties.auto.offset.reset' = 'earliest'";
    assert_eq!(run(&format!("SELECT id FROM t /*+ OPTIONS({group}) */")), ["1", "2", "3"]);
    let at = |start| {
        let mode = "'properties.group.id' = 'unused', 'scan.startup.mode' = 'specific-offsets'";
        format!("SELECT id FROM t /*+ OPTIONS({mode}, 'scan.startup.specific-offsets' = '{}') */", offset(start))
    };
    assert_eq!(run(&at(1)), ["2", "3"]);
    assert!(run("SELECT id FROM t /*+ OPTIONS('scan.startup.mode' = 'latest-offset') */").is_empty());

    run(r#"INSERT INTO plain VALUES ('{', '{"id":4}'), ('{}', '{')"#);
    let lenient = "'value.json.ignore-parse-errors' = 'true'";
    assert_fails(&format!("{ddl} SELECT * FROM t /*+ OPTIONS({lenient}) */"), "the key at offset");
    let query = format!(
        "SELECT COUNT(*), COUNT(k_id) FROM t /*+ OPTIONS({lenient}, 'key.json.ignore-parse-errors' = 'true') */"
    );
    assert_eq!(run(&query), ["4|3"]);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn changes_are_written_in_transactions_and_read_back() {
    for (key, options) in [
        ("PRIMARY KEY NOT ENFORCED", with("upsert-kafka", "upserts", "json") + ", 'key.format' = 'csv'"),
        ("", with("kafka", "changes", "debezium-json") + ", 'scan.cdc-events-duplicate' = 'false'"),
    ] {
        let ddl = format!(
            "{NUMBERS} CREATE TABLE t (k INT {key}, c BIGINT NOT NULL) WITH ({options}, 'sink.parallelism' = '2',
                'sink.delivery-guarantee' = 'exactly-once');"
        );
        table(&format!("{ddl} INSERT INTO t {COUNTS}"));
        // Kafka confirms a commit before every partition has its marker.
        let mut cluster = Cluster::new(vec![broker().address.clone()], Default::default());
        await_commits(&mut cluster, Duration::from_secs(60), |_| true).unwrap();
        assert_eq!(table(&format!("{ddl} SELECT * FROM t")), COUNTED);
        assert_eq!(table(&format!("{ddl} SELECT SUM(c) FROM t")), ["66"]);
    }
}

/// Only a sink with transactions refuses checkpoints that are rarer than their timeout.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_sink_has_transactions_unless_a_replay_is_exact() {
    let (key, upserts) =
        ("PRIMARY KEY NOT ENFORCED", with("upsert-kafka", "guarantees", "json") + ", 'key.format' = 'csv'");
    let appends = with("kafka", "guarantees", "json");
    let declared = |options: &str| format!("{options}, 'sink.delivery-guarantee' = 'at-least-once'");
    let (copy, counts) = ("SELECT n, 1 FROM numbers", "SELECT MOD(n, 3), COUNT(*) FROM numbers GROUP BY MOD(n, 3)");
    let top = "SELECT n, 1 FROM numbers ORDER BY n LIMIT 3";
    for (key, options, query, has_transactions) in [
        ("", appends.clone(), copy, true),
        ("", with("kafka", "guarantees", "debezium-json"), counts, true),
        ("", declared(&appends), copy, false),
        (key, upserts.clone(), top, true),
        (key, upserts.clone(), counts, false),
        (key, declared(&upserts), top, false),
    ] {
        let script = format!(
            "{NUMBERS} SET 'execution.checkpointing.interval' = '1 h';
            CREATE TABLE t (k INT {key}, c BIGINT) WITH ({options}); INSERT INTO t {query}"
        );
        if has_transactions {
            assert_fails(&script, "declare 'sink.delivery-guarantee' = 'at-least-once'");
        } else {
            table(&script);
        }
    }
}

/// Writes records with these keys and values, which are SQL literals.
fn write(topic: &str, records: &str) {
    table(&format!(
        "CREATE TABLE plain (k STRING, v STRING) WITH ({}, 'key.format' = 'raw', 'key.fields' = 'k', 'value.fields-include' = 'EXCEPT_KEY');
        INSERT INTO plain VALUES {records}",
        with("kafka", topic, "raw")
    ));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn keys_of_kafka_connect_are_unwrapped_and_a_null_key_is_an_error() {
    let key = |id: u8| format!(r#"'{{"schema":{{}},"payload":{{"id":{id}}}}}'"#);
    let [one, two] = [1, 2].map(key);
    write("wrapped", &format!(r#"({one}, '{{"id":1}}'), ({two}, '{{"id":2}}'), ({two}, CAST(NULL AS STRING))"#));
    let query = format!(
        "CREATE TABLE t (id INT PRIMARY KEY NOT ENFORCED) WITH ({}, 'key.format' = 'json'); SELECT * FROM t",
        with("upsert-kafka", "wrapped", "json")
    );
    assert_eq!(table(&query), ["1"]);
    write("wrapped", "('{}', '{}')");
    assert_fails(&query, "the record's primary key `id` is null");
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_pattern_reads_later_topics_from_their_beginning() {
    write("sales-1", "('', 'before the job')");
    let directory = tempfile::tempdir().unwrap();
    let sink = format!(
        "CREATE TABLE o (v STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'parquet');",
        directory.path().display()
    );
    let script = format!(
        r"{sink} CREATE TABLE t (v STRING) WITH ('connector' = 'kafka', 'topic-pattern' = 'sales-\d', 'properties.bootstrap.servers' = '{}',
            'format' = 'raw', 'scan.startup.mode' = 'latest-offset', 'scan.topic-partition-discovery.interval' = '100 ms');
        INSERT INTO o SELECT * FROM t",
        broker().address
    );
    let job = start(script);
    job.checkpoint().unwrap();
    write("sales-22", "('', 'no match')");
    write("sales-2", "('', 'a')");
    await_rows(&job, &format!("{sink} SELECT * FROM o"), &["a"]);
    write("sales-3", "('', 'b')");
    job.fail_all().unwrap();
    await_rows(&job, &format!("{sink} SELECT * FROM o"), &["a", "b"]);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_changelog_keeps_the_order_of_its_key_fields_in_a_parallel_sink() {
    let options = with("kafka", "ordered", "debezium-json");
    table(&format!(
        "{NUMBERS} CREATE TABLE t (k INT, c BIGINT) WITH ({options}, 'key.format' = 'json', 'key.fields' = 'k', 'sink.parallelism' = '2');
        INSERT INTO t SELECT MOD(n, 3), COUNT(*) FROM numbers GROUP BY MOD(n, 3)"
    ));
    let last = "SELECT LAST_VALUE(op), LAST_VALUE(`after`.c) FROM t GROUP BY COALESCE(`after`.k, `before`.k)";
    let envelopes = format!(
        "CREATE TABLE t (op STRING, `before` ROW<k INT>, `after` ROW<k INT, c BIGINT>) WITH ({}); {last}",
        with("kafka", "ordered", "json")
    );
    assert_eq!(table(&envelopes), ["c|33", "c|33", "c|34"]);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn batch_mode_reads_a_topic_up_to_its_latest_offsets() {
    write("batch", r#"('1', '{"id":1,"n":5}'), ('2', '{"id":2,"n":6}'), ('1', '{"id":1,"n":7}')"#);
    for (connector, key, key_format, expected) in [
        ("kafka", "", "", "1,5 2,6 1,7"),
        ("upsert-kafka", "PRIMARY KEY NOT ENFORCED", ", 'key.format' = 'csv'", "2,6 1,7"),
    ] {
        let options = with(connector, "batch", "json").replace("'scan.bounded.mode' = 'latest-offset',", "");
        let ddl = format!("{BATCH} CREATE TABLE t (id INT {key}, n INT) WITH ({options}{key_format});");
        assert_eq!(rows(&format!("{ddl} SELECT * FROM t ORDER BY n")), expected);
    }
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn bad_records_go_to_the_rejects_table_with_their_offsets() {
    let write = |topic: &str, records: &str| {
        let options = with("kafka", topic, "raw");
        table(&format!(
            "CREATE TABLE plain (k STRING, v STRING) WITH ({options}, 'key.format' = 'raw', 'key.fields' = 'k',
                'value.fields-include' = 'EXCEPT_KEY'); INSERT INTO plain VALUES {records}"
        ));
    };
    write("bad-rows", r#"('a', '{"n":1}'), ('a', '{"n":"x"}'), ('a', '{"n":0}'), ('a', '{"n":3}')"#);
    let (tables, ddl) =
        (Tables::new(), format!("CREATE TABLE t (n INT) WITH ({});", with("kafka", "bad-rows", "json")));
    assert_fails(&format!("{ddl} SELECT * FROM t"), "SET 'table.exec.errors.table'");
    assert_eq!(tables.run(&ddl, "SELECT n, 6 / n FROM t"), ["1|6", "3|2"]);
    let rejects = tables.rejects("stage, REGEXP_REPLACE(`position`, '-[0-9]+:', ':'), raw_row");
    assert_eq!(rejects, [r#"decoding|bad-rows:1|{"n":"x"}"#, r#"expression|bad-rows:2|{"n":0}"#]);

    write(
        "bad-upserts",
        r#"('1', '{"n":1}'), ('2', '{"n":2}'), ('1', '{"n":"x"}'), ('x', '{"n":5}'), ('3', '['), ('3', '{"n":3}')"#,
    );
    let ddl = format!(
        "CREATE TABLE t (k INT PRIMARY KEY NOT ENFORCED, n INT) WITH ({}, 'key.format' = 'csv', 'value.fields-include' = 'EXCEPT_KEY');",
        with("upsert-kafka", "bad-upserts", "json")
    );
    let tables = Tables::new();
    assert_eq!(tables.run(&ddl, "SELECT * FROM t"), ["2|2", "3|3"]);
    assert_eq!(tables.rejects("raw_row"), ["[", r#"{"n":"x"}"#, r#"{"n":5}"#]);
}
