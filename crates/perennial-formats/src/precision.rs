//! Which values a column stores unchanged. Databases and file formats round, cut off or reinterpret the others without an error.

use std::fmt::LowerExp;
use std::str::FromStr;

/// Enough for the exact decimal expansion of any `f64`.
const EXPANSION_DIGITS: usize = 770;

/// How much of a value its column stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// So many fractional digits of a number.
    Digits(i32),
    /// A time of day or a duration, with so many fractional digits.
    Time(usize),
    /// A date and a time, with so many fractional digits.
    Timestamp(usize),
    /// A date.
    Days,
    /// A year. MySQL adds a century to numbers below 100.
    Year,
    /// An unsigned integer. MySQL takes the bytes of any other text as bits.
    Bits,
    /// An `f32`.
    Float,
    /// An `f64`.
    Double,
    /// A JSON document whose numbers are 64-bit integers or `f64`.
    JsonNumbers,
    /// So many characters. Servers cut off further spaces silently, and refuse anything else.
    Chars(usize),
    /// So many bytes of UTF-8.
    Bytes(usize),
}

impl Precision {
    /// Whether the column keeps the value of this text. Text that is no value of the column passes, because the store refuses it.
    pub fn keeps(self, text: &str) -> bool {
        match self {
            Self::Digits(scale) => fractional_digits(text.trim_ascii()).is_none_or(|digits| digits <= i64::from(scale)),
            Self::Time(scale) => can_be_time(text) && has_seconds_within(text, scale),
            Self::Timestamp(scale) => can_be_date(text, &[8, 14]) && has_seconds_within(text, scale),
            Self::Days => can_be_date(text, &[8]) && is_midnight(text),
            Self::Year => Self::Digits(0).keeps(text) && text.trim_ascii().parse().is_ok_and(|year: f64| year >= 100.0),
            Self::Bits => {
                Self::Digits(0).keeps(text) && is_number(text) && text.trim_matches(is_plain_digit).is_empty()
            }
            Self::Float => fits_float::<f32>(text.trim_ascii(), f32::DIGITS),
            Self::Double => fits_float::<f64>(text.trim_ascii(), f64::DIGITS),
            Self::JsonNumbers => json_numbers(text).all(|number| {
                number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() || Self::Double.keeps(number)
            }),
            Self::Chars(length) => !text.ends_with(' ') || text.chars().count() <= length,
            Self::Bytes(length) => text.len() <= length,
        }
    }
}

fn is_plain_digit(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

fn is_number(text: &str) -> bool {
    text.trim_ascii().parse::<f64>().is_ok() && text.contains(|character: char| character.is_ascii_digit())
}

fn has_date(text: &str) -> bool {
    text.trim_ascii_start().split_once('-').is_some_and(|(year, _)| year.len() >= 4 && year.parse::<u32>().is_ok())
}

/// Servers drop the date of a timestamp, and take a number for seconds. MySQL takes blank text for midnight.
fn can_be_time(text: &str) -> bool {
    !has_date(text) && !is_number(text) && !text.trim_ascii().is_empty()
}

/// MySQL reads `10:11:12` and `101112` as a day of 2010. Only numbers such as `20101112`, with these counts of digits, are dates.
fn can_be_date(text: &str, digit_counts: &[usize]) -> bool {
    if has_date(text) {
        return true;
    }
    let digit_count = text.trim_ascii_start().bytes().take_while(u8::is_ascii_digit).count();
    let is_time = digit_count <= 2 && text.trim_ascii_start().as_bytes().get(digit_count) == Some(&b':');
    !is_time && (digit_counts.contains(&digit_count) || !is_number(text))
}

fn has_seconds_within(text: &str, scale: usize) -> bool {
    text.rsplit_once('.').is_none_or(|(before, fraction)| {
        // A date such as `29.03.2026` has no fraction.
        let is_date = before.contains('.') && !before.contains(':');
        is_date || fraction.bytes().take_while(u8::is_ascii_digit).skip(scale).all(|digit| digit == b'0')
    })
}

fn is_midnight(text: &str) -> bool {
    text.split_once([' ', 'T']).is_none_or(|(_, time)| {
        !time.contains(':')
            || time.bytes().take_while(|byte| b"0123456789:.".contains(byte)).all(|byte| b"0:.".contains(&byte))
    })
}

/// A float keeps an integer that it equals, and any other number that it equals or is printed as.
fn fits_float<F: Copy + FromStr + Into<f64> + LowerExp>(text: &str, safe_digits: u32) -> bool {
    if text.len() <= safe_digits as usize && !text.contains(['e', 'E']) {
        return true;
    }
    let Ok(float) = text.parse::<F>() else { return true };
    let wide: f64 = float.into();
    if let Ok(integer) = text.parse::<i128>() {
        return wide as i128 == integer;
    }
    let shortest = format!("{float:e}");
    // Of two shortest forms that are equally close, Rust prints the larger, but serde and servers print the even one.
    let even = || {
        let digit_count = shortest.bytes().take_while(|byte| *byte != b'e').filter(u8::is_ascii_digit).count();
        format!("{wide:.*e}", digit_count.saturating_sub(1))
    };
    is_same_number(text, &shortest)
        || is_same_number(text, &even())
        || is_same_number(text, &format!("{wide:e}"))
        || is_same_number(text, &format!("{wide:.EXPANSION_DIGITS$e}"))
}

/// Ignores the signs.
fn is_same_number(a: &str, b: &str) -> bool {
    fn digits(number: &str) -> impl Iterator<Item = u8> {
        let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
        mantissa.trim_matches(|digit| !('1'..='9').contains(&digit)).bytes().filter(u8::is_ascii_digit)
    }
    fractional_digits(a) == fractional_digits(b) && digits(a).eq(digits(b))
}

/// The position of a number's last digit that is not zero: 2 for `0.25`, and -2 for `300`. `None` for zero.
fn fractional_digits(number: &str) -> Option<i64> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let last = mantissa.rfind(|digit: char| ('1'..='9').contains(&digit))? as i64;
    let point = mantissa.find('.').unwrap_or(mantissa.len()) as i64;
    Some(last - point + i64::from(last < point) - i64::from(exponent.parse::<i32>().ok()?))
}

