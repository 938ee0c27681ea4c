//! The values of one column of a row group, as they are read.

use parquet::basic::{ConvertedType, LogicalType, TimeUnit};
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::{AsBytes, DataType, Int96};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::statistics::Statistics;
use parquet::schema::types::ColumnDescriptor;

use super::page;
use super::source::Source;
use crate::value::{Logical, Time, Value, date, date_and_time, of_day};

/// Rows whose values are read at a time.
const ROWS: usize = 1024;

/// Entries of a column, one after the other. An entry without a value says how much of its path is there.
pub(super) trait Column: Send {
    /// How much of the next entry's path is there.
    fn definition(&mut self) -> Result<i16>;

    /// Which list the next entry goes on with; 0 is none.
    fn repetition(&mut self) -> Result<i16>;

    /// Takes the next entry.
    fn take(&mut self) -> Result<Value<'static>>;
}

struct Entries<T: DataType, F> {
    reader: ColumnReaderImpl<T>,
    make: F,
    /// The definition of an entry with a value.
    full: i16,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    values: Vec<T::T>,
    count: usize,
    /// Entries and values that were taken.
    taken: (usize, usize),
}

impl<T: DataType, F: Fn(&T::T) -> Value<'static> + Send> Entries<T, F> {
    /// Whether there is another entry.
    fn fill(&mut self) -> Result<bool> {
        if self.taken.0 == self.count {
            self.definitions.clear();
            self.repetitions.clear();
            self.values.clear();
            let (definitions, repetitions) = (Some(&mut self.definitions), Some(&mut self.repetitions));
            (_, _, self.count) = self.reader.read_records(ROWS, definitions, repetitions, &mut self.values)?;
            self.taken = (0, 0);
        }
        Ok(self.count > 0)
    }
}

impl<T: DataType, F: Fn(&T::T) -> Value<'static> + Send> Column for Entries<T, F>
where
    ColumnReaderImpl<T>: Send,
{
    fn definition(&mut self) -> Result<i16> {
        if !self.fill()? {
            return Err(ParquetError::EOF("a column has fewer rows than the Parquet file declares".to_owned()));
        }
        Ok(self.definitions.get(self.taken.0).copied().unwrap_or(self.full))
    }

    fn repetition(&mut self) -> Result<i16> {
        Ok(if self.fill()? { self.repetitions.get(self.taken.0).copied().unwrap_or(0) } else { 0 })
    }

    fn take(&mut self) -> Result<Value<'static>> {
        let has_value = self.definition()? == self.full;
        self.taken.0 += 1;
        if !has_value {
            return Ok(Value::Null);
        }
        self.taken.1 += 1;
        Ok(self.values.get(self.taken.1 - 1).map_or(Value::Null, &self.make))
    }
}

/// Opens a column of a row group.
pub(super) fn open(source: &Source, column: &ColumnChunkMetaData, rows: usize) -> Result<Box<dyn Column>> {
    let of = column.column_descr_ptr();
    let (whole, bytes, scale) = (whole(&of), bytes(&of), of.type_scale());
    Ok(match get_column_reader(of.clone(), page::open(source, column, rows)?) {
        ColumnReader::BoolColumnReader(reader) => entries(reader, &of, |flag| Value::Flag(*flag)),
        ColumnReader::Int32ColumnReader(reader) => entries(reader, &of, move |number| whole((*number).into())),
        ColumnReader::Int64ColumnReader(reader) => entries(reader, &of, move |number| whole(*number)),
        ColumnReader::Int96ColumnReader(reader) => entries(reader, &of, |time| Value::Logical(Box::new(*time))),
        ColumnReader::FloatColumnReader(reader) => entries(reader, &of, |number| Value::Float((*number).into())),
        ColumnReader::DoubleColumnReader(reader) => entries(reader, &of, |number| Value::Float(*number)),
        ColumnReader::ByteArrayColumnReader(reader) => {
            entries(reader, &of, move |value| bytes(value.as_bytes(), scale))
        }
        ColumnReader::FixedLenByteArrayColumnReader(reader) => {
            entries(reader, &of, move |value| bytes(value.as_bytes(), scale))
        }
    })
}

