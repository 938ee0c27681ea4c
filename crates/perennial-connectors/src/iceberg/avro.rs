//! Avro files whose schemas have Iceberg's field ids.

use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Codec, DeflateSettings, Schema, Writer};
use serde_json::{Value as Json, json};

use super::error::IcebergError;

pub(super) fn required_field(id: i32, name: &str, ty: impl Into<Json>) -> Json {
    json!({"name": name, "type": ty.into(), "field-id": id})
}

pub(super) fn optional_field(id: i32, name: &str, ty: impl Into<Json>) -> Json {
    json!({"name": name, "type": ["null", ty.into()], "default": null, "field-id": id})
}

pub(super) fn record_type(name: &str, fields: &[Json]) -> Json {
    json!({"type": "record", "name": name, "fields": fields})
}

/// The value of an [optional field](optional_field).
pub(super) fn optional(value: Option<Value>) -> Value {
    Value::Union(value.is_some().into(), Box::new(value.unwrap_or(Value::Null)))
}

pub(super) fn record(fields: Vec<(&str, Value)>) -> Value {
    Value::Record(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// The header gets the schema verbatim, because the library would drop attributes that Iceberg's readers need.
pub(super) fn file(
    format_version: u8,
    schema: &Json,
    metadata: &[(&str, String)],
    records: &mut dyn Iterator<Item = Result<Value, apache_avro::Error>>,
) -> Result<Vec<u8>, IcebergError> {
    let text = schema.to_string();
    let schema = Schema::parse_str(&text)?;
    let own =
        [("avro.schema", text), ("avro.codec", "deflate".to_owned()), ("format-version", format_version.to_string())];
    let entries =
        own.iter().chain(metadata).map(|(key, value)| ((*key).to_owned(), Value::Bytes(value.clone().into())));
    let mut header = b"Obj\x01".to_vec();
    let map = Schema::parse_str(r#"{"type": "map", "values": "bytes"}"#)?;
    GenericDatumWriter::builder(&map).build()?.write_value_ref(&mut header, &Value::Map(entries.collect()))?;
    let mut sync_marker = [0; 16];
    getrandom::fill(&mut sync_marker)?;
    header.extend(sync_marker);
    let mut writer =
        Writer::append_to_with_codec(&schema, header, Codec::Deflate(DeflateSettings::default()), sync_marker)?;
    for record in records {
        writer.append_value_ref(&record?)?;
    }
    Ok(writer.into_inner()?)
}
