//! The format `raw`: a message or a line is the value of one column.

use perennial_sql_expr::{DataType, Value};
use perennial_sql_planner::SqlError;

use super::error::{Problem, RowError, utf8};
use super::{Format, FormatSpec, Kind, Transport};
use crate::options::OptionSpec;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "raw",
    description: "Each message or line is the value of the table's only column. Numbers and booleans are encoded in binary, \
         and are not supported in files.",
    options: &[CHARSET, ENDIANNESS],
    kind: Kind::Raw,
};

const CHARSET: OptionSpec = OptionSpec::new("charset", "UTF-8", "The encoding of a string: `UTF-8` or `ISO-8859-1`.");
const ENDIANNESS: OptionSpec =
    OptionSpec::new("endianness", "big-endian", "The byte order of a number: `big-endian` or `little-endian`.");

#[derive(Clone)]
pub(super) struct Raw {
    name: String,
    ty: DataType,
    /// Of a number or boolean.
    width_bytes: usize,
    is_latin1: bool,
    is_big_endian: bool,
    is_line: bool,
}

impl Raw {
    pub(super) fn new(format: &Format<'_>) -> Result<Self, SqlError> {
        let [(_, column)] = format.columns.as_slice() else {
            let message = format!("the format `raw` needs exactly one physical column, not {}", format.columns.len());
            return Err(SqlError::new(format.table.span, message).hint("define the other columns as computed columns"));
        };
        let width_bytes = match (&column.ty, format.transport) {
            (DataType::String | DataType::Bytes, _) => 0,
            (DataType::Boolean | DataType::TinyInt, Transport::Messages) => 1,
            (DataType::SmallInt, Transport::Messages) => 2,
            (DataType::Int | DataType::Float, Transport::Messages) => 4,
            (DataType::BigInt | DataType::Double, Transport::Messages) => 8,
            (ty, _) => {
                let feature = format!("the type {ty} in the format `raw` of this connector");
                return Err(SqlError::unsupported(column.span, feature).hint("declare a STRING and cast it"));
            }
        };
        let options = &format.options;
        let is_latin1 = options.choice(CHARSET.key, &[("UTF-8", false), ("ISO-8859-1", true)])?.unwrap_or(false);
        let is_big_endian =
            options.choice(ENDIANNESS.key, &[("big-endian", true), ("little-endian", false)])?.unwrap_or(true);
        let is_line = format.transport == Transport::Files;
        Ok(Self { name: column.name.clone(), ty: column.ty.clone(), width_bytes, is_latin1, is_big_endian, is_line })
    }

    pub(super) fn read(&self, message: &[u8]) -> Result<Value, RowError> {
        let bits = || {
            let append = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
            if self.is_big_endian { message.iter().fold(0, append) } else { message.iter().rfold(0, append) }
        };
        Ok(match &self.ty {
            DataType::Bytes => Value::Bytes(message.to_vec()),
            DataType::String if self.is_latin1 => Value::String(message.iter().copied().map(char::from).collect()),
            DataType::String => Value::String(utf8(message).map_err(|error| error.within(&self.name))?.into()),
            ty if message.len() != self.width_bytes => {
                let hint = format!("expected {} bytes, found {}", self.width_bytes, message.len());
                return Err(RowError::invalid(&String::from_utf8_lossy(message), ty).hint(hint).within(&self.name));
            }
            DataType::Boolean => Value::Bool(bits() != 0),
            DataType::Float => Value::Float(f32::from_bits(bits() as u32).into()),
            DataType::Double => Value::Float(f64::from_bits(bits())),
            ty => Value::Int(ty.wrap(bits().cast_signed())),
        })
    }

    pub(super) fn write(&self, value: &Value, out: &mut Vec<u8>) -> Result<(), RowError> {
        let start = out.len();
        match value {
            Value::Bytes(bytes) => out.extend_from_slice(bytes),
            Value::String(text) if self.is_latin1 => {
                let bytes: Result<Vec<u8>, _> = text.chars().map(u8::try_from).collect();
                out.extend(bytes.map_err(|_| RowError::invalid(text, "ISO-8859-1 string").within(&self.name))?);
            }
            Value::String(text) => out.extend_from_slice(text.as_bytes()),
            Value::Bool(flag) => out.push((*flag).into()),
            Value::Int(number) => self.write_bits(number.cast_unsigned(), out),
            Value::Float(number) if self.ty == DataType::Float => {
                self.write_bits((*number as f32).to_bits().into(), out)
            }
            Value::Float(number) => self.write_bits(number.to_bits(), out),
            _ => return Err(RowError::from(Problem::RawNull).within(&self.name)),
        }
        // A reader takes it for a part of the line break.
        if self.is_line && out.len() > start && out.ends_with(b"\r") {
            return Err(RowError::from(Problem::CarriageReturn).within(&self.name));
        }
        Ok(())
    }

    fn write_bits(&self, bits: u64, out: &mut Vec<u8>) {
        let bytes = bits.to_le_bytes().into_iter().take(self.width_bytes);
        if self.is_big_endian { out.extend(bytes.rev()) } else { out.extend(bytes) }
    }
}
