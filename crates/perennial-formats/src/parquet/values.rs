//! The values of one column of a row group, before they are written.

use bytes::{Bytes, BytesMut};
use parquet::basic::{ConvertedType, LogicalType, TimeUnit, Type};
use parquet::column::writer::{ColumnWriter, ColumnWriterImpl};
use parquet::data_type::{AsBytes, ByteArray, DataType, FixedLenByteArray};
use parquet::errors::ParquetError;
use parquet::schema::types::ColumnDescPtr;

use crate::Precision;
use crate::value::Scalar;

/// Memory that a column takes at a time for its texts and bytes.
const MEMORY_BYTES: usize = 16 << 10;

enum Values {
    Bool(Vec<bool>),
    Int32(Vec<i32>),
    Int64(Vec<i64>),
    Float(Vec<f32>),
    Double(Vec<f64>),
    Bytes(Vec<ByteArray>),
    Fixed(Vec<FixedLenByteArray>),
}

pub(super) struct Column {
    of: ColumnDescPtr,
    values: Values,
    /// Memory that texts and bytes share, which saves an allocation for each.
    memory: BytesMut,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    /// Replaces null for a record that lacks the field.
    pub(super) default: Option<Vec<u8>>,
}

impl Column {
    pub(super) fn new(of: ColumnDescPtr) -> Self {
        let values = match of.physical_type() {
            Type::BOOLEAN => Values::Bool(Vec::new()),
            Type::INT32 => Values::Int32(Vec::new()),
            Type::INT64 => Values::Int64(Vec::new()),
            Type::FLOAT => Values::Float(Vec::new()),
            Type::DOUBLE => Values::Double(Vec::new()),
            Type::BYTE_ARRAY => Values::Bytes(Vec::new()),
            // Times of 96 bits are of old programs, and no schema has them that is written today.
            Type::FIXED_LEN_BYTE_ARRAY | Type::INT96 => Values::Fixed(Vec::new()),
        };
        Self { of, values, memory: BytesMut::new(), definitions: Vec::new(), repetitions: Vec::new(), default: None }
    }

    /// Adds that there is no value, and how much of its path is there.
    #[inline]
    pub(super) fn push_null(&mut self, definition: i16, repetition: i16) {
        self.definitions.push(definition);
        self.repetitions.push(repetition);
    }

    /// Whether the column stores the value without rounding it.
    #[inline]
    pub(super) fn keeps(&self, value: Scalar<'_>) -> bool {
        value.is_kept_by(match (&self.values, self.of.logical_type_ref()) {
            (Values::Float(_), _) => Precision::Float,
            (Values::Double(_), _) => Precision::Double,
            (_, Some(LogicalType::Timestamp(of))) => Precision::Timestamp(fraction_digits(of.unit) as usize),
            (_, Some(LogicalType::Time(of))) => Precision::Time(fraction_digits(of.unit) as usize),
            _ => return true,
        })
    }

    /// Adds a value. `None` if it is none of this column.
    #[inline]
    pub(super) fn push(&mut self, value: Scalar<'_>, repetition: i16) -> Option<()> {
        let of = &self.of;
        match &mut self.values {
            Values::Bool(values) => values.push(value.flag()?),
            // Numbers without a sign are stored in the bits of those with one.
            Values::Int32(values) => values.push(whole(value, of).filter(|number| fits(*number, of))? as i32),
            Values::Int64(values) => values.push(whole(value, of).filter(|number| fits(*number, of))? as i64),
            Values::Float(values) => values.push(value.float()?),
            Values::Double(values) => values.push(value.double()?),
            Values::Bytes(values) => values.push(bytes(value, of, &mut self.memory)?.into()),
            Values::Fixed(values) => values.push(ByteArray::from(bytes(value, of, &mut self.memory)?).into()),
        }
        self.push_null(of.max_def_level(), repetition);
        Some(())
    }

