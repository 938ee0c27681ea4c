//! Dates without a library: jobs link this crate, and need no more than this.

/// The calendar repeats after 400 years.
const DAYS_PER_ERA: i64 = 146_097;
/// From 1 March of the year 0. Years are counted from March so that the leap day comes last.
const DAYS_TO_1970: i64 = 719_468;

/// Year, month and day of a number of days since 1970, in the Gregorian calendar: Howard Hinnant's `civil_from_days`.
#[inline]
pub fn civil(days: i64) -> (i64, i64, i64) {
    let days = days + DAYS_TO_1970;
    let (era, of_era) = (days.div_euclid(DAYS_PER_ERA), days.rem_euclid(DAYS_PER_ERA));
    let year_of_era = (of_era - of_era / 1460 + of_era / 36_524 - of_era / 146_096) / 365;
    // From the first of March on.
    let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    (year_of_era + era * 400 + i64::from(month <= 2), month, day)
}

/// The inverse of [`civil`]. A day beyond the end of the month rolls over.
#[inline(always)]
pub fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    // Small unsigned numbers are divided faster.
    let (of_era, from_march) = (year.rem_euclid(400) as u32, (month as u32).wrapping_add(9) % 12);
    let before_month = of_era * 365 + of_era / 4 - of_era / 100 + (153 * from_march + 2) / 5;
    year.div_euclid(400) * DAYS_PER_ERA + i64::from(before_month) + day - 1 - DAYS_TO_1970
}

/// A time in ms since 1970 as `2026-12-21 10:42:07`, in UTC.
pub fn utc(ms: i64) -> String {
    let (seconds, days) = (ms.div_euclid(1000).rem_euclid(86_400), ms.div_euclid(86_400_000));
    let (year, month, day) = civil(days);
    format!("{year}-{month:02}-{day:02} {:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_of_the_gregorian_calendar() {
        assert_eq!(utc(0), "1970-01-01 00:00:00");
        assert_eq!(utc(-1), "1969-12-31 23:59:59");
        assert_eq!(utc(951_868_799_999), "2000-02-29 23:59:59");
        assert_eq!(utc(4_107_542_400_000), "2100-03-01 00:00:00");
        assert!([i64::MIN, i64::MAX].map(utc).iter().all(|text| text.len() > 19), "whatever comes has a text");
    }
}
