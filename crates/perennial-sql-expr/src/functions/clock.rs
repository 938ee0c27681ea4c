//! The current time, which a streaming job reads anew for each row.

use std::time::{SystemTime, UNIX_EPOCH};

use super::signature::Parameter::{Integer, Temporal};
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, compiled, strict};
use crate::calendar::SECOND;
use crate::convert::convert;
use crate::evaluator::Node;
use crate::{DataType, Value};

/// `UNIX_TIMESTAMP` without arguments is a row of its own, because only this form is not deterministic.
pub(super) const UNIX_NOW: &str = "CURRENT UNIX_TIMESTAMP";

pub(super) fn table() -> Vec<Function> {
    let rows = [
        strict("CURRENT_TIMESTAMP", "The current instant.", instant, now),
        strict("NOW()", "The current instant.", instant, now),
        strict("CURRENT_ROW_TIMESTAMP()", "The current instant.", instant, now),
        strict("PROCTIME()", "The current instant, as a processing-time attribute.", |s| instant(s.takes(&[])?), now),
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
    rows.into_iter().map(Function::volatile).collect()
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

fn now(a: &Arguments) -> Evaluated {
    convert(&Value::timestamp(millis()), &DataType::TimestampLtz(3), a.result, a.zone)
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
