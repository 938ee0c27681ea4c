//! Tables that are refused when they are planned. `EXPLAIN` connects to nothing.

use std::time::Duration;

use perennial::{Args, StreamExecutionEnvironment};
use perennial_sql::{execute, interval_warnings, warnings};
use perennial_sql_planner::physical::Operator;
use perennial_sql_planner::{Action, Job, Session};
use perennial_types::{Warning, WarningKind};

use super::assert_fails;

const READ: &str = "SELECT * FROM t";
const WRITE: &str = "INSERT INTO t (n) VALUES (1)";

const KAFKA: &str =
    "'connector' = 'kafka', 'topic' = 't', 'properties.bootstrap.servers' = '127.0.0.1:1', 'format' = 'json'";
const FILES: &str = "'connector' = 'filesystem', 'path' = 'unused', 'format' = 'json'";
const JDBC: &str = "'connector' = 'jdbc', 'table-name' = 't'";
const ICEBERG: &str = "'connector' = 'iceberg', 'catalog-type' = 'rest', 'uri' = 'http://127.0.0.1:1'";
const INDEX: &str = "'connector' = 'elasticsearch-7', 'hosts' = 'http://127.0.0.1:1', 'index' = 'i'";
const DATAGEN: &str = "'connector' = 'datagen'";

fn explained(script: &str) -> Job {
    let mut session = Session::new();
    let statements = session.load("test.sql", script).unwrap();
    let action = statements.iter().map(|statement| execute(&mut session, statement).unwrap()).last();
    let Some(Action::Explain(job)) = action else { panic!("{script}") };
    job
}

