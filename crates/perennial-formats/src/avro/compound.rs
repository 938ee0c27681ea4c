//! Encodes the parts of arrays, maps and records.

use std::borrow::Cow;
use std::collections::BTreeMap;

use apache_avro::schema::{RecordField, RecordSchema, Schema, SchemaKind};
use serde::ser::{self, Error, Serialize};

use super::encoder::Encoder;
use super::scalar::write_long;
use super::value::read_long;
use crate::names::{AmbiguousName, loose_matches};
use crate::value::{Misfit, Scalar, text_of};

/// Values in order: the items of an array or map, single bytes, or a tuple as the fields of a record.
pub(super) struct Items<'a> {
    encoder: Encoder<'a>,
    /// Offset of the first item in the output.
    start: usize,
    count: usize,
    is_transparent: bool,
}

impl<'a> Items<'a> {
    pub(super) fn new(encoder: Encoder<'a>) -> Self {
        Self { start: encoder.out.len(), encoder, count: 0, is_transparent: false }
    }

    /// A tuple of one value is written as that value.
    pub(super) fn transparent(encoder: Encoder<'a>) -> Self {
        Self { is_transparent: true, ..Self::new(encoder) }
    }

    pub(super) fn element<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Misfit> {
        let index = self.count;
        self.count += 1;
        let schema = match self.encoder.schema {
            schema if self.is_transparent => schema,
            Schema::Array(array) => &array.items,
            Schema::Map(map) => &map.types,
            Schema::Record(record) => &record.fields.get(index).ok_or_else(|| self.encoder.unfit("a tuple"))?.schema,
            // serde passes a `Vec<u8>` as numbers. `finish` makes bytes of them.
            _ => &Schema::Int,
        };
        value.serialize(self.encoder.part(schema)).map_err(|misfit| misfit.within(&index.to_string()))
    }

    pub(super) fn finish(mut self) -> Result<(), Misfit> {
        let out = &mut *self.encoder.out;
        match self.encoder.schema {
            _ if self.is_transparent => {}
            Schema::Record(_) => {}
            Schema::Array(_) | Schema::Map(_) => {
                if self.count > 0 {
                    // The count precedes the items, and serde does not always know it in advance.
                    let end = out.len();
                    write_long(self.count as i64, out);
                    let count_bytes = out.len() - end;
                    out.get_mut(self.start..).unwrap_or_default().rotate_right(count_bytes);
                }
                out.push(0);
            }
            _ => {
                let mut numbers = out.get(self.start..).unwrap_or_default();
                let bytes: Option<Vec<u8>> =
                    (0..self.count).map(|_| read_long(&mut numbers).ok()?.try_into().ok()).collect();
                out.truncate(self.start);
                let bytes = bytes.ok_or_else(|| self.encoder.unfit("a list"))?;
                self.encoder.scalar(Scalar::Bytes(&bytes), SchemaKind::Bytes)?;
            }
        }
        Ok(())
    }
}

/// The fields of a record, which may arrive in any order.
pub(super) struct Record<'a> {
    encoder: Encoder<'a>,
    schema: &'a RecordSchema,
    /// Index of the first field that is not in the output.
    next: usize,
    /// Encoded fields after that one.
    early: BTreeMap<usize, Vec<u8>>,
    /// Names that did not match exactly, to name both if another one matches too.
    loose: Vec<(usize, Cow<'static, str>)>,
    /// The name of the next value, if serde passes a map.
    key: String,
}

impl<'a> Record<'a> {
    pub(super) fn new(encoder: Encoder<'a>, schema: &'a RecordSchema) -> Self {
        Self { encoder, schema, next: 0, early: BTreeMap::new(), loose: Vec::new(), key: String::new() }
    }

    /// The schema's field for a name.
    fn find(&mut self, name: Cow<'static, str>) -> Result<Option<(usize, &'a RecordField)>, Misfit> {
        let fields = &self.schema.fields;
        if let Some(field) = fields.get(self.next).filter(|field| field.name == name) {
            return Ok(Some((self.next, field)));
        }
        let index = match self.schema.lookup.get(&*name) {
            Some(index) => Some(*index),
            None => {
                let matches = loose_matches(&[&name], fields, |field| &field.name).map_err(Misfit::custom)?;
                matches.first().map(|found| found.column)
            }
        };
        let Some((index, field)) = index.and_then(|index| Some((index, fields.get(index)?))) else { return Ok(None) };
        if index < self.next || self.early.contains_key(&index) {
            let first = self.loose.iter().find(|(other, _)| *other == index).map_or(&*field.name, |(_, name)| name);
            let fields = [first.to_owned(), name.into_owned()];
            return Err(Misfit::custom(AmbiguousName::Fields { column: field.name.clone(), fields }));
        }
        if field.name != name {
            self.loose.push((index, name));
        }
        Ok(Some((index, field)))
    }