/// A lower and an upper bound of a column's values in a row group, if its statistics can be trusted. Those of floats omit NaN, and
/// writers have sorted the deprecated fields and binary decimals in the wrong order.
pub(super) fn bounds(column: &ColumnChunkMetaData) -> Option<(Value<'static>, Value<'static>)> {
    let of = column.column_descr();
    let (whole, bytes) = (whole(of), bytes(of));
    Some(match column.statistics().filter(|statistics| !statistics.is_min_max_deprecated())? {
        Statistics::Int32(range) => (whole((*range.min_opt()?).into()), whole((*range.max_opt()?).into())),
        Statistics::Int64(range) => (whole(*range.min_opt()?), whole(*range.max_opt()?)),
        Statistics::ByteArray(range) if of.converted_type() == ConvertedType::UTF8 => {
            (bytes(range.min_bytes_opt()?, 0), bytes(range.max_bytes_opt()?, 0))
        }
        _ => return None,
    })
}

fn entries<T: DataType>(
    reader: ColumnReaderImpl<T>,
    of: &ColumnDescriptor,
    make: impl Fn(&T::T) -> Value<'static> + Send + 'static,
) -> Box<dyn Column>
where
    ColumnReaderImpl<T>: Send,
{
    let (definitions, repetitions, values) = (Vec::new(), Vec::new(), Vec::new());
    let full = of.max_def_level();
    Box::new(Entries { reader, make, full, definitions, repetitions, values, count: 0, taken: (0, 0) })
}

/// What the whole numbers of a column stand for.
fn whole(of: &ColumnDescriptor) -> Box<dyn Fn(i64) -> Value<'static> + Send> {
    use TimeUnit::{MICROS, MILLIS, NANOS};
    let scale = of.type_scale();
    let text: fn(i64) -> String = match (of.logical_type_ref(), of.converted_type()) {
        (Some(LogicalType::Time(time)), _) => match time.unit {
            MILLIS => |time| of_day(time, 3),
            MICROS => |time| of_day(time, 6),
            NANOS => |time| of_day(time, 9),
        },
        (Some(LogicalType::Timestamp(time)), _) => match (time.unit, time.is_adjusted_to_u_t_c) {
            (MILLIS, true) => |time| date_and_time(time, 3) + "Z",
            (MICROS, true) => |time| date_and_time(time, 6) + "Z",
            (NANOS, true) => |time| date_and_time(time, 9) + "Z",
            (MILLIS, false) => |time| date_and_time(time, 3),
            (MICROS, false) => |time| date_and_time(time, 6),
            (NANOS, false) => |time| date_and_time(time, 9),
        },
        (_, ConvertedType::DATE) => date,
        (_, ConvertedType::TIME_MILLIS) => |time| of_day(time, 3),
        (_, ConvertedType::TIME_MICROS) => |time| of_day(time, 6),
        (_, ConvertedType::TIMESTAMP_MILLIS) => |time| date_and_time(time, 3) + "Z",
        (_, ConvertedType::TIMESTAMP_MICROS) => |time| date_and_time(time, 6) + "Z",
        (_, ConvertedType::DECIMAL) => return Box::new(move |digits| amount(digits.into(), scale)),
        (_, ConvertedType::UINT_32) => return Box::new(|number| Value::Integer((number as u32).into())),
        (_, ConvertedType::UINT_64) => return Box::new(|number| Value::Number(number.cast_unsigned().to_string())),
        _ => return Box::new(Value::Integer),
    };
    Box::new(move |number| Value::Logical(Box::new(Time { number, text })))
}

