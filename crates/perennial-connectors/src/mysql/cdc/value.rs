//! Turns a value of the log into the text that the snapshot has for it.

use std::fmt::Write;
use std::{io, iter, mem};

use mysql_async::Value;
use mysql_async::binlog::value::BinlogValue;
use mysql_async::consts::ColumnType::{self, *};
use mysql_common::io::ParseBuf;
use perennial_types::{civil, hex};

use super::json;
use crate::mysql::column::Kind;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Charset {
    Binary,
    Utf8,
    Latin1,
}

impl Charset {
    /// None for those whose conversion tables might differ from the server's.
    pub(super) fn of(collation: &str) -> Option<Self> {
        match collation.split('_').next()? {
            "binary" => Some(Self::Binary),
            "utf8mb4" | "utf8mb3" | "utf8" | "ascii" => Some(Self::Utf8),
            "latin1" => Some(Self::Latin1),
            _ => None,
        }
    }
}

/// How the log encodes the values of a column.
pub(super) struct Encoding {
    pub(super) ty: ColumnType,
    pub(super) metadata: [u8; 2],
    pub(super) is_unsigned: bool,
    pub(super) charset: Option<Charset>,
    /// Of an `ENUM` or `SET`.
    pub(super) labels: Vec<Vec<u8>>,
}

impl Encoding {
    pub(super) fn has_labels(&self) -> bool {
        matches!(self.ty, MYSQL_TYPE_ENUM | MYSQL_TYPE_SET)
    }

    /// The `kind` and `scale` of the column. None if it cannot be read.
    pub(super) fn column_type(&self) -> Option<(Kind, u8)> {
        let [first, second] = self.metadata;
        Some(match self.ty {
            MYSQL_TYPE_NEWDECIMAL => (Kind::Decimal, second),
            MYSQL_TYPE_FLOAT => (Kind::Float, 0),
            MYSQL_TYPE_DOUBLE => (Kind::Double, 0),
            ty if ty.is_numeric_type() || ty == MYSQL_TYPE_BIT => (Kind::Integer, 0),
            MYSQL_TYPE_NEWDATE => (Kind::Date, 0),
            MYSQL_TYPE_DATETIME2 => (Kind::DateTime, first),
            MYSQL_TYPE_TIMESTAMP2 => (Kind::Timestamp, first),
            MYSQL_TYPE_TIME2 => (Kind::Time, first),
            MYSQL_TYPE_JSON => (Kind::Json, 0),
            MYSQL_TYPE_GEOMETRY | MYSQL_TYPE_VECTOR => (Kind::Binary, 0),
            ty if self.charset? == Charset::Binary => (Kind::Binary, if ty == MYSQL_TYPE_STRING { second } else { 0 }),
            MYSQL_TYPE_ENUM | MYSQL_TYPE_SET => (Kind::Enum, 0),
            _ => (Kind::Text, 0),
        })
    }

