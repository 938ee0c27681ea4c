//! The heap memory of a type that is known only through serde.
//!
//! A deserializer sees the type of each element, and so its size in memory; a serializer sees only references. Boxes and spare capacity
//! stay invisible.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::{allocation, btree};

/// Deserializes a `T`, and returns the memory of its strings, sequences and maps.
pub(crate) fn heap_bytes<'de, T: Deserialize<'de>>(deserializer: impl Deserializer<'de>) -> Option<usize> {
    let total = Cell::new(0);
    T::deserialize(Counting(deserializer, &total)).ok().map(|_| total.get())
}

/// Wraps a deserializer, a seed or an enum access, and passes the total on to the visitors below it.
struct Counting<'a, T>(T, &'a Cell<usize>);

#[derive(PartialEq)]
enum Stored {
    /// Structs and tuples, which formats present as maps and sequences, and the names of their fields.
    Inline,
    OnHeap,
}

struct CountingVisitor<'a, V> {
    inner: V,
    total: &'a Cell<usize>,
    stored: Stored,
}

/// The elements of a sequence or map that were read.
struct Elements<'a, A> {
    inner: A,
    total: &'a Cell<usize>,
    len: usize,
    bytes: usize,
}

macro_rules! forward {
    ($stored:ident: $($method:ident($($argument:ident: $type:ty),*))*) => { $(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* inner: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($argument,)* CountingVisitor { inner, total: self.1, stored: Stored::$stored })
        }
    )* };
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Counting<'_, D> {
    type Error = D::Error;

    forward! { OnHeap:
        deserialize_any() deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_seq() deserialize_map()
    }
    forward! { Inline:
        deserialize_bool() deserialize_char() deserialize_f32() deserialize_f64()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_option() deserialize_unit() deserialize_identifier() deserialize_ignored_any()
        deserialize_unit_struct(name: &'static str) deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(len: usize) deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Counting<'_, S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Counting(deserializer, self.1))
    }
}

impl<'a, 'de, A: EnumAccess<'de>> EnumAccess<'de> for Counting<'a, A> {
    type Error = A::Error;
    type Variant = Counting<'a, A::Variant>;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(seed).map(|(name, variant)| (name, Counting(variant, self.1)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Counting<'_, A> {
    type Error = A::Error;

    forward! { Inline: tuple_variant(len: usize) struct_variant(fields: &'static [&'static str]) }

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Counting(seed, self.1))
    }
}

impl Stored {
    fn add(self, total: &Cell<usize>, bytes: usize) {
        if self == Self::OnHeap {
            total.set(total.get() + bytes);
        }
    }
}

macro_rules! visit {
    ($($method:ident($($value:ident: $type:ty)?) $(takes $bytes:expr)?;)*) => { $(
        fn $method<E: Error>(self $(, $value: $type)?) -> Result<V::Value, E> {
            $(self.stored.add(self.total, allocation($bytes));)?
            self.inner.$method($($value)?)
        }
    )* };
}

impl<'de, V: Visitor<'de>> Visitor<'de> for CountingVisitor<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    visit! {
        visit_none(); visit_unit(); visit_bool(value: bool); visit_f64(value: f64);
        visit_i64(value: i64); visit_i128(value: i128); visit_u64(value: u64); visit_u128(value: u128);
        visit_str(value: &str) takes value.len();
        visit_bytes(value: &[u8]) takes value.len();
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(Counting(deserializer, self.total))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(Counting(deserializer, self.total))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(Counting(access, self.total))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let mut elements = Elements { inner, total: self.total, len: 0, bytes: 0 };
        let value = self.inner.visit_seq(&mut elements)?;
        self.stored.add(self.total, allocation(elements.bytes));
        Ok(value)
    }

    fn visit_map<A: MapAccess<'de>>(self, inner: A) -> Result<V::Value, A::Error> {
        let mut entries = Elements { inner, total: self.total, len: 0, bytes: 0 };
        let value = self.inner.visit_map(&mut entries)?;
        // The kind of map is unknown, and a B-tree is the larger one.
        self.stored.add(self.total, btree(entries.len, entries.bytes / entries.len.max(1)));
        Ok(value)
    }
}

impl<A> Elements<'_, A> {
    fn count<T>(&mut self, element: Option<T>) -> Option<T> {
        element.inspect(|_| {
            self.len += 1;
            self.bytes += size_of::<T>();
        })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Elements<'_, A> {
    type Error = A::Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_element_seed(Counting(seed, self.total)).map(|element| self.count(element))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Elements<'_, A> {
    type Error = A::Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.inner.next_key_seed(Counting(seed, self.total)).map(|key| self.count(key))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.bytes += size_of::<S::Value>();
        self.inner.next_value_seed(Counting(seed, self.total))
    }
}
