//! Dates that are not in ISO 8601's order, such as `29.03.2026` and `3/29/2026 1:30 PM`.

use std::borrow::Cow;

/// How dates with the year at the end are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DateOrder {
    /// `01/02/2026` is 1 February.
    DayFirst,
    /// `01/02/2026` is 2 January.
    MonthFirst,
}

/// A date with more than one meaning.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AmbiguousDate {
    /// chrono would read `01-02-03` as a day in the year 1.
    #[error("the date is ambiguous: its year needs four digits")]
    Year,
    /// Also for `29/03/2026`: otherwise a job that skips bad rows would lose just the first twelve days of each month.
    #[error("the order of day and month is ambiguous: write dates as `2026-03-29`, or read CSV with `with_date_order`")]
    Order,
}

/// Rewrites a date, and the time after it, as ISO 8601. Other text is left for the target type to judge.
pub(crate) fn to_iso(text: &str, order: Option<DateOrder>) -> Result<Cow<'_, str>, AmbiguousDate> {
    if let [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', b'-', ..] = text.as_bytes() {
        return Ok(text.into());
    }
    let (date, time) = text.trim().split_once([' ', 'T']).unwrap_or((text.trim(), ""));
    let parts: Vec<&str> = date.splitn(4, ['-', '/', '.']).collect();
    let is_number = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let (year, month, day) = match (parts.as_slice(), order) {
        _ if !parts.iter().all(is_number) => return Ok(text.into()),
        ([year, month, day], _) if year.len() >= 4 => (year, month, day),
        ([_, _, year], _) if year.len() < 4 => return Err(AmbiguousDate::Year),
        ([day, month, year], Some(DateOrder::DayFirst)) | ([month, day, year], Some(DateOrder::MonthFirst)) => {
            (year, month, day)
        }
        ([_, _, _], None) => return Err(AmbiguousDate::Order),
        _ => return Ok(text.into()),
    };
    let date = format!("{year}-{month:0>2}-{day:0>2}");
    if time.is_empty() {
        return Ok(date.into());
    }
    Ok(format!("{date}T{}", iso_clock(time.trim()).as_deref().unwrap_or(time)).into())
}

/// `13:30:00` for `1:30 PM`.
fn iso_clock(time: &str) -> Option<String> {
    let (hour, rest) = time.split_once(':')?;
    let hour: u8 = hour.parse().ok()?;
    let (hour, rest) = match (hour, rest.split_once(' ')) {
        (1..=12, Some((rest, "AM" | "am"))) => (hour % 12, rest),
        (1..=12, Some((rest, "PM" | "pm"))) => (hour % 12 + 12, rest),
        _ => (hour, rest),
    };
    let seconds = if rest.len() == 2 { ":00" } else { "" };
    Some(format!("{hour:02}:{rest}{seconds}"))
}

#[cfg(test)]
mod tests {
    use super::DateOrder::{DayFirst, MonthFirst};
    use super::*;

    #[test]
    fn a_date_is_read_only_if_its_order_is_known() {
        for (text, order, expect) in [
            ("2026-01-02", Some(DayFirst), Ok("2026-01-02")),
            ("2026/1/2", None, Ok("2026-01-02")),
            ("1.2.2026 9:05", Some(DayFirst), Ok("2026-02-01T09:05:00")),
            ("1/2/2026 12:05:07 AM", Some(MonthFirst), Ok("2026-01-02T00:05:07")),
            ("1/2/2026 1:05 PM", Some(MonthFirst), Ok("2026-01-02T13:05:00")),
            ("01:30:00.5", None, Ok("01:30:00.5")),
            ("-0001-01-02", None, Ok("-0001-01-02")),
            ("29/03/2026", None, Err(AmbiguousDate::Order)),
            ("1-02-03", Some(DayFirst), Err(AmbiguousDate::Year)),
        ] {
            assert_eq!(to_iso(text, order), expect.map(Cow::from), "{text}");
        }
    }
}
