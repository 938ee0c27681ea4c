//! Results outside the range of their type.
//!
//! An aggregate cannot fail when its result overflows: a later row may bring the result back, and the retraction must repeat the
//! result. So it emits a [`marker`], which [`check`] turns into an error before any other expression sees it.

use std::fmt::Display;

use compact_str::ToCompactString;

use crate::decimal::PRECISION_MAX;
use crate::{DataType, EvalContext, EvalError, Expr, ExprKind, INTEGER_OVERFLOW, Value};

/// The function that applies [`check`] to its argument.
pub const CHECK_FUNCTION: &str = "CHECK RESULT";

/// Stands for a number that does not fit its column. No numeric column has strings otherwise.
#[cold]
pub fn marker(number: impl Display) -> Value {
    Value::String(number.to_compact_string())
}

/// Replaces the [`marker`] of an aggregate by its error, or by the wrapped integer.
#[inline]
pub fn check(result: Value, ty: &DataType, context: &EvalContext) -> Result<Value, EvalError> {
    match result {
        Value::String(number) if ty.is_numeric() => wrap_or_fail(&number, ty, context),
        result => Ok(result),
    }
}

#[cold]
fn wrap_or_fail(number: &str, ty: &DataType, context: &EvalContext) -> Result<Value, EvalError> {
    let integer = number.parse::<i128>().ok().filter(|_| ty.is_integer());
    match integer {
        Some(integer) if context.wraps_integers => Ok(Value::Int(ty.wrap(integer as i64))),
        _ => {
            let widen = wider(ty).map(|wider| format!("cast the aggregate's argument to {wider}"));
            Err(error(&format!("the result {number}"), ty, [widen, wrap_advice(integer.is_some())]))
        }
    }
}

/// The error of a function or operator with these arguments.
#[cold]
pub(crate) fn of_call(name: &'static str, values: &[&Value], types: &[DataType], ty: &DataType) -> EvalError {
    let literals = values.iter().zip(types).map(|(value, ty)| Expr::literal((*value).clone(), ty.clone()));
    let call = Expr { kind: ExprKind::Call(name, literals.collect()), ty: ty.clone() }.display(&[]);
    let remedy = match name {
        "TIMESTAMPDIFF" => Some("use a larger unit".to_owned()),
        "TO_TIMESTAMP_LTZ" => Some("pass the precision 0 for seconds, and 3 for milliseconds".to_owned()),
        _ => wider(ty).map(|wider| format!("cast an operand to {wider}")),
    };
    error(&call, ty, [remedy, wrap_advice(ty.is_integer())])
}

/// The error of an explicit or implicit cast.
#[cold]
pub(crate) fn of_cast(value: &Value, from: &DataType, to: &DataType, is_legacy: bool) -> EvalError {
    let widen = wider(to).map(|wider| format!("give the sink's column a wider type such as {wider}"));
    let gives_null = !is_legacy || matches!(to, DataType::Decimal(..));
    let null = gives_null.then(|| "use `TRY_CAST` to get NULL instead".to_owned());
    let can_wrap = to.is_integer() && !matches!(value, Value::Float(_));
    error(&Expr::literal(value.clone(), from.clone()).display(&[]), to, [null, widen, wrap_advice(can_wrap)])
}

/// The error of a `TRY_CAST` whose null would not match what restored state has for the same value.
#[cold]
pub(crate) fn of_legacy_try_cast(value: &Value, from: &DataType, to: &DataType) -> EvalError {
    let remedy = format!(
        "the job continues state of release 0.1.5 or older, where `TRY_CAST` wraps around or cuts off such a value. To get NULL, \
         start without state; to continue with the old values, SET '{INTEGER_OVERFLOW}' = 'wrap'"
    );
    error(&Expr::literal(value.clone(), from.clone()).display(&[]), to, [Some(remedy)])
}

fn error<const N: usize>(subject: &str, ty: &DataType, remedies: [Option<String>; N]) -> EvalError {
    let remedies = Vec::from_iter(remedies.into_iter().flatten()).join(", or ");
    let separator = if remedies.is_empty() { "" } else { "; " };
    EvalError::Overflow(format!("overflow: {subject} does not fit {ty}{separator}{remedies}").into())
}

fn wrap_advice(can_wrap: bool) -> Option<String> {
    can_wrap.then(|| format!("SET '{INTEGER_OVERFLOW}' = 'wrap' if integers should wrap around"))
}

fn wider(ty: &DataType) -> Option<String> {
    // Values of another kind are stored differently, so a restore refuses that change.
    let without_state = |ty: DataType| format!("{ty} (a running job must then start without its state)");
    match *ty {
        DataType::TinyInt | DataType::SmallInt | DataType::Int => Some(DataType::BigInt.to_string()),
        DataType::BigInt => Some(without_state(DataType::Decimal(PRECISION_MAX, 0))),
        DataType::Decimal(..PRECISION_MAX, scale) => Some(DataType::Decimal(PRECISION_MAX, scale).to_string()),
        DataType::Decimal(..) | DataType::Float => Some(without_state(DataType::Double)),
        _ => None,
    }
}
