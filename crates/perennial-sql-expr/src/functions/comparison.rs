//! Comparisons.

use std::cmp::Ordering;

use super::signature::Parameter::Any;
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, call, compiled, strict};
use crate::coercion::{coerce, common_type, exact, is_temporal, wrap};
use crate::convert::convert;
use crate::decimal::{self, PRECISION_MAX};
use crate::evaluator::Node;
use crate::{DataType, EvalError, Expr, TypeError, Value};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled("a = b", "Equal.", check, |c| compare(c, [false, true, false])).named("="),
        compiled("a <> b", "Not equal.", check, |c| compare(c, [true, false, true])).named("<>"),
        compiled("a < b", "Less.", check, |c| compare(c, [true, false, false])).named("<"),
        compiled("a <= b", "Less or equal.", check, |c| compare(c, [true, true, false])).named("<="),
        compiled("a > b", "Greater.", check, |c| compare(c, [false, false, true])).named(">"),
        compiled("a >= b", "Greater or equal.", check, |c| compare(c, [false, true, true])).named(">="),
        compiled(
            "a IS [NOT] DISTINCT FROM b",
            "Compares two values, treating two nulls as equal.",
            check,
            not_distinct,
        )
        .named("IS NOT DISTINCT FROM"),
        compiled("x [NOT] IN (a, …)", "Whether `x` equals one of the values.", check_in, is_in).named("IN"),
        compiled("NULLIF(a, b)", "Null if `a` equals `b`, otherwise `a`.", check_null_if, null_if)
            .fallible_if(|call| matches!(call.operands(), [a, b] if a.ty == DataType::String && a.ty != b.ty)),
        compiled("GREATEST(a, …)", "The greatest argument, or null if any is null.", check_extreme, |c| {
            extreme(c, Ordering::Greater)
        }),
        compiled("LEAST(a, …)", "The smallest argument, or null if any is null.", check_extreme, |c| {
            extreme(c, Ordering::Less)
        }),
        strict(
            "decimal = decimal",
            "Decimals of different scales are compared exactly.",
            |s| Err(s.mismatch()),
            saturate,
        )
        .named("AS DECIMAL"),
        strict(
            "time = string",
            "Compares a time with a string. `=` and `<>` return null if the string is not a valid time.",
            |s| Err(s.mismatch()),
            |a| Ok(convert(a.value(0), a.ty(0), a.result, a.context).unwrap_or_default()),
        )
        .named("AS TIME")
        // Stored signatures depend on where the planner puts it, and release 0.1.3 had a `CAST` here.
        .fallible(),
    ]
}

/// Unlike the common type, it never rounds a decimal, and reads a string as the other type.
fn comparison_type(a: &DataType, b: &DataType) -> Option<DataType> {
    if let (DataType::String, other) | (other, DataType::String) = (a, b)
        && (other.is_numeric() || is_temporal(other) || *other == DataType::Boolean)
    {
        return Some(other.clone());
    }
    match (common_type(a, b)?, exact(a), exact(b)) {
        (DataType::Decimal(precision, _), Some((_, a)), Some((_, b))) => Some(DataType::Decimal(precision, a.max(b))),
        (common, ..) => Some(common),
    }
}

fn overflows(from: &DataType, to: &DataType) -> bool {
    exact(from).zip(exact(to)).is_some_and(|((from, from_scale), (to, to_scale))| from - from_scale > to - to_scale)
}

fn comparable(operand: Expr, to: &DataType) -> Expr {
    match (&operand.ty, to) {
        (DataType::Timestamp(_), DataType::Timestamp(_)) | (DataType::TimestampLtz(_), DataType::TimestampLtz(_)) => {
            operand
        }
        (from, _) if overflows(from, to) => wrap("AS DECIMAL", operand, to),
        _ => coerce(operand, to),
    }
}

/// A value that does not fit becomes ±10³⁸, which still compares correctly with every value that does.
fn saturate(a: &Arguments) -> Evaluated {
    let (number, from_scale) = a.exact(0);
    let (precision, scale) = exact(a.result).unwrap_or_default();
    let limit = number.signum() * decimal::power(PRECISION_MAX);
    Ok(Value::Decimal(decimal::rescale(number, from_scale, precision, scale).unwrap_or(limit)))
}

fn operand_type(s: &Signature) -> Result<DataType, TypeError> {
    let ty = s.arguments.iter().try_fold(DataType::Null, |ty, argument| comparison_type(&ty, &argument.ty));
    let ty = ty.ok_or_else(|| s.mismatch())?;
    // Flink also refuses to test a string column and a number for equality.
    if ty.is_numeric() && !matches!(s.function.name, "<" | "<=" | ">" | ">=") {
        s.require((0..s.arguments.len()).all(|index| *s.ty(index) != DataType::String || s.constant(index).is_some()))?;
    }
    Ok(ty)
}

