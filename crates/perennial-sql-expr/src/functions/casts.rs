//! Casts. `CAST` and `TRY_CAST` have no type rule here, because their target is not an argument.

use super::compile::string;
use super::signature::Parameter::{Any, Integer, Text};
use super::signature::string_literal;
use super::strings::{pad, split_at};
use super::{Call, Checked, Compiled, Function, Signature, compiled, rewritten, strict};
use crate::coercion::{is_infallible, is_temporal, is_unchanged};
use crate::convert::{convert, from_local, to_local};
use crate::evaluator::Node;
use crate::{DataType, EvalContext, Expr, Value, Zone, overflow};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled(
            "CAST(x AS type)",
            "Converts to the type; an invalid string or a number that does not fit is an error.",
            |s| Err(s.mismatch()),
            cast,
        )
        .fallible_if(can_fail)
        .overflowing_if(can_overflow),
        compiled(
            "TRY_CAST(x AS type)",
            "Converts to the type; null where `CAST` is an error.",
            |s| Err(s.mismatch()),
            try_cast,
        )
        .with_legacy_form_if(has_legacy_value),
        strict("CAST(x AS VARCHAR(n))", "Converts to a string of at most `n` characters.", check_length, |a| {
            string(split_at(a.str(0), a.count(1)).0)
        })
        .named("AS VARCHAR"),
        strict(
            "CAST(x AS CHAR(n))",
            "Converts to a string that is truncated or padded with spaces to `n` characters.",
            check_length,
            |a| {
                let (text, padding) = pad(a.str(0), a.count(1), " ")?;
                string([text, &padding].concat())
            },
        )
        .named("AS CHAR"),
        rewritten("TYPEOF(x)", "The name of the type, without length or `NOT NULL`.", |s| {
            Ok(string_literal(&s.takes(&[Any])?.ty(0).to_string()))
        }),
    ]
}

fn check_length(s: Signature) -> Checked {
    s.takes(&[Text, Integer])?.returns(DataType::String)
}

fn can_fail(cast: &Expr) -> bool {
    !cast.operands().iter().all(|operand| is_infallible(&operand.ty, &cast.ty)) && super::constant(cast).is_none()
}

fn can_overflow(cast: &Expr) -> bool {
    cast.operands().iter().any(|operand| match (&operand.ty, &cast.ty) {
        (from, DataType::String) => *from == DataType::Bytes,
        (from, DataType::Time(4..)) => from.is_timestamp(),
        (from, to) => !is_unchanged(from, to) && !is_temporal(to) && *to != DataType::Double,
    })
}

/// Whether the legacy form of a `TRY_CAST` may give a value where `CAST` is an error.
fn has_legacy_value(cast: &Expr) -> bool {
    can_overflow(cast)
        && !matches!(cast.ty, DataType::Decimal(..) | DataType::Boolean)
        && cast.operands().iter().all(|operand| !matches!(operand.ty, DataType::String | DataType::Boolean))
}

fn try_cast(mut call: Call) -> Compiled {
    let [operand] = call.take();
    let (from, to) = (call.ty(0).clone(), call.expr.ty.clone());
    // The option to wrap integers may change while a job keeps its state, so it must not choose between two values.
    let (is_legacy, may_wrap) =
        (call.context.has_legacy_functions && has_legacy_value(call.expr), call.context.wraps_integers);
    let [context, wrapping] =
        [is_legacy && may_wrap, true].map(|wraps_integers| EvalContext { wraps_integers, ..call.context.clone() });
    Ok(Node::function(move |row| {
        let value = operand.eval(row)?;
        convert(&value, &from, &to, &context).or_else(|_| {
            if !is_legacy {
                return Ok(Value::Null);
            }
            let old = convert(&value, &from, &to, &wrapping)
                .unwrap_or_else(|_| legacy_value(&value, &from, &to, &wrapping.zone));
            if may_wrap || old.is_null() { Ok(old) } else { Err(overflow::of_legacy_try_cast(&value, &from, &to)) }
        })
    }))
}

/// What the legacy form of `TRY_CAST` makes of a value that fails even if integers wrap.
#[cold]
fn legacy_value(value: &Value, from: &DataType, to: &DataType, zone: &Zone) -> Value {
    match (value, to) {
        (Value::Float(number), DataType::Float) => Value::Float((*number as f32).into()),
        (Value::Float(number), DataType::BigInt) => Value::Int(*number as i64),
        (Value::Float(number), _) if to.is_integer() => Value::Int(to.wrap((*number as i32).into())),
        (Value::Bytes(bytes), DataType::String) => Value::String(String::from_utf8_lossy(bytes).into()),
        (Value::Timestamp(_), DataType::Time(_)) => from_local(to_local(value, from, zone), to, zone),
        _ => Value::Null,
    }
}

fn cast(mut call: Call) -> Compiled {
    let [operand] = call.take();
    let from = call.ty(0).clone();
    let to = call.expr.ty.clone();
    if is_unchanged(&from, &to) {
        return Ok(operand);
    }
    let context = call.context.clone();
    Ok(Node::function(move |row| convert(&*operand.eval(row)?, &from, &to, &context)))
}
