//! Single values as the text formats spell them. Stricter than a cast: what does not fit its type is rejected, not cut or wrapped.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use perennial_formats::Precision;
use perennial_sql_expr::{DataType, Timestamp, Value, Zone, decimal, text};

use super::error::RowError;

/// The position of the space or `T` in a timestamp.
pub(super) const DATE_BYTES: usize = "2025-01-01".len();

/// How values are written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Style {
    /// `T` between date and time.
    pub(super) is_iso: bool,
    /// `100.00` rather than `1E+2`.
    pub(super) plain_decimals: bool,
}

#[inline]
pub(super) fn parse(input: &str, ty: &DataType) -> Result<Value, RowError> {
    if matches!(ty, DataType::String) {
        return Ok(Value::String(input.into()));
    }
    parse_trimmed(input.trim_ascii(), ty).ok_or_else(|| invalid(input, ty))
}

#[inline]
fn parse_trimmed(input: &str, ty: &DataType) -> Option<Value> {
    match ty {
        _ if is_integral(ty) => integer(input.parse().ok().or_else(|| whole_number(input))?, ty),
        DataType::Float => float(input, input.parse::<f32>().ok()?.into()),
        DataType::Double => float(input, input.parse().ok()?),
        DataType::Decimal(precision, scale) => decimal::parse(input, *precision, *scale).map(Value::Decimal),
        DataType::Bytes => BASE64_STANDARD.decode(input).ok().map(Value::Bytes),
        DataType::Timestamp(digits) => Some(Value::Timestamp(timestamp(input)?.truncate(*digits))),
        DataType::TimestampLtz(digits) => Some(Value::Timestamp(instant(input)?.truncate(*digits))),
        DataType::Time(_) if input.contains(':') => text::parse(input, ty, &Zone::default()),
        DataType::Date if is_date(input) => text::parse(input, ty, &Zone::default()),
        DataType::Boolean => text::parse(input, ty, &Zone::default()),
        _ => None,
    }
}

#[cold]
pub(super) fn invalid(input: &str, ty: &DataType) -> RowError {
    let error = RowError::invalid(input, ty);
    match ty {
        _ if ty.is_timestamp() && input.parse::<f64>().is_ok() => {
            error.hint("declare a numeric column, and convert it with TO_TIMESTAMP_LTZ")
        }
        DataType::Timestamp(_) if instant(input).is_some() => {
            error.hint("declare the column as TIMESTAMP_LTZ to read a time with an offset")
        }
        DataType::TimestampLtz(_) if timestamp(input).is_some() => {
            error.hint("declare the column as TIMESTAMP to read a time without an offset")
        }
        DataType::Timestamp(_) | DataType::TimestampLtz(_) | DataType::Date => {
            error.hint("for other patterns, declare a STRING and convert it with TO_DATE or TO_TIMESTAMP")
        }
        DataType::Time(4..) if text::parse(input, &DataType::Time(3), &Zone::default()).is_some() => {
            error.hint("a TIME holds only milliseconds: declare TIME(3) to drop further digits, or STRING to keep them")
        }
        DataType::Bytes => error.hint("expected Base64"),
        _ if ty.is_integer() && input.trim_ascii().parse::<f64>().is_ok_and(|number| number.fract().abs() > 0.0) => {
            error.hint("declare the column as DOUBLE or DECIMAL to read a number with a fraction")
        }
        _ if ty.is_numeric() && is_number_with_commas(input.trim_ascii()) => error.hint(format!(
            "declare a STRING column x, and convert it: CAST(REPLACE(x, ',', '') AS {ty}) reads 1,300.50, and \
             CAST(REPLACE(REPLACE(x, '.', ''), ',', '.') AS {ty}) reads 1.300,50"
        )),
        _ => error,
    }
}

fn is_number_with_commas(input: &str) -> bool {
    input.contains(',') && input.replace([',', '.'], "").parse::<i128>().is_ok()
}

/// Intervals are stored as their months or milliseconds.
#[inline]
pub(super) fn is_integral(ty: &DataType) -> bool {
    use DataType::{BigInt, Int, IntervalMillis, IntervalMonths, SmallInt, TinyInt};
    matches!(ty, TinyInt | SmallInt | Int | BigInt | IntervalMonths | IntervalMillis)
}

#[inline]
pub(super) fn integer(number: i64, ty: &DataType) -> Option<Value> {
    (ty.wrap(number) == number).then_some(Value::Int(number))
}

/// Such as `3.0` and `1e3`.
#[cold]
fn whole_number(input: &str) -> Option<i64> {
    decimal::parse(input, 38, 0).filter(|_| Precision::Digits(0).keeps(input))?.try_into().ok()
}

/// Rejects digits that overflow to infinity.
fn float(input: &str, number: f64) -> Option<Value> {
    (number.is_finite() || !input.bytes().any(|byte| byte.is_ascii_digit())).then_some(Value::Float(number))
}

