//! Values as text, in the forms of Flink's casts from and to `STRING`.

use std::fmt::{Debug, LowerExp, Write};
use std::str::FromStr;

use crate::calendar::{DAY, Date, HOUR, MINUTE, SECOND};
use crate::{DataType, Timestamp, Value, Zone, decimal};

/// As `CAST(value AS STRING)`. Null is `NULL`.
pub fn format(value: &Value, ty: &DataType, zone: &Zone) -> String {
    let mut out = String::new();
    write(&mut out, value, ty, zone);
    out
}

/// Appends what [`format()`] returns.
pub fn write(out: &mut String, value: &Value, ty: &DataType, zone: &Zone) {
    match (value, ty) {
        (Value::Bool(value), _) => out.push_str(if *value { "TRUE" } else { "FALSE" }),
        (Value::Int(days), DataType::Date) => write_date(out, days.saturating_mul(DAY)),
        (Value::Int(millis), DataType::Time(digits)) => write_time(out, *millis, 0, (*digits).min(1)),
        (Value::Int(length), DataType::IntervalMonths | DataType::IntervalMillis) => write_interval(out, *length, ty),
        (Value::Int(number), _) => out.push_str(itoa::Buffer::new().format(*number)),
        (Value::Float(number), DataType::Float) => write_float(out, *number as f32),
        (Value::Float(number), _) => write_float(out, *number),
        (Value::Decimal(number), DataType::Decimal(_, scale)) => write_decimal(out, *number, *scale),
        (Value::String(text), _) => out.push_str(text),
        (Value::Bytes(bytes), _) => out.push_str(&String::from_utf8_lossy(bytes)),
        (Value::Timestamp(time), DataType::Timestamp(digits)) => write_timestamp(out, *time, *digits),
        (Value::Timestamp(time), DataType::TimestampLtz(digits)) => {
            write_timestamp(out, Timestamp { millis: zone.to_local(time.millis), ..*time }, *digits);
        }
        (Value::List(items), DataType::Array(ty)) => {
            write_list(out, ["[", ", ", "]"], items, |out, item| write(out, item, ty, zone));
        }
        (Value::List(items), DataType::Row(fields)) => {
            write_list(out, ["(", ", ", ")"], items.iter().zip(fields), |out, (item, field)| {
                write(out, item, &field.ty, zone)
            });
        }
        (Value::Map(entries), DataType::Map(key_type, _) | DataType::Multiset(key_type)) => {
            let value_type = if let DataType::Map(_, ty) = ty { ty } else { &DataType::Int };
            write_list(out, ["{", ", ", "}"], entries, |out, (key, value)| {
                write(out, key, key_type, zone);
                out.push('=');
                write(out, value, value_type, zone);
            });
        }
        _ => out.push_str("NULL"),
    }
}

pub(crate) fn write_list<T>(
    out: &mut String,
    [open, separator, close]: [&str; 3],
    items: impl IntoIterator<Item = T>,
    mut each: impl FnMut(&mut String, T),
) {
    out.push_str(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push_str(separator);
        }
        each(out, item);
    }
    out.push_str(close);
}

/// As Java's `Double.toString`.
fn write_float(out: &mut String, number: impl Copy + Debug + LowerExp + Into<f64>) {
    let wide: f64 = number.into();
    if wide.is_infinite() {
        out.push_str(if wide < 0.0 { "-Infinity" } else { "Infinity" });
    } else if wide.is_nan() || wide == 0.0 || (1e-3..1e7).contains(&wide.abs()) {
        let _ = write!(out, "{number:?}");
    } else {
        let text = format!("{number:e}");
        out.push_str(&text.replace('e', if text.contains('.') { "E" } else { ".0E" }));
    }
}

pub(crate) fn write_decimal(out: &mut String, number: i128, scale: u8) {
    let scale = usize::from(scale);
    write_digits(out, itoa::Buffer::new().format(number), scale + 1);
    if scale > 0 {
        out.insert(out.len() - scale, '.');
    }
}

fn write_digits(out: &mut String, number: &str, width: usize) {
    let digits = number.trim_start_matches('-');
    if digits.len() < number.len() {
        out.push('-');
    }
    (digits.len()..width).for_each(|_| out.push('0'));
    out.push_str(digits);
}

/// Pads with zeros to at least `width` digits.
#[inline]
pub(crate) fn write_number(out: &mut String, number: i64, width: usize) {
    if let (Ok(number @ 0..100), 2) = (u8::try_from(number), width) {
        out.push(char::from(b'0' + number / 10));
        out.push(char::from(b'0' + number % 10));
    } else {
        write_digits(out, itoa::Buffer::new().format(number), width);
    }
}