fn predicate(mut s: Signature) -> Checked {
    let ty = operand_type(&s)?;
    let is_lenient = is_temporal(&ty) && matches!(s.function.name, "=" | "<>");
    let convert = |operand: Expr| {
        let is_text = operand.ty == DataType::String && super::constant(&operand).is_none();
        if is_lenient && is_text { wrap("AS TIME", operand, &ty) } else { comparable(operand, &ty) }
    };
    s.arguments = s.arguments.into_iter().map(convert).collect();
    s.returns(DataType::Boolean)
}

fn check(s: Signature) -> Checked {
    predicate(s.takes(&[Any, Any])?)
}

fn check_in(s: Signature) -> Checked {
    s.require(s.arguments.len() >= 2)?;
    let ty = operand_type(&s)?;
    match s.arguments.split_first() {
        // Two saturated values would be equal.
        Some((x, items)) if overflows(&x.ty, &ty) && items.iter().any(|item| overflows(&item.ty, &ty)) => {
            call("OR", items.iter().map(|item| call("=", vec![x.clone(), item.clone()])).collect::<Result<_, _>>()?)
        }
        _ => predicate(s),
    }
}

fn check_null_if(s: Signature) -> Checked {
    let mut s = s.takes(&[Any, Any])?;
    let ty = operand_type(&s)?;
    let other = s.arguments.pop().map(|other| coerce(comparable(other, &ty), &ty));
    s.arguments.extend(other);
    s.returns_first()
}

fn check_extreme(s: Signature) -> Checked {
    s.takes_many(Any)?.returns_common()
}

fn compare(mut call: Call, [less, equal, greater]: [bool; 3]) -> Compiled {
    let [a, b] = call.take();
    let test = move |a: &Value, b: &Value| {
        let order = match (a, b) {
            (Value::Int(a), Value::Int(b)) => Some(a.cmp(b)),
            (Value::String(a), Value::String(b)) if less == greater => return Ok(Some((a == b) == equal)),
            (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
            (Value::Null, _) | (_, Value::Null) => return Ok(None),
            (a, b) => Some(a.cmp(b)),
        };
        Ok(Some(match order {
            Some(Ordering::Less) => less,
            Some(Ordering::Equal) => equal,
            Some(Ordering::Greater) => greater,
            // As in Java, only `<>` holds for NaN.
            None => less && greater,
        }))
    };
    Ok(Node::predicate(move |row| a.with(row, |a| b.with(row, |b| test(a, b)))))
}

/// As `=`, of values that are not null.
fn equals(a: &Value, b: &Value) -> bool {
    if let (Value::Float(a), Value::Float(b)) = (a, b) { a == b } else { a == b }
}

fn not_distinct(mut call: Call) -> Compiled {
    let [a, b] = call.take();
    Ok(Node::predicate(move |row| Ok(Some(a.eval(row)? == b.eval(row)?))))
}

fn is_in(mut call: Call) -> Compiled {
    let [x] = call.take();
    let mut constants = Vec::new();
    let mut others = Vec::new();
    for node in call.nodes {
        match node {
            Node::Literal(value) if !value.is_null() && equals(&value, &value) => constants.push(value),
            other => others.push(other),
        }
    }
    constants.sort();
    Ok(Node::predicate(move |row| {
        let x = x.eval(row)?;
        if x.is_null() {
            return Ok(None);
        }
        if constants.binary_search(&x).is_ok() {
            return Ok(Some(true));
        }
        let mut result = Some(false);
        for other in &others {
            match &*other.eval(row)? {
                Value::Null => result = None,
                other if equals(other, &x) => return Ok(Some(true)),
                _ => {}
            }
        }
        Ok(result)
    }))
}

fn null_if(call: Call) -> Compiled {
    call.strict_in_first(|a| {
        let is_equal = match a.value(1) {
            other if a.ty(0) == a.ty(1) => equals(a.value(0), other),
            Value::Null => false,
            other => match convert(a.value(0), a.ty(0), a.ty(1), a.context) {
                Err(EvalError::Overflow(_)) => false,
                converted => equals(&converted?, other),
            },
        };
        Ok(if is_equal { Value::Null } else { a.value(0).clone() })
    })
}

fn extreme(mut call: Call, wanted: Ordering) -> Compiled {
    let [first] = call.take();
    let others = call.nodes;
    Ok(Node::function(move |row| {
        let mut best = first.eval(row)?;
        for other in &others {
            let other = other.eval(row)?;
            if best.is_null() || other.is_null() {
                return Ok(Value::Null);
            }
            if other.cmp(&best) == wanted {
                best = other;
            }
        }
        Ok(best.into_owned())
    }))
}
