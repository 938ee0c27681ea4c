//! Times as numbers, which people write as text.

use perennial_types::civil;

use super::{Logical, Value};

/// A time as a number, which has a text by ISO 8601.
pub(crate) struct Time {
    pub(crate) number: i64,
    pub(crate) text: fn(i64) -> String,
}

impl Logical for Time {
    fn plain(&self) -> Value<'static> {
        Value::Integer(self.number)
    }

    fn text(&self) -> String {
        (self.text)(self.number)
    }
}

pub(crate) fn date(days: i64) -> String {
    let (year, month, day) = civil(days);
    match year {
        0..=9999 => format!("{year:04}-{month:02}-{day:02}"),
        // ISO 8601's expanded years, which both chrono and jiff read.
        _ => format!("{year:+07}-{month:02}-{day:02}"),
    }
}

/// A time of day in parts of a second: thousandths for three digits.
pub(crate) fn of_day(time: i64, digits: u32) -> String {
    let (seconds, parts) = (time.div_euclid(10_i64.pow(digits)), time.rem_euclid(10_i64.pow(digits)));
    let (hour, minute, second) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let fraction = if parts == 0 { String::new() } else { format!(".{parts:0width$}", width = digits as usize) };
    format!("{hour:02}:{minute:02}:{second:02}{fraction}")
}

/// A time since 1970 in parts of a second.
pub(crate) fn date_and_time(time: i64, digits: u32) -> String {
    let day = 86_400 * 10_i64.pow(digits);
    format!("{}T{}", date(time.div_euclid(day)), of_day(time.rem_euclid(day), digits))
}