    /// The first value that is not null, in the encoding of Parquet's statistics.
    pub(super) fn first(&self) -> Option<&[u8]> {
        match &self.values {
            Values::Bool(values) => values.first().map(AsBytes::as_bytes),
            Values::Int32(values) => values.first().map(AsBytes::as_bytes),
            Values::Int64(values) => values.first().map(AsBytes::as_bytes),
            Values::Float(values) => values.first().map(AsBytes::as_bytes),
            Values::Double(values) => values.first().map(AsBytes::as_bytes),
            Values::Bytes(values) => values.first().map(AsBytes::as_bytes),
            Values::Fixed(values) => values.first().map(AsBytes::as_bytes),
        }
    }

    pub(super) fn clear(&mut self) {
        self.definitions.clear();
        self.repetitions.clear();
        match &mut self.values {
            Values::Bool(values) => values.clear(),
            Values::Int32(values) => values.clear(),
            Values::Int64(values) => values.clear(),
            Values::Float(values) => values.clear(),
            Values::Double(values) => values.clear(),
            Values::Bytes(values) => values.clear(),
            Values::Fixed(values) => values.clear(),
        }
    }

    /// Takes the values of another buffer of the same column. Returns how many bytes of memory they use.
    pub(super) fn append(&mut self, from: &mut Self) -> usize {
        let levels =
            append(&mut self.definitions, &mut from.definitions) + append(&mut self.repetitions, &mut from.repetitions);
        let values = match (&mut self.values, &mut from.values) {
            (Values::Bool(to), Values::Bool(from)) => append(to, from),
            (Values::Int32(to), Values::Int32(from)) => append(to, from),
            (Values::Int64(to), Values::Int64(from)) => append(to, from),
            (Values::Float(to), Values::Float(from)) => append(to, from),
            (Values::Double(to), Values::Double(from)) => append(to, from),
            (Values::Bytes(to), Values::Bytes(from)) => {
                from.iter().map(ByteArray::len).sum::<usize>() + append(to, from)
            }
            (Values::Fixed(to), Values::Fixed(from)) => {
                from.iter().map(|value| value.len()).sum::<usize>() + append(to, from)
            }
            _ => unreachable!("the buffers of a column have the same type"),
        };
        levels + values
    }

    /// Writes all, and is empty then.
    pub(super) fn write(&mut self, to: &mut ColumnWriter<'_>) -> Result<(), ParquetError> {
        let levels = (&self.definitions[..], &self.repetitions[..]);
        match (to, &mut self.values) {
            (ColumnWriter::BoolColumnWriter(to), Values::Bool(values)) => write(to, values, levels),
            (ColumnWriter::Int32ColumnWriter(to), Values::Int32(values)) => write(to, values, levels),
            (ColumnWriter::Int64ColumnWriter(to), Values::Int64(values)) => write(to, values, levels),
            (ColumnWriter::FloatColumnWriter(to), Values::Float(values)) => write(to, values, levels),
            (ColumnWriter::DoubleColumnWriter(to), Values::Double(values)) => write(to, values, levels),
            (ColumnWriter::ByteArrayColumnWriter(to), Values::Bytes(values)) => write(to, values, levels),
            (ColumnWriter::FixedLenByteArrayColumnWriter(to), Values::Fixed(values)) => write(to, values, levels),
            _ => Err(ParquetError::General(format!("the Parquet column `{}` has an unexpected type", self.of.name()))),
        }
    }
}

#[inline]
fn append<T>(to: &mut Vec<T>, from: &mut Vec<T>) -> usize {
    let bytes = size_of_val(from.as_slice());
    to.append(from);
    bytes
}

fn write<T: DataType>(
    to: &mut ColumnWriterImpl<'_, T>,
    values: &[T::T],
    (definitions, repetitions): (&[i16], &[i16]),
) -> Result<(), ParquetError> {
    to.write_batch(values, Some(definitions), Some(repetitions)).map(drop)
}

/// Whether other programs read this number of the column, and no other.
#[inline]
fn fits(number: i128, column: &ColumnDescPtr) -> bool {
    match (column.converted_type(), column.physical_type()) {
        (ConvertedType::INT_8, _) => i8::try_from(number).is_ok(),
        (ConvertedType::INT_16, _) => i16::try_from(number).is_ok(),
        (ConvertedType::UINT_8, _) => u8::try_from(number).is_ok(),
        (ConvertedType::UINT_16, _) => u16::try_from(number).is_ok(),
        (ConvertedType::UINT_32, _) => u32::try_from(number).is_ok(),
        (ConvertedType::UINT_64, _) => u64::try_from(number).is_ok(),
        (_, Type::INT32) => i32::try_from(number).is_ok(),
        _ => i64::try_from(number).is_ok(),
    }
}