/// A cast would also take a year alone, a year of two digits, or a time after the date.
fn is_date(input: &str) -> bool {
    input.find('-') == Some(4) && input.rfind('-') != Some(4) && !input.contains(' ')
}

/// A date and a time without an offset.
#[inline]
pub(super) fn timestamp(input: &str) -> Option<Timestamp> {
    match input.as_bytes().get(DATE_BYTES..)? {
        [b' ' | b'T', ..] if let Some(time) = text::parse_padded_timestamp(input.as_bytes()) => Some(time),
        [b' ', _, _, b':', _, _, b':', _, _, ..] => text::parse_timestamp(input),
        [b' ', _, _, b':', _, _] => text::parse_timestamp(&format!("{input}:00")),
        [b'T', ..] => timestamp(&[input.get(..DATE_BYTES)?, input.get(DATE_BYTES + 1..)?].join(" ")),
        _ => None,
    }
}

/// A timestamp that ends in `Z`, `+02`, `+0200` or `+02:00`.
fn instant(input: &str) -> Option<Timestamp> {
    if let Some(utc) = input.strip_suffix('Z') {
        return timestamp(utc);
    }
    let (local, offset) = input.split_at_checked(input.rfind(['+', '-'])?)?;
    let number = |tens: u8, ones: u8| Some(char::from(tens).to_digit(10)? * 10 + char::from(ones).to_digit(10)?);
    let (hours, minutes) = match *offset.as_bytes() {
        [_, a, b] => (number(a, b)?, 0),
        [_, a, b, c, d] | [_, a, b, b':', c, d] => (number(a, b)?, number(c, d)?),
        _ => return None,
    };
    let time = timestamp(local.trim_ascii_end()).filter(|_| hours <= 18 && minutes < 60)?;
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    Some(Timestamp { millis: time.millis - sign * i64::from(hours * 60 + minutes) * 60_000, ..time })
}

/// Whether JSON and CSV write the value without quotes.
#[inline]
pub(super) fn is_bare(value: &Value, ty: &DataType) -> bool {
    match value {
        Value::Bool(_) | Value::Decimal(_) => true,
        Value::Int(_) => is_integral(ty),
        Value::Float(number) => number.is_finite(),
        _ => false,
    }
}

/// Appends a value that is not null.
#[inline]
pub(super) fn write(value: &Value, ty: &DataType, style: Style, out: &mut String) {
    match (value, ty) {
        (Value::String(string), _) => out.push_str(string),
        (Value::Bool(flag), _) => out.push_str(if *flag { "true" } else { "false" }),
        (Value::Int(number), _) if is_integral(ty) => out.push_str(itoa::Buffer::new().format(*number)),
        (Value::Decimal(digits), DataType::Decimal(_, scale)) => write_decimal(*digits, *scale, style, out),
        (Value::Bytes(bytes), _) => BASE64_STANDARD.encode_string(bytes, out),
        // Without the zeros that a cast pads with.
        (_, DataType::Time(_)) => text::write(out, value, &DataType::Time(0), &Zone::default()),
        (Value::Timestamp(time), _) => {
            text::write_timestamp(out, *time, 0);
            if style.is_iso
                && let Some(space) = out.rfind(' ')
            {
                out.replace_range(space..=space, "T");
            }
            if matches!(ty, DataType::TimestampLtz(_)) {
                out.push('Z');
            }
        }
        _ => text::write(out, value, ty, &Zone::default()),
    }
}

/// As Java's `toPlainString()`, or else as its `stripTrailingZeros().toString()`.
fn write_decimal(number: i128, scale: u8, style: Style, out: &mut String) {
    let mut buffer = itoa::Buffer::new();
    let all = buffer.format(number.unsigned_abs());
    let digits = if style.plain_decimals { all } else { all.trim_end_matches('0') };
    let Some((first, others)) = digits.split_at_checked(1) else { return out.push('0') };
    if number < 0 {
        out.push('-');
    }
    let point = |fraction: &str| if fraction.is_empty() { "" } else { "." };
    let whole_count = all.len().cast_signed() - isize::from(scale);
    if whole_count <= 0 && (style.plain_decimals || whole_count > -6) {
        out.push_str("0.");
        out.extend(std::iter::repeat_n('0', whole_count.unsigned_abs()));
        out.push_str(digits);
    } else if whole_count > 0
        && let Some((whole, fraction)) = digits.split_at_checked(whole_count.unsigned_abs())
    {
        out.extend([whole, point(fraction), fraction]);
    } else {
        let mark = if whole_count > 0 { "E+" } else { "E" };
        out.extend([first, point(others), others, mark, itoa::Buffer::new().format(whole_count - 1)]);
    }
}
