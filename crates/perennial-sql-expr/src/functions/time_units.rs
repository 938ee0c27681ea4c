//! Functions that take a unit of time.

use super::math::Direction;
use super::signature::Parameter::{Any, Integer, Temporal, Text};
use super::signature::{keyword, string_literal};
use super::{
    Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, call, compiled, constant, rewritten, strict,
};
use crate::calendar::{DAY, Date, HOUR, MINUTE, SECOND, months_between};
use crate::coercion::{has_date, is_interval};
use crate::convert::from_local;
use crate::{DataType, EvalError, Expr, Timestamp, Value};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled(
            "EXTRACT(unit FROM time)",
            "A field of a time or interval: MILLENNIUM to NANOSECOND, DOW, DOY, ISODOW, ISOYEAR or EPOCH.",
            check_extract,
            extract,
        )
        .with_legacy_form_if(|call| {
            matches!(call.operands(), [unit, time] if keyword(unit) == "EPOCH" && matches!(time.ty, DataType::TimestampLtz(_)))
        }),
        rewritten("YEAR(time)", "The year.", |s| field(s, "YEAR")),
        rewritten("QUARTER(time)", "The quarter, 1 to 4.", |s| field(s, "QUARTER")),
        rewritten("MONTH(time)", "The month, 1 to 12.", |s| field(s, "MONTH")),
        rewritten("WEEK(time)", "The ISO week, 1 to 53.", |s| field(s, "WEEK")),
        rewritten("DAYOFYEAR(time)", "The day of the year, 1 to 366.", |s| field(s, "DOY")),
        rewritten("DAYOFMONTH(time)", "The day of the month, 1 to 31.", |s| field(s, "DAY")),
        rewritten("DAYOFWEEK(time)", "The day of the week, 1 (Sunday) to 7.", |s| field(s, "DOW")),
        rewritten("HOUR(time)", "The hour, 0 to 23.", |s| field(s, "HOUR")),
        rewritten("MINUTE(time)", "The minute, 0 to 59.", |s| field(s, "MINUTE")),
        rewritten("SECOND(time)", "The second, 0 to 59.", |s| field(s, "SECOND")),
        rewritten("TIMESTAMPADD(unit, n, time)", "Adds `n` units to the time.", check_add),
        compiled(
            "TIMESTAMPDIFF(unit, from, to)",
            "The difference between two times, in whole units.",
            check_difference,
            difference,
        )
        .overflowing(),
        strict(
            "(to - from) DAY TO SECOND",
            "The interval between two times. The unit can also be `YEAR TO MONTH`.",
            check_between,
            between,
        )
        .named("INTERVAL BETWEEN"),
    ]
}

#[derive(Clone, Copy)]
enum Unit {
    Months(i64),
    Millis(i64),
}

const WEEK: i64 = 7 * DAY;

impl Unit {
    fn parse(name: &str) -> Result<Self, EvalError> {
        Ok(match name.trim_start_matches("SQL_TSI_") {
            "MILLENNIUM" => Self::Months(12_000),
            "CENTURY" => Self::Months(1200),
            "DECADE" => Self::Months(120),
            "YEAR" => Self::Months(12),
            "QUARTER" => Self::Months(3),
            "MONTH" => Self::Months(1),
            "WEEK" => Self::Millis(WEEK),
            "DAY" => Self::Millis(DAY),
            "HOUR" => Self::Millis(HOUR),
            "MINUTE" => Self::Millis(MINUTE),
            "SECOND" => Self::Millis(SECOND),
            "MILLISECOND" => Self::Millis(1),
            _ => {
                return Err(EvalError::argument(
                    "unit",
                    name,
                    "use YEAR, QUARTER, MONTH, WEEK, DAY, HOUR, MINUTE, SECOND or MILLISECOND",
                ));
            }
        })
    }

    fn is_within_day(self) -> bool {
        matches!(self, Self::Millis(..DAY))
    }

    /// The start of the unit that contains a local time, plus `later` units.
    fn start(self, millis: i64, later: i64) -> i64 {
        match self {
            Self::Millis(length) => {
                // Weeks start on Sunday, and 1970 started on a Thursday.
                let elapsed = (millis.rem_euclid(length) + 4 * DAY) % length;
                millis.saturating_add(later * length - elapsed)
            }
            Self::Months(length) => {
                let months = Date::from_millis(millis).months();
                // Centuries and millennia start in a year that ends in 1.
                let origin = if length >= 1200 { 12 } else { 0 };
                Date::from_months(months - (months - origin).rem_euclid(length) + later * length).millis()
            }
        }
    }
}

fn field(mut s: Signature, unit: &str) -> Checked {
    let mismatch = s.mismatch();
    s.arguments.insert(0, string_literal(unit));
    call("EXTRACT", s.arguments).map_err(|_| mismatch)
}

fn check_extract(s: Signature) -> Checked {
    let operand = if is_interval(s.ty(1)) { Any } else { Temporal };
    s.takes(&[Text, operand])?.compiles_to(DataType::BigInt)
}