    fn field<T: ?Sized + Serialize>(&mut self, name: Cow<'static, str>, value: &T) -> Result<(), Misfit> {
        let found = self.find(name.clone())?;
        let (index, field) = found.ok_or_else(|| Misfit::custom(format_args!("the schema has no field `{name}`")))?;
        let start = self.encoder.out.len();
        value.serialize(self.encoder.part(&field.schema)).map_err(|misfit| misfit.within(&name))?;
        self.put_in_order(index, start);
        Ok(())
    }

    /// Writes the field's default, or else null.
    fn absent(&mut self, index: usize, field: &RecordField) -> Result<(), Misfit> {
        let start = self.encoder.out.len();
        let mut encoder = self.encoder.part(&field.schema);
        encoder.is_default = true;
        field.default.serialize(encoder).map_err(|misfit| misfit.within(&field.name))?;
        self.put_in_order(index, start);
        Ok(())
    }

    /// The output ends with this field, from `start` on.
    fn put_in_order(&mut self, index: usize, start: usize) {
        if index > self.next {
            self.early.insert(index, self.encoder.out.split_off(start));
            return;
        }
        self.next += 1;
        while let Some(bytes) = self.early.remove(&self.next) {
            self.encoder.out.extend(bytes);
            self.next += 1;
        }
    }

    fn finish(mut self) -> Result<(), Misfit> {
        while let Some(field) = self.schema.fields.get(self.next) {
            if field.default.is_none() {
                return Err(Misfit::custom(format_args!("the field `{}` is missing and has no default", field.name)));
            }
            self.absent(self.next, field)?;
        }
        Ok(())
    }
}

/// Values with names. A struct or a map can be written as either.
pub(super) enum MapOrRecord<'a> {
    Map(Items<'a>),
    Record(Record<'a>),
}

impl ser::SerializeMap for MapOrRecord<'_> {
    type Ok = ();
    type Error = Misfit;

    fn serialize_key<T: ?Sized + Serialize>(&mut self, key: &T) -> Result<(), Misfit> {
        match self {
            Self::Map(items) => key.serialize(items.encoder.part(&Schema::String))?,
            Self::Record(record) => record.key = text_of(key).ok_or_else(|| record.encoder.unfit("a map"))?,
        }
        Ok(())
    }

    fn serialize_value<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Misfit> {
        match self {
            Self::Map(items) => items.element(value),
            Self::Record(record) => {
                let name = std::mem::take(&mut record.key);
                record.field(name.into(), value)
            }
        }
    }

    fn end(self) -> Result<(), Misfit> {
        match self {
            Self::Map(items) => items.finish(),
            Self::Record(record) => record.finish(),
        }
    }
}

macro_rules! structs {
    ($($trait:ident)*) => { $(
        impl ser::$trait for MapOrRecord<'_> {
            type Ok = ();
            type Error = Misfit;

            fn serialize_field<T: ?Sized + Serialize>(&mut self, name: &'static str, value: &T) -> Result<(), Misfit> {
                match self {
                    Self::Map(_) => ser::SerializeMap::serialize_entry(self, name, value),
                    Self::Record(record) => record.field(name.into(), value),
                }
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Misfit> {
                let Self::Record(record) = self else { return Ok(()) };
                record.find(name.into())?.map_or(Ok(()), |(index, field)| record.absent(index, field))
            }

            fn end(self) -> Result<(), Misfit> {
                ser::SerializeMap::end(self)
            }
        }
    )* };
}

structs! { SerializeStruct SerializeStructVariant }

macro_rules! lists {
    ($($trait:ident $method:ident;)*) => { $(
        impl ser::$trait for Items<'_> {
            type Ok = ();
            type Error = Misfit;

            fn $method<T: ?Sized + Serialize>(&mut self, value: &T) -> Result<(), Misfit> {
                self.element(value)
            }

            fn end(self) -> Result<(), Misfit> {
                self.finish()
            }
        }
    )* };
}

lists! {
    SerializeSeq serialize_element;
    SerializeTuple serialize_element;
    SerializeTupleStruct serialize_field;
    SerializeTupleVariant serialize_field;
}
