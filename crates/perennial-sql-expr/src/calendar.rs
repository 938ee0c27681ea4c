//! The proleptic Gregorian calendar over the whole range of a timestamp, where jiff's ends at the year 9999.

use perennial_types::{civil, days_from_civil};

pub(crate) const SECOND: i64 = 1000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Date {
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
}

impl Date {
    pub(crate) fn from_millis(millis: i64) -> Self {
        let (year, month, day) = civil(millis.div_euclid(DAY));
        Self { year, month, day }
    }

    /// The first day of a month, counted from January of the year 0.
    pub(crate) fn from_months(months: i64) -> Self {
        Self { year: months.div_euclid(12), month: months.rem_euclid(12) + 1, day: 1 }
    }

    pub(crate) fn months(self) -> i64 {
        self.year * 12 + self.month - 1
    }

    /// Days since 1970. A day beyond the end of the month rolls over.
    #[inline(always)]
    pub(crate) fn days(self) -> i64 {
        days_from_civil(self.year, self.month, self.day)
    }

    #[inline]
    pub(crate) fn millis(self) -> i64 {
        self.days().saturating_mul(DAY)
    }

    #[inline]
    pub(crate) fn days_in_month(self) -> i64 {
        match self.month {
            2 => 28 + i64::from(self.year % 4 == 0 && (self.year % 100 != 0 || self.year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        }
    }

    #[inline]
    pub(crate) fn is_valid(self) -> bool {
        (1..=12).contains(&self.month) && (1..=self.days_in_month()).contains(&self.day)
    }

    pub(crate) fn day_of_year(self) -> i64 {
        self.days() - Self { month: 1, day: 1, ..self }.days() + 1
    }

    pub(crate) fn days_since_sunday(self) -> i64 {
        (self.days() + 4).rem_euclid(7)
    }

    pub(crate) fn days_since_monday(self) -> i64 {
        (self.days() + 3).rem_euclid(7)
    }

    /// Year and week by ISO 8601: a week belongs to the year of its Thursday.
    pub(crate) fn iso_week(self) -> (i64, i64) {
        self.week_of(3 - self.days_since_monday())
    }

    /// Year and week in the US locale: a week belongs to the year of its Saturday.
    pub(crate) fn us_week(self) -> (i64, i64) {
        self.week_of(6 - self.days_since_sunday())
    }

    fn week_of(self, days_ahead: i64) -> (i64, i64) {
        let date = Self::from_millis(Self { day: self.day + days_ahead, ..self }.millis());
        (date.year, (date.day_of_year() + 6) / 7)
    }
}

/// The days since 1970 that arithmetic may reach. Formats store 32 bits, and no function saturates within them.
pub(crate) fn is_in_range(days: i64) -> bool {
    i32::try_from(days).is_ok()
}

/// Keeps the day of the month, or takes the last day of a shorter month.
pub(crate) fn add_months(millis: i64, months: i64) -> i64 {
    /// More than separate any two timestamps.
    const MONTHS_MAX: i64 = 1 << 34;
    let date = Date::from_millis(millis);
    let first = Date::from_months(date.months() + months.clamp(-MONTHS_MAX, MONTHS_MAX));
    Date { day: date.day.min(first.days_in_month()), ..first }.millis().saturating_add(millis.rem_euclid(DAY))
}

/// Whole months, rounded toward zero.
pub(crate) fn months_between(from: i64, to: i64) -> i64 {
    if to < from {
        return -months_between(to, from);
    }
    let months = Date::from_millis(to).months() - Date::from_millis(from).months();
    months - i64::from(add_months(from, months) > to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_jiff() {
        for days in (-4_000_000..2_900_000).step_by(97) {
            let instant = jiff::Timestamp::from_millisecond(days * DAY).unwrap();
            let expected = jiff::tz::Offset::UTC.to_datetime(instant).date();
            let date = Date::from_millis(days * DAY);
            assert_eq!(
                date,
                Date { year: expected.year().into(), month: expected.month().into(), day: expected.day().into() }
            );
            assert_eq!(date.days(), days);
            assert_eq!(date.days_in_month(), i64::from(expected.days_in_month()));
            let week = expected.iso_week_date();
            assert_eq!(date.iso_week(), (week.year().into(), week.week().into()));
        }
    }
}
