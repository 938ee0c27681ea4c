//! Encodes serde records by a schema.
//!
//! The library's serializer takes one Rust type for each Avro type, and has none for times and decimals. This one converts values. It
//! maps tuples, newtypes and enums to records and unions as the library does, so schemas that the library derives work too.

use apache_avro::schema::{RecordSchema, Schema, SchemaKind};
use serde::ser::{Error, Serialize, Serializer};

use super::compound::{Items, MapOrRecord, Record};
use super::scalar::{self, stored_as, write_long};
use super::types::Types;
use crate::value::{EXACT, Misfit, Scalar};

const VARIANT_ORDER: &str = "the variants of an enum must be in the same order as the branches of its Avro union";

/// Writes one value.
pub(super) struct Encoder<'a> {
    types: &'a Types,
    pub(super) schema: &'a Schema,
    pub(super) out: &'a mut Vec<u8>,
    /// The value is inside `Some`, so it must not take a union's `null`.
    is_some: bool,
    /// The branches of the union, if the position of an enum's variant has selected one.
    siblings: &'a [Schema],
    /// The value is part of a schema's default, which has bytes as Latin-1 text and takes the first branch that fits.
    pub(super) is_default: bool,
    /// The value is inside [`Exact`](crate::Exact).
    is_exact: bool,
}

impl<'a> Encoder<'a> {
    pub(super) fn new(types: &'a Types, out: &'a mut Vec<u8>) -> Self {
        Self { types, schema: &types.schema, out, is_some: false, siblings: &[], is_default: false, is_exact: false }
    }

    /// An encoder for a part of this value.
    #[inline]
    pub(super) fn part<'b>(&'b mut self, schema: &'b Schema) -> Encoder<'b> {
        let schema = self.types.definition(schema);
        Encoder {
            types: self.types,
            schema,
            out: self.out,
            is_some: false,
            siblings: &[],
            is_default: self.is_default,
            is_exact: false,
        }
    }

    /// The types that the value may have: the branches of a union, or else the schema itself.
    fn branches(&self) -> impl Iterator<Item = (usize, &'a Schema)> + use<'a> {
        let Self { types, is_some, .. } = *self;
        let all = match self.schema {
            Schema::Union(union) => union.variants(),
            schema => std::slice::from_ref(schema),
        };
        let all = all.iter().map(|schema| types.definition(schema)).enumerate();
        all.filter(move |(_, schema)| !(is_some && matches!(schema, Schema::Null)))
    }

    /// Continues with one of the branches.
    fn enter(&mut self, (index, branch): (usize, &'a Schema)) {
        if matches!(self.schema, Schema::Union(_)) {
            write_long(index as i64, self.out);
        }
        self.schema = branch;
    }

    /// Continues with the first branch that fits, if there is one.
    fn select(&mut self, fits: impl Fn(&Schema) -> bool) -> bool {
        self.branches().find(|(_, schema)| fits(schema)).map(|branch| self.enter(branch)).is_some()
    }

    fn select_record(&mut self, fits: impl Fn(&RecordSchema) -> bool) -> bool {
        self.select(|schema| matches!(schema, Schema::Record(record) if fits(record)))
    }

    /// An enum with values is a union with a branch for each variant.
    fn select_variant(&mut self, index: u32, variant: &str) -> Result<(), Misfit> {
        let branch = self.branches().nth(index as usize).filter(|_| matches!(self.schema, Schema::Union(_)));
        let branch = branch.ok_or_else(|| self.unfit(&format!("the variant `{variant}`")))?;
        let is_named = |(_, schema): (usize, &Schema)| schema.name().is_some_and(|name| name.name() == variant);
        if !is_named(branch) && self.branches().any(is_named) {
            return Err(Misfit::custom(VARIANT_ORDER));
        }
        if let Schema::Union(union) = self.schema {
            self.siblings = union.variants();
        }
        self.enter(branch);
        Ok(())
    }

    /// Writes a single value. In a union, branches that are stored as `preferred` are tried first.
    pub(super) fn scalar(&mut self, value: Scalar<'_>, preferred: SchemaKind) -> Result<(), Misfit> {
        let is_exact = self.is_exact;
        let write = |schema: &Schema, out: &mut Vec<u8>| match scalar::precision(schema) {
            Some(precision) if is_exact && !value.is_kept_by(precision) => None,
            _ => scalar::write(value, schema, out),
        };
        let written = if matches!(self.schema, Schema::Union(_)) {
            let start = self.out.len();
            let is_default = self.is_default;
            let first = self.branches().filter(|(_, schema)| !is_default && stored_as(schema) == preferred);
            // These take any number, but round it or make it text.
            let is_lossy =
                |schema: &Schema| matches!(schema, Schema::Boolean | Schema::Float | Schema::Double | Schema::String);
            let second = self.branches().filter(|(_, schema)| is_default || !is_lossy(schema));
            let third = self.branches().filter(|(_, schema)| matches!(schema, Schema::Double));
            first.chain(second).chain(third).chain(self.branches()).find_map(|(index, schema)| {
                self.out.truncate(start);
                write_long(index as i64, self.out);
                write(schema, self.out)
            })
        } else if self.siblings.iter().any(|other| SchemaKind::from(other) == preferred) && self.converts(preferred) {
            return Err(Misfit::custom(VARIANT_ORDER));
        } else {
            write(self.schema, self.out)
        };
        written.ok_or_else(|| self.unfit(&format!("`{:.80}`", value.text().unwrap_or("bytes".into()))))
    }

    /// Whether the schema is a primitive type other than the value's own.
    fn converts(&self, own: SchemaKind) -> bool {
        use SchemaKind::{Boolean, Double, Float, Int, Long, String};
        let kind = SchemaKind::from(self.schema);
        kind != own && matches!(kind, Boolean | Double | Float | Int | Long | String)
    }

    /// Writes the value of a newtype as the only field of the selected record.
    fn only_field<T: ?Sized + Serialize>(self, value: &T) -> Result<(), Misfit> {
        let mut items = Items::new(self);
        items.element(value)?;
        items.finish()
    }

    #[cold]
    pub(super) fn unfit(&self, value: &str) -> Misfit {
        let names = self.branches().map(|(_, schema)| match schema {
            Schema::Decimal(of) => format!("Decimal({}, {})", of.precision, of.scale),
            other => format!("{:?}", SchemaKind::from(other)),
        });
        Misfit::custom(format_args!("{value} does not fit the Avro type {}", names.collect::<Vec<_>>().join(" or ")))
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty) => $scalar:ident, $preferred:ident;)*) => { $(
        #[inline]
        fn $method(mut self, value: $type) -> Result<(), Misfit> {
            self.scalar(Scalar::$scalar(value.into()), SchemaKind::$preferred)
        }
    )* };
}

