//! Each type comes back from each format with the value that was written.

use std::fmt::Debug;
use std::net::IpAddr;
use std::path::PathBuf;

use apache_avro::BigDecimal;
use chrono::{DateTime, Utc};
use perennial_formats::{Avro, AvroFile, Csv, DeserializationSchema, Json, Parquet, SerializationSchema};
use perennial_test_seeds::seeded;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

trait Data: Serialize + DeserializeOwned + Clone + PartialEq + Debug + 'static {}

impl<T: Serialize + DeserializeOwned + Clone + PartialEq + Debug + 'static> Data for T {}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Row<T> {
    value: Option<T>,
}

fn through<T: Data>(format: &mut (impl SerializationSchema<T> + DeserializationSchema<T>), rows: &[T]) -> Vec<u8> {
    let mut bytes = Vec::new();
    format.serialize_all(rows, &mut bytes).unwrap();
    let mut read = Vec::new();
    format.deserialize(&bytes, &mut read).unwrap();
    assert_eq!(read, rows, "{}", std::any::type_name_of_val(format));
    bytes
}

/// Checks all formats but CSV. With `PERENNIAL_WRITTEN=DIRECTORY` the files are kept for `data/other_readers.py`.
fn nested<T: Data>(name: &str, values: impl Strategy<Value = T>, avro: &str, parquet: &str) -> Vec<Row<T>> {
    let mut runner = TestRunner::new(seeded(256));
    let values = (0..runner.config().cases).map(|_| Some(values.new_tree(&mut runner).unwrap().current()));
    let rows: Vec<_> = values.chain([None]).map(|value| Row { value }).collect();
    let avro =
        format!(r#"{{"type": "record", "name": "Row", "fields": [{{"name": "value", "type": ["null", {avro}]}}]}}"#);
    let parquet = format!("message row {{ optional {parquet} }}");
    let mut messages = Avro::new(&avro).unwrap();
    for row in rows.chunks(1) {
        through(&mut messages, row);
    }
    for (extension, bytes) in [
        ("json", through(&mut Json::new(), &rows)),
        ("avro", through(&mut AvroFile::new().with_schema(&avro).unwrap(), &rows)),
        ("parquet", through(&mut Parquet::new().with_schema(&parquet).unwrap(), &rows)),
    ] {
        if let Some(directory) = std::env::var_os("PERENNIAL_WRITTEN") {
            std::fs::write(PathBuf::from(directory).join(name).with_extension(extension), bytes).unwrap();
        }
    }
    rows
}

fn scalar<T: Data>(name: &str, values: impl Strategy<Value = T>, avro: &str, parquet: &str) {
    for row in nested(name, values, avro, &format!("{parquet};")).chunks(1) {
        through(&mut Csv::new(), row);
        through(&mut Csv::new().with_delimiter(b';').with_null("N").with_trimmed_fields(), row);
    }
}

fn logical(stored: &str, name: &str) -> String {
    format!(r#"{{"type": "{stored}", "logicalType": "{name}"}}"#)
}

#[test]
fn numbers() {
    scalar("bool", any::<bool>(), "\"boolean\"", "boolean value");
    scalar("int8", any::<i8>(), "\"long\"", "int32 value (INTEGER(8,true))");
    scalar("int32", any::<i32>(), "\"int\"", "int32 value");
    scalar("int64", prop_oneof![any::<i64>(), Just(i64::MIN), Just(i64::MAX)], "\"long\"", "int64 value");
    scalar("uint64", 0..=u64::MAX >> 1, "\"long\"", "int64 value (INTEGER(64,false))");
    scalar("float", any::<f32>(), "\"float\"", "float value");
    scalar("double", any::<f64>(), "\"double\"", "double value");
}

#[test]
fn decimals() {
    let amounts =
        |digits| (1 - 10_i128.pow(digits)..10_i128.pow(digits)).prop_map(|all| BigDecimal::new(all.into(), 2));
    let bytes = r#"{"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}"#;
    scalar("decimal4", amounts(4), bytes, "int32 value (DECIMAL(4,2))");
    let fixed = r#"{"type": "fixed", "name": "F", "size": 16, "logicalType": "decimal", "precision": 28, "scale": 2}"#;
    scalar("decimal28", amounts(28), fixed, "fixed_len_byte_array(12) value (DECIMAL(28,2))");
}

#[test]
fn times() {
    // The years 1 to 9998.
    let micros = || {
        (-62_135_596_800_000_000..253_370_000_000_000_000_i64)
            .prop_map(|micros| DateTime::<Utc>::from_timestamp_micros(micros).unwrap())
    };
    let millis = || micros().prop_map(|time| DateTime::from_timestamp_millis(time.timestamp_millis()).unwrap());
    scalar("date", micros().prop_map(|time| time.date_naive()), &logical("int", "date"), "int32 value (DATE)");
    scalar(
        "time_ms",
        millis().prop_map(|time| time.time()),
        &logical("int", "time-millis"),
        "int32 value (TIME(MILLIS,false))",
    );
    scalar(
        "time_us",
        micros().prop_map(|time| time.time()),
        &logical("long", "time-micros"),
        "int64 value (TIME(MICROS,false))",
    );
    scalar("timestamp_ms", millis(), &logical("long", "timestamp-millis"), "int64 value (TIMESTAMP(MILLIS,true))");
    scalar("legacy_timestamp", millis(), &logical("long", "timestamp-millis"), "int64 value (TIMESTAMP_MILLIS)");
    scalar("timestamp_us", micros(), &logical("long", "timestamp-micros"), "int64 value (TIMESTAMP(MICROS,true))");
    let nanos = any::<i64>().prop_map(DateTime::from_timestamp_nanos);
    scalar("timestamp_ns", nanos, &logical("long", "timestamp-nanos"), "int64 value (TIMESTAMP(NANOS,true))");
    let local = micros().prop_map(|time| time.naive_utc());
    scalar("local_us", local, &logical("long", "local-timestamp-micros"), "int64 value (TIMESTAMP(MICROS,false))");
    let far = any::<i32>().prop_map(|days| DateTime::from_timestamp(i64::from(days) * 1000, 0).unwrap().date_naive());
    scalar("far_date", far, &logical("int", "date"), "int32 value (DATE)");
}

#[test]
fn text() {
    #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
    enum Status {
        New,
        Paid,
    }
    // CSV has no empty text besides null.
    scalar("string", ".+|[N ,;\"\r\n]{1,3}", "\"string\"", "binary value (UTF8)");
    scalar("address", any::<IpAddr>(), "\"string\"", "binary value (UTF8)");
    let ids = any::<u128>().prop_map(Uuid::from_u128);
    scalar("uuid", ids, &logical("string", "uuid"), "fixed_len_byte_array(16) value (UUID)");
    let symbols = r#"{"type": "enum", "name": "S", "symbols": ["Paid", "New"]}"#;
    scalar("enum", prop_oneof![Just(Status::New), Just(Status::Paid)], symbols, "binary value (UTF8)");
}

#[test]
fn collections() {
    nested("bytes", any::<Vec<u8>>(), "\"bytes\"", "binary value;");
    nested(
        "list",
        vec(any::<Option<i32>>().prop_map(|value| Row { value }), 0..70),
        r#"{"type": "array", "items": {"type": "record", "name": "Item", "fields": [{"name": "value", "type": ["int", "null"]}]}}"#,
        "group value (LIST) { repeated group list { required group element { optional int32 value; } } }",
    );
    nested(
        "map",
        btree_map(".{0,3}", any::<i64>(), 0..4),
        r#"{"type": "map", "values": "long"}"#,
        "group value (MAP) { repeated group key_value { required binary key (UTF8); required int64 value; } }",
    );
}
