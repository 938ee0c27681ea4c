//! Keeps an upsert or a deletion from changing the row of another key.
//!
//! A database merges keys in two ways. It may compare them loosely: the row then still has its key, so a guard in the statement finds the
//! collision. Or it rounds them: the row then no longer tells whose it is, so the sink refuses a key that its column would round.

use perennial::{SuppressRestarts, UserError};

/// Begins the text with which a statement's guard fails.
pub(crate) const COLLISION: &str = "key collision: ";

/// Follows the keys that have collided.
pub(crate) const COLLISION_REMEDY: &str = "The table takes both for the same row, so one would overwrite the other. Give its key \
     columns a type and collation that tell them apart, and drop any unique index that does not contain the whole key";

/// The keys that a server's error names, if a guard has caused it.
pub(crate) fn collision(message: &str) -> Option<String> {
    let (_, keys) = message.split_once(COLLISION)?;
    Some(keys.trim_end_matches(['\'', '"']).to_owned())
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(
        "the key column `{column}` would round or cut off the value {value}, so different keys could overwrite each \
         other's row; widen the column, or round the key before the sink"
    )]
    Rounded { column: String, value: String },
    #[error(
        "a deletion can cascade within the table, and parallel subtasks write in any order, so it could remove rows \
         that have another parent by now; give the sink a parallelism of 1 (in SQL, with 'sink.parallelism')"
    )]
    UnorderedCascade,
}

impl KeyError {
    pub(crate) fn for_task(self) -> UserError {
        SuppressRestarts::new(self).into()
    }
}

/// For a parallel sink whose table has a second unique index, or a foreign key to itself.
pub(crate) fn warn_of_dependent_rows(table: &str) {
    tracing::warn!(
        "the rows of {table} depend on each other through a unique index or foreign key, and parallel subtasks write \
         them in any order, which can restart or fail the job: give the sink a parallelism of 1 (in SQL, with \
         'sink.parallelism')"
    );
}

/// How much of a value its column stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    /// So many fractional digits of a number.
    Digits(i32),
    /// So many fractional digits of a time.
    Seconds(usize),
    Days,
    Float,
    Double,
    /// So many characters. Servers cut off further spaces silently, and refuse anything else.
    Chars(usize),
}

impl Precision {
    /// Text that is no value of the column passes, because the server refuses it.
    pub(crate) fn check(self, column: &str, value: &str) -> Result<(), KeyError> {
        let is_rounded = match self {
            Self::Digits(scale) => fractional_digits(value).is_some_and(|digits| digits > i64::from(scale)),
            Self::Seconds(scale) => value.split_once('.').is_some_and(|(_, fraction)| {
                fraction.bytes().take_while(u8::is_ascii_digit).skip(scale).any(|digit| digit != b'0')
            }),
            Self::Days => value.split_once([' ', 'T']).is_some_and(|(_, time)| {
                time.bytes().take_while(|byte| b"0123456789:.".contains(byte)).any(|byte| !b"0:.".contains(&byte))
            }),
            Self::Float => value.parse::<f32>().ok().zip(value.parse::<f64>().ok()).is_some_and(|(float, double)| {
                !float.is_nan() && f64::from(float) != double && float.to_string().parse::<f64>() != Ok(double)
            }),
            Self::Double => value.parse::<i64>().is_ok_and(|number| number as f64 as i128 != i128::from(number)),
            Self::Chars(length) => value.ends_with(' ') && value.chars().count() > length,
        };
        if is_rounded { Err(KeyError::Rounded { column: column.to_owned(), value: value.to_owned() }) } else { Ok(()) }
    }
}

/// The position of a number's last digit that is not zero: 2 for `0.25`, and -2 for `300`. `None` for zero.
fn fractional_digits(number: &str) -> Option<i64> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let last = mantissa.rfind(|digit: char| ('1'..='9').contains(&digit))? as i64;
    let point = mantissa.find('.').unwrap_or(mantissa.len()) as i64;
    Some(last - point + i64::from(last < point) - i64::from(exponent.parse::<i32>().ok()?))
}

#[cfg(test)]
mod tests {
    use super::Precision::{Chars, Days, Digits, Double, Float, Seconds};

    #[test]
    fn only_a_key_that_would_change_is_refused() {
        for (precision, kept, rounded) in [
            (Digits(1), &["1.2", "-1.200", "12", "0.00", "1.25E1", "NaN"][..], &["1.26", "1e-2", "1.255E1"][..]),
            (Digits(0), &["5", "5.00", "50"], &["5.5"]),
            (Digits(-2), &["300", "0"], &["310", "3"]),
            (Seconds(0), &["10:00:00", "2025-01-01 10:00:00.000+01"], &["2025-01-01T10:00:00.001Z"]),
            (Seconds(3), &["10:00:00.125000"], &["10:00:00.1251"]),
            (Days, &["2025-01-01", "2025-01-01 00:00:00.000+01"], &["2025-01-01T00:00:01"]),
            (Float, &["0.12345679", "0.10000000149011612", "NaN"], &["0.123456789", "16777217"]),
            (Double, &["0.1", "9007199254740992"], &["9007199254740993"]),
            (Chars(2), &["é ", "abc"], &["ab "]),
        ] {
            for value in kept {
                assert!(precision.check("k", value).is_ok(), "{precision:?} {value}");
            }
            for value in rounded {
                assert!(precision.check("k", value).is_err(), "{precision:?} {value}");
            }
        }
    }
}
