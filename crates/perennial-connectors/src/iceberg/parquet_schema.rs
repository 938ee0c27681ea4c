//! The Parquet schema of data files, by appendix A of Iceberg's specification. Readers find columns by their field ids.

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::Result;
use parquet::schema::types::{Type as ParquetType, TypePtr};

use super::schema::{Field, Primitive, Schema, Type};
use super::value::decimal_bytes;

/// A column of a Parquet file.
pub(super) struct Leaf {
    pub(super) id: i32,
    pub(super) ty: Primitive,
}

pub(super) fn of(schema: &Schema) -> Result<(TypePtr, Vec<Leaf>)> {
    let mut leaves = Vec::new();
    let root = ParquetType::group_type_builder("table").with_fields(members(&schema.fields, &mut leaves)?);
    Ok((root.build()?.into(), leaves))
}

fn members(fields: &[Field], leaves: &mut Vec<Leaf>) -> Result<Vec<TypePtr>> {
    fields.iter().map(|it| field(&it.name, it.id, it.required, &it.ty, leaves)).collect()
}

fn field(name: &str, id: i32, required: bool, ty: &Type, leaves: &mut Vec<Leaf>) -> Result<TypePtr> {
    let repetition = if required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
    let repeated = |name, fields| -> Result<Vec<TypePtr>> {
        Ok(vec![
            ParquetType::group_type_builder(name)
                .with_repetition(Repetition::REPEATED)
                .with_fields(fields)
                .build()?
                .into(),
        ])
    };
    let (logical, fields) = match ty {
        Type::Struct { fields } => (None, members(fields, leaves)?),
        Type::List { element_id, element_required, element } => {
            let element = field("element", *element_id, *element_required, element, leaves)?;
            (Some(LogicalType::List), repeated("list", vec![element])?)
        }
        Type::Map { key_id, key, value_id, value_required, value } => {
            let key = field("key", *key_id, true, key, leaves)?;
            let value = field("value", *value_id, *value_required, value, leaves)?;
            (Some(LogicalType::Map), repeated("key_value", vec![key, value])?)
        }
        Type::Primitive(ty) => {
            leaves.push(Leaf { id, ty: *ty });
            return primitive(name, id, repetition, *ty);
        }
    };
    let group = ParquetType::group_type_builder(name).with_id(Some(id)).with_repetition(repetition);
    Ok(group.with_logical_type(logical).with_fields(fields).build()?.into())
}

fn primitive(name: &str, id: i32, repetition: Repetition, ty: Primitive) -> Result<TypePtr> {
    let plain =
        |physical| ParquetType::primitive_type_builder(name, physical).with_id(Some(id)).with_repetition(repetition);
    let logical = |physical, logical| plain(physical).with_logical_type(Some(logical));
    let fixed = |length| plain(Physical::FIXED_LEN_BYTE_ARRAY).with_length(length);
    let column = match ty {
        Primitive::Boolean => plain(Physical::BOOLEAN),
        Primitive::Int => plain(Physical::INT32),
        Primitive::Long => plain(Physical::INT64),
        Primitive::Float => plain(Physical::FLOAT),
        Primitive::Double => plain(Physical::DOUBLE),
        Primitive::Decimal(precision, scale) => {
            let stored = match precision {
                ..=9 => plain(Physical::INT32),
                10..=18 => plain(Physical::INT64),
                _ => fixed(decimal_bytes(precision) as i32),
            };
            let (precision, scale) = (precision.into(), scale.into());
            stored
                .with_logical_type(Some(LogicalType::decimal(scale, precision)))
                .with_precision(precision)
                .with_scale(scale)
        }
        Primitive::Date => logical(Physical::INT32, LogicalType::Date),
        Primitive::Time => logical(Physical::INT64, LogicalType::time(false, TimeUnit::MICROS)),
        Primitive::Timestamp => logical(Physical::INT64, LogicalType::timestamp(false, TimeUnit::MICROS)),
        Primitive::Timestamptz => logical(Physical::INT64, LogicalType::timestamp(true, TimeUnit::MICROS)),
        Primitive::String => logical(Physical::BYTE_ARRAY, LogicalType::String),
        Primitive::Uuid => fixed(16).with_logical_type(Some(LogicalType::Uuid)),
        Primitive::Fixed(length) => fixed(length),
        Primitive::Binary => plain(Physical::BYTE_ARRAY),
    };
    Ok(column.build()?.into())
}
