//! Times from and to strings and numbers.

use std::ops::RangeInclusive;

use super::compile::string;
use super::signature::Parameter::{Integer, Number, Temporal, Text};
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, clock, compiled, try_cast};
use crate::calendar::{DAY, SECOND};
use crate::pattern::date::{DatePattern, Dialect};
use crate::pattern::date_parser::{DateParser, Parsed, whole_offset};
use crate::zone::region_of_short_id;
use crate::{DataType, EvalError, Expr, Timestamp, Value, Zone, decimal, text};

const STANDARD: &str = "yyyy-MM-dd HH:mm:ss";
/// The years 0 to 9999.
const EPOCH_MILLIS: RangeInclusive<i64> = -62_167_219_200_000..=253_402_300_799_999;

pub(super) fn table() -> Vec<Function> {
    let rows = [
        compiled(
            "DATE_FORMAT(timestamp, pattern)",
            "Formats a timestamp with a Java date pattern.",
            check_format,
            format,
        )
        .with_legacy_form_if(parses_text),
        compiled(
            "TO_DATE(string[, pattern])",
            "Parses a date; null if it is invalid or does not exist. An offset does not change the date.",
            check_to_date,
            |c| {
                let parser = parser(&c, Dialect::SimpleDateFormat);
                c.with_pattern(parser, |a, parser| {
                    let Some(time) = parser.parse(a.str(0)) else { return Ok(Value::Null) };
                    let millis = if a.context.has_legacy_functions { time.in_utc() } else { time.local };
                    Ok(Value::Int(millis.div_euclid(DAY)))
                })
            },
        )
        .with_legacy_form(),
        compiled(
            "TO_TIMESTAMP(string[, pattern])",
            "Parses a `TIMESTAMP(3)` in the given or the default format; null if it is invalid or does not exist. A time \
             with an offset is converted to UTC.",
            |s| s.takes_optional(&[Text], &[Text])?.or_default(1, STANDARD).compiles_to(DataType::Timestamp(3)),
            |c| {
                let parser = parser(&c, Dialect::DateTimeFormatter);
                c.with_pattern(parser, |a, parser| {
                    Ok(parse_time(a, parser).map_or(Value::Null, |time| Value::timestamp(time.in_utc())))
                })
            },
        )
        .with_legacy_form(),
        compiled(
            "TO_TIMESTAMP_LTZ(number[, digits] | string[, pattern[, zone]])",
            "Converts epoch seconds (precision 0) or milliseconds (3); a result outside the years 0 to 9999 is an error. \
             A string is parsed as by `TO_TIMESTAMP`, and is a time in `zone` (default UTC) unless it has an offset.",
            check_to_instant,
            to_instant,
        )
        .overflowing_if(|call| !parses_text(call))
        .with_legacy_form_if(|call| {
            call.operands().first().is_some_and(|it| matches!(it.ty, DataType::String | DataType::Decimal(_, 1..)))
        }),
        compiled(
            "FROM_UNIXTIME(seconds[, pattern])",
            "Formats seconds since 1970 in the session time zone.",
            check_from_unix,
            |c| {
                c.with_pattern(legacy_pattern, |a, pattern| match a.int(0).checked_mul(SECOND) {
                    Some(instant) => format_instant(pattern, instant, a.zone),
                    None => Err(EvalError::argument("seconds", &a.int(0).to_string(), "no time is that far from 1970")),
                })
            },
        )
        .overflowing(),
        compiled(
            "UNIX_TIMESTAMP(string[, pattern])",
            "Converts a time to epoch seconds; null if it is invalid or does not exist. Without an offset, it is in the \
             session time zone.",
            check_to_unix,
            |c| {
                let parser = parser(&c, Dialect::SimpleDateFormat);
                c.with_pattern(parser, |a, parser| {
                    let seconds = parser.parse(a.str(0)).map(|time| time.instant(a.zone) / SECOND);
                    Ok(seconds.or(a.context.has_legacy_functions.then_some(i64::MIN)).map_or(Value::Null, Value::Int))
                })
            },
        )
        .with_legacy_form(),
        compiled(
            "CONVERT_TZ(string, from_zone, to_zone)",
            "Converts a date and time from one time zone to another; null if the time is invalid or does not exist. An \
             unknown zone is an error.",
            |s| s.takes(&[Text; 3])?.compiles_to(DataType::String),
            convert_zone,
        )
        .with_legacy_form(),
    ];
    rows.into_iter().map(Function::with_pattern).collect()
}

