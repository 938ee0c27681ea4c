//! Values in one field.

use std::fmt::Display;
use std::io::Write;
use std::str::FromStr;
use std::sync::Arc;

use super::spelling;

/// A value in one field of a row: numbers, text, `bool`, addresses, and `Option` whose `None` is an empty field. With the features of the crate `perennial`
/// for them also `CompactString`, `Uuid`, `Decimal`, and the dates and times of `chrono` and `jiff`.
///
/// They are read in any common spelling, such as `TRUE` or `t`, `3.0` for an integer, `1,200.50`, and times with a space in front of the hour. `Some` of an empty
/// text is read back as `None`.
pub trait CsvField: Sized {
    /// Whether it is a number that may have a fraction, which some countries write behind a comma.
    const HAS_FRACTION: bool = false;

    /// Appends the value, not quoted.
    fn write_field(&self, out: &mut Vec<u8>);

    /// Reads the value, or says what is wrong.
    fn read_field(text: &str) -> Result<Self, String>;
}

/// Reads text as Rust writes it, which is the usual case, or else as other programs do.
pub(super) fn parse<T: FromStr<Err: Display>>(text: &str, other: fn(&str) -> Option<T>) -> Result<T, String> {
    text.parse().or_else(|error: T::Err| other(text).ok_or_else(|| error.to_string()))
}

macro_rules! fields {
    (has_fraction: $fraction:literal, $other:expr; $($type:ty),*) => { $(
        impl CsvField for $type {
            const HAS_FRACTION: bool = $fraction;

            fn write_field(&self, out: &mut Vec<u8>) {
                // A vector takes whatever is written.
                let _ = write!(out, "{self}");
            }

            fn read_field(text: &str) -> Result<Self, String> {
                parse(text, $other)
            }
        }
    )* };
}
// An integer has a fraction as well, though only zeros: `3,0`.
fields!(has_fraction: true, spelling::integer; u8, i8, u16, i16, u32, i32, u64, i64, u128, i128, usize, isize);
fields!(has_fraction: true, spelling::float; f32, f64);
fields!(has_fraction: false, spelling::flag; bool);
fields!(has_fraction: false, |_| None; char);

macro_rules! text_fields {
    ($($type:ty),*) => { $(
        impl CsvField for $type {
            fn write_field(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(self.as_bytes());
            }

            fn read_field(text: &str) -> Result<Self, String> {
                Ok(text.into())
            }
        }
    )* };
}
text_fields!(String, Arc<str>, Box<str>);
#[cfg(feature = "compact_str")]
text_fields!(compact_str::CompactString);

impl<T: CsvField> CsvField for Option<T> {
    const HAS_FRACTION: bool = T::HAS_FRACTION;

    fn write_field(&self, out: &mut Vec<u8>) {
        if let Some(value) = self {
            value.write_field(out);
        }
    }

    fn read_field(text: &str) -> Result<Self, String> {
        match text {
            "" => Ok(None),
            text => match T::read_field(text) {
                // A number that is not there may be a space.
                Err(_) if text.trim().is_empty() => Ok(None),
                value => value.map(Some),
            },
        }
    }
}
