//! The files and metadata of Iceberg tables, as PyIceberg reads them. `acts/iceberg.rs` has the faults.

mod vended;

use perennial::prelude::*;
use perennial_connectors::prelude::*;
use perennial_test_servers::iceberg::Catalog;
use perennial_test_servers::s3::{ACCESS_KEY, SECRET_KEY, Server};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::{env, text_of};

/// A row in JSON. The sink converts text to the type of its column.
#[derive(Clone, Record)]
struct Row(String);

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::from_str::<Value>(&self.0).unwrap().serialize(serializer)
    }
}

fn append(table: &IcebergTable, rows: impl IntoIterator<Item = Value>) -> Result<(), String> {
    let env = env(1);
    env.from_collection(Vec::from_iter(rows.into_iter().map(|row| Row(row.to_string()))))
        .sink_to_iceberg(IcebergSink::new(table.clone()));
    env.execute("append").map(drop).map_err(text_of)
}

fn in_s3(table: IcebergTable, server: &Server) -> IcebergTable {
    table
        .with_catalog_property("s3.endpoint", &server.endpoint())
        .with_catalog_property("s3.path-style-access", "true")
        .with_catalog_property("s3.access-key-id", ACCESS_KEY)
        .with_catalog_property("s3.secret-access-key", SECRET_KEY)
}

