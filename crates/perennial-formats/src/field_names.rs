//! What the fields of a record are called.

use std::mem::discriminant;

use serde::de::value::{Error, StrDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};

use crate::FieldNames;

/// The names that serde knows the fields of a struct by. None for other types, and with `#[serde(flatten)]`.
#[cfg(any(feature = "csv", feature = "json"))]
pub(crate) fn field_names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    // Whatever it is, nothing can be read of it.
    let _ = T::deserialize(Names(&mut names, None));
    names
}

/// The same, grouped by field.
pub(crate) fn fields<T: DeserializeOwned>() -> FieldNames {
    let mut names: &[&str] = &[];
    let mut fields = Vec::new();
    let _ = T::deserialize(Names(&mut names, Some(&mut fields)));
    if fields.is_empty() { names.chunks(1).collect() } else { fields }
}

/// Groups names by the struct's key type `K`, which serde derives as an enum with one variant for each field.
pub(crate) fn group<'de, K: Deserialize<'de>>(names: &'static [&'static str]) -> FieldNames {
    let variant = |name: &str| K::deserialize(StrDeserializer::<Error>::new(name)).ok().map(|key| discriminant(&key));
    // A key type that is not such an enum gives the same for an unknown name.
    names.chunk_by(|left, right| variant(left) == variant(right) && variant(left) != variant("\0")).collect()
}

/// Learns the names of a struct's fields, and on request their groups. serde tells them to whoever is asked for such a struct.
struct Names<'a>(&'a mut &'static [&'static str], Option<&'a mut FieldNames>);

impl<'de> MapAccess<'de> for Names<'_> {
    type Error = Error;

    fn next_key<K: Deserialize<'de>>(&mut self) -> Result<Option<K>, Error> {
        if let Some(fields) = self.1.take() {
            *fields = group::<K>(self.0);
        }
        Err(stop())
    }

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, _: K) -> Result<Option<K::Value>, Error> {
        Err(stop())
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, _: V) -> Result<V::Value, Error> {
        Err(stop())
    }
}

fn stop() -> Error {
    Error::custom("internal error: only the field names were requested")
}

impl<'de> Deserializer<'de> for Names<'_> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = fields;
        visitor.visit_map(self)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("the record type has no field names"))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
