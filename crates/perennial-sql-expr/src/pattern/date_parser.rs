//! Reads times by Java's date patterns.

use super::date::{DatePattern, Dialect, Item, MONTHS, Number, WEEKDAYS, fraction_unit, shorten};
use crate::calendar::{DAY, Date, HOUR, MINUTE, SECOND};
use crate::text::take_number;
use crate::zone::parse_offset;
use crate::{EvalError, Zone};

pub(crate) struct DateParser {
    pattern: DatePattern,
    /// As in Java, a date that does not exist becomes a nearby one, and any text after the pattern is ignored.
    is_legacy: bool,
    /// Whether the pattern has a time of day, whose meaning the text after it may change.
    has_time: bool,
}

pub(crate) struct Parsed {
    /// The time as it is written, in milliseconds.
    pub(crate) local: i64,
    /// Beyond its milliseconds.
    pub(crate) nanos: u32,
    pub(crate) offset: Option<i64>,
}

impl Parsed {
    /// The time in UTC if it has an offset, and otherwise as it is written.
    pub(crate) fn in_utc(&self) -> i64 {
        self.local.saturating_sub(self.offset.unwrap_or(0))
    }

    /// The instant as `SimpleDateFormat` resolves it.
    pub(crate) fn instant(&self, zone: &Zone) -> i64 {
        self.offset.map_or_else(|| zone.to_later_instant(self.local), |offset| self.local.saturating_sub(offset))
    }
}

impl DateParser {
    pub(crate) fn new(text: &str, dialect: Dialect, is_legacy: bool) -> Result<Self, EvalError> {
        let pattern = DatePattern::new(text, dialect)?;
        if !is_readable(&pattern.items) {
            let reason = "week-based years (`Y`), weeks and quarters cannot be read; the year is `yyyy`";
            return Err(EvalError::argument("date pattern", text, reason));
        }
        Ok(Self { has_time: pattern.items.iter().any(is_time_field), pattern, is_legacy })
    }

    pub(crate) fn parse(&self, text: &str) -> Option<Parsed> {
        let Self { pattern: DatePattern { items, dialect }, is_legacy, has_time } = self;
        let (is_lenient, is_legacy) = (*dialect == Dialect::SimpleDateFormat, *is_legacy);
        let start = Reader { rest: text, is_lenient, is_legacy, year: 1970, month: 1, day: 1, ..Reader::default() };
        let mut read = start.read(items)?;
        if is_lenient && !is_legacy && *has_time {
            let rest = without_fraction(read.rest).trim_ascii();
            if !rest.is_empty() {
                read.offset = Some(whole_offset(rest).filter(|_| read.offset.is_none())?);
            }
        }
        read.resolve()
    }
}

/// Reads a leading offset or name of UTC. Returns milliseconds and the remaining text.
fn take_offset(text: &str) -> Option<(i64, &str)> {
    parse_offset(text).or_else(|| ["Z", "UTC", "GMT"].iter().find_map(|name| Some((0, text.strip_prefix(name)?))))
}

/// Reads a text that is nothing but an offset.
pub(crate) fn whole_offset(text: &str) -> Option<i64> {
    take_offset(text).filter(|(_, rest)| rest.is_empty()).map(|(offset, _)| offset)
}

fn without_fraction(rest: &str) -> &str {
    rest.strip_prefix(['.', ',']).map_or(rest, |fraction| fraction.trim_start_matches(|it: char| it.is_ascii_digit()))
}

fn is_time_field(item: &Item) -> bool {
    use Number::{Hour0To11, Hour0To23, Hour1To12, Hour1To24, Millisecond, Minute, Second};
    matches!(item, Item::Number(Hour0To11 | Hour0To23 | Hour1To12 | Hour1To24 | Minute | Second | Millisecond, _))
}

fn is_readable(items: &[Item]) -> bool {
    items.iter().all(|item| match item {
        Item::Optional(items) => is_readable(items),
        _ => !matches!(item, Item::Number(Number::WeekYear | Number::Week | Number::Quarter, _)),
    })
}

#[derive(Clone, Copy, Default)]
struct Reader<'a> {
    rest: &'a str,
    /// Fields may have any width, and text may follow.
    is_lenient: bool,
    is_legacy: bool,
    year: i64,
    month: i64,
    day: i64,
    day_of_year: Option<i64>,
    weekday: Option<i64>,
    hour: i64,
    has_12_hours: bool,
    is_pm: bool,
    minute: i64,
    second: i64,
    millisecond: i64,
    nanos: u32,
    offset: Option<i64>,
}

