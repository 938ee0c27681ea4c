//! Which types convert to which, and the casts that say so.

use crate::DataType as T;
use crate::decimal::PRECISION_MAX;
use crate::{DataType, EvalContext, Expr, ExprKind, Field, TypeError, Value};

/// `CAST(operand AS to)`. A cast to the operand's own type is the operand.
pub fn cast(operand: Expr, to: &DataType) -> Result<Expr, TypeError> {
    if !is_castable(&operand.ty, to) {
        return Err(TypeError::Cast(operand.ty, to.clone()));
    }
    Ok(wrap("CAST", operand, to))
}

/// `TRY_CAST(operand AS to)`.
pub fn try_cast(operand: Expr, to: &DataType) -> Result<Expr, TypeError> {
    if !is_castable(&operand.ty, to) {
        return Err(TypeError::Cast(operand.ty, to.clone()));
    }
    Ok(wrap("TRY_CAST", operand, to))
}

/// The implicit cast of `INSERT` to the type of a column.
pub fn assign(operand: Expr, to: &DataType) -> Result<Expr, TypeError> {
    if !is_assignable(&operand.ty, to) {
        return Err(TypeError::Assign(operand.ty, to.clone()));
    }
    Ok(wrap("CAST", operand, to))
}

pub(crate) fn wrap(name: &'static str, operand: Expr, to: &DataType) -> Expr {
    if operand.ty == *to {
        operand
    } else if operand.kind == ExprKind::Literal(Value::Null) {
        Expr::literal(Value::Null, to.clone())
    } else {
        Expr { kind: ExprKind::Call(name, vec![operand]), ty: to.clone() }
    }
}

/// An implicit cast that is known to be valid. A numeric literal stays a literal.
pub(crate) fn coerce(operand: Expr, to: &DataType) -> Expr {
    if let ExprKind::Literal(value) = &operand.kind
        && operand.ty.is_numeric()
        && let Ok(value) = crate::convert::convert(value, &operand.ty, to, &EvalContext::default())
    {
        return Expr::literal(value, to.clone());
    }
    wrap("CAST", operand, to)
}

/// Precision and scale of an integer or decimal type.
pub(crate) fn exact(ty: &DataType) -> Option<(u8, u8)> {
    match ty {
        T::TinyInt => Some((3, 0)),
        T::SmallInt => Some((5, 0)),
        T::Int => Some((10, 0)),
        T::BigInt => Some((19, 0)),
        T::Decimal(precision, scale) => Some((*precision, *scale)),
        _ => None,
    }
}

pub(crate) fn has_date(ty: &DataType) -> bool {
    *ty == T::Date || ty.is_timestamp()
}

pub(crate) fn is_temporal(ty: &DataType) -> bool {
    has_date(ty) || matches!(ty, T::Time(_))
}

pub(crate) fn is_interval(ty: &DataType) -> bool {
    matches!(ty, T::IntervalMonths | T::IntervalMillis)
}

/// Whether both types have the same structure, and `rule` holds for their parts.
fn all_parts(from: &DataType, to: &DataType, rule: fn(&DataType, &DataType) -> bool) -> bool {
    match (from, to) {
        (T::Array(a), T::Array(b)) | (T::Multiset(a), T::Multiset(b)) => rule(a, b),
        (T::Map(a_key, a), T::Map(b_key, b)) => rule(a_key, b_key) && rule(a, b),
        (T::Row(a), T::Row(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| rule(&a.ty, &b.ty)),
        _ => *from == T::Null || from == to,
    }
}

pub(crate) fn is_castable(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (T::Date, T::Time(_)) | (T::Time(_), T::Date) => false,
        (_, T::String) | (T::String, T::Bytes | T::Boolean) => true,
        (T::String, _) => to.is_numeric() || is_temporal(to),
        (T::Int, T::IntervalMonths) | (T::IntervalMonths, T::Int | T::BigInt) => true,
        (T::BigInt, T::IntervalMillis) | (T::IntervalMillis, T::BigInt) => true,
        _ if from.is_numeric() || *from == T::Boolean => to.is_numeric() || *to == T::Boolean,
        _ if is_temporal(from) => is_temporal(to),
        _ => all_parts(from, to, is_castable),
    }
}

