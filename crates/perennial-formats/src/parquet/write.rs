//! Records in the columns of a file.

use std::borrow::Cow;
use std::io::Write;
use std::sync::Arc;

use parquet::basic::{Compression, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::file::properties::{WriterProperties, WriterPropertiesPtr};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;
use parquet::schema::types::{SchemaDescriptor, TypePtr};
use serde::ser::{Error, SerializeMap, SerializeSeq, SerializeStruct, SerializeTuple, SerializeTupleStruct};
use serde::ser::{Impossible, Serialize, Serializer};

use super::tree::{Kind, Node};
use super::values::Column;
use crate::names::loose_matches;
use crate::value::{EXACT, Misfit, Scalar, text_of};
use crate::{ColumnError, FormatError};

/// What the files of a format are.
pub(super) struct Table {
    pub(super) schema: TypePtr,
    record: Node,
    properties: WriterPropertiesPtr,
}

/// A schema with times in a form that only old programs write.
#[derive(Debug, thiserror::Error)]
#[error(
    "the Parquet column `{0}` is INT96, which is outdated and cannot be written: declare it as INT64 \
     (TIMESTAMP(MICROS,true))"
)]
struct Outdated(String);

impl Table {
    pub(super) fn new(schema: &str) -> Result<Self, FormatError> {
        Self::of_type(parse_message_type(schema)?.into(), Compression::SNAPPY)
    }

    pub(super) fn of_type(schema: TypePtr, compression: Compression) -> Result<Self, FormatError> {
        let columns = SchemaDescriptor::new(Arc::clone(&schema));
        if let Some(column) = columns.columns().iter().find(|column| column.physical_type() == PhysicalType::INT96) {
            return Err(Outdated(column.name().to_owned()).into());
        }
        let properties = WriterProperties::builder().set_compression(compression).build().into();
        Ok(Self { record: Node::record(&schema), schema, properties })
    }

    /// Appends a file with these records.
    pub(super) fn write<T: Serialize>(&self, records: &[T], out: &mut Vec<u8>) -> Result<(), FormatError> {
        let mut file = SerializedFileWriter::new(out, Arc::clone(&self.schema), Arc::clone(&self.properties))?;
        let mut columns: Vec<Column> = file.schema_descr().columns().iter().cloned().map(Column::new).collect();
        for record in records {
            write(record, &self.record, 0, &mut columns)?;
        }
        write_row_group(&mut file, &mut columns)?;
        file.close()?;
        Ok(())
    }
}

pub(super) fn write_row_group<W: Write + Send>(
    file: &mut SerializedFileWriter<W>,
    columns: &mut [Column],
) -> Result<(), ParquetError> {
    let mut group = file.next_row_group()?;
    for column in columns {
        let Some(mut writer) = group.next_column()? else { break };
        column.write(writer.untyped())?;
        writer.close()?;
    }
    group.close().map(drop)
}

/// Writes a value to the columns of a node.
///
/// Exact names come first, and serde passes a struct's names one by one. So fields that match loosely are written in a second pass.
#[inline]
pub(super) fn write<T: ?Sized + Serialize>(
    value: &T,
    of: &Node,
    repetition: i16,
    columns: &mut [Column],
) -> Result<(), Misfit> {
    let mut loose = Vec::new();
    value.serialize(Field { of, repetition, columns, loose: &mut loose, is_exact: false })?;
    if loose.is_empty() {
        Ok(())
    } else {
        value.serialize(Field { of, repetition, columns, loose: &mut loose, is_exact: false })
    }
}

/// Where the next value of a record goes.
struct Field<'a> {
    of: &'a Node,
    repetition: i16,
    columns: &'a mut [Column],
    /// The fields for the second pass, with their indexes in the node. Empty during the first.
    loose: &'a mut Vec<(String, usize)>,
    /// The value is inside [`Exact`](crate::Exact).
    is_exact: bool,
}

impl<'a> Field<'a> {
    #[inline]
    fn push(self, value: Scalar<'_>) -> Result<(), Misfit> {
        let column = self.columns.get_mut(self.of.columns.start).filter(|_| matches!(self.of.kind, Kind::Value));
        let column = column.filter(|column| !self.is_exact || column.keeps(value));
        let pushed = column.and_then(|column| column.push(value, self.repetition));
        pushed.ok_or_else(|| Misfit::custom(format_args!("the column `{}` cannot store {value:?}", self.of.name)))
    }

    /// Says in all columns of the field how much of its path is there.
    fn push_null(self, definition: i16) {
        let columns = self.columns.get_mut(self.of.columns.clone()).unwrap_or_default();
        columns.iter_mut().for_each(|column| column.push_null(definition, self.repetition));
    }

    fn unfit<V>(&self, what: &str) -> Result<V, Misfit> {
        Err(Misfit::custom(format_args!("the Parquet field `{}` cannot be {what}", self.of.name)))
    }

    fn parts(self) -> Parts<'a> {
        Parts { field: self, count: 0, bytes: Vec::new(), name: None, early: Vec::new(), unmatched: Vec::new() }
    }
}

