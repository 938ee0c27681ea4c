//! Keys of state, as bytes: `Eq`, `Hash` and `Ord` know no plan. Both encodings are stored.

use std::cell::RefCell;

use perennial_types::layout::{Shape, Types};
use perennial_types::{DecodeError, Key, Record};
use smallvec::SmallVec;

use crate::value::canonical;
use crate::{Value, encoding};

type Bytes = SmallVec<[u8; 30]>;

thread_local! {
    static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Some values of a row. Equal values give equal keys; the order of keys has no meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowKey(Bytes);

impl RowKey {
    /// The key of these columns.
    pub fn new(values: &[Value], columns: &[usize]) -> Self {
        Self::from_values(columns.iter().map(|column| Value::at(values, *column)))
    }

    /// The key of all these values.
    pub fn from_values<'a>(values: impl IntoIterator<Item = &'a Value>) -> Self {
        BUFFER.with_borrow_mut(|buffer| {
            buffer.clear();
            values.into_iter().for_each(|value| encoding::write::<true>(value, buffer));
            Self(Bytes::from_slice(buffer))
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
            out.push(encoding::read(&mut input, 0)?);
        }
        Ok(())
    }
}

impl Key for RowKey {
    fn has_unique_encoding() -> bool {
        true
    }

    #[inline]
    fn key_hash(&self) -> u32 {
        xxhash_rust::xxh3::xxh3_64(&self.0) as u32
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
        let mut key = Self::default();
        for field in order {
            let start = key.0.len();
            match Value::at(values, field.column) {
                Value::Null => key.0.push(if field.nulls_first { 0 } else { u8::MAX }),
                value if field.descending => {
                    key.push(value);
                    key.0.iter_mut().skip(start).for_each(|byte| *byte = !*byte);
                }
                value => key.push(value),
            }
        }
        key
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
                &self.0
            }
        }

        impl Record for $key {
            const FIXED_BYTES: Option<usize> = None;

            fn encode(&self, out: &mut Vec<u8>) {
                encoding::write_framed(out, |out| out.extend_from_slice(&self.0));
            }

            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                encoding::read_framed(input).map(|bytes| Self(Bytes::from_slice(bytes)))
            }

            fn shape(types: &mut Types) -> Shape {
                Vec::<u8>::shape(types)
            }

            #[inline]
            fn heap_bytes(&self) -> usize {
                if self.0.spilled() { self.0.capacity() } else { 0 }
            }
        }
    )* };
}

stored_as_bytes!(RowKey, SortKey);
