//! Columns of files: in directory names, missing, and below a header.

use std::fs;
use std::path::Path;

use perennial::prelude::*;
use perennial_connectors::prelude::*;
use perennial_formats::{Avro, AvroFile, Csv, Json, Parquet, SerializationSchema};
use serde::{Deserialize, Serialize};

use crate::{env, text_of};

#[derive(Debug, Clone, PartialEq, Record, CsvRow, Deserialize)]
struct Order {
    #[serde(alias = "key")]
    id: i64,
    shop: Option<String>,
    year: u16,
}

#[derive(Clone, Serialize)]
struct Stored {
    id: i64,
}

const AVRO: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;

type Open = fn(&Path) -> FileSource<Order>;

fn stored(mut format: impl SerializationSchema<Stored>) -> Vec<u8> {
    let mut bytes = Vec::new();
    format.framing().write(&mut bytes, |out| format.serialize(&Stored { id: 7 }, out)).unwrap();
    bytes
}

/// Files that declare their only column, `id`.
fn tables() -> [(Vec<u8>, Open); 4] {
    [
        (b"id\n7,\n".into(), |path| FileSource::csv(path).with_header()),
        (b"id\n7\n".into(), |path| FileSource::new(path, Csv::new().with_header())),
        (stored(AvroFile::new().with_schema(AVRO).unwrap()), |path| FileSource::new(path, AvroFile::new())),
        (stored(Parquet::new().with_schema("message m { required int64 id; }").unwrap()), |path| {
            FileSource::new(path, Parquet::new())
        }),
    ]
}

fn read(directory: &str, bytes: &[u8], open: Open) -> Result<Vec<Order>, String> {
    let root = tempfile::tempdir().unwrap();
    fs::create_dir_all(root.path().join(directory)).unwrap();
    fs::write(root.path().join(directory).join("orders"), bytes).unwrap();
    env(2).read_files(open(root.path()).skip_bad_rows()).execute_and_collect().map_err(text_of)
}

#[test]
fn directories_supply_the_columns_that_a_file_lacks() {
    let others: [(Vec<u8>, Open); 7] = [
        (b"7\n".into(), |path| FileSource::csv(path)),
        (b"7\n".into(), |path| FileSource::new(path, Csv::new())),
        (br#"{"id": 7}"#.into(), |path| FileSource::new(path, Json::new())),
        (br#"{"ID": 7.0}"#.into(), |path| FileSource::new(path, Json::new())),
        (br#"[{"id": 7}]"#.into(), |path| FileSource::new(path, Json::new().with_lists())),
        (br#"[{"id": 7, "x": NaN}]"#.into(), |path| FileSource::new(path, Json::new().with_lists())),
        (stored(Avro::new(AVRO).unwrap()), |path| FileSource::new(path, Avro::new(AVRO).unwrap())),
    ];
    for (index, (bytes, open)) in tables().into_iter().chain(others).enumerate() {
        for (directory, shop) in
            [("Year=2026/id=1/shop=a%2Fb", Some("a/b")), ("shop=__HIVE_DEFAULT_PARTITION__/key=1/year=2026", None)]
        {
            let order = Order { id: 7, shop: shop.map(str::to_owned), year: 2026 };
            assert_eq!(read(directory, &bytes, open), Ok(vec![order]), "file {index} in {directory}");
        }
    }
}

#[test]
fn a_missing_column_fails_a_job_that_skips_bad_rows() {
    for (bytes, open) in tables() {
        let error = read("shop=north", &bytes, open).unwrap_err();
        assert!(error.contains("/orders has ") && error.contains("`year`"), "{error}");
    }
}

#[test]
fn a_null_partition_value_for_a_required_field_gives_bad_rows() {
    for (bytes, open) in tables() {
        assert_eq!(read("shop=a/year=__HIVE_DEFAULT_PARTITION__", &bytes, open), Ok(Vec::new()));
    }
}

#[test]
fn a_row_that_does_not_fit_the_header_is_refused() {
    #[derive(Clone, Record, Serialize)]
    struct Tagged {
        tags: Vec<u8>,
        id: u8,
    }
    for tags in [vec![], vec![1, 2]] {
        let directory = tempfile::tempdir().unwrap();
        let env = env(1);
        let records = env.from_collection(vec![Tagged { tags: vec![1], id: 1 }, Tagged { tags, id: 2 }]);
        records.sink_to_files(FileSink::new(directory.path(), Csv::new().with_header()));
        let error = text_of(env.execute("write").unwrap_err());
        assert!(error.contains("the field `tags`"), "{error}");
    }
}

#[test]
fn rows_without_serde_escape_formulas_too() {
    let directory = tempfile::tempdir().unwrap();
    let writing = env(1);
    writing
        .from_collection(vec![("=1+1".to_owned(), -1)])
        .sink_to_files(FileSink::csv_with_formula_escaping(directory.path()));
    writing.execute("write").unwrap();
    assert_eq!(env(1).read_text_file(directory.path()).execute_and_collect().unwrap(), ["'=1+1,-1"]);
}