macro_rules! scalars {
    ($($ask:ident $type:ty, $value:ident => $scalar:expr;)*) => { $(
        fn $ask(self, $value: $type) -> Result<(), Misfit> {
            self.push($scalar)
        }
    )* };
}

impl<'a> Serializer for Field<'a> {
    type Ok = ();
    type Error = Misfit;
    type SerializeSeq = Parts<'a>;
    type SerializeTuple = Parts<'a>;
    type SerializeTupleStruct = Parts<'a>;
    type SerializeTupleVariant = Impossible<(), Misfit>;
    type SerializeMap = Parts<'a>;
    type SerializeStruct = Parts<'a>;
    type SerializeStructVariant = Impossible<(), Misfit>;

    scalars! {
        serialize_bool bool, value => Scalar::Flag(value);
        serialize_i8 i8, value => Scalar::Whole(value.into());
        serialize_i16 i16, value => Scalar::Whole(value.into());
        serialize_i32 i32, value => Scalar::Whole(value.into());
        serialize_i64 i64, value => Scalar::Whole(value.into());
        serialize_i128 i128, value => Scalar::Whole(value);
        serialize_u8 u8, value => Scalar::Whole(value.into());
        serialize_u16 u16, value => Scalar::Whole(value.into());
        serialize_u32 u32, value => Scalar::Whole(value.into());
        serialize_u64 u64, value => Scalar::Whole(value.into());
        serialize_u128 u128, value => Scalar::Text(&value.to_string());
        serialize_f32 f32, value => Scalar::Single(value);
        serialize_f64 f64, value => Scalar::Fraction(value);
        serialize_char char, value => Scalar::Text(value.encode_utf8(&mut [0; 4]));
        serialize_str &str, value => Scalar::Text(value);
        serialize_bytes &[u8], value => Scalar::Bytes(value);
    }