fn parses_text(call: &Expr) -> bool {
    call.operands().first().is_some_and(|time| time.ty == DataType::String)
}

fn parser(call: &Call, dialect: Dialect) -> impl Fn(&str) -> Result<DateParser, EvalError> + Send + Sync + use<> {
    let is_legacy = call.context.has_legacy_functions;
    move |pattern| DateParser::new(pattern, dialect, is_legacy)
}

fn legacy_pattern(pattern: &str) -> Result<DatePattern, EvalError> {
    DatePattern::new(pattern, Dialect::SimpleDateFormat)
}

fn zone(name: &str) -> Result<Zone, EvalError> {
    Zone::parse(name)
        .ok_or_else(|| EvalError::argument("time zone", name, "write a name like 'Europe/Berlin' or 'GMT+08:00'"))
}

fn format_instant(pattern: &DatePattern, instant: i64, zone: &Zone) -> Evaluated {
    let offset = zone.offset_at(instant);
    string(pattern.format(Timestamp { millis: instant.saturating_add(offset), nanos: 0 }, offset))
}

fn check_format(s: Signature) -> Checked {
    let time = if *s.ty(0) == DataType::String { Text } else { Temporal };
    s.takes(&[time, Text])?.compiles_to(DataType::String)
}

fn format(call: Call) -> Compiled {
    if *call.ty(0) == DataType::String {
        let parser = parser(&call, Dialect::SimpleDateFormat)(STANDARD)?;
        let pattern = call.prepare(1, legacy_pattern)?;
        return call.strict(move |a| {
            let Some(time) = parser.parse(a.str(0)) else { return Ok(Value::Null) };
            let local = Timestamp { millis: time.local, nanos: 0 };
            pattern.with(a.str(1), |pattern| string(pattern.format(local, time.offset.unwrap_or(0))))
        });
    }
    call.with_pattern(
        |pattern| DatePattern::new(pattern, Dialect::DateTimeFormatter),
        |a, pattern| {
            let local = a.local(0);
            string(pattern.format(local, a.value(0).as_millis().map_or(0, |instant| local.millis - instant)))
        },
    )
}

fn check_to_date(s: Signature) -> Checked {
    let mut s = s.takes_optional(&[Text], &[Text])?;
    if s.arguments.len() == 1 {
        try_cast(s.arguments.remove(0), &DataType::Date)
    } else {
        s.compiles_to(DataType::Date)
    }
}

fn parse_time(a: &Arguments, parser: &DateParser) -> Option<Parsed> {
    let standard = || {
        let written = a.str(0).trim_ascii();
        let (time, offset) = match text::parse_timestamp(written) {
            Some(time) => (time, None),
            None if a.context.has_legacy_functions => return None,
            None => parse_with_offset(written).map(|(time, offset)| (time, Some(offset)))?,
        };
        Some(Parsed { local: time.millis, nanos: time.nanos, offset })
    };
    let by_pattern = || parser.parse(a.str(0));
    let time = if a.str(1) == STANDARD { standard().or_else(by_pattern) } else { by_pattern().or_else(standard) }?;
    Some(Parsed { offset: time.offset.filter(|_| !a.context.has_legacy_functions), ..time })
}

/// Reads the default format with an offset after the time.
fn parse_with_offset(written: &str) -> Option<(Timestamp, i64)> {
    let (_, clock) = written.split_once(':')?;
    let offset = clock.trim_start_matches(|it: char| it.is_ascii_digit() || matches!(it, ':' | '.'));
    Some((text::parse_timestamp(written.strip_suffix(offset)?)?, whole_offset(offset.trim_ascii())?))
}

fn check_to_instant(s: Signature) -> Checked {
    if *s.ty(0) == DataType::String {
        let s = s.takes_optional(&[Text], &[Text, Text])?;
        // As in Flink, the result has the digits with which the pattern ends.
        let digits = s.keyword(1).bytes().rev().take_while(|letter| *letter == b'S').count().clamp(3, 9);
        return s.or_default(1, STANDARD).or_default(2, "UTC").compiles_to(DataType::TimestampLtz(digits as u8));
    }
    let s = s.takes_optional(&[Number], &[Integer])?;
    let digits = epoch_digits(s.constant(1).and_then(|digits| digits.as_int()).unwrap_or(3))?;
    s.returns(DataType::TimestampLtz(digits.max(3)))
}

