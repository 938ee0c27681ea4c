//! Keys of state, as bytes: `Eq`, `Hash` and `Ord` know no plan. Both encodings are stored.

mod bytes;

use std::cell::RefCell;

use perennial_types::layout::{Shape, Types};
use perennial_types::{DecodeError, Key, Record};

use self::bytes::{Bytes, INLINE_MAX};
use crate::value::canonical;
use crate::{Value, encoding};

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Some values of a row. Equal values give equal keys; the order of keys has no meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey(Bytes);

impl RowKey {
    /// The key of these columns.
    #[inline(always)]
    pub fn new(values: &[Value], columns: &[usize]) -> Self {
        Self::from_values(columns.iter().map(|column| Value::at(values, *column)))
    }

    /// The key of all these values.
    #[inline(always)]
    pub fn from_values<'a>(values: impl IntoIterator<Item = &'a Value, IntoIter: Clone>) -> Self {
        let values = values.into_iter();
        // A few integers are encoded in registers.
        let (mut bytes, mut length) = (0, 0);
        for value in values.clone() {
            let Some((word, used)) = value.as_int().and_then(encoding::short_integer).filter(|_| length <= 8) else {
                return Self::from_any_values(values);
            };
            bytes |= u128::from(u64::from_le_bytes(word)) << (8 * length);
            length += used;
        }
        Self(Bytes::from_number(bytes, length))
    }

    #[inline(never)]
    fn from_any_values<'a>(mut values: impl Iterator<Item = &'a Value> + Clone) -> Self {
        Self::inline(values.clone())
            .unwrap_or_else(|| Self::with_encoding(&mut values, |bytes| Self(Bytes::new(bytes))))
    }

    /// The [`key_hash`](Key::key_hash) that the key of all these values has.
    pub fn hash_of(values: &[Value]) -> u32 {
        Self::with_encoding(&mut values.iter(), hash)
    }

    /// Encodes a short key of common types in place.
    #[inline(always)]
    fn inline<'a>(values: impl Iterator<Item = &'a Value>) -> Option<Self> {
        let mut padded = [0; INLINE_MAX + 1];
        let [content @ .., length] = &mut padded;
        let mut free = content.as_mut_slice();
        for value in values {
            let ((word, used), rest) = encoding::short_form(value)?;
            *free.first_chunk_mut()? = word;
            free = free.get_mut(used..)?;
            if !rest.is_empty() {
                free.split_off_mut(..rest.len())?.copy_from_slice(rest);
            }
        }
        *length = (INLINE_MAX - free.len()) as u8;
        Some(Self(Bytes::Inline(padded)))
    }

    #[inline(never)]
    fn with_encoding<'a, T>(values: &mut impl Iterator<Item = &'a Value>, read: fn(&[u8]) -> T) -> T {
        BUFFER.with_borrow_mut(|buffer| {
            buffer.clear();
            values.for_each(|value| encoding::write::<true>(value, buffer));
            read(buffer)
        })
    }

    /// The values that it was made of.
    pub fn values(&self) -> Result<Vec<Value>, DecodeError> {
        let mut values = Vec::new();
        self.append_values(&mut values)?;
        Ok(values)
    }

    /// Appends the values that it was made of.
    pub fn append_values(&self, out: &mut Vec<Value>) -> Result<(), DecodeError> {
        let mut input = self.bytes();
        while !input.is_empty() {
            encoding::read(&mut input, 0, out.push_mut(Value::Null)).ok_or(encoding::INVALID)?;
        }
        Ok(())
    }
}

#[inline]
fn hash(bytes: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64(bytes) as u32
}

impl Key for RowKey {
    fn has_unique_encoding() -> bool {
        true
    }

    #[inline]
    fn key_hash(&self) -> u32 {
        hash(self.bytes())
    }
}

/// One item of an `ORDER BY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SortField {
    /// The column to sort by.
    pub column: usize,
    /// `DESC`.
    pub descending: bool,
    /// Nulls come first in the result, whatever the direction.
    pub nulls_first: bool,
}

impl SortField {
    /// The default order, in which null is the least value.
    pub fn ascending(column: usize) -> Self {
        Self { column, descending: false, nulls_first: true }
    }
}

/// Bytes that sort as their rows do under an `ORDER BY`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SortKey(Bytes);

impl SortKey {
    /// The key of a row.
    pub fn new(values: &[Value], order: &[SortField]) -> Self {
        BUFFER.with_borrow_mut(|buffer| {
            buffer.clear();
            let mut writer = SortKeyWriter(buffer);
            order.iter().for_each(|field| writer.push_field(Value::at(values, field.column), field));
            Self(Bytes::new(buffer))
        })
    }
}

struct SortKeyWriter<'a>(&'a mut Vec<u8>);

impl SortKeyWriter<'_> {
    fn push_field(&mut self, value: &Value, field: &SortField) {
        if value.is_null() {
            return self.0.push(if field.nulls_first { 0 } else { u8::MAX });
        }
        let start = self.0.len();
        self.push(value);
        if field.descending {
            self.0.iter_mut().skip(start).for_each(|byte| *byte = !*byte);
        }
    }

    /// Appends a value in ascending order. No encoding is a prefix of another.
    fn push(&mut self, value: &Value) {
        self.0.push(value.tag());
        match value {
            Value::Null => {}
            Value::Bool(flag) => self.0.push(u8::from(*flag)),
            Value::Int(number) => self.push_signed(*number),
            Value::Float(number) => {
                let bits = canonical(*number).to_bits() as i64;
                self.push_signed(if bits < 0 { bits ^ i64::MAX } else { bits });
            }
            Value::Decimal(number) => self.0.extend_from_slice(&(number ^ i128::MIN).to_be_bytes()),
            Value::String(text) => self.push_terminated(text.as_bytes()),
            Value::Bytes(bytes) => self.push_terminated(bytes),
            Value::Timestamp(time) => {
                self.push_signed(time.millis);
                self.0.extend_from_slice(&time.nanos.to_be_bytes());
            }
            Value::List(values) => {
                values.iter().for_each(|value| self.push(value));
                self.0.push(0);
            }
            Value::Map(entries) => {
                entries.iter().flat_map(|(key, value)| [key, value]).for_each(|value| self.push(value));
                self.0.push(0);
            }
        }
    }

    fn push_signed(&mut self, number: i64) {
        self.0.extend_from_slice(&(number ^ i64::MIN).to_be_bytes());
    }

    /// Two zeros end the bytes, so a zero among them is followed by a one.
    fn push_terminated(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0.push(*byte);
            if *byte == 0 {
                self.0.push(1);
            }
        }
        self.0.extend_from_slice(&[0, 0]);
    }
}

macro_rules! stored_as_bytes {
    ($($key:ty),*) => { $(
        impl $key {
            /// Its encoding.
            #[inline]
            pub fn bytes(&self) -> &[u8] {
                self.0.as_slice()
            }
        }

        impl Record for $key {
            const FIXED_BYTES: Option<usize> = None;

            fn encode(&self, out: &mut Vec<u8>) {
                encoding::write_framed(out, |out| out.extend_from_slice(self.bytes()));
            }

            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                encoding::read_framed(input).map(|bytes| Self(Bytes::new(bytes)))
            }

            fn shape(types: &mut Types) -> Shape {
                Vec::<u8>::shape(types)
            }

            #[inline]
            fn heap_bytes(&self) -> usize {
                if let Bytes::Heap(bytes) = &self.0 { bytes.len() } else { 0 }
            }
        }
    )* };
}

stored_as_bytes!(RowKey, SortKey);
