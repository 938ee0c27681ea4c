//! Java's date patterns, in the US locale.

use std::iter::Peekable;
use std::str::Chars;

use crate::calendar::{DAY, Date, HOUR, MINUTE, SECOND};
use crate::text::write_number;
use crate::{EvalError, Timestamp, decimal};

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];

/// Optional sections are parsed recursively.
const NESTING_MAX: usize = 8;

/// The Java class that Flink uses for a function.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Dialect {
    DateTimeFormatter,
    /// Reads leniently; `S` is a number of milliseconds, `u` the day of the week, and `[` a literal.
    SimpleDateFormat,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Number {
    Year,
    WeekYear,
    Quarter,
    Month,
    Week,
    Day,
    DayOfYear,
    Weekday,
    Hour0To23,
    Hour1To24,
    Hour0To11,
    Hour1To12,
    Minute,
    Second,
    Millisecond,
    Fraction,
}

/// A `usize` is how often the letter is repeated.
pub(super) enum Item {
    Literal(char),
    Number(Number, usize),
    MonthName(usize),
    WeekdayName(usize),
    AmPm,
    Offset(char, usize),
    Optional(Vec<Item>),
}

pub(crate) struct DatePattern {
    pub(super) items: Vec<Item>,
    pub(super) dialect: Dialect,
}

impl DatePattern {
    pub(crate) fn new(pattern: &str, dialect: Dialect) -> Result<Self, EvalError> {
        Ok(Self { items: section(pattern, &mut pattern.chars().peekable(), dialect, 0)?, dialect })
    }

    /// Formats a local time that is `offset` milliseconds ahead of UTC.
    pub(crate) fn format(&self, time: Timestamp, offset: i64) -> String {
        let mut out = String::with_capacity(32);
        write(&mut out, &self.items, time, offset);
        out
    }
}

fn section(pattern: &str, rest: &mut Peekable<Chars>, dialect: Dialect, depth: usize) -> Result<Vec<Item>, EvalError> {
    let invalid = |reason: &str| EvalError::argument("date pattern", pattern, reason);
    let mut items = Vec::new();
    let mut is_quoted = false;
    while let Some(character) = rest.next() {
        match character {
            '\'' if rest.next_if_eq(&'\'').is_none() => is_quoted = !is_quoted,
            _ if is_quoted => items.push(Item::Literal(character)),
            '[' if depth == NESTING_MAX => return Err(invalid("optional sections are nested too deeply")),
            '[' if dialect == Dialect::DateTimeFormatter => {
                items.push(Item::Optional(section(pattern, rest, dialect, depth + 1)?))
            }
            ']' if depth > 0 => break,
            'a'..='z' | 'A'..='Z' => {
                let count = 1 + std::iter::from_fn(|| rest.next_if_eq(&character)).count();
                items.push(field(character, count, dialect).ok_or_else(|| {
                    let letters = character.to_string().repeat(count.min(10));
                    invalid(&format!(
                        "`{letters}` is not supported; patterns look like 'yyyy-MM-dd''T''HH:mm:ss.SSSXXX'"
                    ))
                })?);
            }
            _ => items.push(Item::Literal(character)),
        }
    }
    if is_quoted { Err(invalid("a quote is not closed")) } else { Ok(items) }
}

fn field(letter: char, count: usize, dialect: Dialect) -> Option<Item> {
    let number = match (letter, count) {
        (_, 10..) => return None,
        ('M' | 'L', 3..=4) => return Some(Item::MonthName(count)),
        ('E', ..=4) => return Some(Item::WeekdayName(count)),
        ('a', _) => return Some(Item::AmPm),
        ('X' | 'x' | 'Z', ..=3) => return Some(Item::Offset(letter, count)),
        ('u', _) if dialect == Dialect::SimpleDateFormat => Number::Weekday,
        ('S', _) if dialect == Dialect::SimpleDateFormat => Number::Millisecond,
        ('S', _) => Number::Fraction,
        ('y' | 'u', _) => Number::Year,
        ('Y', _) => Number::WeekYear,
        ('Q' | 'q', ..=2) => Number::Quarter,
        ('M' | 'L', ..=2) => Number::Month,
        ('w', _) => Number::Week,
        ('d', _) => Number::Day,
        ('D', _) => Number::DayOfYear,
        ('H', _) => Number::Hour0To23,
        ('k', _) => Number::Hour1To24,
        ('K', _) => Number::Hour0To11,
        ('h', _) => Number::Hour1To12,
        ('m', _) => Number::Minute,
        ('s', _) => Number::Second,
        _ => return None,
    };
    Some(Item::Number(number, count))
}

/// Fewer than four letters abbreviate.
pub(super) fn shorten(name: &str, count: usize) -> &str {
    name.get(..3).filter(|_| count < 4).unwrap_or(name)
}

fn write(out: &mut String, items: &[Item], time: Timestamp, offset: i64) {
    let date = Date::from_millis(time.millis);
    for item in items {
        match item {
            Item::Literal(character) => out.push(*character),
            Item::Number(field, count) => write_number(out, number(*field, *count, date, time), *count),
            Item::MonthName(count) => out.extend(MONTHS.get(date.month as usize - 1).map(|name| shorten(name, *count))),
            Item::WeekdayName(count) => {
                out.extend(WEEKDAYS.get(date.days_since_monday() as usize).map(|name| shorten(name, *count)))
            }
            Item::AmPm => out.push_str(if time.millis.rem_euclid(DAY) < 12 * HOUR { "AM" } else { "PM" }),
            Item::Offset('X', _) if offset == 0 => out.push('Z'),
            Item::Offset(letter, count) => write_offset(out, offset, if *letter == 'Z' { 2 } else { *count }),
            Item::Optional(items) => write(out, items, time, offset),
        }
    }
}

fn write_offset(out: &mut String, offset: i64, count: usize) {
    out.push(if offset < 0 { '-' } else { '+' });
    write_number(out, offset.abs() / HOUR, 2);
    if count == 3 {
        out.push(':');
    }
    if count > 1 || offset % HOUR != 0 {
        write_number(out, offset.abs() / MINUTE % 60, 2);
    }
}

fn number(field: Number, count: usize, date: Date, time: Timestamp) -> i64 {
    let millis = time.millis.rem_euclid(DAY);
    let year = |year: i64| if count == 2 { year.rem_euclid(100) } else { year };
    match field {
        Number::Year => year(date.year),
        Number::WeekYear => year(date.us_week().0),
        Number::Quarter => (date.month + 2) / 3,
        Number::Month => date.month,
        Number::Week => date.us_week().1,
        Number::Day => date.day,
        Number::DayOfYear => date.day_of_year(),
        Number::Weekday => date.days_since_monday() + 1,
        Number::Hour0To23 => millis / HOUR,
        Number::Hour1To24 => (millis / HOUR + 23) % 24 + 1,
        Number::Hour0To11 => millis / HOUR % 12,
        Number::Hour1To12 => (millis / HOUR + 11) % 12 + 1,
        Number::Minute => millis / MINUTE % 60,
        Number::Second => millis / SECOND % 60,
        Number::Millisecond => millis % SECOND,
        Number::Fraction => (millis % SECOND * 1_000_000 + i64::from(time.nanos)) / fraction_unit(count),
    }
}

/// The nanoseconds of the last of `count` fractional digits.
pub(super) fn fraction_unit(count: usize) -> i64 {
    decimal::power(9 - count as u8) as i64
}
