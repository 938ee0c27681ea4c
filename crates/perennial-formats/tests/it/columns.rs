//! All formats match columns to fields by the same rule, when reading and when writing.

use std::collections::BTreeMap;

use perennial_formats::{Avro, AvroFile, Csv, DeserializationSchema, FormatError, Json, Parquet, SerializationSchema};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    #[serde(alias = "unitprice", alias = "cost")]
    unit_price: Option<i32>,
}

/// Names and values, written in this order.
#[derive(Clone)]
struct Row(&'static [(&'static str, i32)]);

impl Serialize for Row {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().copied())
    }
}

fn avro_schema(columns: &[&str]) -> String {
    let fields: Vec<_> = columns
        .iter()
        .map(|name| format!(r#"{{"name": "{name}", "type": ["null", "int"], "default": null}}"#))
        .collect();
    format!(r#"{{"type": "record", "name": "R", "fields": [{}]}}"#, fields.join(","))
}

fn avro(columns: &[&str], row: &Row) -> Result<Vec<u8>, FormatError> {
    write(AvroFile::new().with_schema(&avro_schema(columns))?, row)
}

fn parquet(columns: &[&str], row: &Row) -> Result<Vec<u8>, FormatError> {
    write(
        Parquet::new()
            .with_schema(&format!("message m {{ optional int32 {}; }}", columns.join("; optional int32 ")))?,
        row,
    )
}

fn write(mut format: impl SerializationSchema<Row>, row: &Row) -> Result<Vec<u8>, FormatError> {
    let mut bytes = Vec::new();
    format.serialize(row, &mut bytes).map(|()| bytes)
}

fn read<T>(mut format: impl DeserializationSchema<T>, bytes: &[u8]) -> Result<T, String> {
    let mut records = Vec::new();
    format.deserialize(bytes, &mut records).map(|()| records.remove(0)).map_err(|error| error.to_string())
}

fn read_all(row: &Row) -> [Result<Order, String>; 6] {
    let (columns, values): (Vec<_>, Vec<_>) = row.0.iter().map(|(name, value)| (*name, value.to_string())).unzip();
    let json = serde_json::to_string(row).unwrap();
    let nested = read(Json::<Vec<Option<Order>>>::new(), format!("[{json}]").as_bytes());
    let schema = avro_schema(&columns);
    [
        read(Csv::new().with_header(), format!("{}\n{}", columns.join(","), values.join(",")).as_bytes()),
        read(Json::new(), json.as_bytes()),
        nested.map(|mut list| list.remove(0).unwrap()),
        read(Avro::new(&schema).unwrap(), &write(Avro::new(&schema).unwrap(), row).unwrap()),
        read(AvroFile::new(), &avro(&columns, row).unwrap()),
        read(Parquet::new(), &parquet(&columns, row).unwrap()),
    ]
}

#[test]
fn a_field_reads_the_exact_column_or_else_the_similar_one() {
    for row in [
        Row(&[("COST", 1), ("unit_price", 7)]),
        Row(&[("cost", 7), ("UnitPrice", 1)]),
        Row(&[("id", 1), ("UnitPrice", 7)]),
        Row(&[("UnitPrice", 1), ("unit_price", 7), ("UNIT_PRICE", 2)]),
    ] {
        assert_eq!(read_all(&row), [const { Ok(Order { unit_price: Some(7) }) }; 6]);
    }
    for error in read_all(&Row(&[("UnitPrice", 1), ("UNIT_PRICE", 2)])).map(Result::unwrap_err) {
        assert!(error.contains("`UnitPrice` and `UNIT_PRICE` both match the field `unit_price`"), "{error}");
    }
}

#[test]
fn a_field_is_written_to_the_exact_column_or_else_the_similar_one() {
    let columns = ["Id", "UnitPrice", "note"];
    let expect = Ok(BTreeMap::from_iter(columns.map(str::to_owned).into_iter().zip([Some(1), Some(7), None])));
    let row = Row(&[("unit_price", 7), ("Id", 1)]);
    assert_eq!(read(AvroFile::new(), &avro(&columns, &row).unwrap()), expect);
    let row = Row(&[("unit_price", 7), ("_id", 2), ("Id", 1)]);
    assert_eq!(read(Parquet::new(), &parquet(&columns, &row).unwrap()), expect);
    for write in [avro, parquet] {
        let error = write(&["Id", "ID"], &Row(&[("id", 1)])).unwrap_err();
        assert_eq!(error.to_string(), "the columns `Id` and `ID` both match the field `id`");
        let error = write(&["id"], &Row(&[("Id", 1), ("ID", 2)])).unwrap_err();
        assert_eq!(error.to_string(), "the fields `Id` and `ID` both match the column `id`");
    }
}

#[test]
fn a_file_without_any_of_the_columns_is_refused() {
    let [csv, .., avro, parquet] = read_all(&Row(&[("other", 1)]));
    assert!([csv, avro, parquet].into_iter().all(|read| read.unwrap_err().contains("`unit_price`")));
    let mut format = Parquet::new().with_schema("message m { optional int32 other; }").unwrap();
    assert!(format.serialize(&Order { unit_price: Some(7) }, &mut Vec::new()).is_err());
}

#[test]
fn metadata_of_a_message_does_not_fill_a_field() {
    for message in [r#"[{"@cost": 1}, 1]"#, r#"[{"_cost": 1}, 1.0]"#] {
        assert_eq!(read(Json::new(), message.as_bytes()), Ok((Order { unit_price: None }, 1_u8)));
    }
}
