//! Wraps serde_json's deserializer to catch what it would change or drop silently.
//!
//! - A key that matches a field only loosely is an error here. The slower reader then applies the rule of [`names`](crate::names).
//! - A decimal gets the digits of a number, not an `f64`.
//! - An ambiguous date is an error.

use std::borrow::Cow;
use std::fmt;

use serde::de::value::{BorrowedStrDeserializer, StrDeserializer};
use serde::de::{DeserializeSeed, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use crate::names::{are_similar, is_metadata};
use crate::{dates, target};

/// A record that is read with the checks, or one of serde's objects that passes them on to nested values.
pub(super) struct Checked<T>(pub(super) T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Checked<T> {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(Checked(deserializer)).map(Checked)
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Checked<S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.0.deserialize(Checked(deserializer))
    }
}

macro_rules! forward {
    ($wrap:path: $($method:ident($($name:ident: $type:ty),*))*) => { $(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($name: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($name,)* $wrap(visitor))
        }
    )* };
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Checked<D> {
    type Error = D::Error;

    forward! {
        std::convert::identity:
        deserialize_bool() deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128() deserialize_f32()
        deserialize_f64() deserialize_char() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_unit() deserialize_unit_struct(name: &'static str) deserialize_identifier() deserialize_ignored_any()
    }

    forward! {
        Checked:
        deserialize_option() deserialize_seq() deserialize_map() deserialize_newtype_struct(name: &'static str)
        deserialize_tuple(length: usize) deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if !target::is_decimal::<V>() {
            return self.0.deserialize_any(visitor);
        }
        let json = <&RawValue>::deserialize(self.0)?;
        if json.get().starts_with(|first: char| first == '-' || first.is_ascii_digit()) {
            return visitor.visit_str(json.get());
        }
        json.deserialize_any(visitor).map_err(D::Error::custom)
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if !target::is_date::<V>() {
            return self.0.deserialize_str(visitor);
        }
        let Text(text) = Text::deserialize(self.0)?;
        visitor.visit_str(&dates::to_iso(&text, None).map_err(D::Error::custom)?)
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_struct(name, fields, Struct { visitor, fields })
    }
}

macro_rules! visit {
    ($($method:ident($access:ident))*) => { $(
        #[inline]
        fn $method<A: $access<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
            self.0.$method(Checked(access))
        }
    )* };
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Checked<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    #[inline]
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    visit! {
        visit_some(Deserializer) visit_newtype_struct(Deserializer) visit_seq(SeqAccess) visit_map(MapAccess)
        visit_enum(EnumAccess)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Checked<A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_element_seed(Checked(seed))
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Checked<A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.0.next_value_seed(Checked(seed))
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Checked<A> {
    type Error = A::Error;
    type Variant = Checked<A::Variant>;

    #[inline]
    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self::Variant), A::Error> {
        self.0.variant_seed(seed).map(|(name, variant)| (name, Checked(variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Checked<A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.0.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, A::Error> {
        self.0.newtype_variant_seed(Checked(seed))
    }

    forward! { Checked: tuple_variant(length: usize) struct_variant(fields: &'static [&'static str]) }
}

/// A string that is copied only if it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct Text<'a>(#[serde(borrow)] pub(super) Cow<'a, str>);

/// The visitor of a struct.
struct Struct<V> {
    visitor: V,
    fields: &'static [&'static str],
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Struct<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_seq(Checked(items))
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_map(Object { entries, keys: Keys { fields: self.fields, next: 0, exact: 0, loose: 0 } })
    }
}

/// The entries of an object that is read as a struct.
struct Object<A> {
    entries: A,
    keys: Keys,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Object<A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, A::Error> {
        let key = self.entries.next_key_seed(Key { seed, keys: &mut self.keys })?;
        if key.is_none() && self.keys.need_matching() {
            return Err(A::Error::custom("a JSON key differs from the field name in letter case or punctuation"));
        }
        Ok(key)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, A::Error> {
        self.entries.next_value_seed(Checked(seed))
    }
}

/// Reads a key, and adds it to the others.
struct Key<'a, S> {
    seed: S,
    keys: &'a mut Keys,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Key<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        deserializer.deserialize_identifier(self)
    }
}

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for Key<'_, S> {
    type Value = S::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    #[inline]
    fn visit_str<E: Error>(self, key: &str) -> Result<S::Value, E> {
        self.keys.add(key);
        self.seed.deserialize(StrDeserializer::new(key))
    }

    #[inline]
    fn visit_borrowed_str<E: Error>(self, key: &'de str) -> Result<S::Value, E> {
        self.keys.add(key);
        self.seed.deserialize(BorrowedStrDeserializer::new(key))
    }
}

/// Which fields an object has keys for, with one bit for each field. Fields from the 64th on share the last bit.
struct Keys {
    fields: &'static [&'static str],
    /// Index of the field whose key is likely to come next.
    next: usize,
    exact: u64,
    loose: u64,
}

impl Keys {
    const SHARED_BIT: usize = 63;

    #[inline]
    fn add(&mut self, key: &str) {
        if self.fields.get(self.next) == Some(&key) { self.add_exact(self.next) } else { self.search(key) }
    }

    #[inline]
    fn add_exact(&mut self, index: usize) {
        self.exact |= 1 << index.min(Self::SHARED_BIT);
        self.next = index + 1;
    }

    fn search(&mut self, key: &str) {
        if let Some(index) = self.fields.iter().position(|field| *field == key) {
            return self.add_exact(index);
        }
        if is_metadata(key) {
            return;
        }
        let found_count = (self.exact.trailing_ones() as usize).min(Self::SHARED_BIT);
        for (index, _) in self.fields.iter().enumerate().skip(found_count).filter(|(_, field)| are_similar(field, key))
        {
            self.loose |= 1 << index.min(Self::SHARED_BIT);
        }
    }

    #[inline]
    fn need_matching(&self) -> bool {
        self.loose & (!self.exact | 1 << Self::SHARED_BIT) != 0
    }
}
