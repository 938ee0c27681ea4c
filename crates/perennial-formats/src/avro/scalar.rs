//! Encodes single values, converted to the type that the schema has for them.

use apache_avro::schema::{DecimalSchema, FixedSchema, InnerDecimalSchema, Schema, SchemaKind, UuidSchema};
use apache_avro::{BigDecimal, Uuid};

use super::value::{RUST, ZEROS_MAX};
use crate::Precision;
use crate::value::Scalar;

/// Appends a zigzag varint.
#[inline]
pub(super) fn write_long(number: i64, out: &mut Vec<u8>) {
    let mut rest = (number << 1 ^ number >> 63).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Appends bytes after their length.
#[inline]
pub(super) fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

/// The type that a logical type is stored as. `fixed` counts as `bytes`.
pub(super) fn stored_as(schema: &Schema) -> SchemaKind {
    match schema {
        Schema::Date | Schema::TimeMillis => SchemaKind::Int,
        Schema::TimeMicros
        | Schema::TimestampMillis
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMillis
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => SchemaKind::Long,
        Schema::Uuid(UuidSchema::String) => SchemaKind::String,
        Schema::Fixed(_) | Schema::Decimal(_) | Schema::BigDecimal | Schema::Uuid(_) | Schema::Duration(_) => {
            SchemaKind::Bytes
        }
        other => other.into(),
    }
}

/// `None` for a type that rounds no value.
#[inline]
pub(super) fn precision(schema: &Schema) -> Option<Precision> {
    Some(match schema {
        Schema::Float => Precision::Float,
        Schema::Double => Precision::Double,
        Schema::TimeMillis => Precision::Time(3),
        Schema::TimeMicros => Precision::Time(6),
        Schema::TimestampMillis | Schema::LocalTimestampMillis => Precision::Timestamp(3),
        Schema::TimestampMicros | Schema::LocalTimestampMicros => Precision::Timestamp(6),
        _ => return None,
    })
}

/// Appends a value. `None` if it does not fit the schema.
pub(super) fn write(value: Scalar<'_>, schema: &Schema, out: &mut Vec<u8>) -> Option<()> {
    let int = |number: Option<i128>| i32::try_from(number?).ok().map(i64::from);
    let long = |number: Option<i128>| i64::try_from(number?).ok();
    match (schema, value) {
        (Schema::Boolean, _) => out.push(value.flag()?.into()),
        (Schema::Int, _) => write_long(int(value.integer())?, out),
        (Schema::Long, _) => write_long(long(value.integer())?, out),
        (Schema::Float, _) => out.extend_from_slice(&value.float()?.to_le_bytes()),
        (Schema::Double, _) => out.extend_from_slice(&value.double()?.to_le_bytes()),
        (Schema::String, _) => write_bytes(value.text()?.as_bytes(), out),
        (Schema::Bytes | Schema::BigDecimal, Scalar::Bytes(bytes)) => write_bytes(bytes, out),
        (Schema::Bytes | Schema::Uuid(UuidSchema::String), Scalar::Text(text)) => write_bytes(text.as_bytes(), out),
        (Schema::Fixed(fixed) | Schema::Duration(fixed), _) => write_fixed(value, fixed, out)?,
        (Schema::Enum(of), Scalar::Text(text)) => {
            write_long(of.symbols.iter().position(|symbol| symbol == text)? as i64, out);
        }
        (Schema::Decimal(of), _) => write_decimal(value, of, out)?,
        (Schema::BigDecimal, _) => {
            let (digits, scale) = decimal(value)?.into_bigint_and_exponent();
            let mut bytes = Vec::new();
            write_bytes(&digits.to_signed_bytes_be(), &mut bytes);
            write_long(scale, &mut bytes);
            write_bytes(&bytes, out);
        }
        (Schema::Uuid(UuidSchema::String), _) => write_bytes(uuid(value)?.to_string().as_bytes(), out),
        (Schema::Uuid(UuidSchema::Bytes), _) => write_bytes(uuid(value)?.as_bytes(), out),
        (Schema::Uuid(UuidSchema::Fixed(_)), _) => out.extend_from_slice(uuid(value)?.as_bytes()),
        (Schema::Date, _) => write_long(int(value.date())?, out),
        (Schema::TimeMillis, _) => write_long(int(value.time_of_day(3))?, out),
        (Schema::TimeMicros, _) => write_long(long(value.time_of_day(6))?, out),
        (Schema::TimestampMillis | Schema::LocalTimestampMillis, _) => write_long(long(value.timestamp(3))?, out),
        (Schema::TimestampMicros | Schema::LocalTimestampMicros, _) => write_long(long(value.timestamp(6))?, out),
        (Schema::TimestampNanos | Schema::LocalTimestampNanos, _) => write_long(long(value.timestamp(9))?, out),
        _ => return None,
    }
    Some(())
}

fn write_fixed(value: Scalar<'_>, fixed: &FixedSchema, out: &mut Vec<u8>) -> Option<()> {
    let mut append = |bytes: &[u8]| (bytes.len() == fixed.size).then(|| out.extend_from_slice(bytes));
    match (value, fixed.name.namespace(), fixed.name.name()) {
        (Scalar::Bytes(bytes), ..) => append(bytes),
        (_, Some(RUST), "u64") => append(&u64::try_from(value.integer()?).ok()?.to_le_bytes()),
        (_, Some(RUST), "i128") => append(&value.integer()?.to_le_bytes()),
        (_, Some(RUST), "u128") => append(&value.text()?.parse::<u128>().ok()?.to_le_bytes()),
        (Scalar::Text(text), ..) => append(text.as_bytes()),
        _ => None,
    }
}

/// A decimal is never rounded.
fn write_decimal(value: Scalar<'_>, schema: &DecimalSchema, out: &mut Vec<u8>) -> Option<()> {
    let bytes = if let Scalar::Bytes(unscaled) = value {
        unscaled.to_vec()
    } else {
        let number = decimal(value)?;
        let scaled = number.with_scale(schema.scale as i64);
        if scaled != number || scaled.digits() > schema.precision.get() as u64 {
            return None;
        }
        scaled.into_bigint_and_exponent().0.to_signed_bytes_be()
    };
    let sign = if bytes.first()? & 0x80 == 0 { 0 } else { 0xff };
    match &schema.inner {
        InnerDecimalSchema::Bytes => write_bytes(&bytes, out),
        InnerDecimalSchema::Fixed(fixed) => {
            out.extend(std::iter::repeat_n(sign, fixed.size.checked_sub(bytes.len())?).chain(bytes));
        }
    }
    Some(())
}

/// Length and exponent are bounded, because parsing and scaling take more than linear time.
fn decimal(value: Scalar<'_>) -> Option<BigDecimal> {
    let number: BigDecimal = value.text().filter(|text| text.len() as u64 <= 2 * ZEROS_MAX)?.parse().ok()?;
    (number.fractional_digit_count().unsigned_abs() <= ZEROS_MAX).then_some(number)
}

fn uuid(value: Scalar<'_>) -> Option<Uuid> {
    match value {
        Scalar::Text(text) => text.parse().ok(),
        Scalar::Bytes(bytes) => Uuid::from_slice(bytes).ok(),
        _ => None,
    }
}