/// The whole number that a column has for a value: of a day those since 1970, of a decimal all its digits.
#[inline]
fn whole(value: Scalar<'_>, column: &ColumnDescPtr) -> Option<i128> {
    match (value, column.logical_type_ref(), column.converted_type()) {
        (value, _, ConvertedType::DECIMAL) => digits(value, column),
        (Scalar::Whole(number), ..) => Some(number),
        (_, _, ConvertedType::DATE) => value.date(),
        (_, Some(LogicalType::Timestamp(of)), _) => value.timestamp(fraction_digits(of.unit)),
        (_, Some(LogicalType::Time(of)), _) => value.time_of_day(fraction_digits(of.unit)),
        (_, _, ConvertedType::TIMESTAMP_MILLIS) => value.integer().or_else(|| value.timestamp(3)),
        (_, _, ConvertedType::TIMESTAMP_MICROS) => value.integer().or_else(|| value.timestamp(6)),
        (_, _, ConvertedType::TIME_MILLIS) => value.integer().or_else(|| value.time_of_day(3)),
        (_, _, ConvertedType::TIME_MICROS) => value.integer().or_else(|| value.time_of_day(6)),
        _ => value.integer(),
    }
}

fn fraction_digits(unit: TimeUnit) -> u32 {
    match unit {
        TimeUnit::MILLIS => 3,
        TimeUnit::MICROS => 6,
        TimeUnit::NANOS => 9,
    }
}

/// All digits of a number, unless it has more before or behind its point than the column.
fn digits(value: Scalar<'_>, column: &ColumnDescPtr) -> Option<i128> {
    // Padded with zeros, an empty text would be a number.
    let text = value.text().filter(|_| value.double().is_some())?;
    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let scale = usize::try_from(column.type_scale()).ok()?;
    let fraction = if fraction.len() > scale { fraction.trim_end_matches('0') } else { fraction };
    let digits: i128 = format!("{whole}{fraction:0<scale$}").parse().ok()?;
    let count = digits.unsigned_abs().checked_ilog10().map_or(0, |log| log + 1);
    (fraction.len() <= scale && count <= column.type_precision().unsigned_abs()).then_some(digits)
}

/// Text, bytes, or a decimal with the highest byte first.
fn bytes(value: Scalar<'_>, column: &ColumnDescPtr, memory: &mut BytesMut) -> Option<Bytes> {
    let length = usize::try_from(column.type_length()).ok().filter(|length| *length > 0);
    let mut keep = |bytes: &[u8]| {
        if memory.capacity() < bytes.len() {
            *memory = BytesMut::with_capacity(MEMORY_BYTES.max(bytes.len()));
        }
        memory.extend_from_slice(bytes);
        length.is_none_or(|length| length == bytes.len()).then_some(memory.split().freeze())
    };
    match value {
        _ if column.converted_type() == ConvertedType::DECIMAL => {
            let digits = digits(value, column)?;
            let (all, length) = (digits.to_be_bytes(), length.unwrap_or(size_of::<i128>()));
            let mut bytes = vec![if digits < 0 { 0xff } else { 0 }; length.saturating_sub(all.len())];
            bytes.extend_from_slice(all.get(all.len().saturating_sub(length)..)?);
            keep(&bytes)
        }
        Scalar::Text(text) if matches!(column.logical_type_ref(), Some(LogicalType::Uuid)) => {
            let digits = Some(text.replace('-', "")).filter(|digits| digits.len() == 32)?;
            keep(&u128::from_str_radix(&digits, 16).ok()?.to_be_bytes())
        }
        Scalar::Text(text) => keep(text.as_bytes()),
        Scalar::Bytes(bytes) => keep(bytes),
        _ if column.converted_type() == ConvertedType::UTF8 => keep(value.text()?.as_bytes()),
        _ => None,
    }
}