    /// Consumes a value and appends its text. Common types bypass the library, which allocates for each value.
    pub(super) fn read_text<'a>(&'a self, input: &mut ParseBuf<'a>, out: &mut String) -> io::Result<()> {
        match self.ty {
            MYSQL_TYPE_NEWDECIMAL => self.read_decimal(input, out),
            MYSQL_TYPE_VARCHAR => {
                // The length has a second byte if the column's maximum has one.
                let length = take(input, if self.metadata[1] == 0 { 1 } else { 2 })?;
                let length = length.iter().rfold(0_usize, |number, byte| number << 8 | usize::from(*byte));
                take(input, length).map(|bytes| self.write_bytes(bytes, out))
            }
            _ => self.write(self.read(input)?, out),
        }
    }

    /// Digits are stored in groups of nine, counted from the point. The first bit is set, and a negative number has all bits inverted.
    fn read_decimal(&self, input: &mut ParseBuf<'_>, out: &mut String) -> io::Result<()> {
        const GROUP: usize = 9;
        let [precision, scale] = self.metadata.map(usize::from);
        let is_negative = input.0.first().is_some_and(|byte| *byte < 0x80);
        let (mask, mut first_bit) = (if is_negative { u8::MAX } else { 0 }, 0x80_u8);
        let mut group = |digits: usize| -> io::Result<u32> {
            let bytes = take(input, digits.div_ceil(2).min(4))?.iter();
            Ok(bytes.fold(0_u32, |number, byte| number << 8 | u32::from(*byte ^ mask ^ mem::take(&mut first_bit))))
        };
        out.extend(is_negative.then_some('-'));
        let (start, whole) = (out.len(), precision.saturating_sub(scale));
        for digits in iter::once(whole % GROUP).chain(iter::repeat_n(GROUP, whole / GROUP)) {
            match group(digits)? {
                number if out.len() > start => write_digits("", number, digits, out),
                0 => {}
                number => write_digits("", number, 1, out),
            }
        }
        out.extend((out.len() == start).then_some('0'));
        out.extend((scale > 0).then_some('.'));
        for written in (0..scale).step_by(GROUP) {
            let digits = GROUP.min(scale - written);
            write_digits("", group(digits)?, digits, out);
        }
        Ok(())
    }

    pub(super) fn read<'a>(&'a self, input: &mut ParseBuf<'a>) -> io::Result<BinlogValue<'a>> {
        let value = match self.ty {
            // The library overflows on negative times with one or two fractional digits.
            MYSQL_TYPE_TIME2 => {
                let bits = self.fraction_bytes() * 8;
                let stored = big_endian(take(input, 3 + self.fraction_bytes() as usize)?);
                let time = stored.abs_diff(1 << (23 + bits));
                let (clock, micros) = (time >> bits, self.micros(time % (1 << bits)));
                let (hours, is_negative) = (clock as u32 >> 12, stored >> (23 + bits) == 0);
                Value::Time(
                    is_negative,
                    hours / 24,
                    (hours % 24) as u8,
                    (clock >> 6) as u8 % 64,
                    clock as u8 % 64,
                    micros,
                )
            }
            // The library gives the seconds since 1970 as text.
            MYSQL_TYPE_TIMESTAMP2 => {
                let seconds = big_endian(take(input, 4)?);
                let micros = self.micros(big_endian(take(input, self.fraction_bytes() as usize)?));
                let (year, month, day) = if seconds == 0 { (0, 0, 0) } else { civil(seconds as i64 / 86_400) };
                let [hour, minute, second] = [seconds / 3600 % 24, seconds / 60 % 60, seconds % 60].map(|it| it as u8);
                Value::Date(year as u16, month as u8, day as u8, hour, minute, second, micros)
            }
            _ => return input.parse((self.ty, self.metadata.as_slice(), self.is_unsigned, false)),
        };
        Ok(BinlogValue::Value(value))
    }

    fn fraction_bytes(&self) -> u32 {
        u32::from(self.metadata[0].min(6)).div_ceil(2)
    }

    fn micros(&self, fraction: u64) -> u32 {
        fraction as u32 * 100_u32.pow(3 - self.fraction_bytes())
    }

    fn write(&self, value: BinlogValue<'_>, out: &mut String) -> io::Result<()> {
        match value {
            BinlogValue::Value(value) => self.write_scalar(value, out),
            BinlogValue::Jsonb(document) => json::write_logged(document.parse()?, out),
            BinlogValue::JsonDiff(_) => {
                return Err(io::Error::other("it has a partial update of a JSON column, which is not supported"));
            }
        }
        Ok(())
    }

    fn write_scalar(&self, value: Value, out: &mut String) {
        match (value, self.ty) {
            (Value::NULL, _) => {}
            // The number 0 is the empty text that a lenient server stores for an invalid label.
            (Value::Int(number), MYSQL_TYPE_ENUM) => {
                self.write_bytes(self.labels.get((number as usize).wrapping_sub(1)).map_or(&[], Vec::as_slice), out);
            }
            (Value::Bytes(bits), MYSQL_TYPE_SET) => {
                let start = out.len();
                for (_, label) in self.labels.iter().enumerate().filter(|(index, _)| has_bit(&bits, *index)) {
                    out.extend((out.len() > start).then_some(','));
                    self.write_bytes(label, out);
                }
            }
            // The library does not extend the sign.
            (Value::Int(number), MYSQL_TYPE_INT24) if !self.is_unsigned => _ = write!(out, "{}", number << 40 >> 40),
            (Value::Int(number), _) => out.push_str(itoa::Buffer::new().format(number)),
            (Value::UInt(number), _) => out.push_str(itoa::Buffer::new().format(number)),
            // As in the snapshot's query, the addition drops the sign of a zero.
            (Value::Float(number), _) => _ = write!(out, "{:?}", number + 0.0),
            (Value::Double(number), _) => _ = write!(out, "{:?}", number + 0.0),
            (Value::Bytes(bits), MYSQL_TYPE_BIT) => _ = write!(out, "{}", big_endian(&bits)),
            (Value::Bytes(year), MYSQL_TYPE_YEAR) if year == b"1900" => out.push('0'),
            (Value::Bytes(digits), MYSQL_TYPE_YEAR) => out.push_str(&String::from_utf8_lossy(&digits)),
            // The log omits the padding of `BINARY`.
            (Value::Bytes(mut bytes), MYSQL_TYPE_STRING) if self.charset == Some(Charset::Binary) => {
                bytes.resize(self.metadata[1].into(), 0);
                self.write_bytes(&bytes, out);
            }
            (Value::Bytes(bytes), _) => self.write_bytes(&bytes, out),
            (Value::Date(year, month, day, hour, minute, second, micros), ty) => {
                write_digits("", year.into(), 4, out);
                write_digits("-", month.into(), 2, out);
                write_digits("-", day.into(), 2, out);
                if ty != MYSQL_TYPE_NEWDATE {
                    self.write_clock(" ", [hour.into(), minute.into(), second.into(), micros], out);
                    out.extend((ty == MYSQL_TYPE_TIMESTAMP2).then_some("+00"));
                }
            }
            (Value::Time(is_negative, days, hours, minute, second, micros), _) => {
                let sign = if is_negative { "-" } else { "" };
                self.write_clock(sign, [days * 24 + u32::from(hours), minute.into(), second.into(), micros], out);
            }
        }
    }

    fn write_clock(&self, prefix: &str, [hours, minute, second, micros]: [u32; 4], out: &mut String) {
        write_digits(prefix, hours, 2, out);
        write_digits(":", minute, 2, out);
        write_digits(":", second, 2, out);
        if let digits @ 1..=6 = self.metadata[0] {
            write_digits(".", micros / 10_u32.pow(6 - u32::from(digits)), digits.into(), out);
        }
    }

    fn write_bytes(&self, bytes: &[u8], out: &mut String) {
        match self.charset {
            Some(Charset::Utf8) => out.push_str(&encoding_rs::UTF_8.decode_without_bom_handling(bytes).0),
            Some(Charset::Latin1) => out.push_str(&encoding_rs::WINDOWS_1252.decode_without_bom_handling(bytes).0),
            Some(Charset::Binary) | None => {
                out.push_str("\\x");
                out.push_str(&hex(bytes));
            }
        }
    }
}

fn take<'a>(input: &mut ParseBuf<'a>, count: usize) -> io::Result<&'a [u8]> {
    input.0.split_off(..count).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

#[inline(always)]
fn write_digits(prefix: &str, number: u32, width: usize, out: &mut String) {
    out.push_str(prefix);
    // Most fields of dates and times.
    if let (Ok(number @ 0..100), 2) = (u8::try_from(number), width) {
        out.push(char::from(b'0' + number / 10));
        out.push(char::from(b'0' + number % 10));
        return;
    }
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format(number);
    out.extend((digits.len()..width).map(|_| '0'));
    out.push_str(digits);
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

pub(super) fn has_bit(bits: &[u8], index: usize) -> bool {
    bits.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
}
