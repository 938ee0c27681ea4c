//! The current time, which a streaming job reads for each row, and a batch query once.

use std::time::{SystemTime, UNIX_EPOCH};

use super::signature::Parameter::{Integer, Temporal};
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, compiled, strict};
use crate::calendar::SECOND;
use crate::convert::convert;
use crate::evaluator::Node;
use crate::{DataType, EvalError, Expr, ExprKind, Value};

/// `UNIX_TIMESTAMP` without arguments is a row of its own, because only this form is not deterministic.
pub(super) const UNIX_NOW: &str = "CURRENT UNIX_TIMESTAMP";

/// The deterministic form of the functions that a batch query evaluates once.
const QUERY_TIME: &str = "QUERY TIME";

const ONCE_PER_QUERY: [&str; 6] =
    ["CURRENT_TIMESTAMP", "NOW", "LOCALTIMESTAMP", "CURRENT_DATE", "CURRENT_TIME", "LOCALTIME"];

pub(super) fn table() -> Vec<Function> {
    let rows = [
        strict("CURRENT_TIMESTAMP", "The current instant.", instant, now),
        strict("NOW()", "The current instant.", instant, now),
        strict(
            "CURRENT_ROW_TIMESTAMP()",
            "The current instant, read for each row also in batch mode.",
            instant,
            row_time,
        ),
        strict(
            "PROCTIME()",
            "The current instant, as a processing-time attribute.",
            |s| instant(s.takes(&[])?),
            row_time,
        ),
        strict(
            "LOCALTIMESTAMP",
            "The date and time in the session time zone.",
            |s| precise(s, DataType::Timestamp, 3),
            now,
        ),
        strict("CURRENT_DATE", "The date in the session time zone.", |s| s.takes(&[])?.returns(DataType::Date), now),
        strict("CURRENT_TIME", "The time in the session time zone.", |s| precise(s, DataType::Time, 0), now),
        strict("LOCALTIME", "The time in the session time zone.", |s| precise(s, DataType::Time, 0), now),
        strict(
            "UNIX_TIMESTAMP()",
            "The current Unix time in seconds.",
            |s| s.takes(&[])?.returns(DataType::BigInt),
            |_| Ok(Value::Int(millis() / SECOND)),
        )
        .named(UNIX_NOW),
        compiled(
            "CURRENT_WATERMARK(rowtime)",
            "The operator's current watermark, or null if it has not received one yet.",
            check_watermark,
            watermark,
        ),
    ];
    let of_batch = strict(
        "NOW(), … in batch mode",
        "`CURRENT_TIMESTAMP`, `NOW()`, `LOCALTIMESTAMP`, `CURRENT_DATE`, `CURRENT_TIME` and `LOCALTIME` are the time at \
         which the query was submitted.",
        |s| instant(s.takes(&[])?),
        query_time,
    );
    rows.into_iter().map(Function::volatile).chain([of_batch.named(QUERY_TIME)]).collect()
}

/// The expression of a batch query, in which the planner may treat the current time as a constant.
pub fn with_query_time(expr: &Expr) -> Expr {
    expr.replace(&mut |part| {
        let reads_clock = matches!(part.kind, ExprKind::Call(name, _) if ONCE_PER_QUERY.contains(&name));
        reads_clock.then(|| Expr { kind: ExprKind::Call(QUERY_TIME, Vec::new()), ty: part.ty.clone() })
    })
}

/// Whether the expression depends on the current time of a batch query.
pub fn reads_query_time(expr: &Expr) -> bool {
    matches!(expr.kind, ExprKind::Call(name, _) if name == QUERY_TIME || ONCE_PER_QUERY.contains(&name))
        || expr.operands().iter().any(reads_query_time)
}

fn instant(s: Signature) -> Checked {
    precise(s, DataType::TimestampLtz, 3)
}

/// Takes an optional precision.
fn precise(s: Signature, ty: fn(u8) -> DataType, default: u8) -> Checked {
    let s = s.takes_optional(&[], &[Integer])?;
    match s.constant(0) {
        _ if s.arguments.is_empty() => s.returns(ty(default)),
        Some(Value::Int(digits @ 0..=9)) => s.returns(ty(digits as u8)),
        _ => Err(s.mismatch()),
    }
}

fn millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_millis() as i64)
}

fn time_at(instant_ms: i64, a: &Arguments) -> Evaluated {
    convert(&Value::timestamp(instant_ms), &DataType::TimestampLtz(3), a.result, a.context)
}

fn now(a: &Arguments) -> Evaluated {
    time_at(a.context.query_time_ms.unwrap_or_else(millis), a)
}

fn row_time(a: &Arguments) -> Evaluated {
    time_at(millis(), a)
}

/// It fails while the query is planned, so that no plan depends on the time.
fn query_time(a: &Arguments) -> Evaluated {
    time_at(a.context.query_time_ms.ok_or_else(|| EvalError::Argument("the query has not started".into()))?, a)
}

fn check_watermark(s: Signature) -> Checked {
    match s.ty(0) {
        DataType::Timestamp(_) => s.takes(&[Temporal])?.returns(DataType::Timestamp(3)),
        DataType::TimestampLtz(_) => s.takes(&[Temporal])?.returns(DataType::TimestampLtz(3)),
        _ => Err(s.mismatch()),
    }
}

fn watermark(_: Call) -> Compiled {
    Ok(Node::function(|row| Ok(if row.watermark == i64::MIN { Value::Null } else { Value::timestamp(row.watermark) })))
}