fn extract(call: Call) -> Compiled {
    let unit = call.keyword(0);
    let ty = call.ty(1);
    if let Some(field) = date_field(unit).filter(|_| has_date(ty)) {
        return call.strict(move |a| Ok(Value::Int(field(Date::from_millis(a.local(1).millis)))));
    }
    let missing = || EvalError::argument("unit", unit, &format!("a value of type {ty} has no such field"));
    let field: fn(i64, i64) -> i64 = match (unit, ty) {
        ("YEAR", DataType::IntervalMonths) => |months, _| months / 12,
        ("QUARTER", DataType::IntervalMonths) => |months, _| (months % 12 - 1) / 3 + 1,
        ("MONTH", DataType::IntervalMonths) => |months, _| months % 12,
        (_, DataType::IntervalMonths) => return Err(missing()),
        ("DAY", DataType::IntervalMillis) => |millis, _| millis / DAY,
        ("EPOCH", DataType::TimestampLtz(_)) if !call.context.has_legacy_functions => {
            return call.strict(|a| Ok(Value::Int(a.value(1).as_millis().unwrap_or(0) / SECOND)));
        }
        ("EPOCH", _) => return call.strict(|a| Ok(Value::Int(a.local(1).millis / SECOND))),
        ("HOUR", _) => |millis, _| millis / HOUR % 24,
        ("MINUTE", _) => |millis, _| millis / MINUTE % 60,
        ("SECOND", _) => |millis, _| millis / SECOND % 60,
        ("MILLISECOND", _) => |millis, _| millis % SECOND,
        ("MICROSECOND", _) => |millis, nanos| millis % SECOND * 1000 + nanos / 1000,
        ("NANOSECOND", _) => |millis, nanos| millis % SECOND * 1_000_000 + nanos,
        _ => return Err(missing()),
    };
    call.strict(move |a| {
        let Timestamp { millis, nanos } = a.local(1);
        Ok(Value::Int(field(if is_interval(a.ty(1)) { millis } else { millis.rem_euclid(DAY) }, nanos.into())))
    })
}

fn date_field(unit: &str) -> Option<fn(Date) -> i64> {
    Some(match unit {
        "MILLENNIUM" => |date| (date.year + 999) / 1000,
        "CENTURY" => |date| (date.year + 99) / 100,
        "DECADE" => |date| date.year / 10,
        "YEAR" => |date| date.year,
        "ISOYEAR" => |date| date.iso_week().0,
        "QUARTER" => |date| (date.month + 2) / 3,
        "MONTH" => |date| date.month,
        "WEEK" => |date| date.iso_week().1,
        "DAY" => |date| date.day,
        "DOY" | "DAYOFYEAR" => Date::day_of_year,
        "DOW" | "DAYOFWEEK" => |date| date.days_since_sunday() + 1,
        "ISODOW" => |date| date.days_since_monday() + 1,
        _ => return None,
    })
}

pub(super) fn check_round(s: Signature) -> Checked {
    let s = s.takes(&[Temporal, Text])?;
    s.require(Unit::parse(s.keyword(1))?.is_within_day() || has_date(s.ty(0)))?;
    s.returns_first()
}

pub(super) fn round(call: Call, direction: Direction) -> Compiled {
    let unit = Unit::parse(call.keyword(1))?;
    call.strict(move |a| {
        let local = a.local(0);
        let mut rounded = Timestamp { millis: unit.start(local.millis, 0), nanos: 0 };
        if direction == Direction::Up && rounded != local {
            rounded.millis = unit.start(local.millis, 1);
        }
        Ok(match a.value(0).as_millis() {
            // Keeping the offset keeps the two occurrences of a repeated hour apart.
            Some(millis) if unit.is_within_day() => {
                Value::timestamp(millis.saturating_add(rounded.millis - local.millis))
            }
            _ => from_local(rounded, a.result, a.zone),
        })
    })
}

/// Becomes `time + interval`, in which the planner recognizes the bounds of interval joins.
fn check_add(s: Signature) -> Checked {
    let mut s = s.takes(&[Text, Integer, Temporal])?;
    let unit = Unit::parse(s.keyword(0))?;
    if *s.ty(2) == DataType::Date && unit.is_within_day() {
        s.coerce(2, &DataType::Timestamp(6));
    }
    let one = match unit {
        Unit::Months(length) => Expr::literal(Value::Int(length), DataType::IntervalMonths),
        Unit::Millis(length) => Expr::literal(Value::Int(length), DataType::IntervalMillis),
    };
    let mismatch = s.mismatch();
    let Ok([_, count, time]) = <[Expr; 3]>::try_from(s.arguments) else { return Err(mismatch) };
    let is_literal = matches!(count.kind, crate::ExprKind::Literal(_));
    let mut interval = call("*", vec![one, count])?;
    if is_literal && let Some(length) = constant(&interval) {
        interval = Expr::literal(length, interval.ty);
    }
    call("+", vec![time, interval]).map_err(|_| mismatch)
}

fn check_difference(s: Signature) -> Checked {
    let mut s = s.takes(&[Text, Temporal, Temporal])?;
    s.unify(&|index| index > 0)?;
    s.compiles_to(DataType::Int)
}

fn difference(call: Call) -> Compiled {
    let unit = Unit::parse(call.keyword(0))?;
    call.strict(move |a| a.whole(whole_units(a, unit).into()))
}

/// From the second argument to the third.
fn whole_units(a: &Arguments, unit: Unit) -> i64 {
    let [from, to] = [1, 2].map(|index| a.value(index).as_millis().unwrap_or_else(|| a.local(index).millis));
    match unit {
        Unit::Months(length) => months_between(from, to) / length,
        Unit::Millis(length) => to.saturating_sub(from) / length,
    }
}

fn check_between(s: Signature) -> Checked {
    let mut s = s.takes(&[Text, Temporal, Temporal])?;
    s.unify(&|index| index > 0)?;
    match Unit::parse(s.keyword(0))? {
        Unit::Months(_) => s.returns(DataType::IntervalMonths),
        Unit::Millis(_) => s.returns(DataType::IntervalMillis),
    }
}

fn between(a: &Arguments) -> Evaluated {
    let unit = if *a.result == DataType::IntervalMonths { Unit::Months(1) } else { Unit::Millis(1) };
    Ok(Value::Int(whole_units(a, unit)))
}