fn json_numbers(json: &str) -> impl Iterator<Item = &str> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_outside_number = move |character: char| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_in_string || !(is_plain_digit(character) || "+-eE".contains(character))
    };
    json.split(is_outside_number).filter(|token| token.ends_with(|last: char| last.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::Precision::{Bits, Bytes, Chars, Days, Digits, Double, Float, JsonNumbers, Time, Timestamp, Year};

    #[test]
    fn only_a_value_that_would_change_is_refused() {
        for (precision, kept, changed) in [
            (Digits(1), &["1.2", "-1.200", "12", "0.00", "1.25E1", "NaN"][..], &["1.26", "1e-2", "1.255E1"][..]),
            (Digits(0), &["5", "5.00", "50"], &["5.5"]),
            (Digits(-2), &["300", "0"], &["310", "3"]),
            (Time(0), &["10:00:00", "-838:59:59", "1 day"], &["10:00:00.5", "12", "1e400", "", "2025-01-01 10:00:00"]),
            (Time(3), &["10:00:00.125000"], &["10:00:00.1251"]),
            (
                Timestamp(0),
                &["2025-01-01 10:00:00.000+01", "20250101100000", "29.03.2026", "infinity"],
                &["2025-01-01T10:00:00.001Z", "10:11:12", "101"],
            ),
            (
                Days,
                &["2025-01-01", "2025-01-01 00:00:00.000+01", "20250101", "March 1 2025"],
                &["2025-01-01T00:00:01", "10:11:12", "20250101100000"],
            ),
            (Year, &["2025"], &["25", "2025.5"]),
            (Float, &["-3204923.2", "3204923.3", "3204923.25"], &["3204923.24", "3204923.1"]),
            (Double, &["1125899906842624.2", "1125899906842624.3"], &["1125899906842624.24"]),
            (Bits, &["5", "5.0"], &["a", "5e0", "-1", ""]),
            (Float, &["0.12345679", "0.10000000149011612", "-Infinity"], &["0.123456789", "16777217", "1e39", "1e-60"]),
            (
                Double,
                &["0.1", "9007199254740992", "1.7976931348623157E308", "0.000000000931322574615478515625"],
                &["9007199254740993", "0.1000000000000000000001"],
            ),
            (
                JsonNumbers,
                &[r#"[18446744073709551615, 1.10, true, "\"9.99999999999999999999"]"#],
                &[r#"{"a\\": 18446744073709551617}"#, "0.1000000000000000000001"],
            ),
            (Chars(2), &["é ", "abc"], &["ab "]),
            (Bytes(2), &["é"], &["éa"]),
        ] {
            for value in kept {
                assert!(precision.keeps(value), "{precision:?} {value}");
            }
            for value in changed {
                assert!(!precision.keeps(value), "{precision:?} {value}");
            }
        }
    }
}