fn epoch_digits(digits: i64) -> Result<u8, EvalError> {
    let invalid = || {
        EvalError::argument(
            "precision",
            &digits.to_string(),
            "use 0 for seconds, 3 for milliseconds, or another precision up to 9",
        )
    };
    u8::try_from(digits).ok().filter(|digits| *digits <= 9).ok_or_else(invalid)
}

fn to_instant(call: Call) -> Compiled {
    if *call.ty(0) != DataType::String {
        return call.strict(from_epoch);
    }
    let parser = call.prepare(1, parser(&call, Dialect::DateTimeFormatter))?;
    let zone = call.prepare(2, zone)?;
    call.strict(move |a| {
        let Some(time) = parser.with(a.str(1), |parser| Ok(parse_time(a, parser)))? else { return Ok(Value::Null) };
        let digits = if let DataType::TimestampLtz(digits) = a.result { *digits } else { 3 };
        zone.with(a.str(2), |zone| {
            let millis = if time.offset.is_some() { time.in_utc() } else { zone.to_instant(time.local) };
            Ok(Value::Timestamp(Timestamp { millis, nanos: time.nanos }.truncate(digits)))
        })
    })
}

fn from_epoch(a: &Arguments) -> Evaluated {
    let digits = epoch_digits(a.int_or(1, 3))?;
    let time = match (a.value(0), digits) {
        (Value::Int(number), ..=3) => {
            Timestamp { millis: number.saturating_mul(decimal::power(3 - digits) as i64), nanos: 0 }
        }
        (Value::Float(number), _) if number.is_nan() => return a.or_overflow(None),
        (Value::Float(number), ..=3) => {
            Timestamp { millis: (number * decimal::power(3 - digits) as f64) as i64, nanos: 0 }
        }
        (Value::Float(number), _) => from_units(*number as i128, digits),
        _ if a.context.has_legacy_functions => from_units(a.exact(0).0 / decimal::power(a.exact(0).1), digits),
        _ => {
            let nanos = decimal::rescale(a.exact(0).0, a.exact(0).1, decimal::PRECISION_MAX, 9 - digits);
            from_units(nanos.unwrap_or(i128::MAX), 9)
        }
    };
    a.or_overflow(match a.result {
        DataType::TimestampLtz(digits) if EPOCH_MILLIS.contains(&time.millis) => {
            Some(Value::Timestamp(time.truncate(*digits)))
        }
        _ => None,
    })
}

fn from_units(count: i128, digits: u8) -> Timestamp {
    let nanos = count.saturating_mul(decimal::power(9 - digits));
    Timestamp {
        millis: nanos.div_euclid(1_000_000).try_into().unwrap_or(i64::MAX),
        nanos: nanos.rem_euclid(1_000_000) as u32,
    }
}

fn check_from_unix(s: Signature) -> Checked {
    let mut s = s.takes_optional(&[Number], &[Text])?;
    s.coerce(0, &DataType::BigInt);
    s.or_default(1, STANDARD).compiles_to(DataType::String)
}

fn check_to_unix(s: Signature) -> Checked {
    if s.arguments.is_empty() {
        return s.means(clock::UNIX_NOW);
    }
    s.takes_optional(&[Text], &[Text])?.or_default(1, STANDARD).compiles_to(DataType::BigInt)
}

fn convert_zone(call: Call) -> Compiled {
    let parser = parser(&call, Dialect::SimpleDateFormat)(STANDARD)?;
    let pattern = legacy_pattern(STANDARD)?;
    let from = call.prepare(1, zone)?;
    let to = call.prepare(2, zone)?;
    let varying = Vec::from_iter((1..=2).filter(|zone| call.constant(*zone).is_none()));
    call.strict(move |a| {
        let Some(time) = parser.parse(a.str(0)) else { return Ok(Value::Null) };
        let instant = from.with(a.str(1), |zone| Ok(time.instant(zone)));
        let converted = to.with(a.str(2), |zone| format_instant(&pattern, instant?, zone));
        // The legacy form gives null for a zone in a row that is unknown or a short id.
        let is_unknown = || converted.is_err() || varying.iter().any(|zone| region_of_short_id(a.str(*zone)).is_some());
        if a.context.has_legacy_functions && is_unknown() { Ok(Value::Null) } else { converted }
    })
}
