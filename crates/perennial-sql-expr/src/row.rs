//! Rows: the records of every SQL job.

use perennial_types::layout::{Shape, Types};
use perennial_types::{DecodeError, Record};

use crate::{Value, encoding};

/// What a row does to its table. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
// As for `Value`: rows are moved in whole words.
#[repr(u64)]
pub enum RowKind {
    /// `+I` adds the row.
    #[default]
    Insert = 0,
    /// `-U` removes the old version of an updated row.
    UpdateBefore = 1,
    /// `+U` adds the new version.
    UpdateAfter = 2,
    /// `-D` removes the row.
    Delete = 3,
}

impl RowKind {
    /// Whether it removes a row.
    #[inline]
    pub fn is_retraction(self) -> bool {
        matches!(self, Self::UpdateBefore | Self::Delete)
    }

    /// `+I`, `-U`, `+U` or `-D`.
    pub fn symbol(self) -> &'static str {
        match self {
            Self::Insert => "+I",
            Self::UpdateBefore => "-U",
            Self::UpdateAfter => "+U",
            Self::Delete => "-D",
        }
    }
}

impl Record for RowKind {
    const FIXED_BYTES: Option<usize> = Some(1);

    #[inline]
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(*self as u8);
    }

    #[inline]
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(Self::Insert),
            1 => Ok(Self::UpdateBefore),
            2 => Ok(Self::UpdateAfter),
            3 => Ok(Self::Delete),
            _ => Err(DecodeError::Invalid("row kind")),
        }
    }

    fn shape(types: &mut Types) -> Shape {
        u8::shape(types)
    }
}

/// One change of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    /// Whether it adds or removes.
    pub kind: RowKind,
    /// One for each column.
    pub values: Vec<Value>,
}

impl Row {
    /// A change of this kind.
    #[inline]
    pub fn new(kind: RowKind, values: Vec<Value>) -> Self {
        Self { kind, values }
    }

    /// An insertion.
    #[inline]
    pub fn insert(values: Vec<Value>) -> Self {
        Self::new(RowKind::Insert, values)
    }

    /// Decodes a row with capacity for `spare` more columns.
    #[inline]
    pub fn decode_with_spare(input: &mut &[u8], spare: usize) -> Result<Self, DecodeError> {
        let kind = RowKind::decode(input)?;
        let values = encoding::read_list(&mut encoding::read_framed(input)?, 0, spare).ok_or(encoding::INVALID)?;
        Ok(Self { kind, values })
    }

    /// The value of a column, or null beyond the end.
    #[inline]
    pub fn get(&self, column: usize) -> &Value {
        Value::at(&self.values, column)
    }
}

impl Record for Row {
    const FIXED_BYTES: Option<usize> = None;
    // Exchanges then copy short rows, which costs less than freeing another thread's memory.
    const OWNED_TEXTS: Option<usize> = Some(1);

    fn encode(&self, out: &mut Vec<u8>) {
        self.kind.encode(out);
        encoding::write_framed(out, |out| encoding::write_list::<false>(&self.values, out));
    }

    #[inline]
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Self::decode_with_spare(input, 0)
    }

    fn shape(types: &mut Types) -> Shape {
        <(u8, Vec<u8>)>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        self.values.heap_bytes()
    }
}

impl Record for Value {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        encoding::write_framed(out, |out| encoding::write::<false>(self, out));
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        encoding::read_value(&mut encoding::read_framed(input)?, 0).ok_or(encoding::INVALID)
    }

    fn shape(types: &mut Types) -> Shape {
        Vec::<u8>::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Self::String(text) if text.is_heap_allocated() => text.capacity(),
            Self::Bytes(bytes) => bytes.heap_bytes(),
            Self::List(values) => values.heap_bytes(),
            Self::Map(entries) => entries.heap_bytes(),
            _ => 0,
        }
    }
}
