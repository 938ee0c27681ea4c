//! Adds partition columns to an object while serde_json reads it.

use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Error, MapAccess, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::value::RawValue;

use super::checked::{Checked, Text};
use crate::partition::{Partition, PartitionColumn};
use crate::value::Value;

/// Reads an object as a struct.
pub(super) fn read<T: DeserializeOwned>(json: &RawValue, partition: &Partition) -> serde_json::Result<T> {
    T::deserialize(Partitioned { inner: json, missing: partition.present().collect() })
}

/// The object, or the struct's visitor.
struct Partitioned<'p, X> {
    inner: X,
    /// Partition columns that the object has had no key for.
    missing: Vec<&'p PartitionColumn>,
}

impl<'de> Deserializer<'de> for Partitioned<'_, &'de RawValue> {
    type Error = serde_json::Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> serde_json::Result<V::Value> {
        Checked(self.inner).deserialize_struct(name, fields, Partitioned { inner: visitor, missing: self.missing })
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> serde_json::Result<V::Value> {
        self.inner.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Partitioned<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.inner.visit_map(Partitioned { inner: Some(entries), missing: self.missing })
    }
}

/// The object's own entries until they end, and then the partition columns.
impl<'de, A: MapAccess<'de>> MapAccess<'de> for Partitioned<'_, Option<A>> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        if let Some(entries) = &mut self.inner
            && let Some(Text(key)) = entries.next_key()?
        {
            self.missing.retain(|column| !column.is_hidden_by(&key));
            return seed.deserialize(StrDeserializer::new(&key)).map(Some);
        }
        self.inner = None;
        self.missing.last().map(|column| seed.deserialize(StrDeserializer::new(column.field))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        if let Some(entries) = &mut self.inner {
            return entries.next_value_seed(seed);
        }
        let value = self.missing.pop().map_or(Value::Null, |column| Value::Text(column.value.clone()));
        seed.deserialize(value).map_err(A::Error::custom)
    }
}
