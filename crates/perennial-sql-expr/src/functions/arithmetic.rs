//! The operators on numbers, intervals and times.

use super::signature::Parameter::{Any, Number};
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, compiled, rewritten, strict};
use crate::calendar::{DAY, add_months, is_in_range};
use crate::coercion::{common_type, exact, has_date, is_interval, is_temporal};
use crate::convert::{from_float, from_whole};
use crate::decimal::{self, PRECISION_MAX};
use crate::evaluator::Node;
use crate::{DataType, EvalError, Expr, Timestamp, Value, overflow};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled("a + b", "Adds numbers, or an interval to a time.", check_sum, add).named("+").overflowing(),
        compiled("a - b", "Subtracts numbers, or an interval from a time.", check_sum, subtract).named("-").overflowing(),
        compiled("a * b", "Multiplies numbers, or an interval by a number.", check_product, multiply).named("*").overflowing(),
        compiled("a / b", "Divides. The quotient of integers is an integer.", check_product, divide)
            .named("/")
.overflowing()
            .fallible_if(can_divide_by_zero),
        compiled("a % b", "The remainder, with the sign of `a`.", check_numbers, remainder)
            .named("%")
            .fallible_if(can_divide_by_zero),
        rewritten("MOD(a, b)", "The same as `a % b`.", |s| s.means("%")),
        strict("-x", "Negates a number or an interval.", check_signed, negate).named("NEGATE").overflowing(),
        strict("ABS(x)", "The absolute value of a number or an interval.", check_signed, abs).overflowing(),
        compiled(
            "SUM(x), AVG(x), …",
            "The result of an aggregate is an error if it does not fit its type. Intermediate sums of integers and decimals may be larger.",
            |s| s.takes(&[Number])?.returns_first(),
            check_result,
        )
        .named(overflow::CHECK_FUNCTION)
        .overflowing(),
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
    numeric(call, |a, b| Some(a.overflowing_add(b)), |a, b| a + b, decimal::add)
}

fn subtract(call: Call) -> Compiled {
    if is_temporal(call.ty(0)) {
        return shift(call, -1);
    }
    numeric(call, |a, b| Some(a.overflowing_sub(b)), |a, b| a - b, decimal::subtract)
}

fn multiply(call: Call) -> Compiled {
    numeric(call, |a, b| Some(a.overflowing_mul(b)), |a, b| a * b, decimal::multiply)
}

fn divide(call: Call) -> Compiled {
    numeric(call, |a, b| (b != 0).then(|| a.overflowing_div(b)), |a, b| a / b, decimal::divide)
}

fn remainder(call: Call) -> Compiled {
    numeric(call, |a, b| (b != 0).then(|| (a.wrapping_rem(b), false)), |a, b| a % b, decimal::remainder)
}

type DecimalOperator = fn(i128, u8, i128, u8, u8, u8) -> Option<i128>;

/// `integer` returns the wrapped result and whether it has overflowed, or `None` for a division by zero.
fn numeric(
    mut call: Call,
    integer: impl Fn(i64, i64) -> Option<(i64, bool)> + Send + Sync + 'static,
    float: impl Fn(f64, f64) -> f64 + Send + Sync + 'static,
    decimal: DecimalOperator,
) -> Compiled {
    let divides = integer(1, 0).is_none();
    if matches!((call.ty(0), call.ty(1)), (DataType::Decimal(..), _) | (_, DataType::Decimal(..))) {
        return decimals(call, decimal, divides);
    }
    let (ty, overflow) = (call.expr.ty.clone(), overflow_error(&call));
    let wraps = call.context.wraps_integers && ty.is_integer();
    let [a, b] = call.take();
    let apply = move |a: &Value, b: &Value| match (a, b) {
        (Value::Int(x), Value::Int(y)) => match integer(*x, *y) {
            Some((result, false)) if ty.wrap(result) == result => Ok(Value::Int(result)),
            Some((result, _)) if wraps => Ok(Value::Int(ty.wrap(result))),
            Some(_) => Err(overflow(a, b)),
            None => Err(EvalError::DivisionByZero),
        },
        (Value::Float(x), Value::Float(y)) => {
            let result = float(*x, *y);
            let overflows = result.is_infinite() && x.is_finite() && y.is_finite() && *y != 0.0;
            from_float(result, &ty).filter(|_| !overflows).ok_or_else(|| overflow(a, b))
        }
        (Value::Int(_), Value::Float(0.0)) if divides => Err(EvalError::DivisionByZero),
        (Value::Int(interval), Value::Float(factor)) => {
            from_float(float(*interval as f64, *factor), &ty).ok_or_else(|| overflow(a, b))
        }
        _ => Ok(Value::Null),
    };
    Ok(Node::function(move |row| a.with(row, |a| b.with(row, |b| apply(a, b)))))
}

