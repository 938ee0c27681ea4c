//! The operators on numbers, intervals and times.

use super::signature::Parameter::{Any, Number};
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, compiled, rewritten, strict};
use crate::calendar::{DAY, add_months};
use crate::coercion::{common_type, exact, has_date, is_interval, is_temporal};
use crate::convert::from_float;
use crate::decimal::{self, PRECISION_MAX};
use crate::evaluator::Node;
use crate::{DataType, EvalError, Expr, Timestamp, Value};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled("a + b", "Adds numbers, or an interval to a time. Integers wrap around.", check_sum, add).named("+"),
        compiled("a - b", "Subtracts numbers, or an interval from a time.", check_sum, subtract).named("-"),
        compiled("a * b", "Multiplies numbers, or an interval by a number.", check_product, multiply).named("*"),
        compiled("a / b", "Divides. The quotient of integers is an integer.", check_product, divide)
            .named("/")
            .fallible_if(can_divide_by_zero),
        compiled("a % b", "The remainder, with the sign of `a`.", check_numbers, remainder)
            .named("%")
            .fallible_if(can_divide_by_zero),
        rewritten("MOD(a, b)", "The same as `a % b`.", |s| s.means("%")),
        strict("-x", "Negates a number or an interval.", check_signed, negate).named("NEGATE"),
        strict("ABS(x)", "The absolute value of a number or an interval.", check_signed, abs),
    ]
}

fn check_signed(s: Signature) -> Checked {
    let parameter = if is_interval(s.ty(0)) { Any } else { Number };
    s.takes(&[parameter])?.returns_first()
}

fn check_sum(s: Signature) -> Checked {
    let mut s = s.takes(&[Any, Any])?;
    if s.function.name == "+" && is_interval(s.ty(0)) && is_temporal(s.ty(1)) {
        s.arguments.reverse();
    }
    match (s.ty(0), s.ty(1)) {
        (DataType::Time(_), DataType::IntervalMillis) => s.returns_first(),
        (time, interval) if has_date(time) && is_interval(interval) => s.returns_first(),
        (a, b) if is_interval(a) || is_interval(b) => s.returns_common(),
        _ => check_numbers(s),
    }
}

fn check_product(s: Signature) -> Checked {
    let mut s = s.takes(&[Any, Any])?;
    if s.function.name == "*" && is_interval(s.ty(1)) {
        s.arguments.reverse();
    }
    if is_interval(s.ty(0)) { s.takes(&[Any, Number])?.returns_first() } else { check_numbers(s) }
}

/// Exact operands get no casts: the operators read each with its own scale.
fn check_numbers(s: Signature) -> Checked {
    let s = s.takes(&[Number, Number])?;
    let Some((a, b)) = exact(s.ty(0)).zip(exact(s.ty(1))) else { return s.returns_common() };
    let ty = if s.function.name == "%" && a.1 == 0 && b.1 == 0 {
        s.ty(1).clone()
    } else {
        common_type(s.ty(0), s.ty(1))
            .filter(DataType::is_integer)
            .unwrap_or_else(|| decimal_type(s.function.name, a, b))
    };
    s.returns(ty)
}

/// Flink's rules, which are SQL Server's: beyond 38 digits the scale shrinks, but not below 6.
fn decimal_type(operator: &str, (a, a_scale): (u8, u8), (b, b_scale): (u8, u8)) -> DataType {
    let a_whole = a - a_scale;
    let b_whole = b - b_scale;
    let (whole, scale) = match operator {
        "*" => (a_whole + b_whole + 1, a_scale + b_scale),
        "/" => (a_whole + b_scale, (a_scale + b + 1).max(6)),
        "%" => (a_whole.min(b_whole), a_scale.max(b_scale)),
        _ => (a_whole.max(b_whole) + 1, a_scale.max(b_scale)),
    };
    DataType::Decimal((whole + scale).min(PRECISION_MAX), scale.min(PRECISION_MAX.saturating_sub(whole).max(6)))
}

fn can_divide_by_zero(call: &Expr) -> bool {
    let is_zero = |divisor| [Value::Int(0), Value::Decimal(0), Value::Float(0.0)].contains(&divisor);
    !matches!(call.ty, DataType::Float | DataType::Double)
        && call.operands().last().and_then(super::constant).is_none_or(is_zero)
}

fn add(call: Call) -> Compiled {
    if is_temporal(call.ty(0)) {
        return shift(call, 1);
    }
    numeric(call, |a, b| Some(a.wrapping_add(b)), |a, b| a + b, decimal::add)
}