/// Each type with values at its edges, as Python prints them.
fn columns() -> Vec<(&'static str, Vec<String>)> {
    let texts = |values: &str| Vec::from_iter(values.split('|').map(str::to_owned));
    let times = "1899-12-31 12:00:00|1969-12-31 23:59:59.999999|1970-01-01 00:00:00|2027-02-01 01:00:00";
    let floats = "nan|-1.5|-0.0|0.0|2.5";
    let long = ["ä".repeat(99), format!("{}z", "ä".repeat(99)), "\u{10ffff}".repeat(30)].join("|");
    vec![
        ("boolean", texts("False|True")),
        ("int", texts("-2147483648|-1|255|256")),
        ("long", texts("-256|-1|1|9223372036854775807")),
        ("float", texts(floats)),
        ("double", texts(floats)),
        ("decimal(5, 2)", texts("-999.99|-1.28|0.00|1.28")),
        ("decimal(18, 2)", texts("-1.29|0.01|2.56|9999999999999999.99")),
        ("decimal(38, 2)", texts("-99999999999999999999999.99|-0.01|1.27|2.56")),
        ("date", texts("1899-12-31|1969-12-31|1970-01-01|2027-02-01")),
        ("time", texts("00:00:00|00:00:00.000256|23:59:59.999999")),
        ("timestamp", texts(times)),
        ("timestamptz", texts(times).into_iter().map(|time| time + "+00:00").collect()),
        ("string", texts(&format!("|../a/b|{long}"))),
        ("binary", texts(&format!("|z|{long}"))),
        ("fixed[2]", texts("aa|zz|ä")),
        ("uuid", texts("00000000-0000-0000-8000-000000000000|ffffffff-0000-0000-0000-000000000001")),
    ]
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn filters_on_every_type_skip_no_matching_file() {
    let (catalog, columns) = (Catalog::start(), columns());
    let name = |index| format!("c {index}");
    let row = |id: usize| {
        let values = columns.iter().enumerate().map(|(index, (_, values))| (name(index), json!(values.get(id % 6))));
        Value::from_iter(values.chain([("id".to_owned(), id.into())]))
    };
    // In the first table, only the metrics of columns can rule files out.
    for transform in ["none", "identity", "year", "month", "day", "hour"] {
        let mut table = IcebergTable::new(&catalog.uri(), "db", transform).with_required_column("id", "int");
        for (index, (ty, _)) in columns.iter().enumerate() {
            table = table.with_column(&name(index), ty);
            let has_unit = ty.starts_with("timestamp") || (*ty == "date" && transform != "hour");
            if transform == "identity" || (transform != "none" && has_unit) {
                table = table.with_partition(&name(index), transform);
            }
        }
        // The eleventh commit merges the manifests.
        let ends: &[usize] = if ["none", "identity"].contains(&transform) {
            &[0, 1, 2, 3, 4, 5, 6, 8, 10, 12, 15, 18]
        } else {
            &[0, 1, 6]
        };
        ends.iter().zip(ends.iter().skip(1)).for_each(|(start, end)| append(&table, (*start..*end).map(row)).unwrap());
    }
    let expected = json!(Vec::from_iter((0..18).map(row)));
    assert_eq!(
        catalog.python(&format!(
            "{}\ncheck(catalog, r\"\"\"{expected}\"\"\")",
            std::fs::read_to_string("tests/it/iceberg/filters.py").unwrap()
        )),
        "6 tables"
    );
}

#[test]
fn a_misspelled_table_property_is_refused() {
    let table = IcebergTable::new("http://127.0.0.1:1", "db", "t").with_column("n", "int");
    let error = table.with_property("write.data.paht", "/data").create_if_missing().unwrap_err().to_string();
    assert!(error.contains("did you mean `write.data.path`?"), "{error}");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn a_row_that_does_not_fit_names_its_column_and_commits_nothing() {
    let catalog = Catalog::start();
    let undeclared = IcebergTable::new(&catalog.uri(), "db", "t");
    assert!(append(&undeclared, []).unwrap_err().contains("does not exist"));
    assert!(append(&undeclared.clone().with_catalog_property("tokn", "x"), []).unwrap_err().contains("`tokn`"));
    append(&IcebergTable::new(&catalog.uri(), "outer.inner", "t").with_column("n", "int"), [json!({"n": 1})]).unwrap();
    let nested = r#"{"type": "struct", "fields": [{"name": "x", "type": "int"}]}"#;
    append(&undeclared.clone().with_required_column("user_id", "int").with_column("r", nested), [json!({"userId": 1})])
        .unwrap();
    for (row, expected) in [
        (json!({"user_id": 1_u64 << 40}), "the column `user_id` cannot store"),
        (json!({"r": null}), "`user_id` cannot be null"),
        (json!({"user_id": 1, "r": null, "z": 1}), "no column for the field `z`"),
        (json!({"user_id": 1, "r": {"x": 1, "y": 2}}), "no column for the field `y`"),
    ] {
        let error = append(&undeclared, [json!({"user_id": 2}), row]).unwrap_err();
        assert!(error.contains(expected) && error.contains("`db.t`"), "{error}");
    }
    assert_eq!(
        catalog.python("print(catalog.load_table('db.t').scan().to_arrow().to_pylist())"),
        "[{'user_id': 1, 'r': None}]"
    );
}

#[test]
#[ignore = "needs Apache Iceberg and an S3 server; tests/run runs it"]
fn a_table_in_s3_gets_large_files_in_parts() {
    let (server, mut catalog) = (Server::start(), Catalog::with_warehouse("s3://bucket/warehouse"));
    catalog.use_s3(&server);
    let table =
        in_s3(IcebergTable::new(&catalog.uri(), "db", "t"), &server).with_column("n", "int").with_column("s", "string");
    // 40 MB that Snappy cannot compress give two row groups.
    let noise = String::from_iter((1..=62_500_u64).map(|n| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15))));
    append(&table, (0..40).map(|n| json!({"n": n, "s": format!("{n}{noise}")}))).unwrap();
    append(&table, [json!({"n": 40})]).unwrap();
    let script = "t = catalog.load_table('db.t')
print([t.scan(f'n = {n}', ('n',)).to_arrow().num_rows for n in (0, 39, 40)], t.scan().to_arrow().num_rows)";
    assert_eq!((catalog.python(script).as_str(), server.uploads()), ("[1, 1, 1] 41", 0));
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn buckets_and_truncated_values_equal_those_of_pyiceberg() {
    let (catalog, mut columns) = (Catalog::start(), columns());
    columns.retain(|(ty, _)| !["boolean", "float", "double"].contains(ty));
    // Java wraps around below the least integer, and Python does not.
    columns
        .iter_mut()
        .for_each(|(_, values)| values.retain(|value| !["-2147483648", "-999.99"].contains(&value.as_str())));
    let mut table = IcebergTable::new(&catalog.uri(), "db", "t");
    for (index, (ty, _)) in columns.iter().enumerate() {
        table = table.with_column(&format!("c.{index}"), ty).with_partition(&format!("c.{index}"), "bucket[1000]");
        if ["int", "long", "decimal", "string", "binary"].iter().any(|name| ty.starts_with(name)) {
            table = table.with_partition(&format!("c.{index}"), "truncate[3]");
        }
    }
    let row =
        |id| columns.iter().enumerate().map(move |(index, (_, values))| (format!("c.{index}"), json!(values.get(id))));
    append(&table, (0..6).map(|id: usize| Value::from_iter(row(id)))).unwrap();
    let script = "t = catalog.load_table('db.t')
checked = 0
for task in t.scan().plan_files():
    import pyarrow.parquet
    stored = pyarrow.parquet.read_table(task.file.file_path.removeprefix('file://')).to_pylist()[0]
    for index, field in enumerate(t.spec().fields):
        source = t.schema().find_field(field.source_id)
        from pyiceberg.partitioning import _to_partition_representation as represent
        expected = field.transform.transform(source.field_type)(represent(source.field_type, stored[source.name.replace('.', '_x2E')]))
        assert task.file.partition[index] == expected, (field, stored, task.file.partition[index], expected)
        checked += 1
from pyiceberg.expressions import EqualTo
print(checked, t.scan(EqualTo('c.0', 255)).to_arrow().num_rows)";
    assert_eq!(catalog.python(script), "120 1");
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn the_properties_of_a_table_are_honoured() {
    let catalog = Catalog::start();
    let table = IcebergTable::new(&catalog.uri(), "db", "t")
        .with_property("write.metadata.metrics.default", "counts")
        .with_property("write.metadata.metrics.column.card", "none")
        .with_property("write.metadata.metrics.column.name", "truncate(2)")
        .with_property("write.parquet.compression-codec", "gzip")
        .with_property("write.target-file-size-bytes", "1");
    let table = ["card", "name", "other"].into_iter().fold(table, |table, name| table.with_column(name, "string"));
    append(&table, vec![json!({"card": "4111", "name": "ann", "other": "x"}); 3]).unwrap();
    let script = "import pyarrow.parquet
files = [task.file for task in catalog.load_table('db.t').scan().plan_files()]
footer = pyarrow.parquet.read_metadata(files[0].file_path.removeprefix('file://'))
print(len(files), dict(files[0].value_counts), dict(files[0].lower_bounds), dict(files[0].upper_bounds), footer.row_group(0).column(0).compression)";
    assert_eq!(catalog.python(script), "3 {2: 1, 3: 1} {2: b'an'} {2: b'ao'} GZIP");

    catalog.python(
        "from pyiceberg.schema import Schema
from pyiceberg.types import IntegerType, NestedField
schema = Schema(NestedField(1, 'id', IntegerType(), required=True), identifier_field_ids=[1])
catalog.create_table('db.keyed', schema, properties={'write.upsert.enabled': 'true'})",
    );
    let keyed = IcebergTable::new(&catalog.uri(), "db", "keyed");
    assert!(append(&keyed, [json!({"id": 1})]).unwrap_err().contains("appending would duplicate keys"));
    append(&keyed.with_property("write.upsert.enabled", "false"), [json!({"id": 1})]).unwrap();
}

#[test]
#[ignore = "needs Apache Iceberg; tests/run runs it"]
fn unwritten_columns_of_format_version_3_get_their_defaults() {
    let catalog = Catalog::start();
    let column = |id: i32, ty: &str, default: Value| json!({"id": id, "name": format!("c{id}"), "type": ty, "required": !default.is_null(), "write-default": default});
    let fields = json!([
        column(1, "int", json!(1)),
        column(2, "boolean", json!(true)),
        column(3, "decimal(9, 2)", json!("14.20")),
        column(4, "timestamptz", json!("2017-11-16T22:31:08.123456+00:00")),
        column(5, "binary", json!("00FF")),
        column(6, "double", json!(1.5)),
        column(7, "string", json!("ä")),
        {"id": 8, "name": "c8", "type": "timestamp_ns", "required": false},
    ]);
    let request =
        json!({"name": "t", "schema": {"type": "struct", "fields": fields}, "properties": {"format-version": "3"}});
    catalog.python("catalog.create_namespace('db')");
    ureq::post(format!("{}/v1/namespaces/db/tables", catalog.uri())).send_json(request).unwrap();
    append(&IcebergTable::new(&catalog.uri(), "db", "t").with_column("c1", "int"), [json!({"c1": 2})]).unwrap();
    let script = "t = catalog.load_table('db.t')
print(t.metadata.next_row_id, *t.scan().to_arrow().to_pylist()[0].values())";
    assert_eq!(catalog.python(script), r"1 2 True 14.20 2017-11-16 22:31:08.123456+00:00 b'\x00\xff' 1.5 ä None");
}

#[test]
#[ignore = "needs Apache Iceberg and an S3 server; tests/run runs it"]
fn concurrent_jobs_lose_no_commit_in_a_hadoop_catalog() {
    let (server, mut catalog) = (Server::start(), Catalog::start());
    catalog.use_s3(&server);
    let warehouse = catalog.warehouse().display().to_string();
    // The test server's conditional writes are not atomic, so only the jobs that write to a directory run concurrently.
    for (warehouse, threads) in [(warehouse.as_str(), 4), ("s3a://bucket/", 1)] {
        let table = in_s3(IcebergTable::in_hadoop_catalog(warehouse, "a.b", "t"), &server)
            .with_property("write.metadata.delete-after-commit.enabled", "true")
            .with_property("write.metadata.previous-versions-max", "8")
            .with_column("n", "int");
        std::thread::scope(|scope| {
            for first in 0..threads {
                let table = &table;
                scope.spawn(move || {
                    (first..12).step_by(threads).for_each(|n| append(table, [json!({"n": n})]).unwrap())
                });
            }
        });
        let script = format!(
            "from pyiceberg.table import StaticTable
directory = '{}/a/b/t/metadata'
t = StaticTable.from_metadata(directory + '/v13.metadata.json', catalog.properties)
print(sorted(t.scan().to_arrow()['n'].to_pylist()) == list(range(12)), [t.io.new_input(f'{{directory}}/v{{n}}.metadata.json').exists() for n in (4, 5)])",
            warehouse.trim_end_matches('/')
        );
        assert_eq!(catalog.python(&script), "True [False, True]", "{warehouse}");
    }
    // Without its hint and its first version, the table is still found.
    let metadata = catalog.warehouse().join("a/b/t/metadata");
    std::fs::remove_file(metadata.join("version-hint.text")).unwrap();
    append(&IcebergTable::in_hadoop_catalog(&warehouse, "a.b", "t"), [json!({"n": 12})]).unwrap();
    assert_eq!(std::fs::read_to_string(metadata.join("version-hint.text")).unwrap(), "14");
    let elsewhere = IcebergTable::in_hadoop_catalog("hdfs://node/warehouse", "a", "t");
    assert!(append(&elsewhere, []).unwrap_err().contains("use an absolute path"));
}