fn write_interval(out: &mut String, length: i64, ty: &DataType) {
    out.push(if length < 0 { '-' } else { '+' });
    let length = length.saturating_abs();
    if *ty == DataType::IntervalMonths {
        let _ = write!(out, "{}-{:02}", length / 12, length % 12);
    } else {
        let _ = write!(out, "{} ", length / DAY);
        write_time(out, length, 0, 3);
    }
}

fn write_date(out: &mut String, millis: i64) {
    let date = Date::from_millis(millis);
    write_number(out, date.year, 4);
    out.push('-');
    write_number(out, date.month, 2);
    out.push('-');
    write_number(out, date.day, 2);
}

fn write_time(out: &mut String, millis: i64, nanos: u32, min_digits: u8) {
    let millis = millis.rem_euclid(DAY);
    write_number(out, millis / HOUR, 2);
    out.push(':');
    write_number(out, millis / MINUTE % 60, 2);
    out.push(':');
    write_number(out, millis / SECOND % 60, 2);
    let mut fraction = millis % SECOND * 1_000_000 + i64::from(nanos);
    let mut digits = 0;
    while fraction != 0 || digits < min_digits {
        if digits == 0 {
            out.push('.');
        }
        out.push(char::from(b'0' + (fraction / 100_000_000) as u8));
        fraction = fraction % 100_000_000 * 10;
        digits += 1;
    }
}

/// Appends `2025-05-06 08:00:01.5`, without trailing zeros beyond `min_digits` fractional digits.
pub fn write_timestamp(out: &mut String, time: Timestamp, min_digits: u8) {
    out.reserve(29);
    write_date(out, time.millis);
    out.push(' ');
    write_time(out, time.millis, time.nanos, min_digits);
}

/// As `CAST(text AS ty)`. `None` if the text is invalid or out of range, or if there is no such cast.
pub fn parse(text: &str, ty: &DataType, zone: &Zone) -> Option<Value> {
    let trimmed = text.trim_ascii();
    Some(match ty {
        DataType::String => Value::String(text.into()),
        DataType::Bytes => Value::Bytes(text.into()),
        DataType::Boolean => Value::Bool(parse_boolean(text)?),
        DataType::Float => Value::Float(parse_float::<f32>(trimmed)?),
        DataType::Double => Value::Float(parse_float::<f64>(trimmed)?),
        DataType::Decimal(precision, scale) => Value::Decimal(decimal::parse(trimmed, *precision, *scale)?),
        DataType::Date => Value::Int(parse_date(trimmed)?),
        DataType::Time(digits) => {
            // A `TIME` holds only milliseconds, even if its type promises more digits.
            Value::Int(Some(parse_time(trimmed)?.truncate(*digits)).filter(|time| time.nanos == 0)?.millis)
        }
        DataType::Timestamp(digits) => Value::Timestamp(parse_timestamp(trimmed)?.truncate(*digits)),
        DataType::TimestampLtz(digits) => {
            let local = parse_timestamp(trimmed)?.truncate(*digits);
            Value::Timestamp(Timestamp { millis: zone.to_instant(local.millis), ..local })
        }
        _ if ty.is_integer() => Value::Int(parse_integer(trimmed).filter(|number| ty.wrap(*number) == *number)?),
        _ => return None,
    })
}

fn parse_boolean(text: &str) -> Option<bool> {
    let among = |words: [&str; 5]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if among(["true", "t", "yes", "y", "1"]) {
        Some(true)
    } else {
        among(["false", "f", "no", "n", "0"]).then_some(false)
    }
}

/// A fraction is cut off.
fn parse_integer(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| {
        let (whole, fraction) = text.split_once('.')?;
        if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        if matches!(whole, "" | "-" | "+") && !fraction.is_empty() { Some(0) } else { whole.parse().ok() }
    })
}

/// Rejects digits that overflow to infinity.
fn parse_float<F: FromStr + Into<f64>>(text: &str) -> Option<f64> {
    let text = float_syntax(text)?;
    Some(text.parse::<F>().ok()?.into()).filter(|number: &f64| !number.is_infinite() || text.ends_with("Infinity"))
}

/// Unlike Rust, Java accepts a type suffix, and neither `inf` nor `nan`.
fn float_syntax(text: &str) -> Option<&str> {
    let text = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let is_number = text.ends_with(|last: char| last.is_ascii_digit() || last == '.');
    (is_number || text.ends_with("NaN") || text.ends_with("Infinity")).then_some(text)
}

