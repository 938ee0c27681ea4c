//! A single value of a record, converted to the type of the column that it is written to.

use std::borrow::Cow;
use std::fmt::{self, Write};

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Timelike};
use perennial_types::spelling;
use serde::{Serialize, Serializer};

use crate::{Precision, dates};

/// The name by which the writers recognize [`Exact`].
pub(crate) const EXACT: &str = "$perennial::Exact";

/// A single value that the Avro and Parquet writers refuse if its column would round it.
pub struct Exact<T>(pub T);

impl<T: Serialize> Serialize for Exact<T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(EXACT, &self.0)
    }
}

/// A value as serde passes it. Each conversion is `None` if the value does not fit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scalar<'a> {
    Flag(bool),
    Whole(i128),
    Fraction(f64),
    /// As an `f64`, 19.99 would get more digits in text and decimals.
    Single(f32),
    Text(&'a str),
    Bytes(&'a [u8]),
}

impl<'a> Scalar<'a> {
    #[inline]
    pub(crate) fn flag(self) -> Option<bool> {
        match self {
            Self::Flag(flag) => Some(flag),
            other => spelling::flag(&other.text()?),
        }
    }

    #[inline]
    pub(crate) fn integer(self) -> Option<i128> {
        match self {
            Self::Whole(number) => Some(number),
            Self::Flag(flag) => Some(flag.into()),
            Self::Fraction(number) => (number.fract() == 0.0 && number.abs() < 1e38).then_some(number as i128),
            Self::Single(number) => Self::Fraction(number.into()).integer(),
            Self::Text(text) => text.parse().ok().or_else(|| spelling::integer(text)),
            Self::Bytes(_) => None,
        }
    }

    #[inline]
    pub(crate) fn double(self) -> Option<f64> {
        match self {
            Self::Fraction(number) => Some(number),
            Self::Single(number) => Some(number.into()),
            Self::Whole(number) => Some(number as f64),
            Self::Text(text) => text.parse().ok(),
            Self::Flag(_) | Self::Bytes(_) => None,
        }
    }

    #[inline]
    pub(crate) fn float(self) -> Option<f32> {
        super::narrow(self.double()?)
    }

    #[inline]
    pub(crate) fn text(self) -> Option<Cow<'a, str>> {
        Some(match self {
            Self::Text(text) => text.into(),
            Self::Bytes(bytes) => str::from_utf8(bytes).ok()?.into(),
            Self::Flag(flag) => flag.to_string().into(),
            Self::Whole(number) => number.to_string().into(),
            Self::Single(number) => number.to_string().into(),
            Self::Fraction(number) => number.to_string().into(),
        })
    }

    /// A number counts the units of a column of times, so it is never rounded there.
    #[inline]
    pub(crate) fn is_kept_by(self, precision: Precision) -> bool {
        match (self, precision) {
            (Self::Text(text), _) => precision.keeps(text),
            (Self::Whole(number), Precision::Float | Precision::Double) => precision.keeps(&number.to_string()),
            (Self::Fraction(number), Precision::Float) => precision.keeps(&format!("{number:e}")),
            _ => true,
        }
    }

    /// Days since 1970.
    pub(crate) fn date(self) -> Option<i128> {
        let Self::Text(text) = self else { return self.integer() };
        let date: NaiveDate = dates::to_iso(text, None).ok()?.parse().ok()?;
        Some(date.signed_duration_since(NaiveDate::default()).num_days().into())
    }

    /// Time since 1970, with so many digits for the fraction of a second.
    pub(crate) fn timestamp(self, digits: u32) -> Option<i128> {
        let Self::Text(text) = self else { return self.integer() };
        let text = dates::to_iso(text, None).ok()?;
        let time = DateTime::parse_from_rfc3339(&text).ok().map(|time| time.to_utc());
        let time = time
            .or_else(|| Some(spelling::time::<NaiveDateTime>(&text)?.and_utc()))
            .or_else(|| Some(spelling::time::<DateTime<FixedOffset>>(&text)?.to_utc()))?;
        Some(ticks(time.timestamp(), time.timestamp_subsec_nanos(), digits))
    }

    /// Time since midnight, with so many digits for the fraction of a second.
    pub(crate) fn time_of_day(self, digits: u32) -> Option<i128> {
        let Self::Text(text) = self else { return self.integer() };
        let time: NaiveTime = text.parse().ok()?;
        Some(ticks(time.num_seconds_from_midnight().into(), time.nanosecond(), digits))
    }
}

fn ticks(seconds: i64, nanos: u32, digits: u32) -> i128 {
    i128::from(seconds) * 10_i128.pow(digits) + i128::from(nanos / 10_u32.pow(9 - digits))
}

/// A number, a word or a name as text.
pub(crate) fn text_of<T: ?Sized + Serialize>(value: &T) -> Option<String> {
    struct Shown<'a, T: ?Sized>(&'a T);

    impl<T: ?Sized + Serialize> fmt::Display for Shown<'_, T> {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.0.serialize(f)
        }
    }

    let mut text = String::new();
    write!(text, "{}", Shown(value)).is_ok().then_some(text)
}
