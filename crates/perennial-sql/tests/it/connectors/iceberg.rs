//! Iceberg tables, in Apache's REST catalog. PyIceberg reads them.

use perennial::{Args, StreamExecutionEnvironment};
use perennial_test_servers::iceberg::{Catalog, Java, Reader, Table};

use super::{COLUMNS, COUNTS, NUMBERS, ROWS, assert_fails, has_rows, table};

fn lake(catalog: &Catalog, options: &str) -> String {
    format!(
        "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{}' {options});",
        catalog.uri()
    )
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn a_new_table_has_all_types() {
    let catalog = Catalog::start();
    let nested = "MAP[1, 'one'], ROW(2, ARRAY[CAST(NULL AS INT)])";
    table(&format!(
        "{} USE CATALOG lake; CREATE DATABASE `a shop`; USE `a shop`;
        CREATE TABLE `a+ä` ({COLUMNS}, m MAP<INT, STRING>, `r o w` ROW<x INT, y ARRAY<INT>>) PARTITIONED BY (s)
            WITH ('partitioning' = 'days(ts)', 'history.expire.min-snapshots-to-keep' = '5', 'write.distribution-mode' = 'hash',
                'sink.parallelism' = '2');
        INSERT INTO `a+ä` SELECT *, {nested} FROM ({ROWS}) WHERE id = 1;
        INSERT INTO `a+ä` (id) VALUES (2)",
        lake(&catalog, "")
    ));
    let read = catalog.python(
        "t = catalog.load_table('a shop.a+ä')
print(*[f.transform for f in t.spec().fields], t.properties['history.expire.min-snapshots-to-keep'])
for row in t.scan().to_arrow().sort_by('id').to_pylist(): print(*row.values(), sep='|')",
    );
    let values = r#"1|True|-128|32767|9223372036854775807|0.10000000149011612|1.25e-300|1234567890123456789012345678.0123456789|a,"ä"\|b'\x00\xff'"#;
    let times = "1969-12-31|23:59:58|2025-03-30 01:59:59.125000|2025-10-26 01:30:00.001000+00:00";
    let nested = r#"['x"\\', 'NULL', '{,}']|[(1, 'one')]|{'x': 2, 'y': [None]}"#;
    assert_eq!(read, format!("identity day 5\n{values}|{times}|{nested}\n2{}", "|None".repeat(16)));
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn an_existing_table_is_written_by_its_field_ids_or_refused() {
    let catalog = Catalog::start();
    catalog.python(
        "
        import pyarrow as pa
        from pyiceberg.types import StringType
        catalog.create_namespace('db')
        schema = pa.schema([('s', pa.string()), pa.field('n', pa.int64(), nullable=False)])
        t = catalog.create_table('db.t', schema, properties={'format-version': '1', 'write.avro.compression-codec': 'zstd'})
        t.append(pa.table({'s': ['dropped'], 'n': [0]}, schema))
        t.transaction().upgrade_table_version(2).commit_transaction()
        t.update_schema().delete_column('s').commit()
        t.update_schema().add_column('s', StringType()).commit()
        catalog.create_table('db.old', schema, properties={'format-version': '1'})
        catalog.create_table('db.bucketed', schema).update_spec().add_field('n', 'bucket[4]').commit()",
    );
    let uri = catalog.uri();
    for (name, expected) in [("t", true), ("bucketed", false), ("missing", false)] {
        let options = [
            ("connector", "iceberg"),
            ("catalog-type", "rest"),
            ("uri", &uri),
            ("catalog-database", "db"),
            ("catalog-table", name),
        ];
        assert_eq!(has_rows(&options), Some(expected), "{name}");
    }
    catalog.require_token("granted");
    let start = format!("{NUMBERS} {}", lake(&catalog, ", 'credential' = 'id:secret'"));
    table(&format!("{start} INSERT INTO lake.db.t /*+ OPTIONS('write-parallelism' = '2') */ VALUES (1, 'discovered')"));
    table(&format!("{start} INSERT INTO lake.db.bucketed VALUES ('x', 1)"));
    table(&format!(
        "CREATE DATABASE db; CREATE TABLE db.t (s STRING, n INT)
            WITH ('connector' = 'iceberg', 'catalog-name' = 'c', 'catalog-type' = 'rest', 'uri' = '{}', 'token' = 'granted');
        INSERT INTO db.t VALUES ('declared', 2)",
        catalog.uri()
    ));
    for (statements, expected) in [
        ("CREATE TABLE IF NOT EXISTS lake.db.t AS SELECT 1 AS n, 2 AS extra", "it has no column `extra`"),
        ("CREATE TABLE IF NOT EXISTS lake.db.t AS SELECT 'x' AS n", "`n` has the type long, but the job writes string"),
        ("CREATE TABLE IF NOT EXISTS lake.db.t AS SELECT 'x' AS s", "`n` is required"),
        ("INSERT INTO lake.db.t (s) VALUES ('x')", "`n` cannot be null"),
        ("INSERT INTO lake.db.missing VALUES (1)", "there is no table or view `missing`"),
        ("INSERT INTO lake.db.old VALUES ('x', 1)", "format version 1"),
        ("CREATE TABLE lake.db.t AS SELECT 1 AS n", "`t` already exists"),
        (
            "CREATE CATALOG h WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop'); INSERT INTO h.db.t VALUES (1)",
            "needs the option `warehouse`",
        ),
        ("SELECT * FROM lake.db.t", "written but not read"),
        ("DROP TABLE IF EXISTS lake.db.t", "DROP in an Iceberg catalog"),
        ("CREATE TABLE lake.db.copy LIKE numbers", "cannot have a connector"),
        (&format!("CREATE TABLE lake.db.c (k INT, n BIGINT); INSERT INTO lake.db.c {COUNTS}"), "the sink `c`"),
        ("CREATE CATALOG h WITH ('type' = 'iceberg', 'catalog-type' = 'hive')", "`hive` is not supported"),
    ] {
        assert_fails(&format!("{start} {statements}"), expected);
    }
    let script = format!("{} INSERT INTO lake.db.t VALUES (3, 'x')", lake(&catalog, ""));
    let of_job =
        perennial_sql::job::build(&StreamExecutionEnvironment::local(), &Args::new(vec!["--script".into(), script]));
    assert!(of_job.unwrap_err().to_string().contains("must declare the columns"));
    for wrong in [", 'token' = 'hunter2'", ", 'credential' = 'id:hunter2'"] {
        let error =
            assert_fails(&format!("{} CREATE TABLE lake.db.t AS SELECT 3 AS n", lake(&catalog, wrong)), "status 401");
        assert!(!error.contains("hunter2"), "{error}");
    }
    let read = catalog.python("print(catalog.load_table('db.t').scan().to_arrow().sort_by('n').to_pydict())");
    assert_eq!(read, "{'n': [0, 1, 2], 's': [None, 'discovered', 'declared']}");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn create_table_creates_it_with_its_key_and_properties() {
    let catalog = Catalog::start();
    let start = lake(&catalog, ", 'clients' = '5', 'header.X-Realm' = 'main', 's3.region' = 'us-east-1'");
    table(&format!(
        "{start} DROP TABLE IF EXISTS lake.db.t;
        CREATE TABLE lake.db.t (id INT PRIMARY KEY NOT ENFORCED, s STRING)
            WITH ('format-version' = '3', 'write.upsert.enabled' = 'true', 'partitioning' = 'truncate(1, s)', 'team' = 'data');
        SELECT 1"
    ));
    let script = "t = catalog.load_table('db.t')
print(t.format_version, t.schema().identifier_field_ids, t.spec().fields[0].transform, t.properties['team'], 'clients' in t.properties)";
    assert_eq!(catalog.python(script), "3 [1] truncate[1] data False");

    // The table's key makes a plain INSERT replace rows. In another partition, that has to be allowed.
    assert_fails(&format!("{start} INSERT INTO lake.db.t VALUES (3, 'x')"), "does not determine its partitions");
    let insert = format!("{start} INSERT INTO lake.db.t /*+ OPTIONS('write.upsert.table-wide-deletes' = 'true') */");
    table(&format!("{insert} VALUES (1, 'a'), (2, 'b')"));
    table(&format!("{insert} VALUES (1, 'c'), (1, 'd')"));
    let java = Java::start();
    assert_eq!(java.rows(&catalog.table("db.t"), "*"), ["1|d", "2|b"]);
    // The key needs no property, and only an option appends rows.
    table(&format!("{start} CREATE TABLE lake.db.counts (k INT PRIMARY KEY NOT ENFORCED, n BIGINT); SELECT 1"));
    table(&format!(
        "{NUMBERS} {start} INSERT INTO lake.db.counts VALUES (1, 1), (7, 7); INSERT INTO lake.db.counts VALUES (7, 7)"
    ));
    table(&format!(
        "{NUMBERS} {start} INSERT INTO lake.db.counts SELECT MOD(n, 2), COUNT(*) FROM numbers GROUP BY MOD(n, 2)"
    ));
    assert_eq!(java.rows(&catalog.table("db.counts"), "*"), ["0|50", "1|50", "7|7"]);
    table(&format!(
        "{start} INSERT INTO lake.db.counts /*+ OPTIONS('write.upsert.enabled' = 'false') */ VALUES (7, 8)"
    ));
    assert_eq!(java.rows(&catalog.table("db.counts"), "*"), ["0|50", "1|50", "7|7", "7|8"]);
    catalog.python("catalog.load_table('db.counts').update_spec().add_identity('k').commit()");
    assert_fails(&format!("{start} INSERT INTO lake.db.counts VALUES (7, 9)"), "it has had other partitions");
    let declared = |columns| format!("CREATE TABLE lake.db.t ({columns}); INSERT INTO lake.db.t");
    for (statements, expected) in [
        (format!("{} VALUES (1, 'x')", declared("id INT, s STRING")), "appending would duplicate keys"),
        (
            format!(
                "{} SELECT CAST(COUNT(*) AS INT), 'x' FROM numbers",
                declared("id INT, s STRING PRIMARY KEY NOT ENFORCED")
            ),
            "its identifier fields are (id)",
        ),
        (
            format!("{} SELECT CAST(COUNT(*) AS DOUBLE) FROM numbers", declared("id DOUBLE PRIMARY KEY NOT ENFORCED")),
            "neither floating-point nor nested keys",
        ),
    ] {
        assert_fails(&format!("{NUMBERS} {start} {statements}"), expected);
    }
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn merged_delete_manifests_still_replace_each_older_row() {
    let warehouse = tempfile::tempdir().unwrap();
    let start = format!(
        "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'hadoop', 'warehouse' = '{}');
        CREATE TABLE lake.db.t (k INT PRIMARY KEY NOT ENFORCED, n INT) WITH ('write.upsert.enabled' = 'true');",
        warehouse.path().display()
    );
    table(&(0..105).fold(start, |script, n| format!("{script} INSERT INTO lake.db.t VALUES ({}, {n});", n / 35)));
    let names =
        std::fs::read_dir(warehouse.path().join("db/t/metadata")).unwrap().map(|entry| entry.unwrap().file_name());
    let delete_manifests = names.filter(|name| name.to_string_lossy().starts_with("perennial-d1-")).count();
    assert_eq!(delete_manifests, 105, "one for each commit but the first, and a merged one");
    assert_eq!(Java::start().rows(&Table::in_hadoop_catalog(warehouse.path(), "db.t"), "*"), ["0|34", "1|69", "2|104"]);
}