/// Consumes `min` to `max` digits, where `max` is at most 18.
#[inline]
pub(crate) fn take_number(text: &mut &str, min: usize, max: usize) -> Option<i64> {
    let mut number = 0;
    let mut count = 0;
    for digit in text.bytes().take(max).take_while(u8::is_ascii_digit) {
        number = number * 10 + i64::from(digit - b'0');
        count += 1;
    }
    *text = text.get(count..).filter(|_| count >= min)?;
    Some(number)
}

#[inline]
fn take_field(text: &mut &str, separator: char) -> Option<i64> {
    *text = text.strip_prefix(separator)?;
    take_number(text, 1, 2)
}

/// Month and day are optional, and whatever follows a space is ignored.
fn parse_date(text: &str) -> Option<i64> {
    let mut rest = text.split(' ').next()?;
    let year = take_number(&mut rest, 1, 4)?;
    let mut field = || if rest.is_empty() { Some(1) } else { take_field(&mut rest, '-') };
    let date = Date { year, month: field()?, day: field()? };
    (rest.is_empty() && date.is_valid()).then(|| date.days())
}

/// Minutes and seconds are optional.
fn parse_time(text: &str) -> Option<Timestamp> {
    match text.matches(':').count() {
        0 => parse_full_time(&format!("{text}:0:0")),
        1 => parse_full_time(&format!("{text}:0")),
        _ => parse_full_time(text),
    }
}

fn parse_full_time(mut rest: &str) -> Option<Timestamp> {
    let hour = take_number(&mut rest, 1, 2)?;
    let minute = take_field(&mut rest, ':')?;
    let second = take_field(&mut rest, ':')?;
    let mut nanos = 0;
    if let Some(fraction) = rest.strip_prefix('.') {
        rest = fraction;
        nanos = take_number(&mut rest, 0, 9)? * decimal::power(9_usize.checked_sub(fraction.len())? as u8) as i64;
    }
    let millis = hour * HOUR + minute * MINUTE + second * SECOND + nanos / 1_000_000;
    (rest.is_empty() && hour < 24 && minute < 60 && second < 60)
        .then_some(Timestamp { millis, nanos: (nanos % 1_000_000) as u32 })
}

/// The fast path for `2025-05-06 08:00:01[.123456789]` with all leading zeros. The caller checks the byte between date and time.
#[inline]
pub fn parse_padded_timestamp(text: &[u8]) -> Option<Timestamp> {
    #[inline(always)]
    fn number(digits: &[u8]) -> Option<i64> {
        let mut number = 0;
        for digit in digits {
            number = number * 10 + i64::from(char::from(*digit).to_digit(10)?);
        }
        Some(number)
    }
    let (&[y1, y2, y3, y4, b'-', m1, m2, b'-', d1, d2, _], time) = text.split_first_chunk()? else { return None };
    let (&[h1, h2, b':', n1, n2, b':', s1, s2], fraction) = time.split_first_chunk()? else { return None };
    let date = Date { year: number(&[y1, y2, y3, y4])?, month: number(&[m1, m2])?, day: number(&[d1, d2])? };
    let (hour, minute, second) = (number(&[h1, h2])?, number(&[n1, n2])?, number(&[s1, s2])?);
    let nanos = match fraction {
        [] => 0,
        [b'.', digits @ ..] if digits.len() <= 9 => number(digits)? * decimal::power(9 - digits.len() as u8) as i64,
        _ => return None,
    };
    if !(date.is_valid() && hour < 24 && minute < 60 && second < 60) {
        return None;
    }
    Some(Timestamp {
        millis: date.millis() + hour * HOUR + minute * MINUTE + second * SECOND + nanos / 1_000_000,
        nanos: (nanos % 1_000_000) as u32,
    })
}

/// Reads `2025-05-06[ 08:00:01[.123456789]]`. Leading zeros are optional except in the year; a `T` is not accepted.
pub fn parse_timestamp(text: &str) -> Option<Timestamp> {
    let mut rest = text;
    let date = Date {
        year: take_number(&mut rest, 4, 4)?,
        month: take_field(&mut rest, '-')?,
        day: take_field(&mut rest, '-')?,
    };
    let time = match rest {
        "" => Timestamp::default(),
        " 24:00:00" => Timestamp { millis: DAY, nanos: 0 },
        _ => parse_full_time(rest.strip_prefix(' ')?)?,
    };
    date.is_valid().then(|| Timestamp { millis: date.millis() + time.millis, ..time })
}