impl<'a> Serializer for Encoder<'a> {
    type Ok = ();
    type Error = Misfit;
    type SerializeSeq = Items<'a>;
    type SerializeTuple = Items<'a>;
    type SerializeTupleStruct = Items<'a>;
    type SerializeTupleVariant = Items<'a>;
    type SerializeMap = MapOrRecord<'a>;
    type SerializeStruct = MapOrRecord<'a>;
    type SerializeStructVariant = MapOrRecord<'a>;

    scalars! {
        serialize_bool(bool) => Flag, Boolean;
        serialize_i8(i8) => Whole, Int;
        serialize_i16(i16) => Whole, Int;
        serialize_i32(i32) => Whole, Int;
        serialize_i64(i64) => Whole, Long;
        serialize_i128(i128) => Whole, Bytes;
        serialize_u8(u8) => Whole, Int;
        serialize_u16(u16) => Whole, Int;
        serialize_u32(u32) => Whole, Long;
        serialize_u64(u64) => Whole, Bytes;
        serialize_f32(f32) => Single, Float;
        serialize_f64(f64) => Fraction, Double;
        serialize_bytes(&[u8]) => Bytes, Bytes;
    }

    fn serialize_u128(mut self, value: u128) -> Result<(), Misfit> {
        match i128::try_from(value) {
            Ok(value) => self.serialize_i128(value),
            Err(_) => self.scalar(Scalar::Text(&value.to_string()), SchemaKind::Bytes),
        }
    }

    fn serialize_char(self, value: char) -> Result<(), Misfit> {
        self.serialize_str(value.encode_utf8(&mut [0; 4]))
    }

    fn serialize_str(mut self, text: &str) -> Result<(), Misfit> {
        if self.is_default && self.branches().next().is_some_and(|(_, first)| stored_as(first) == SchemaKind::Bytes) {
            return self.serialize_bytes(&text.chars().map(|character| character as u8).collect::<Vec<_>>());
        }
        self.scalar(Scalar::Text(text), SchemaKind::String)
    }

    fn serialize_none(mut self) -> Result<(), Misfit> {
        self.is_some = false;
        if self.select(|schema| matches!(schema, Schema::Null)) { Ok(()) } else { Err(self.unfit("null")) }
    }

    fn serialize_some<T: ?Sized + Serialize>(self, value: &T) -> Result<(), Misfit> {
        value.serialize(Self { is_some: true, ..self })
    }

    fn serialize_unit(self) -> Result<(), Misfit> {
        self.serialize_none()
    }