impl Reader<'_> {
    fn read(mut self, mut items: &[Item]) -> Option<Self> {
        while let Some((item, following)) = items.split_first() {
            match item {
                Item::Literal(character) => self.rest = self.rest.strip_prefix(*character)?,
                Item::Number(field, count) => {
                    let number = self.number(*field, *count, following)?;
                    self.set(*field, *count, number)?;
                }
                Item::MonthName(count) => self.month = self.name(&MONTHS, *count)? + 1,
                Item::WeekdayName(count) => self.weekday = Some(self.name(&WEEKDAYS, *count)?),
                Item::AmPm => self.is_pm = self.name(&["AM", "PM"], 4)? == 1,
                Item::Offset(..) => {
                    let (offset, rest) = take_offset(self.rest)?;
                    self.offset = Some(offset);
                    self.rest = rest;
                }
                Item::Optional(items) => self = self.read(items).unwrap_or(self),
            }
            items = following;
        }
        Some(self)
    }

    fn name(&mut self, names: &[&str], count: usize) -> Option<i64> {
        let counts = if self.is_lenient { [4, 3] } else { [count; 2] };
        for (index, name) in (0..).zip(names) {
            for name in counts.map(|count| shorten(name, count)) {
                if let Some((start, rest)) = self.rest.split_at_checked(name.len())
                    && (start == name || self.is_lenient && start.eq_ignore_ascii_case(name))
                {
                    self.rest = rest;
                    return Some(index);
                }
            }
        }
        None
    }

    fn number(&mut self, field: Number, count: usize, following: &[Item]) -> Option<i64> {
        let adjacent =
            following.iter().map_while(|item| if let Item::Number(_, count) = item { Some(count) } else { None });
        if self.is_lenient {
            self.rest = self.rest.trim_start_matches([' ', '\t']);
            let length = self.rest.len();
            let number = take_number(&mut self.rest, 1, if adjacent.count() > 0 { count } else { 9 })?;
            // Java would read `26` for `yyyy` as a year of the first century.
            if field == Number::Year && count != 2 && length - self.rest.len() <= 2 && !self.is_legacy {
                return None;
            }
            // Java would read the microseconds in `.123456` as 123 seconds.
            let is_fraction = field == Number::Millisecond && !self.is_legacy;
            let excess = if is_fraction { (length - self.rest.len()).saturating_sub(3) } else { 0 };
            Some(number / 10_i64.pow(excess as u32))
        } else if count > 1 || field == Number::Fraction {
            take_number(&mut self.rest, count, count)
        } else {
            let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
            take_number(&mut self.rest, 1, digits.saturating_sub(adjacent.sum()).min(9))
        }
    }

    fn set(&mut self, field: Number, count: usize, number: i64) -> Option<()> {
        match field {
            // Java's pivot moves with the clock; a fixed one gives the same result after a restart.
            Number::Year if count == 2 && self.is_lenient && (50..100).contains(&number) => self.year = 1900 + number,
            Number::Year if count == 2 && number < 100 => self.year = 2000 + number,
            Number::Year => self.year = number,
            Number::Month => self.month = number,
            Number::Day => self.day = number,
            Number::DayOfYear => self.day_of_year = Some(number),
            Number::Weekday => self.weekday = Some(number - 1),
            Number::Hour1To24 if number == 24 => self.hour = 0,
            Number::Hour0To23 | Number::Hour1To24 => self.hour = number,
            Number::Hour0To11 | Number::Hour1To12 if self.is_lenient || number <= 12 => {
                self.hour = if number == 12 { 0 } else { number };
                self.has_12_hours = true;
            }
            Number::Minute => self.minute = number,
            Number::Second => self.second = number,
            Number::Millisecond => self.millisecond = number,
            Number::Fraction => {
                let nanos = number * fraction_unit(count);
                (self.millisecond, self.nanos) = (nanos / 1_000_000, (nanos % 1_000_000) as u32);
            }
            _ => return None,
        }
        Some(())
    }

    fn resolve(self) -> Option<Parsed> {
        let hour = self.hour + if self.has_12_hours && self.is_pm { 12 } else { 0 };
        let time = hour * HOUR + self.minute * MINUTE + self.second * SECOND + self.millisecond;
        let first = Date::from_months(self.year * 12 + self.month - 1);
        // `DateTimeFormatter` reads 31 April as 30 April.
        let day = if self.is_legacy && !self.is_lenient { self.day.min(first.days_in_month()) } else { self.day };
        let date = self.day_of_year.map_or(Date { day, ..first }, |day| Date { month: 1, day, ..first });
        let exists = (1..=12).contains(&self.month)
            && self.day <= 31
            && Date { day, ..first }.is_valid()
            && (self.day_of_year.is_none() || self.contains(Date::from_millis(date.millis())))
            && self.weekday.is_none_or(|weekday| weekday == date.days_since_monday())
            && self.minute < 60
            // A leap second is the first second of the next minute.
            && (self.second < 60 || self.is_lenient && self.second == 60)
            && time <= DAY;
        let is_valid = if self.is_lenient { exists || self.is_legacy } else { exists && self.rest.is_empty() };
        is_valid.then(|| Parsed { local: date.millis().saturating_add(time), nanos: self.nanos, offset: self.offset })
    }

    /// Whether a date agrees with the year, and with the month if one was read.
    fn contains(&self, date: Date) -> bool {
        date.year == self.year && (self.month == 1 || self.month == date.month)
    }
}