/// What the bytes of a column stand for.
fn bytes(of: &ColumnDescriptor) -> fn(&[u8], i32) -> Value<'static> {
    match (of.logical_type_ref(), of.converted_type()) {
        (Some(LogicalType::Uuid), _) => |bytes, _| Value::Logical(Box::new(Uuid(bytes.to_vec()))),
        (Some(LogicalType::Float16), _) => |bytes, _| half(bytes).map_or(Value::Null, Value::Float),
        (_, ConvertedType::DECIMAL) => |bytes, scale| match digits(bytes) {
            Some(digits) => amount(digits, scale),
            None => Value::Bytes(bytes.to_vec()),
        },
        (Some(LogicalType::String), _) | (_, ConvertedType::UTF8 | ConvertedType::ENUM | ConvertedType::JSON) => {
            |bytes, _| {
                String::from_utf8(bytes.to_vec()).map_or_else(|error| Value::Bytes(error.into_bytes()), Value::Text)
            }
        }
        _ => |bytes, _| Value::Bytes(bytes.to_vec()),
    }
}

/// A number with the highest byte first, unless it needs more than 128 bits.
fn digits(bytes: &[u8]) -> Option<i128> {
    let (sign, size) = (if bytes.first()? & 0x80 == 0 { 0 } else { 0xff }, size_of::<i128>());
    let (above, bytes) = bytes.split_at(bytes.len().saturating_sub(size));
    let mut all = [sign; size_of::<i128>()];
    all.get_mut(size - bytes.len()..)?.copy_from_slice(bytes);
    let number = i128::from_be_bytes(all);
    above.iter().all(|byte| *byte == sign).then_some(number).filter(|number| (*number < 0) == (sign != 0))
}

fn amount(digits: i128, scale: i32) -> Value<'static> {
    let (sign, scale) = (if digits < 0 { "-" } else { "" }, usize::try_from(scale).unwrap_or_default());
    let digits = format!("{:0>width$}", digits.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let point = if fraction.is_empty() { "" } else { "." };
    Value::Logical(Box::new(Amount(format!("{sign}{whole}{point}{fraction}"))))
}

/// A number of 16 bits with a fraction.
fn half(bytes: &[u8]) -> Option<f64> {
    let bits = u16::from_le_bytes(bytes.try_into().ok()?);
    let (exponent, fraction) = (i32::from(bits >> 10 & 0x1f), f64::from(bits & 0x3ff) / 1024.0);
    let size = match exponent {
        0 => fraction * 2_f64.powi(-14),
        0x1f if fraction == 0.0 => f64::INFINITY,
        0x1f => f64::NAN,
        exponent => (1.0 + fraction) * 2_f64.powi(exponent - 15),
    };
    Some(if bits >> 15 == 0 { size } else { -size })
}

impl Logical for Int96 {
    fn plain(&self) -> Value<'static> {
        Value::Integer(self.to_micros())
    }

    fn text(&self) -> String {
        date_and_time(self.to_micros(), 6) + "Z"
    }

    fn exact_text(&self) -> String {
        // Nanoseconds since 1970 wrap around after 2262, but the difference is still right.
        let nanos = self.to_nanos().wrapping_sub(self.to_seconds().wrapping_mul(1_000_000_000));
        let seconds = self.to_seconds().wrapping_add(nanos.div_euclid(1_000_000_000));
        format!("{}.{:09}Z", date_and_time(seconds, 0), nanos.rem_euclid(1_000_000_000))
    }
}

/// A decimal number with all its digits.
struct Amount(String);

impl Logical for Amount {
    fn plain(&self) -> Value<'static> {
        Value::Text(self.0.clone())
    }

    fn text(&self) -> String {
        self.0.clone()
    }
}

struct Uuid(Vec<u8>);

impl Logical for Uuid {
    fn plain(&self) -> Value<'static> {
        Value::Bytes(self.0.clone())
    }

    fn text(&self) -> String {
        let mut text = perennial_types::hex(&self.0);
        for offset in [20, 16, 12, 8].into_iter().filter(|offset| *offset < 2 * self.0.len()) {
            text.insert(offset, '-');
        }
        text
    }
}