    fn serialize_unit_struct(mut self, name: &'static str) -> Result<(), Misfit> {
        if self.select_record(|record| is_named(record, name, 0)) { Ok(()) } else { self.serialize_none() }
    }

    fn serialize_unit_variant(mut self, name: &'static str, index: u32, variant: &'static str) -> Result<(), Misfit> {
        let has_symbol =
            |schema: &Schema| matches!(schema, Schema::Enum(of) if of.symbols.iter().any(|symbol| symbol == variant));
        if self.select_record(|record| is_named(record, variant, 0)) {
            return Ok(());
        }
        if !matches!(self.schema, Schema::Union(_))
            || self.select(|schema| has_symbol(schema) && schema.name().is_some_and(|own| own.name() == name))
            || self.select(has_symbol)
            || self.is_some
        {
            return self.serialize_str(variant);
        }
        // The enum stands for the union itself. Taking its other variants as strings would hide that this one becomes null.
        if matches!(self.branches().nth(index as usize), Some((_, Schema::Null))) {
            return self.serialize_none();
        }
        Err(self.unfit(&format!("the variant `{variant}` outside an `Option`")))
    }

    fn serialize_newtype_struct<T: ?Sized + Serialize>(mut self, name: &'static str, value: &T) -> Result<(), Misfit> {
        if name == EXACT {
            value.serialize(Self { is_exact: true, ..self })
        } else if self.select_record(|record| is_named(record, name, 1)) {
            self.only_field(value)
        } else {
            value.serialize(self)
        }
    }

    fn serialize_newtype_variant<T: ?Sized + Serialize>(
        mut self,
        _: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<(), Misfit> {
        self.select_variant(index, variant)?;
        let is_wrapper = |record: &RecordSchema| {
            is_named(record, variant, 1) && record.attributes.contains_key("org.apache.avro.rust.union_of_records")
        };
        if self.select_record(is_wrapper) { self.only_field(value) } else { value.serialize(self) }
    }

    fn serialize_seq(mut self, _: Option<usize>) -> Result<Items<'a>, Misfit> {
        let fits = self.select(|schema| matches!(schema, Schema::Array(_)))
            || self.select(|schema| stored_as(schema) == SchemaKind::Bytes);
        if fits { Ok(Items::new(self)) } else { Err(self.unfit("a list")) }
    }

    fn serialize_tuple(mut self, length: usize) -> Result<Items<'a>, Misfit> {
        if length == 1 || length == 0 && self.select(|schema| matches!(schema, Schema::Null)) {
            return Ok(Items::transparent(self));
        }
        if self.select_record(|record| record.fields.len() == length) {
            Ok(Items::new(self))
        } else {
            self.serialize_seq(None)
        }
    }

    fn serialize_tuple_struct(mut self, name: &'static str, length: usize) -> Result<Items<'a>, Misfit> {
        if self.select_record(|record| is_named(record, name, length)) {
            Ok(Items::new(self))
        } else {
            self.serialize_tuple(length)
        }
    }

    fn serialize_tuple_variant(
        mut self,
        _: &'static str,
        index: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<Items<'a>, Misfit> {
        self.select_variant(index, variant)?;
        self.serialize_tuple_struct(variant, length)
    }

    fn serialize_map(mut self, length: Option<usize>) -> Result<MapOrRecord<'a>, Misfit> {
        let is_selected = self.select(|schema| match schema {
            Schema::Record(record) => Some(record.fields.len()) == length,
            other => matches!(other, Schema::Map(_)),
        });
        if !is_selected && self.branches().filter(|(_, schema)| matches!(schema, Schema::Record(_))).count() == 1 {
            self.select_record(|_| true);
        }
        match self.schema {
            Schema::Record(record) => Ok(MapOrRecord::Record(Record::new(self, record))),
            Schema::Map(_) => Ok(MapOrRecord::Map(Items::new(self))),
            _ => Err(self.unfit("a struct or map")),
        }
    }

    fn serialize_struct(mut self, name: &'static str, _: usize) -> Result<MapOrRecord<'a>, Misfit> {
        self.select_record(|record| record.name.name() == name);
        self.serialize_map(None)
    }

    fn serialize_struct_variant(
        mut self,
        _: &'static str,
        index: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<MapOrRecord<'a>, Misfit> {
        self.select_variant(index, variant)?;
        self.serialize_map(None)
    }

    /// Types such as `Uuid` and `IpAddr` have a text form and a binary one.
    fn is_human_readable(&self) -> bool {
        self.branches().all(|(_, schema)| matches!(schema, Schema::Null | Schema::String))
    }
}

fn is_named(record: &RecordSchema, name: &str, field_count: usize) -> bool {
    record.fields.len() == field_count && record.name.name() == name
}

#[cfg(test)]
mod tests;
