//! The Parquet schema of data files, by appendix A of Iceberg's specification. Readers find columns by their field ids.

use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::errors::{ParquetError, Result};
use parquet::schema::types::{Type as ParquetType, TypePtr};

use super::columns::ColumnNames;
use super::schema::{Field, Primitive, Schema, Type};
use super::value::decimal_bytes;

/// A column of a Parquet file.
pub(super) struct Leaf {
    pub(super) id: i32,
    pub(super) ty: Primitive,
    /// The names of the enclosing fields and its own, with dots between them.
    pub(super) path: String,
    /// The value for records that lack the field, as text or as bytes.
    pub(super) default: Option<Vec<u8>>,
}

pub(super) fn leaves(schema: &Schema) -> Result<Vec<Leaf>> {
    Ok(convert(schema, &|field| field.name.clone())?.1)
}

/// With names as Iceberg's Java library writes them. PyIceberg cannot filter a column whose name has a dot.
pub(super) fn of_file(schema: &Schema) -> Result<TypePtr> {
    let escape = |(index, c): (usize, char)| match c {
        _ if index == 0 && c.is_ascii_digit() => format!("_{c}"),
        _ if c.is_alphanumeric() || c == '_' => c.to_string(),
        _ => format!("_x{:X}", u32::from(c)),
    };
    Ok(convert(schema, &|field| field.name.chars().enumerate().map(escape).collect())?.0)
}

/// With the names that the job's records have.
pub(super) fn of_records(schema: &Schema, names: &ColumnNames) -> Result<TypePtr> {
    Ok(convert(schema, &|field| names.get(&field.id).unwrap_or(&field.name).clone())?.0)
}

fn convert(schema: &Schema, name: &dyn Fn(&Field) -> String) -> Result<(TypePtr, Vec<Leaf>)> {
    let mut converter = Converter { name, leaves: Vec::new() };
    let root = ParquetType::group_type_builder("table").with_fields(converter.members(&schema.fields, "")?);
    Ok((root.build()?.into(), converter.leaves))
}

struct Converter<'a> {
    name: &'a dyn Fn(&Field) -> String,
    leaves: Vec<Leaf>,
}

impl Converter<'_> {
    /// Readers give null for the fields that are left out.
    fn members(&mut self, fields: &[Field], parent: &str) -> Result<Vec<TypePtr>> {
        let mut members = Vec::new();
        for field in fields.iter().filter(|field| field.ty.is_writable()) {
            let (name, path) = ((self.name)(field), format!("{parent}{}", field.name));
            members.push(self.field(&name, &path, field.id, field.required, &field.ty)?);
            if let Some(leaf) = self.leaves.last_mut().filter(|leaf| leaf.id == field.id) {
                leaf.default = field.default_value();
            }
        }
        Ok(members)
    }

    fn field(&mut self, name: &str, path: &str, id: i32, required: bool, ty: &Type) -> Result<TypePtr> {
        let repetition = if required { Repetition::REQUIRED } else { Repetition::OPTIONAL };
        let repeated = |name, fields| -> Result<Vec<TypePtr>> {
            let group = ParquetType::group_type_builder(name).with_repetition(Repetition::REPEATED);
            Ok(vec![group.with_fields(fields).build()?.into()])
        };
        let mut part = |name, id, required, ty| self.field(name, &format!("{path}.{name}"), id, required, ty);
        let (logical, fields) = match ty {
            Type::Struct { fields } => (None, self.members(fields, &format!("{path}."))?),
            Type::List { element_id, element_required, element } => {
                let element = part("element", *element_id, *element_required, element)?;
                (Some(LogicalType::List), repeated("list", vec![element])?)
            }
            Type::Map { key_id, key, value_id, value_required, value } => {
                let entry = vec![part("key", *key_id, true, key)?, part("value", *value_id, *value_required, value)?];
                (Some(LogicalType::Map), repeated("key_value", entry)?)
            }
            Type::Primitive(ty) => {
                self.leaves.push(Leaf { id, ty: *ty, path: path.to_owned(), default: None });
                return primitive(name, id, repetition, *ty);
            }
            Type::Unsupported(ty) => return Err(ParquetError::NYI(format!("the Iceberg type {ty}"))),
        };
        let group = ParquetType::group_type_builder(name).with_id(Some(id)).with_repetition(repetition);
        Ok(group.with_logical_type(logical).with_fields(fields).build()?.into())
    }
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
