//! Whether a declared type represents a captured value exactly. No two exact values of a column are equal after the conversion.
//!
//! The values decide, not the column's type: most `timestamp` columns that are declared as `TIMESTAMP(3)` hold only milliseconds.

use perennial_sql_expr::{DataType, Value, Zone, text};

use crate::connect::jdbc::values::read_text;

/// A quick test for the most common keys. If it fails, [`is_exact`] decides.
#[inline]
pub(super) fn is_plainly_exact(text: &[u8], ty: &DataType) -> bool {
    match ty {
        DataType::String | DataType::Bytes => true,
        DataType::Int | DataType::BigInt => text.first() != Some(&b'0') && text.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}

/// `value` is what the database's `text` was converted to.
pub(super) fn is_exact(text: &str, value: &Value, ty: &DataType, zone: &Zone) -> bool {
    match (ty, value) {
        (DataType::Array(_), _) => is_exact_array(text, ty, zone),
        (DataType::Boolean, _) => matches!(text, "t" | "f" | "1" | "0"),
        (DataType::Date, _) => {
            text.get(10..).is_some_and(|time| time.bytes().all(|byte| matches!(byte, b' ' | b'0' | b':' | b'.' | b'+')))
        }
        (DataType::Time(digits), _) => fraction_digits(text) <= usize::from(*digits),
        (DataType::Timestamp(digits) | DataType::TimestampLtz(digits), Value::Timestamp(time)) => {
            fraction_digits(text) <= usize::from(*digits) && survives_zone(text, time.millis, ty, zone)
        }
        // A float that the database has printed. Its shortest form can differ from ours.
        (DataType::Double, _) if text.contains('e') => true,
        (DataType::Double, Value::Float(number)) => is_same_number(text, &format!("{number:e}")),
        (DataType::Float, Value::Float(number)) => is_same_number(text, &format!("{:e}", *number as f32)),
        (DataType::Decimal(..), _) => is_plain_number(text) && is_same_number(text, &text::format(value, ty, zone)),
        _ if ty.is_integer() => is_plain_number(text),
        _ => true,
    }
}

fn is_exact_array(text: &str, ty: &DataType, zone: &Zone) -> bool {
    let mut element = ty;
    while let DataType::Array(inner) = element {
        element = inner;
    }
    let mut items = text.split(['{', '}', ',', '"']).filter(|item| !matches!(*item, "" | "NULL"));
    let is_exact = |item| read_text(item, element, zone).is_some_and(|value| is_exact(item, &value, element, zone));
    // Explicit bounds are lost.
    text.starts_with('{') && (matches!(element, DataType::String | DataType::Bytes) || items.all(is_exact))
}

/// Around a change of daylight saving time, two instants have one local time, or two local times have one instant.
fn survives_zone(text: &str, millis: i64, ty: &DataType, zone: &Zone) -> bool {
    let (other, back) = match ty {
        DataType::Timestamp(digits) => (DataType::TimestampLtz(*digits), zone.to_instant(millis)),
        DataType::TimestampLtz(digits) => (DataType::Timestamp(*digits), zone.to_local(millis)),
        _ => return true,
    };
    matches!(read_text(text, &other, zone), Some(Value::Timestamp(time)) if time.millis == back)
}

/// Without trailing zeros.
fn fraction_digits(text: &str) -> usize {
    let fraction = text.split_once('.').and_then(|(_, rest)| rest.split(['+', '-']).next());
    fraction.unwrap_or_default().trim_end_matches('0').len()
}

/// A column of text can spell one number in several ways, such as `1`, `01` and `+1`.
fn is_plain_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text).as_bytes();
    matches!(digits, [b'0'] | [b'0', b'.', ..] | [b'1'..=b'9', ..]) && digits.last().is_some_and(u8::is_ascii_digit)
}

fn is_same_number(text: &str, converted: &str) -> bool {
    let is_infinite = text.ends_with("Infinity");
    is_infinite || text == "NaN" || significand(text).is_some_and(|it| significand(converted) == Some(it))
}

/// The significant digits of a number, and the power of ten of the last one.
fn significand(text: &str) -> Option<(String, i64)> {
    let (number, exponent) =
        text.trim_start_matches('-').split_once('e').unwrap_or((text.trim_start_matches('-'), "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction].concat();
    let significant = digits.trim_end_matches('0');
    let exponent = i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
    let exponent = if significant.is_empty() { 0 } else { exponent + (digits.len() - significant.len()) as i64 };
    Some((significant.trim_start_matches('0').to_owned(), exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_exact_unless_another_is_converted_to_the_same() {
        use DataType::{BigInt, Boolean, Date, Decimal, Double, Float, Time, Timestamp, TimestampLtz};
        let zone = Zone::parse("Europe/Berlin").unwrap();
        for (ty, exact, inexact) in [
            (BigInt, &["0", "-10", "1.00"][..], &["01", "+1", "1 "][..]),
            (Decimal(10, 2), &["0", "1.5", "100.000", "-0.01"], &["1.005", "0.001", "01.5"]),
            (Double, &["0.1", "100", "9.999999999999999e+22", "NaN"], &["9007199254740993", "0.10000000000000001"]),
            (Float, &["0.1", "1e+20", "-Infinity"], &["16777217", "0.10000000149", "1e-300"]),
            (Boolean, &["t", "0"], &["yes"]),
            (Date, &["2024-01-01", "2024-01-01 00:00:00+00"], &["2024-01-01 00:00:01", "2024-1-1"]),
            (Time(0), &["10:00:00", "10:00:00.000"], &["10:00:00.5"]),
            (Time(3), &["10:00:00.001"], &["10:00:00.0001"]),
            (Timestamp(3), &["2024-01-01 00:00:00.123000", "2024-03-31 02:30:00"], &["2024-01-01 00:00:00.0001"]),
            (TimestampLtz(6), &["2024-01-01 00:00:00.0001+00", "2024-03-31 03:30:00"], &["2024-03-31 02:30:00"]),
        ] {
            for text in exact.iter().chain(inexact) {
                let value = read_text(text, &ty, &zone).unwrap_or_else(|| panic!("{text} as {ty}"));
                assert_eq!(is_exact(text, &value, &ty, &zone), exact.contains(text), "{text} as {ty}");
            }
        }
        let repeated_hour = ["2024-10-27 00:30:00+00", "2024-10-27 01:30:00+00"]
            .map(|text| is_exact(text, &read_text(text, &Timestamp(3), &zone).unwrap(), &Timestamp(3), &zone));
        assert_ne!(repeated_hour[0], repeated_hour[1]);
        let array = DataType::Array(Box::new(Decimal(10, 2)));
        let arrays = ["{1.5,NULL}", "{1.5,1.005}", "[0:0]={1.5}"].map(|text| is_exact_array(text, &array, &zone));
        assert_eq!(arrays, [true, false, false]);
    }
}
