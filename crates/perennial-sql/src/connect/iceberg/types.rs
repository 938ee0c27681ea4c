//! SQL types in Iceberg's JSON, and back.

use perennial_sql_expr::{DataType, Field};
use serde_json::{Value, json};

pub(super) fn of_sql(ty: &DataType) -> Option<Value> {
    Some(match ty {
        DataType::Boolean => "boolean".into(),
        DataType::TinyInt | DataType::SmallInt | DataType::Int => "int".into(),
        DataType::BigInt => "long".into(),
        DataType::Float => "float".into(),
        DataType::Double => "double".into(),
        DataType::Decimal(precision, scale) => format!("decimal({precision}, {scale})").into(),
        DataType::String => "string".into(),
        DataType::Bytes => "binary".into(),
        DataType::Date => "date".into(),
        DataType::Time(_) => "time".into(),
        DataType::Timestamp(_) => "timestamp".into(),
        DataType::TimestampLtz(_) => "timestamptz".into(),
        DataType::Array(element) => json!({"type": "list", "element": of_sql(element)?}),
        DataType::Map(key, value) => json!({"type": "map", "key": of_sql(key)?, "value": of_sql(value)?}),
        DataType::Multiset(key) => json!({"type": "map", "key": of_sql(key)?, "value": "int"}),
        DataType::Row(fields) if !fields.is_empty() => {
            let fields = fields.iter().map(|field| Some(json!({"name": field.name, "type": of_sql(&field.ty)?})));
            json!({"type": "struct", "fields": fields.collect::<Option<Vec<_>>>()?})
        }
        DataType::Row(_) | DataType::Null | DataType::IntervalMillis | DataType::IntervalMonths => return None,
    })
}

/// Of a schema or a struct.
pub(super) fn sql_fields(parent: &Value) -> Option<Vec<Field>> {
    let field = |field: &Value| Some(Field::new(field.get("name")?.as_str()?, to_sql(field.get("type")?)?));
    parent.get("fields")?.as_array()?.iter().map(field).collect()
}

/// `None` if the schema has no identifier fields, or a nested one.
pub(super) fn identifier_columns(schema: &Value) -> Option<Vec<String>> {
    let fields = schema.get("fields")?.as_array()?;
    let name = |id| Some(fields.iter().find(|field| field.get("id") == Some(id))?.get("name")?.as_str()?.to_owned());
    schema.get("identifier-field-ids")?.as_array()?.iter().map(name).collect()
}

fn to_sql(ty: &Value) -> Option<DataType> {
    let part = |key| to_sql(ty.get(key)?);
    Some(match ty.get("type").unwrap_or(ty).as_str()? {
        "boolean" => DataType::Boolean,
        "int" => DataType::Int,
        "long" => DataType::BigInt,
        "float" => DataType::Float,
        "double" => DataType::Double,
        "string" | "uuid" => DataType::String,
        "date" => DataType::Date,
        "time" => DataType::Time(3),
        "timestamp" => DataType::Timestamp(6),
        "timestamptz" => DataType::TimestampLtz(6),
        "list" => DataType::Array(part("element")?.into()),
        "map" => DataType::Map(part("key")?.into(), part("value")?.into()),
        "struct" => DataType::Row(sql_fields(ty)?),
        name if name == "binary" || name.starts_with("fixed") => DataType::Bytes,
        name => {
            let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(", ")?;
            DataType::Decimal(precision.parse().ok()?, scale.parse().ok()?)
        }
    })
}