/// Gives the error of an operator for its operands.
fn overflow_error(call: &Call) -> impl Fn(&Value, &Value) -> EvalError + Send + Sync + use<> {
    let (name, types, result) = (call.name(), [0, 1].map(|index| call.ty(index).clone()), call.expr.ty.clone());
    move |a, b| overflow::of_call(name, &[a, b], &types, &result)
}

fn decimals(call: Call, operator: DecimalOperator, divides: bool) -> Compiled {
    // An interval is computed with a fraction that is then cut off.
    let (precision, scale) = exact(&call.expr.ty).unwrap_or((25, 6));
    call.strict(move |arguments| {
        let (a, a_scale) = arguments.exact(0);
        let (b, b_scale) = arguments.exact(1);
        match (operator(a, a_scale, b, b_scale, precision, scale), arguments.result) {
            (Some(result), DataType::Decimal(..)) => Ok(Value::Decimal(result)),
            (None, _) if divides && b == 0 => Err(EvalError::DivisionByZero),
            (result, ty) => {
                arguments.or_overflow(result.and_then(|it| from_whole(it / decimal::power(scale), ty, false)))
            }
        }
    })
}

/// As in Flink, an instant is shifted in UTC: a day always has 24 hours.
fn shift(mut call: Call, sign: i64) -> Compiled {
    let is_date = *call.ty(0) == DataType::Date;
    let in_months = *call.ty(1) == DataType::IntervalMonths;
    let overflow = overflow_error(&call);
    let [time, interval] = call.take();
    Ok(Node::function(move |row| {
        let Some(written) = interval.eval(row)?.as_int() else { return Ok(Value::Null) };
        let length = written.saturating_mul(sign);
        let time = time.eval(row)?;
        let shifted = match *time {
            Value::Timestamp(time) => {
                let millis =
                    if in_months { add_months(time.millis, length) } else { time.millis.saturating_add(length) };
                // The last watermark is the end of time, and stays out of range.
                (is_in_range(millis / DAY) || !is_in_range(time.millis / DAY))
                    .then_some(Value::Timestamp(Timestamp { millis, ..time }))
            }
            Value::Int(days) if is_date => {
                let days = if in_months {
                    add_months(days.saturating_mul(DAY), length) / DAY
                } else {
                    days.saturating_add(length / DAY)
                };
                is_in_range(days).then_some(Value::Int(days))
            }
            Value::Int(millis) => Some(Value::Int(millis.saturating_add(length % DAY).rem_euclid(DAY))),
            _ => Some(Value::Null),
        };
        shifted.ok_or_else(|| overflow(&time, &Value::Int(written)))
    }))
}

fn check_result(mut call: Call) -> Compiled {
    let (ty, context) = (call.expr.ty.clone(), call.context.clone());
    let [result] = call.take();
    Ok(Node::function(move |row| overflow::check(result.owned(row)?, &ty, &context)))
}

fn negate(a: &Arguments) -> Evaluated {
    match a.value(0) {
        Value::Float(number) => Ok(Value::Float(-number)),
        Value::Decimal(number) => Ok(Value::Decimal(number.wrapping_neg())),
        _ => a.whole(-i128::from(a.int(0))),
    }
}

fn abs(a: &Arguments) -> Evaluated {
    if a.exact(0).0 < 0 || a.float(0).is_sign_negative() { negate(a) } else { Ok(a.value(0).clone()) }
}
