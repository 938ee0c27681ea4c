//! Each common type of a record reads its values as other programs write them, in whatever format, or says why not.

use std::collections::BTreeMap;
use std::fmt::Debug;

use apache_avro::BigDecimal;
use chrono::{DateTime, NaiveDate, NaiveDateTime, Utc};
use perennial_formats::{Avro, Csv, Debezium, DeserializationSchema, FormatError, Json, Parquet, SerializationSchema};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use Written::{Binary, Column, Field, Text};

/// A value as a program writes it.
#[derive(Debug, Clone, Copy)]
enum Written {
    /// In JSON: in a record, and in a row that has changed.
    Text(&'static str),
    /// In a row of CSV.
    Field(&'static str),
    /// In Avro, with its schema.
    Binary(&'static str, &'static [u8]),
    /// In a column of Parquet: its type, what that stands for, and the value in JSON.
    Column(&'static str, &'static str, &'static str),
}

#[derive(Debug, Clone, Deserialize)]
struct Record<T> {
    value: T,
}

fn first<R, T: Debug>(
    mut format: impl DeserializationSchema<R>,
    message: &[u8],
    value: fn(R) -> T,
) -> Result<String, String> {
    let mut out = Vec::new();
    let read: Result<(), FormatError> = format.deserialize(message, &mut out);
    read.map(|()| format!("{:?}", value(out.remove(0)))).map_err(|error| error.to_string())
}

/// The value as Rust shows it. `NaN` is not itself otherwise.
fn read<T: DeserializeOwned + Clone + Debug + 'static>(written: Written) -> Result<String, String> {
    match written {
        Text(json) => {
            let record = format!(r#"{{"value": {json}, "other": [1.0, null]}}"#);
            let alone = first(Json::<Record<T>>::new(), record.as_bytes(), |record| record.value);
            let change = format!(r#"{{"op": "c", "after": {record}}}"#);
            let of_change = |change: Debezium<Record<T>>| change.after.unwrap().value;
            let changed = first(Json::<Debezium<Record<T>>>::new(), change.as_bytes(), of_change);
            assert_eq!(alone.as_ref().ok(), changed.as_ref().ok(), "{written:?}: {alone:?}, {changed:?}");
            alone
        }
        Field(field) => first(Csv::<(T, u8)>::new(), format!("{field},7").as_bytes(), |record| record.0),
        Binary(schema, datum) => {
            let schema =
                format!(r#"{{"type": "record", "name": "R", "fields": [{{"name": "value", "type": {schema}}}]}}"#);
            let format = Avro::<Record<T>>::new(&schema).unwrap();
            let resolved = first(format.clone().with_reader_schema(&schema).unwrap(), datum, |record| record.value);
            assert_eq!(first(format, datum, |record| record.value), resolved, "{written:?} with a reader's schema");
            resolved
        }
        Column(stored, meaning, json) => {
            let schema = format!("message m {{ optional {stored} value {meaning}; }}");
            let record: serde_json::Value = serde_json::from_str(&format!(r#"{{"value": {json}}}"#)).unwrap();
            let mut file = Vec::new();
            Parquet::new().with_schema(&schema).unwrap().serialize(&record, &mut file).unwrap();
            first(Parquet::<Record<T>>::new(), &file, |record| record.value)
        }
    }
}

fn same<T: DeserializeOwned + Clone + Debug + 'static>(expect: T, spellings: &[Written]) {
    for written in spellings {
        assert_eq!(read::<T>(*written), Ok(format!("{expect:?}")), "{written:?}");
    }
}

fn refused<T: DeserializeOwned + Clone + Debug + 'static>(spellings: &[(Written, &str)]) {
    for (written, cause) in spellings {
        let error = read::<T>(*written).unwrap_err();
        assert!(error.contains(cause), "{written:?}: {error}");
    }
}

/// `numeric(10, 2)`, as Kafka Connect and Debezium have it.
const AMOUNT: &str = r#"{"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}"#;

#[test]
fn integers() {
    same(
        3_i64,
        &[
            Text("3"),
            Text("3.0"), // pandas, in a column with gaps
            Text("\"3\""),
            Text("3E+0"),
            Field("3"),
            Field("3.0"),
            Field(" 3 "),
            Binary("\"int\"", b"\x06"),
            Binary("\"long\"", b"\x06"),
            Binary("\"double\"", b"\0\0\0\0\0\0\x08\x40"),
            Binary(r#"["null", "long"]"#, b"\x02\x06"),
            Binary("\"string\"", b"\x023"),
            Binary(AMOUNT, b"\x04\x01\x2c"),
            Column("int32", "", "3"),
            Column("int64", "(INTEGER(64,false))", "3"),
            Column("double", "", "3.0"), // pandas, in a column with gaps
            Column("int64", "(DECIMAL(10,2))", "3"),
            Column("binary", "(UTF8)", "\"3\""),
        ],
    );
    // Times in milliseconds, as Java writes a `double`.
    same(1_771_582_396_159_u64, &[Text("1.771582396159E12"), Field("1.771582396159E12")]);
    same(1_234_567_u32, &[Field("\"1,234,567\"")]);
    refused::<u8>(&[
        (Text("300"), "field `value`: invalid type: number `300`, expected u8"),
        (Text("1.5"), "number `1.5`, expected u8"),
        (Text("null"), "a field that may be null must be an `Option`"),
        (Field("300"), "field 1 `300`: number too large"),
        (Field("3.000"), "field 1 `3.000`"),
        (Field(""), "a field that may be empty must be an `Option`"),
        (Binary("\"long\"", b"\x01"), "integer `-1`, expected u8"),
        (Binary(r#"["null", "long"]"#, b"\0"), "a field that may be null must be an `Option`"),
        (Column("int32", "", "300"), "integer `300`, expected u8"),
        (Column("int32", "", "null"), "a field that may be null must be an `Option`"),
    ]);
}

#[test]
fn fractions() {
    let double = Binary("\"double\"", b"\0\0\0\0\0\0\xf0\x3f");
    same(1.0_f64, &[Text("1"), Text("1.0"), Text("\"1.00\""), Field("1"), double, Binary("\"int\"", b"\x02")]);
    same(19.99_f64, &[Text("\"19.99\""), Field("19.99"), Binary(AMOUNT, b"\x04\x07\xcf")]);
    same(19.99_f64, &[Column("double", "", "19.99"), Column("int32", "(DECIMAL(5,2))", "19.99")]);
    same(1200.5_f64, &[Field("\"1,200.50\""), Field("1'200.50")]);
    same(f64::NAN, &[Text("NaN"), Text("\"NaN\""), Field("NaN"), Field("nan")]);
    same(f64::NEG_INFINITY, &[Text("-Infinity"), Text("\"-Infinity\""), Field("-Infinity"), Field("-inf")]);
    same(0.1_f32, &[Text("0.1"), Text("\"0.1\""), Field("0.1"), Binary("\"float\"", b"\xcd\xcc\xcc\x3d")]);
    refused::<f64>(&[
        (Text("\"cheap\""), "string \"cheap\", expected f64"),
        (Text("null"), "a field that may be null must be an `Option`"),
        (Field("\"1,200\""), "field 1 `1,200`"),
    ]);
}

#[test]
fn amounts_of_money() {
    let amount: BigDecimal = "-19.90".parse().unwrap();
    // Spark and DuckDB, pyarrow, and Kafka Connect.
    for stored in ["int64", "fixed_len_byte_array(5)", "binary"] {
        same(amount.clone(), &[Column(stored, "(DECIMAL(10,2))", "-19.9")]);
    }
    same(amount, &[Text("\"-19.90\""), Binary(AMOUNT, b"\x04\xf8\x3a"), Binary("\"string\"", b"\x0c-19.90")]);
    let perhaps =
        r#"["null", {"type": "fixed", "size": 3, "name": "F", "logicalType": "decimal", "precision": 5, "scale": 2}]"#;
    same("19.99".to_owned(), &[Binary(r#"{"type": "bytes", "logicalType": "big-decimal"}"#, b"\x08\x04\x07\xcf\x04")]);
    same(Some("19.99".to_owned()), &[Text("19.99"), Text("\"19.99\""), Binary(perhaps, b"\x02\0\x07\xcf")]);
    same(None::<String>, &[Text("null"), Binary(perhaps, b"\0")]);
}

#[test]
fn a_decimal_keeps_all_its_digits() {
    let decimal = |text: &str| text.parse::<BigDecimal>().unwrap();
    same(decimal("1200.50"), &[Text("1200.50"), Field("1200.50"), Field(" 1200.50"), Field("\"1,200.50\"")]);
    same(decimal("12345678901234567.89"), &[Text("12345678901234567.89"), Field("12345678901234567.89")]);
    same((1_u8, decimal("12345678901234567.89")), &[Text("[1.0, 12345678901234567.89]")]);
    same("0.1".parse::<BigDecimal>().unwrap(), &[Text("0.1"), Field("0.1")]);
}

#[test]
fn an_ambiguous_date_is_refused() {
    let dates = [
        (Text("\"01-02-03\""), "ambiguous"),
        (Field("01-02-03"), "ambiguous"),
        (Field("01/02/2026"), "with_date_order"),
        (Binary("\"string\"", b"\x1001-02-03"), "ambiguous"),
        (Column("binary", "(UTF8)", "\"01-02-03\""), "ambiguous"),
    ];
    refused::<NaiveDate>(&dates);
    same("01-02-03".to_owned(), &[Text("\"01-02-03\""), Field("01-02-03")]);
}

#[test]
fn flags() {
    // PostgreSQL, spreadsheets, MySQL, pandas.
    same(true, &[Text("true"), Text("\"t\""), Text("1"), Field("t"), Field("TRUE"), Field("1"), Field("1.0")]);
    same(false, &[Text("0"), Field("f"), Field("False"), Binary("\"boolean\"", b"\0"), Binary("\"int\"", b"\0")]);
    same(true, &[Column("boolean", "", "true"), Column("int32", "", "1")]);
    refused::<bool>(&[(Text("2"), "number `2`, expected a boolean"), (Field("x"), "field 1 `x`")]);
}

#[test]
fn text() {
    same(
        "42".to_owned(),
        &[Text("\"42\""), Text("42"), Field("42"), Binary("\"string\"", b"\x0442"), Binary("\"int\"", b"\x54")],
    );
    same("Å".to_owned(), &[Text(r#""\u00c5""#), Field("Å"), Binary("\"bytes\"", b"\x04\xc3\x85")]);
    same("NaN, \\\"3".to_owned(), &[Text(r#""NaN, \\\"3""#)]);
    same("Å".to_owned(), &[Column("binary", "(UTF8)", "\"Å\""), Column("binary", "", "\"Å\"")]);
    refused::<String>(&[(Text("{}"), "invalid type: map, expected a string")]);
}

#[test]
fn compact_text() {
    let text =
        [Text(r#""\u00c5""#), Field("Å"), Binary("\"string\"", b"\x04\xc3\x85"), Column("binary", "(UTF8)", "\"Å\"")];
    same(compact_str::CompactString::from("Å"), &text);
}

/// A column that may be null has an `Option`, also where the writer of a message did not know that yet.
#[test]
fn what_may_be_missing() {
    same(
        Some("fragile".to_owned()),
        &[
            Text("\"fragile\""),
            Field("fragile"),
            Column("binary", "(UTF8)", "\"fragile\""),
            Binary("\"string\"", b"\x0efragile"),
            Binary(r#"["null", "string"]"#, b"\x02\x0efragile"),
            Binary(r#"["string", "null"]"#, b"\0\x0efragile"),
        ],
    );
    same(
        None::<i32>,
        &[Text("null"), Field(""), Field(" "), Binary(r#"["null", "int"]"#, b"\0"), Binary("\"null\"", b"")],
    );
    same(None::<i32>, &[Column("int32", "", "null")]);
}

#[test]
fn times() {
    let time: DateTime<Utc> = "2026-03-29T01:30:00Z".parse().unwrap();
    let millis = b"\x80\xc7\xb2\xf3\xa6\x67";
    same(
        time,
        &[
            Text("\"2026-03-29T01:30:00.000Z\""),  // Spark, Debezium
            Text("\"2026-03-29 01:30:00+00:00\""), // pandas
            Text("\"2026-03-29 01:30:00+00\""),    // PostgreSQL, DuckDB
            Field("2026-03-29 01:30:00+00:00"),
            Column("int64", "(TIMESTAMP(MILLIS,true))", "1774747800000"),
            Column("int64", "(TIMESTAMP(NANOS,true))", "1774747800000000000"),
            Binary(r#"{"type": "long", "logicalType": "timestamp-millis"}"#, millis),
        ],
    );
    same(time.timestamp_millis(), &[Binary(r#"{"type": "long", "logicalType": "timestamp-millis"}"#, millis)]);
    let local: NaiveDateTime = time.naive_utc();
    same(
        local,
        &[
            Text("\"2026-03-29 01:30:00\""),
            Column("int64", "(TIMESTAMP(MICROS,false))", "1774747800000000"),
            Binary(r#"{"type": "long", "logicalType": "local-timestamp-millis"}"#, millis),
        ],
    );
    let date = NaiveDate::from_ymd_opt(2026, 3, 29).unwrap();
    same(
        date,
        &[
            Text("\"2026-03-29\""),
            Field("2026-03-29"),
            Column("int32", "(DATE)", "20541"),
            Binary(r#"{"type": "int", "logicalType": "date"}"#, b"\xfa\xc0\x02"),
        ],
    );
    // Nobody says in which unit it is.
    refused::<DateTime<Utc>>(&[
        (Text("1774747800000"), "number `1774747800000`"),
        (Binary("\"long\"", millis), "integer `1774747800000`"),
        (Column("int64", "", "1774747800000"), "integer `1774747800000`"),
    ]);
}

#[test]
fn ids() {
    const ID: &str = "6f0c1b7e-1c1d-4b7e-9a55-0d6a3d1c2b3a";
    let id: Uuid = ID.parse().unwrap();
    let bytes = b"\x6f\x0c\x1b\x7e\x1c\x1d\x4b\x7e\x9a\x55\x0d\x6a\x3d\x1c\x2b\x3a";
    let text = b"\x486f0c1b7e-1c1d-4b7e-9a55-0d6a3d1c2b3a";
    let fixed = r#"{"type": "fixed", "size": 16, "name": "F"}"#;
    let spellings = [
        Text(r#""6f0c1b7e-1c1d-4b7e-9a55-0d6a3d1c2b3a""#),
        Field(ID),
        Column("fixed_len_byte_array(16)", "(UUID)", r#""6f0c1b7e-1c1d-4b7e-9a55-0d6a3d1c2b3a""#),
        Binary("\"string\"", text),
        Binary(r#"{"type": "string", "logicalType": "uuid"}"#, text),
    ];
    same(id, &spellings);
    same(ID.to_owned(), &spellings);
    same(id, &[Binary(fixed, bytes)]);
}

#[derive(Debug, Clone, Copy, PartialEq, Deserialize)]
enum Status {
    New,
    Paid,
    Sent,
}

#[test]
fn words_and_lists() {
    let symbols = r#"["null", {"type": "enum", "name": "S", "symbols": ["Sent", "Paid", "New"]}]"#;
    same(
        Status::Paid,
        &[Text("\"Paid\""), Field("Paid"), Binary("\"string\"", b"\x08Paid"), Binary(symbols, b"\x02\x02")],
    );
    same(Status::Paid, &[Column("binary", "(ENUM)", "\"Paid\"")]);
    same([Status::New, Status::Sent], &[Text(r#"["New", "Sent"]"#)]);
    refused::<Status>(&[(Text("\"Lost\""), "unknown variant `Lost`"), (Binary(symbols, b"\0"), "must be an `Option`")]);
    same(
        vec![1_u8, 2],
        &[
            Text("[1, 2.0]"),
            Binary("\"bytes\"", b"\x04\x01\x02"),
            Binary(r#"{"type": "array", "items": "long"}"#, b"\x04\x02\x04\0"),
        ],
    );
    same(
        BTreeMap::from([(7_u8, 1_u8)]),
        &[Text(r#"{"7": 1.0}"#), Binary(r#"{"type": "map", "values": "int"}"#, b"\x02\x027\x02\0")],
    );
    refused::<(u8, u8)>(&[
        (Text("[1.0, 2, 3]"), "invalid length 3"),
        (Text("[1.0, \"a\"]"), "field `value.1`: invalid type"),
    ]);
}

/// Kafka Connect does so unless it is told not to.
#[test]
fn a_schema_may_stand_beside_the_record() {
    let message = br#"{"schema":{"type":"struct","fields":[]},"payload":{"value":3}}"#;
    let read = |message: &[u8]| first(Json::<Record<Option<u8>>>::new(), message, |record| record.value);
    assert_eq!(
        (read(message), read(br#"{"schema":7,"value":3}"#)),
        (Ok("Some(3)".to_owned()), Ok("Some(3)".to_owned()))
    );
}

/// A union is an enum with as many variants.
#[test]
fn unions() {
    #[derive(Debug, Clone, Deserialize)]
    #[expect(dead_code, reason = "they are only shown")]
    enum Reading {
        Nothing,
        Value(f64),
        Fault { code: i32 },
    }
    let schema =
        r#"["null", "double", {"type": "record", "name": "Fault", "fields": [{"name": "code", "type": "int"}]}]"#;
    same(Reading::Nothing, &[Binary(schema, b"\0")]);
    same(Reading::Value(1.0), &[Binary(schema, b"\x02\0\0\0\0\0\0\xf0\x3f"), Text(r#"{"Value": "1"}"#)]);
    same(Reading::Fault { code: 7 }, &[Binary(schema, b"\x04\x0e"), Text(r#"{"Fault": {"code": 7.0}}"#)]);
}
