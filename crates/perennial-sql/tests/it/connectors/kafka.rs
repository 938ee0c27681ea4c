use std::time::Duration;

use perennial_kafka::Cluster;
use perennial_kafka::producer::await_commits;
use perennial_test_servers::kafka::broker;

use super::{COUNTED, COUNTS, NUMBERS, assert_fails, assert_round_trip, table};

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
        ("", with("kafka", "changes", "debezium-json")),
    ] {
        let ddl = format!(
            "{NUMBERS} CREATE TABLE t (k INT {key}, c BIGINT NOT NULL) WITH ({options}, 'sink.parallelism' = '2',
                'sink.delivery-guarantee' = 'exactly-once', 'properties.isolation.level' = 'read_committed');"
        );
        table(&format!("{ddl} INSERT INTO t {COUNTS}"));
        // Kafka confirms a commit before every partition has its marker.
        let mut cluster = Cluster::new(vec![broker().address.clone()], Default::default());
        await_commits(&mut cluster, Duration::from_secs(60), |_| true).unwrap();
        assert_eq!(table(&format!("{ddl} SELECT * FROM t")), COUNTED);
        assert_eq!(table(&format!("{ddl} SELECT SUM(c) FROM t")), ["66"]);
    }
}