fn is_assignable(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (T::Double, T::Float) => false,
        (T::Timestamp(_), T::Date | T::Time(_)) | (T::Time(_), T::Time(_)) => true,
        _ if from.is_numeric() && to.is_numeric() => !to.is_integer() || is_unchanged(from, to),
        _ if from.is_timestamp() => to.is_timestamp(),
        _ => all_parts(from, to, is_assignable),
    }
}

/// Whether a cast leaves every [`Value`] as it is.
pub(crate) fn is_unchanged(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (T::Float, T::Double) => true,
        (T::Decimal(a, a_scale), T::Decimal(b, b_scale)) => a <= b && a_scale == b_scale,
        (T::Time(a), T::Time(b)) | (T::Timestamp(a), T::Timestamp(b)) | (T::TimestampLtz(a), T::TimestampLtz(b)) => {
            a <= b
        }
        _ if from.is_integer() && to.is_integer() => exact(from) <= exact(to),
        _ => all_parts(from, to, is_unchanged),
    }
}

/// Whether a valid cast succeeds for every value that is in the range of the new type.
pub(crate) fn is_infallible(from: &DataType, to: &DataType) -> bool {
    match (from, to) {
        (_, T::String | T::Bytes) => true,
        (T::String, _) | (T::Float | T::Double, T::Decimal(..)) => false,
        (T::Array(_) | T::Map(..) | T::Multiset(_) | T::Row(_), _) => all_parts(from, to, is_infallible),
        _ => true,
    }
}

/// The type of a result that can come from either type, as in `CASE` and `UNION`.
pub fn common_type(a: &DataType, b: &DataType) -> Option<DataType> {
    let boxed = |a, b| common_type(a, b).map(Box::new);
    Some(match (a, b) {
        _ if a == b => a.clone(),
        (T::Null, other) | (other, T::Null) => other.clone(),
        _ if a.is_numeric() && b.is_numeric() => common_number(a, b),
        (T::Time(a), T::Time(b)) => T::Time(*a.max(b)),
        (T::Timestamp(a), T::Timestamp(b)) => T::Timestamp(*a.max(b)),
        (T::Timestamp(a) | T::TimestampLtz(a), T::Timestamp(b) | T::TimestampLtz(b)) => T::TimestampLtz(*a.max(b)),
        (T::Date, other) | (other, T::Date) if other.is_timestamp() => other.clone(),
        (T::Array(a), T::Array(b)) => T::Array(boxed(a, b)?),
        (T::Multiset(a), T::Multiset(b)) => T::Multiset(boxed(a, b)?),
        (T::Map(a_key, a), T::Map(b_key, b)) => T::Map(boxed(a_key, b_key)?, boxed(a, b)?),
        (T::Row(a), T::Row(b)) if a.len() == b.len() => {
            let fields = a.iter().zip(b).map(|(a, b)| Some(Field::new(&a.name, common_type(&a.ty, &b.ty)?)));
            T::Row(fields.collect::<Option<_>>()?)
        }
        _ => return None,
    })
}

fn common_number(a: &DataType, b: &DataType) -> DataType {
    match (exact(a), exact(b)) {
        _ if a.is_integer() && b.is_integer() => if is_unchanged(a, b) { b } else { a }.clone(),
        (Some((a, a_scale)), Some((b, b_scale))) => {
            let whole = (a - a_scale).max(b - b_scale);
            let scale = a_scale.max(b_scale).min(PRECISION_MAX - whole);
            T::Decimal(whole + scale, scale)
        }
        _ if [a, b].iter().all(|ty| ty.is_integer() || **ty == T::Float) => T::Float,
        _ => T::Double,
    }
}