    fn serialize_none(self) -> Result<(), Misfit> {
        if !self.of.is_optional {
            return self.unfit("null: its column is `required`");
        }
        let definition = self.of.definition - 1;
        self.push_null(definition);
        Ok(())
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Result<(), Misfit> {
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Misfit> {
        self.serialize_none()
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Misfit> {
        self.serialize_none()
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, variant: &'static str) -> Result<(), Misfit> {
        self.push(Scalar::Text(variant))
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(self, name: &'static str, value: &T) -> Result<(), Misfit> {
        value.serialize(Self { is_exact: name == EXACT, ..self })
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Result<(), Misfit> {
        self.unfit("an enum with values")
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts<'a>, Misfit> {
        Ok(self.parts())
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts<'a>, Misfit> {
        Ok(self.parts())
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>, Misfit> {
        Ok(self.parts())
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeTupleVariant, Misfit> {
        self.unfit("an enum with values")
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts<'a>, Misfit> {
        Ok(self.parts())
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Parts<'a>, Misfit> {
        Ok(self.parts())
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: usize,
    ) -> Result<Self::SerializeStructVariant, Misfit> {
        self.unfit("an enum with values")
    }
}

/// The fields of a record, the elements of a list, or the entries of a map.
struct Parts<'a> {
    field: Field<'a>,
    /// Parts that were written; of a record, its first fields.
    count: usize,
    /// Numbers of a list that a column has as bytes.
    bytes: Vec<u8>,
    /// The name of a map's next value, where a record is a map.
    name: Option<String>,
    /// Other fields of a record that were written: they came in another order than the file has.
    early: Vec<usize>,
    /// Fields of a record that have no column of exactly their name.
    unmatched: Vec<Cow<'static, str>>,
}

impl Parts<'_> {
    fn write<T: ?Sized + Serialize>(&mut self, value: &T, of: &Node, is_repeated: bool) -> Result<(), Misfit> {
        // Behind the first element a list goes on.
        let repetition = match &self.field.of.kind {
            Kind::List(items, _) | Kind::Map(items, _) if is_repeated => items.repetition,
            _ => self.field.repetition,
        };
        write(value, of, repetition, self.field.columns)
    }

    fn element<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Misfit> {
        self.count += 1;
        let of = self.field.of;
        match &of.kind {
            Kind::List(_, element) => self.write(value, element, self.count > 1),
            Kind::Value => {
                let Some(byte) = text_of(value).and_then(|text| text.parse().ok()) else {
                    return self.field.unfit("a list");
                };
                self.bytes.push(byte);
                Ok(())
            }
            Kind::Record(_) | Kind::Map(..) => self.field.unfit("a list"),
        }
    }

    fn field<T: ?Sized + Serialize>(&mut self, name: Cow<'static, str>, value: &T) -> Result<(), Misfit> {
        let of = self.field.of;
        let Kind::Record(fields) = &of.kind else { return self.field.unfit("a record") };
        if !self.field.loose.is_empty() {
            let found = self.field.loose.iter().find(|(loose, _)| *loose == name);
            return found
                .and_then(|(_, index)| fields.get(*index))
                .map_or(Ok(()), |field| self.write(value, field, false));
        }
        // What the file has no column for is not written. Neither is a second value for a column: it would move all later rows.
        let mut later = fields.iter().enumerate().skip(self.count);
        let found = later.find(|(index, field)| field.name == name && !self.early.contains(index));
        let Some((index, field)) = found else {
            self.unmatched.push(name);
            return Ok(());
        };
        if index == self.count {
            self.count += 1;
        } else {
            self.early.push(index);
        }
        self.write(value, field, false)
    }

    fn finish(mut self) -> Result<(), Misfit> {
        let of = self.field.of;
        match &of.kind {
            Kind::Value => self.field.push(Scalar::Bytes(&self.bytes)),
            Kind::List(items, _) | Kind::Map(items, _) if self.count == 0 => {
                self.field.push_null(items.definition - 1);
                Ok(())
            }
            Kind::List(..) | Kind::Map(..) => Ok(()),
            Kind::Record(fields) if of.is_strict && !self.unmatched.is_empty() => self.finish_record(fields),
            Kind::Record(fields) if self.count == fields.len() || !self.field.loose.is_empty() => Ok(()),
            Kind::Record(fields) => self.finish_record(fields),
        }
    }

    /// Columns without a value get one in the second pass, or else their default or null.
    fn finish_record(&mut self, fields: &[Node]) -> Result<(), Misfit> {
        let later = fields.iter().enumerate().skip(self.count);
        let missing: Vec<_> = later.filter(|(index, _)| !self.early.contains(index)).collect();
        let unmatched = std::mem::take(&mut self.unmatched);
        let names: Vec<&str> = unmatched.iter().map(AsRef::as_ref).collect();
        let matches = loose_matches(&names, &missing, |(_, node)| &node.name).map_err(Misfit::custom)?;
        if self.field.of.is_strict
            && let Some(name) = names.iter().find(|name| matches.iter().all(|found| found.field != **name))
        {
            return Err(Misfit::custom(format_args!("the Parquet schema has no column for the field `{name}`")));
        }
        // A map may have any keys, but a struct would give nothing but nulls.
        if missing.len() == fields.len() && matches.is_empty() && matches!(unmatched.first(), Some(Cow::Borrowed(_))) {
            return Err(Misfit::custom(ColumnError::NoMatch(names.join("`, `"))));
        }
        for (position, (index, node)) in missing.into_iter().enumerate() {
            match matches.iter().find(|found| found.column == position) {
                Some(found) => self.field.loose.push((found.field.to_owned(), index)),
                None => self.write_default(node)?,
            }
        }
        Ok(())
    }

    fn write_default(&mut self, of: &Node) -> Result<(), Misfit> {
        let column = self.field.columns.get(of.columns.start).filter(|_| matches!(of.kind, Kind::Value));
        match column.and_then(|column| column.default.clone()).map(String::from_utf8) {
            None => self.write(&(), of, false),
            Some(Ok(text)) => self.write(&text, of, false),
            Some(Err(binary)) => self.write(binary.as_bytes(), of, false),
        }
    }
}

macro_rules! elements {
    ($($access:ident $ask:ident)*) => { $(
        impl $access for Parts<'_> {
            type Ok = ();
            type Error = Misfit;

            fn $ask<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Misfit> {
                self.element(value)
            }

            fn end(self) -> Result<(), Misfit> {
                self.finish()
            }
        }
    )* };
}

elements! {
    SerializeSeq serialize_element
    SerializeTuple serialize_element
    SerializeTupleStruct serialize_field
}

impl SerializeStruct for Parts<'_> {
    type Ok = ();
    type Error = Misfit;

    fn serialize_field<T: ?Sized + Serialize>(&mut self, name: &'static str, value: &T) -> Result<(), Misfit> {
        self.field(name.into(), value)
    }

    /// The column is this field's even so, and not that of a similar name.
    fn skip_field(&mut self, name: &'static str) -> Result<(), Misfit> {
        self.field(name.into(), &())
    }

    fn end(self) -> Result<(), Misfit> {
        self.finish()
    }
}

impl SerializeMap for Parts<'_> {
    type Ok = ();
    type Error = Misfit;

    fn serialize_key<T: ?Sized + Serialize>(&mut self, key: &T) -> Result<(), Misfit> {
        let of = self.field.of;
        match &of.kind {
            Kind::Map(_, entry) => {
                self.count += 1;
                self.write(key, &entry.0, self.count > 1)
            }
            _ => {
                self.name = text_of(key);
                Ok(())
            }
        }
    }

    fn serialize_value<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Misfit> {
        let of = self.field.of;
        match (&of.kind, self.name.take()) {
            (Kind::Map(_, entry), _) => self.write(value, &entry.1, self.count > 1),
            (_, Some(name)) => self.field(name.into(), value),
            _ => self.field.unfit("a map"),
        }
    }

    fn end(self) -> Result<(), Misfit> {
        self.finish()
    }
}