fn subtract(call: Call) -> Compiled {
    if is_temporal(call.ty(0)) {
        return shift(call, -1);
    }
    numeric(call, |a, b| Some(a.wrapping_sub(b)), |a, b| a - b, decimal::subtract)
}

fn multiply(call: Call) -> Compiled {
    numeric(call, |a, b| Some(a.wrapping_mul(b)), |a, b| a * b, decimal::multiply)
}

fn divide(call: Call) -> Compiled {
    numeric(call, |a, b| (b != 0).then(|| a.wrapping_div(b)), |a, b| a / b, decimal::divide)
}

fn remainder(call: Call) -> Compiled {
    numeric(call, |a, b| (b != 0).then(|| a.wrapping_rem(b)), |a, b| a % b, decimal::remainder)
}

type DecimalOperator = fn(i128, u8, i128, u8, u8, u8) -> Option<i128>;

/// `integer` returns `None` for a division by zero.
fn numeric(
    mut call: Call,
    integer: impl Fn(i64, i64) -> Option<i64> + Send + Sync + 'static,
    float: impl Fn(f64, f64) -> f64 + Send + Sync + 'static,
    decimal: DecimalOperator,
) -> Compiled {
    let divides = integer(1, 0).is_none();
    if matches!((call.ty(0), call.ty(1)), (DataType::Decimal(..), _) | (_, DataType::Decimal(..))) {
        return decimals(call, decimal, divides);
    }
    let ty = call.expr.ty.clone();
    let [a, b] = call.take();
    let apply = move |a: &Value, b: &Value| match (a, b) {
        (Value::Int(a), Value::Int(b)) => match integer(*a, *b) {
            Some(result) => Ok(Value::Int(ty.wrap(result))),
            None => Err(EvalError::DivisionByZero),
        },
        (Value::Float(a), Value::Float(b)) => Ok(from_float(float(*a, *b), &ty)),
        (Value::Int(_), Value::Float(0.0)) if divides => Err(EvalError::DivisionByZero),
        (Value::Int(interval), Value::Float(factor)) => Ok(Value::Int(float(*interval as f64, *factor) as i64)),
        _ => Ok(Value::Null),
    };
    Ok(Node::function(move |row| a.with(row, |a| b.with(row, |b| apply(a, b)))))
}

fn decimals(call: Call, operator: DecimalOperator, divides: bool) -> Compiled {
    // An interval is computed with a fraction that is then cut off.
    let (precision, scale) = exact(&call.expr.ty).unwrap_or((24, 6));
    call.strict(move |arguments| {
        let (a, a_scale) = arguments.exact(0);
        let (b, b_scale) = arguments.exact(1);
        match (operator(a, a_scale, b, b_scale, precision, scale), arguments.result) {
            (Some(result), DataType::Decimal(..)) => Ok(Value::Decimal(result)),
            (Some(result), _) => Ok(Value::Int((result / decimal::power(scale)) as i64)),
            (None, _) if divides && b == 0 => Err(EvalError::DivisionByZero),
            (None, _) => Ok(Value::Null),
        }
    })
}

/// As in Flink, an instant is shifted in UTC: a day always has 24 hours.
fn shift(mut call: Call, sign: i64) -> Compiled {
    let is_date = *call.ty(0) == DataType::Date;
    let in_months = *call.ty(1) == DataType::IntervalMonths;
    let [time, interval] = call.take();
    Ok(Node::function(move |row| {
        let Some(length) = interval.eval(row)?.as_int() else { return Ok(Value::Null) };
        let length = length.saturating_mul(sign);
        Ok(match *time.eval(row)? {
            Value::Timestamp(time) if in_months => {
                Value::Timestamp(Timestamp { millis: add_months(time.millis, length), ..time })
            }
            Value::Timestamp(time) => {
                Value::Timestamp(Timestamp { millis: time.millis.saturating_add(length), ..time })
            }
            Value::Int(days) if in_months => Value::Int(add_months(days.saturating_mul(DAY), length) / DAY),
            Value::Int(days) if is_date => Value::Int(days.saturating_add(length / DAY)),
            Value::Int(millis) => Value::Int(millis.saturating_add(length % DAY).rem_euclid(DAY)),
            _ => Value::Null,
        })
    }))
}

fn negate(a: &Arguments) -> Evaluated {
    Ok(match a.value(0) {
        Value::Float(number) => Value::Float(-number),
        Value::Decimal(number) => Value::Decimal(number.wrapping_neg()),
        _ => Value::Int(a.result.wrap(a.int(0).wrapping_neg())),
    })
}

fn abs(a: &Arguments) -> Evaluated {
    if a.exact(0).0 < 0 || a.float(0).is_sign_negative() { negate(a) } else { Ok(a.value(0).clone()) }
}
