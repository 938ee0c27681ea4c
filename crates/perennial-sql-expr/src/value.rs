//! Values. They do not carry their [`DataType`](crate::DataType): the plan knows it.

use std::cmp::Ordering;
use std::mem::{self, ManuallyDrop};

use compact_str::CompactString;

/// A point in time, or a reading of a clock without a zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// Milliseconds since 1970.
    pub millis: i64,
    /// Nanoseconds within the millisecond.
    pub nanos: u32,
}

impl Timestamp {
    /// Rounds down to this many fractional digits of a second.
    #[inline]
    pub fn truncate(self, digits: u8) -> Self {
        let digits = u32::from(digits);
        match digits {
            0..3 => {
                let excess = self.millis.rem_euclid(10_i64.pow(3 - digits));
                Self { millis: self.millis.saturating_sub(excess), nanos: 0 }
            }
            3 => Self { nanos: 0, ..self },
            4..9 => Self { nanos: self.nanos - self.nanos % 10_u32.pow(9 - digits), ..self },
            _ => self,
        }
    }
}

/// One value. `Eq` and `Ord` are those of grouping and sorting: null is least, `NaN` greatest, and `-0.0` equals `0.0`.
#[derive(Clone, Debug, Default)]
// With a one-byte tag, values are moved in unaligned pieces, which stalls store forwarding.
#[repr(u64)]
pub enum Value {
    /// Null, of any type.
    #[default]
    Null,
    /// `BOOLEAN`.
    Bool(bool),
    /// Any integer, `DATE` (days since 1970), `TIME` (milliseconds of the day) or an interval (months or milliseconds).
    Int(i64),
    /// `DOUBLE`, or a `FLOAT` that was widened.
    Float(f64),
    /// `DECIMAL`, without its point.
    Decimal(i128),
    /// `STRING`.
    String(CompactString),
    /// `BYTES`.
    Bytes(Vec<u8>),
    /// `TIMESTAMP` or `TIMESTAMP_LTZ`.
    Timestamp(Timestamp),
    /// The elements of an `ARRAY` or the fields of a `ROW`.
    List(Vec<Value>),
    /// The entries of a `MAP`, or the elements of a `MULTISET` with their counts. Sorted by key: see [`Value::map`].
    Map(Vec<(Value, Value)>),
}

impl Value {
    /// A timestamp of whole milliseconds.
    #[inline]
    pub fn timestamp(millis: i64) -> Self {
        Self::Timestamp(Timestamp { millis, nanos: 0 })
    }

    /// A map, sorted so that equal maps have equal encodings. The last value of a key wins.
    pub fn map(mut entries: Vec<(Self, Self)>) -> Self {
        entries.reverse();
        entries.sort_by(|a, b| a.0.cmp(&b.0));
        entries.dedup_by(|a, b| a.0 == b.0);
        Self::Map(entries)
    }

    /// The value at `index`, or null beyond the end.
    #[inline]
    pub fn at(values: &[Self], index: usize) -> &Self {
        values.get(index).unwrap_or(&Self::Null)
    }

    /// Replaces the value. Faster than an assignment if it is null, because no destructor is called.
    #[inline(always)]
    pub fn fill(&mut self, value: Self) {
        // A value that unwinding would have to drop cannot stay in registers.
        let value = ManuallyDrop::new(value);
        if !self.is_null() {
            *self = Self::Null;
        }
        mem::forget(mem::replace(self, ManuallyDrop::into_inner(value)));
    }

    /// As [`Vec::clear`], but calls no destructor for the values that own no memory, which most are.
    pub fn clear_all(values: &mut Vec<Self>) {
        for value in values
            .iter_mut()
            .filter(|value| matches!(value, Self::String(_) | Self::Bytes(_) | Self::List(_) | Self::Map(_)))
        {
            match value {
                Self::String(text) if !text.is_heap_allocated() => continue,
                Self::List(fields) => Self::clear_all(fields),
                _ => {}
            }
            *value = Self::Null;
        }
        values.drain(..).for_each(mem::forget);
    }

    /// Whether it is null.
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The number, if it is an [`Int`](Self::Int).
    #[inline]
    pub fn as_int(&self) -> Option<i64> {
        if let Self::Int(value) = self { Some(*value) } else { None }
    }

    /// The text, if it is a [`String`](Self::String).
    #[inline]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The milliseconds since 1970, if it is a [`Timestamp`](Self::Timestamp).
    #[inline]
    pub fn as_millis(&self) -> Option<i64> {
        if let Self::Timestamp(time) = self { Some(time.millis) } else { None }
    }

    /// The first byte of its stored encodings.
    #[inline]
    pub(crate) fn tag(&self) -> u8 {
        match self {
            Self::Null => tag::NULL,
            Self::Bool(_) => tag::BOOL,
            Self::Int(_) => tag::INT,
            Self::Float(_) => tag::FLOAT,
            Self::Decimal(_) => tag::DECIMAL,
            Self::String(_) => tag::STRING,
            Self::Bytes(_) => tag::BYTES,
            Self::Timestamp(_) => tag::TIMESTAMP,
            Self::List(_) => tag::LIST,
            Self::Map(_) => tag::MAP,
        }
    }
}

/// Stored in state: never renumber them.
pub(crate) mod tag {
    pub(crate) const NULL: u8 = 1;
    pub(crate) const BOOL: u8 = 2;
    pub(crate) const INT: u8 = 3;
    pub(crate) const FLOAT: u8 = 4;
    pub(crate) const DECIMAL: u8 = 5;
    pub(crate) const STRING: u8 = 6;
    pub(crate) const BYTES: u8 = 7;
    pub(crate) const TIMESTAMP: u8 = 8;
    pub(crate) const LIST: u8 = 9;
    pub(crate) const MAP: u8 = 10;
}

/// One representation for both zeros, and one for all NaNs.
#[inline]
pub(crate) fn canonical(number: f64) -> f64 {
    if number.is_nan() { f64::from_bits(0x7ff8 << 48) } else { number + 0.0 }
}

impl Ord for Value {
    #[inline(always)]
    fn cmp(&self, other: &Self) -> Ordering {
        if let (Self::Int(a), Self::Int(b)) = (self, other) { a.cmp(b) } else { self.cmp_other_types(other) }
    }
}

impl Value {
    /// It is recursive and cannot be inlined, so integers do not come here.
    fn cmp_other_types(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Float(a), Self::Float(b)) => canonical(*a).total_cmp(&canonical(*b)),
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Decimal(a), Self::Decimal(b)) => a.cmp(b),
            (Self::String(a), Self::String(b)) => a.as_bytes().cmp(b.as_bytes()),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Timestamp(a), Self::Timestamp(b)) => a.cmp(b),
            (Self::List(a), Self::List(b)) => a.cmp(b),
            (Self::Map(a), Self::Map(b)) => a.cmp(b),
            _ => self.tag().cmp(&other.tag()),
        }
    }
}

impl PartialOrd for Value {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Value {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Value {}