#[test]
fn a_wrong_option_is_reported_at_its_line() {
    for (valid, wrong, statement, expected) in [
        ("'topic' = 't'", "'connector' = 'kafak'", READ, "did you mean `kafka`?"),
        ("'connector.topic' = 't'", "'connector.type' = 'kafka'", READ, "before 1.11"),
        ("'hostname' = 'h'", "'connector' = 'oracle-cdc'", READ, "debezium-json"),
        ("'print-identifier' = 'p'", "'connector' = 'print'", READ, "cannot be read"),
        ("'number-of-rows' = '1'", DATAGEN, WRITE, "cannot be written"),
        (KAFKA, "'scan.startup.mod' = 'x'", READ, "`scan.startup.mode`"),
        (KAFKA, "'scan.startup.mode' = 'earliest'", READ, "earliest-offset"),
        (KAFKA, "'scan.startup.mode' = 'group-offsets'", READ, "`properties.group.id`"),
        (KAFKA, "'json.ignore-parse-error' = 'true'", READ, "`json.ignore-parse-errors`"),
        (KAFKA, "'properties.linger.ms' = 'long'", WRITE, "milliseconds"),
        (KAFKA, "'topic-pattern' = '.*'", READ, "only for a source without `topic`"),
        (
            "'connector' = 'jdbc', 'url' = 'jdbc:postgresql://127.0.0.1/shop'",
            "'table-name' = 't; DROP TABLE t'",
            READ,
            "must be a name",
        ),
        (KAFKA, "'key.fields' = 'm'", WRITE, "did you mean `n`?"),
        (KAFKA, "'sink.partitioner' = 'fixed'", WRITE, "round-robin"),
        (FILES, "'auto-compaction' = 'true'", WRITE, "is not supported"),
        (FILES, "'sink.parallelism' = '0'", WRITE, "must be"),
        (
            JDBC,
            "'url' = 'jdbc:mysql://127.0.0.1/shop?password=hunter2&sslmod=1'",
            WRITE,
            "a parameter that is not supported",
        ),
        (JDBC, "'url' = 'jdbc:oracle://127.0.0.1/shop?password=hunter2'", WRITE, "PostgreSQL, MySQL or MariaDB"),
        (JDBC, "'url' = 'jdbc:postgresql://127.0.0.1/shop?password=hunter2&sslmod=require'", WRITE, "`sslmode`"),
        (
            ICEBERG,
            "'catalog-type' = 'hive', 'credential' = 'id:hunter2'",
            WRITE,
            "catalog type `hive` is not supported",
        ),
        (ICEBERG, "'uri' = 'thrift://127.0.0.1:1'", WRITE, "must begin with http"),
        (ICEBERG, "'s3.remote-signing-enabled' = 'true'", WRITE, "must be `false`"),
        (ICEBERG, "'write.upsert.enabled' = 'true'", WRITE, "needs a primary key"),
        (ICEBERG, "'partitioning' = 'bucket(n)'", WRITE, "bucket(16, id)"),
        (ICEBERG, "'tokn' = 'x'", WRITE, "did you mean `token`?"),
        (ICEBERG, "'jdbc.password' = 'hunter2'", WRITE, "there is no option"),
        (ICEBERG, "'header.Authorization' = 'hunter2', 'branch' = 'audit'", WRITE, "main branch"),
        (ICEBERG, "'rest.sigv4-enabled' = 'true'", WRITE, "authenticate with"),
        (ICEBERG, "'s3.sse.type' = 'kms'", WRITE, "default encryption"),
        (INDEX, "'hosts' = 'localhost:9200', 'password' = 'hunter2'", WRITE, "http://host:9200"),
        (INDEX, "'index' = 'i-{m}'", WRITE, "did you mean `n`?"),
        (INDEX, "'index' = 'i-{n'", WRITE, "without a `}`"),
        (INDEX, "'index' = 'i-{n|yyyy}'", WRITE, "cannot format"),
        (INDEX, "'index' = 'i-{now()|bb}'", WRITE, "invalid date pattern"),
        (INDEX, "'index' = 'Orders'", WRITE, "lower case"),
        (INDEX, "'index' = '_orders'", WRITE, "must not begin with `_`"),
        (INDEX, "'index.suffix.field.name' = 'n'", WRITE, "name the column in 'index'"),
        (INDEX, "'ssl.certificate-fingerprint' = 'ab'", WRITE, "SSL_CERT_FILE"),
        (INDEX, "'failure-handler' = 'org.example.Handler'", WRITE, "ignore"),
        (INDEX, "'format' = 'csv'", WRITE, "json"),
        (INDEX, "'sink.delivery-guarantee' = 'exactly-once'", WRITE, "PRIMARY KEY"),
        (DATAGEN, "'fields.m.max' = '1'", READ, "`fields.n.max`"),
        (DATAGEN, "'fields.n.max' = '3000000000'", READ, "in the range of INT"),
        (DATAGEN, "'fields.n.min' = '2', 'fields.n.max' = '1'", READ, "less than `min`"),
        (DATAGEN, "'fields.n.null-rate' = 'NaN'", READ, "from 0 to 1"),
        (DATAGEN, "'rows-per-second' = '0'", READ, "above 0"),
    ] {
        let error =
            assert_fails(&format!("CREATE TABLE t (n INT) WITH ({valid},\n{wrong});\nEXPLAIN {statement}"), expected);
        assert!(error.contains(":2:") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_misspelled_property_is_refused_wherever_it_is_written() {
    let (wrong, table) =
        ("'properties.isolation.levle' = 'read_committed'", format!("CREATE TABLE t (n INT) WITH ({KAFKA})"));
    for statement in [
        format!("CREATE TABLE u (n INT) WITH ({KAFKA}, {wrong})"),
        format!("CREATE TABLE u WITH ({KAFKA}, {wrong}) AS SELECT 1 AS n"),
        format!("ALTER TABLE t SET ({wrong})"),
        format!("EXPLAIN SELECT n FROM t /*+ OPTIONS({wrong}) */"),
        format!("EXPLAIN INSERT INTO t /*+ OPTIONS({wrong}) */ VALUES (1)"),
        format!("CREATE VIEW v AS SELECT n FROM t /*+ OPTIONS({wrong}) */"),
        format!("CREATE CONNECTION c WITH ({wrong})"),
        format!("ALTER CONNECTION c SET ({wrong})"),
        format!("CREATE MATERIALIZED TABLE m WITH ({KAFKA}, {wrong}) AS SELECT n FROM t"),
    ] {
        let error = assert_fails(&format!("{table};\n{statement}"), "did you mean `properties.isolation.level`?");
        assert!(error.contains(":2:"), "{error}");
    }
    let catalog = "CREATE CATALOG c WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = 'http://127.0.0.1:1'";
    for (statement, expected) in [
        (format!("CREATE TABLE t (n INT) WITH ({KAFKA}, 'properties.security.tls' = 'true')"), "security options"),
        (format!("CREATE TABLE t (n INT) WITH ({ICEBERG}, 'write.upsert.enable' = 'true')"), "`write.upsert.enabled`?"),
        (format!("CREATE TABLE t (n INT) WITH ({ICEBERG}, 'write.format' = 'orc')"), "`write-format`?"),
        (format!("{catalog}, 's3.endpiont' = 'http://127.0.0.1:1')"), "`s3.endpoint`?"),
    ] {
        assert_fails(&statement, expected);
    }
}

#[test]
fn a_stored_table_with_a_misspelled_property_gives_a_job_and_a_warning() {
    let script = format!(
        "CREATE TABLE s (n INT) WITH ({KAFKA}, 'scan.startup.mode' = 'earliest-offset', 'properties.groupid' = 'g');
         CREATE TABLE t (n INT) WITH ({ICEBERG}, 'write.upsert.enable' = 'true')"
    );
    let mut earlier = Session::new();
    earlier.accept_misspellings();
    for statement in earlier.load("earlier.sql", &script).unwrap() {
        execute(&mut earlier, &statement).unwrap();
    }
    let mut session = Session::new();
    session.resume(&earlier.objects(), Default::default()).unwrap();
    session.load_catalog(Default::default()).unwrap();
    let statements = session.load("test.sql", "EXPLAIN INSERT INTO t SELECT n FROM s").unwrap();
    let Action::Explain(job) = execute(&mut session, &statements[0]).unwrap() else { panic!("no plan") };
    let warnings = Vec::from_iter(warnings(&job.plan).iter().map(Warning::text)).join("\n");
    assert!(warnings.contains("did you mean `group.id`?") && warnings.contains("`write.upsert.enable`"), "{warnings}");
    let args = Args::new(vec!["--script".into(), job.script]);
    perennial_sql::job::build(&StreamExecutionEnvironment::local(), &args).unwrap();
}

#[test]
fn what_can_go_wrong_later_gets_a_warning() {
    let tables = format!(
        "CREATE TABLE t (n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({KAFKA}, 'scan.startup.mode' = 'earliest-offset');"
    );
    for (statement, expected) in [
        ("SELECT n FROM t /*+ OPTIONS('properties.group.name' = 'g') */", "`group.name` of `t` is unknown"),
        (
            "SELECT n FROM t /*+ OPTIONS('properties.sasl.mechanisms' = 'PLAIN') */",
            "`sasl.mechanisms` of `t` is unknown",
        ),
    ] {
        let warnings = warnings(&explained(&format!("{tables} EXPLAIN {statement}")).plan);
        assert!(matches!(&warnings[..], [only] if only.text().contains(expected)), "{statement}: {warnings:?}");
    }
}

#[test]
fn a_sink_that_becomes_exactly_once_warns_of_a_long_interval() {
    let join = "SELECT a.n FROM s a LEFT JOIN s b ON a.n = b.n + 1 WHERE b.n IS NULL";
    for (option, query, seconds, count) in [
        ("", join, 600, 1),
        ("", join, 10, 0),
        ("", "SELECT n FROM s", 600, 0),
        ("", "SELECT RAND_INTEGER(9) FROM s", 600, 1),
        (", 'sink.delivery-guarantee' = 'exactly-once'", join, 600, 0),
    ] {
        let job = explained(&format!(
            "CREATE TABLE s (n INT) WITH ({DATAGEN});
             CREATE TABLE t (n INT PRIMARY KEY NOT ENFORCED) WITH ({JDBC}, 'url' = 'jdbc:postgresql://127.0.0.1/shop'{option});
             EXPLAIN INSERT INTO t {query}"
        ));
        let warnings = interval_warnings(&job.plan, Duration::from_secs(seconds));
        assert_eq!(warnings.len(), count, "{option} {query} {seconds}: {warnings:?}");
    }
}

#[test]
fn a_sink_that_would_never_commit_is_refused() {
    for url in ["postgresql", "mysql"] {
        let script = format!(
            "SET 'execution.checkpointing.interval' = '0'; CREATE TABLE s (n INT) WITH ({DATAGEN});
             CREATE TABLE t (n INT) WITH ({JDBC}, 'url' = 'jdbc:{url}://127.0.0.1:1/shop'); INSERT INTO t SELECT n FROM s"
        );
        assert_fails(&script, "this unbounded job takes none");
    }
}

#[test]
fn an_index_that_cannot_be_exact_needs_a_declared_guarantee() {
    let build = |key: &str, options: &str, query: &str| {
        let script = format!(
            "CREATE TABLE s (n INT) WITH ({DATAGEN}); CREATE TABLE t (n INT {key}) WITH ({INDEX}{options});
             INSERT INTO t {query}"
        );
        let args = Args::new(vec!["--script".into(), script]);
        perennial_sql::job::build(&StreamExecutionEnvironment::local(), &args).map_err(|error| error.to_string())
    };
    let (key, declared) = ("PRIMARY KEY NOT ENFORCED", ", 'sink.delivery-guarantee' = 'at-least-once'");
    let (copy, top) = ("SELECT n FROM s", "SELECT n FROM s ORDER BY n LIMIT 3");
    build(key, "", copy).unwrap();
    for (key, options, query, harm) in [
        ("", "", copy, "repeat its documents"),
        (key, ", 'index' = 'i-{now()|yyyy}'", copy, "in a later index"),
        (key, "", top, "stale documents"),
    ] {
        let error = build(key, options, query).unwrap_err();
        assert!(error.contains(harm) && error.contains("'at-least-once'"), "{error}");
        build(key, &format!("{options}{declared}"), query).unwrap();
    }
    let error = build("", declared, top).unwrap_err();
    assert!(error.contains("PRIMARY KEY"), "{error}");
}

#[test]
fn options_of_flinks_search_connectors_are_accepted() {
    let script = |key: &str, options: &str| {
        format!(
            "CREATE TABLE t (n INT, s STRING, PRIMARY KEY ({key}) NOT ENFORCED) WITH ({INDEX}, {options}); EXPLAIN INSERT INTO t VALUES (1, 'a')"
        )
    };
    let no_delimiter = "'document-id.key-delimiter' = ''";
    let table: &[(&str, &[&str])] = &[
        (no_delimiter, &[]),
        ("'connector' = 'opensearch-3', 'username' = '', 'failure-handler' = 'retry_rejected'", &[]),
        ("'sink.bulk-flush.max-size' = '42mb', 'sink.bulk-flush.interval' = '1000', 'socket.timeout' = '1min'", &[]),
        ("'connector' = 'elasticsearch-6', 'document-type' = '_doc'", &["`document-type`", "Elasticsearch 7 or later"]),
        ("'sink.retry-on-conflicts' = '3', 'lookup.cache' = 'NONE'", &["`sink.retry-on-conflicts`", "`lookup.cache`"]),
    ];
    for (options, expected) in table {
        let warnings = warnings(&explained(&script("s", options)).plan);
        let fits = |(warning, part): (&Warning, &&str)| warning.text().contains(part);
        assert!(
            warnings.len() == expected.len() && warnings.iter().zip(*expected).all(fits),
            "{options}: {warnings:?}"
        );
    }
    assert_fails(&script("n, s", no_delimiter), "such as `_` that is not empty");
}

#[test]
fn a_debezium_option_gets_a_warning_if_its_value_changes_nothing() {
    let postgres = "'connector' = 'postgres-cdc', 'slot.name' = 's'";
    let mysql = "'connector' = 'mysql-cdc', 'server-time-zone' = 'UTC'";
    let latest = "'connector' = 'mysql-cdc', 'scan.startup.mode' = 'latest-offset'";
    for (connector, key, harmless, refused) in [
        (postgres, "snapshot.mode", "initial", Some(("never", "use 'scan.startup.mode'"))),
        (latest, "snapshot.mode", "schema_only", Some(("initial", "use 'scan.startup.mode'"))),
        (postgres, "slot.name", "s", Some(("other", "use 'slot.name'"))),
        (postgres, "slot.drop.on.stop", "false", Some(("true", "remove the option"))),
        (postgres, "publication.autocreate.mode", "filtered", Some(("disabled", "remove the option"))),
        (mysql, "database.serverTimezone", "UTC", Some(("Asia/Tokyo", "use 'server-time-zone'"))),
        (mysql, "decimal.handling.mode", "string", None),
    ] {
        let script = |value: &str| {
            format!(
                "CREATE TABLE t (n INT) WITH ({connector}, 'hostname' = '127.0.0.1', 'port' = '1', 'username' = 'u',
                   'database-name' = 'd', 'table-name' = 't', 'debezium.{key}' = '{value}'); EXPLAIN {READ}"
            )
        };
        let warnings = warnings(&explained(&script(harmless)).plan);
        assert_eq!(
            warnings,
            [WarningKind::NoEffect
                .warning(format!("the option `debezium.{key}` of `t` has no effect, and can be removed"))]
        );
        if let Some((value, hint)) = refused {
            assert_fails(&script(value), hint);
        }
    }
}

#[test]
fn a_retraction_finds_its_document() {
    let index = |key: &str, option: &str| {
        format!(
            "CREATE TABLE t (n INT, ts TIMESTAMP_LTZ(3) METADATA FROM 'timestamp', PRIMARY KEY (n) NOT ENFORCED)
               WITH ({KAFKA}, 'format' = 'debezium-json', 'scan.startup.mode' = 'earliest-offset');
             CREATE TABLE i (n INT, ts TIMESTAMP_LTZ(3), PRIMARY KEY ({key}) NOT ENFORCED) WITH ({INDEX}, {option});"
        )
    };
    let monthly = index("n", "'index' = 'i-{ ts |yyyy-MM}'");
    assert_fails(
        &format!("{monthly} EXPLAIN INSERT INTO i SELECT n, NOW() FROM t GROUP BY n"),
        "`NOW()` is not deterministic",
    );
    let copied = explained(&format!("{monthly} EXPLAIN INSERT INTO i SELECT n, ts FROM t")).plan;
    assert!(copied.steps.iter().any(|step| matches!(step.operator, Operator::Normalize(_))), "{}", copied.explain());
    let colons = index("ts, n", "'document-id.key-delimiter' = ':'");
    assert_fails(&format!("{colons} EXPLAIN INSERT INTO i VALUES (1, NOW())"), "if it follows a time");
}

#[test]
fn columns_have_to_fit_the_connector() {
    for (options, column, statement, expected) in [
        (KAFKA, "PRIMARY KEY (n) NOT ENFORCED", WRITE, "upsert-kafka"),
        (KAFKA, "ofset BIGINT METADATA", READ, "did you mean `offset`?"),
        (KAFKA, "`offset` BIGINT METADATA", WRITE, "VIRTUAL"),
        (KAFKA, "headers INT METADATA", READ, "wrong type"),
        ("'connector' = 'upsert-kafka'", "m INT", READ, "PRIMARY KEY"),
        (DATAGEN, "m INT METADATA", READ, "no metadata"),
        (JDBC, "r ROW<a INT>", WRITE, "in a jdbc table is not supported"),
    ] {
        assert_fails(&format!("CREATE TABLE t (n INT, {column}) WITH ({options}); EXPLAIN {statement}"), expected);
    }
}

#[test]
fn the_warning_about_idle_file_readers_applies_only_to_parallel_sources() {
    let table = format!("(ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({FILES}, 'source.monitor-interval' = '1 s')");
    let warnings = explained(&format!("CREATE TABLE t {table}; EXPLAIN {READ}")).plan.warnings();
    assert!(
        matches!(&warnings[..], [only] if perennial_types::frozen_text::is_parallelism_warning(only.text())),
        "{warnings:?}"
    );
}

#[test]
fn a_missing_column_gets_another_hint_if_it_is_an_alias() {
    let hint = |alias: &str| {
        let mut session = Session::new();
        let script = format!("SELECT n + 1 AS {alias} FROM (VALUES (1)) AS t (n) WHERE total > 1");
        let statements = session.load("test.sql", &script).unwrap();
        execute(&mut session, statements.first().unwrap()).map(drop).unwrap_err().hint
    };
    assert!(hint("total").is_some() && hint("total") != hint("other"));
}
