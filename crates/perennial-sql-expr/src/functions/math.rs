//! Rounding, powers, trigonometry and random numbers.

use std::f64::consts::{E, LN_2, PI};

use compact_str::format_compact;

use super::signature::Parameter::{Double, Integer, Number};
use super::{
    Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, compiled, rewritten, strict, time_units,
};
use crate::coercion::exact;
use crate::convert::{from_decimal, from_float};
use crate::decimal::{self, PRECISION_MAX};
use crate::{DataType, EvalError, Value};

pub(super) fn table() -> Vec<Function> {
    vec![
        compiled("FLOOR(x [TO unit])", "Rounds a number or a time down.", check_whole, |c| whole(c, Direction::Down)),
        compiled("CEIL(x [TO unit])", "Rounds a number or a time up.", check_whole, |c| whole(c, Direction::Up)),
        rewritten("CEILING(x [TO unit])", "The same as `CEIL`.", |s| s.means("CEIL")),
        strict("ROUND(x[, digits])", "Rounds half away from zero.", check_round, |a| round(a, half_up)).overflowing(),
        strict("TRUNCATE(x[, digits])", "Rounds toward zero.", check_round, |a| round(a, |number, unit| number / unit)),
        strict("SIGN(x)", "The sign of the number: -1, 0 or 1.", |s| s.takes(&[Number])?.returns_first(), sign)
            .overflowing_if(|call| matches!(call.ty, DataType::Decimal(precision, scale) if precision == scale)),
        strict("POWER(x, y)", "`x` to the power of `y`.", binary, |a| growing(a, a.float(0).powf(a.float(1))))
            .overflowing(),
        rewritten("POW(x, y)", "The same as `POWER`.", |s| s.means("POWER")),
        strict("SQRT(x)", "The square root.", unary, |a| double(a.float(0).sqrt())),
        strict("EXP(x)", "e to the power of `x`.", unary, |a| growing(a, a.float(0).exp())).overflowing(),
        strict("LN(x)", "The natural logarithm.", unary, |a| double(a.float(0).ln())),
        strict(
            "LOG([base, ]x)",
            "The logarithm to the given base, or the natural logarithm if no base is given.",
            check_log,
            |a| double(a.float(1).ln() / a.float(0).ln()),
        ),
        strict("LOG2(x)", "The logarithm to base 2.", unary, |a| double(a.float(0).ln() / LN_2)),
        strict("LOG10(x)", "The logarithm to base 10.", unary, |a| double(a.float(0).log10())),
        strict("SIN(x)", "The sine.", unary, |a| double(a.float(0).sin())),
        strict("COS(x)", "The cosine.", unary, |a| double(a.float(0).cos())),
        strict("TAN(x)", "The tangent.", unary, |a| double(a.float(0).tan())),
        strict("COT(x)", "The cotangent.", unary, |a| growing(a, a.float(0).tan().recip())).overflowing(),
        strict("ASIN(x)", "The arc sine.", unary, |a| double(a.float(0).asin())),
        strict("ACOS(x)", "The arc cosine.", unary, |a| double(a.float(0).acos())),
        strict("ATAN(x)", "The arc tangent.", unary, |a| double(a.float(0).atan())),
        strict(
            "ATAN2(y, x)",
            "The arc tangent of `y / x`; the signs of `x` and `y` determine the \
            quadrant.",
            binary,
            |a| double(a.float(0).atan2(a.float(1))),
        ),
        strict("SINH(x)", "The hyperbolic sine.", unary, |a| growing(a, a.float(0).sinh())).overflowing(),
        strict("COSH(x)", "The hyperbolic cosine.", unary, |a| growing(a, a.float(0).cosh())).overflowing(),
        strict("TANH(x)", "The hyperbolic tangent.", unary, |a| double(a.float(0).tanh())),
        strict("DEGREES(x)", "Converts radians to degrees.", unary, |a| growing(a, a.float(0).to_degrees()))
            .overflowing(),
        strict("RADIANS(x)", "Converts degrees to radians.", unary, |a| double(a.float(0).to_radians())),
        strict("PI()", "The number π.", nullary, |_| double(PI)),
        strict("E()", "The number e.", nullary, |_| double(E)),
        strict(
            "RAND()",
            "A random number from 0 (inclusive) to 1 (exclusive). A seed is not \
            supported.",
            nullary,
            |_| double(fastrand::f64()),
        )
        .volatile(),
        strict(
            "RAND_INTEGER(bound)",
            "A random integer from 0 (inclusive) to `bound` (exclusive). A seed is not supported.",
            |s| s.takes(&[Integer])?.returns_first(),
            random_integer,
        )
        .volatile()
        .fallible(),
    ]
}

fn nullary(s: Signature) -> Checked {
    s.takes(&[])?.returns(DataType::Double)
}

fn unary(s: Signature) -> Checked {
    s.takes(&[Double])?.returns_first()
}

fn binary(s: Signature) -> Checked {
    s.takes(&[Double, Double])?.returns_first()
}

fn check_log(s: Signature) -> Checked {
    if s.arguments.len() == 1 { s.means("LN") } else { binary(s) }
}

fn double(number: f64) -> Evaluated {
    Ok(Value::Float(number))
}

/// The result of a function that can exceed a `DOUBLE`. Its pole at zero is an infinity, like a division by zero.
fn growing(a: &Arguments, result: f64) -> Evaluated {
    let overflows = result.is_infinite() && a.float(0) != 0.0 && a.float(0).is_finite() && a.float(1).is_finite();
    a.or_overflow((!overflows).then_some(Value::Float(result)))
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Down,
    Up,
}

fn check_whole(s: Signature) -> Checked {
    if s.arguments.len() == 2 {
        return time_units::check_round(s);
    }
    let s = s.takes(&[Number])?;
    if let DataType::Decimal(precision, _) = *s.ty(0) {
        s.returns(DataType::Decimal(precision, 0))
    } else {
        s.returns_first()
    }
}

fn whole(call: Call, direction: Direction) -> Compiled {
    if call.nodes.len() == 2 {
        return time_units::round(call, direction);
    }
    call.strict(move |a| {
        Ok(match a.value(0) {
            Value::Float(number) if direction == Direction::Up => Value::Float(number.ceil()),
            Value::Float(number) => Value::Float(number.floor()),
            Value::Decimal(number) => {
                let unit = decimal::power(a.exact(0).1);
                Value::Decimal(number.div_euclid(unit) + i128::from(direction == Direction::Up && number % unit != 0))
            }
            integer => integer.clone(),
        })
    })
}

fn check_round(s: Signature) -> Checked {
    let s = s.takes_optional(&[Number], &[Integer])?;
    let digits = if s.arguments.len() == 1 { Some(0) } else { s.constant(1).and_then(|digits| digits.as_int()) };
    match (s.ty(0).clone(), digits) {
        (DataType::Decimal(precision, scale), Some(digits)) if digits < scale.into() => {
            let digits = digits.max(0) as u8;
            s.returns(DataType::Decimal((precision - scale + 1 + digits).min(PRECISION_MAX), digits))
        }
        _ => s.returns_first(),
    }
}

fn half_up(number: i128, unit: i128) -> i128 {
    number.saturating_add(unit / 2 * number.signum()) / unit
}

fn round(a: &Arguments, divide: fn(i128, i128) -> i128) -> Evaluated {
    // No type has digits beyond these.
    let digits = a.int(1).clamp(-400, 400);
    let (number, scale) = match a.value(0) {
        Value::Float(number) => match shortest_decimal(*number) {
            Some(decimal) => decimal,
            None => return double(*number),
        },
        _ => (a.exact(0).0, a.exact(0).1.into()),
    };
    let kept = match scale - digits {
        ..=0 => return Ok(a.value(0).clone()),
        dropped @ 1..=38 => divide(number, decimal::power(dropped as u8)),
        _ => 0,
    };
    if exact(a.result).is_none() {
        let rounded = format_compact!("{kept}e{}", -digits).parse::<f64>().ok().filter(|number| number.is_finite());
        return a.or_overflow(rounded.and_then(|number| from_float(number, a.result)));
    }
    let zeros = (-digits).clamp(0, 39) as u8;
    let rounded = kept.saturating_mul(decimal::power(zeros));
    a.or_overflow(from_decimal(rounded, digits.max(0) as u8, a.result, a.context.wraps_integers))
}

/// The digits and scale of a finite number as it is printed. Java rounds these, so that 1.005 becomes 1.01.
fn shortest_decimal(number: f64) -> Option<(i128, i64)> {
    let text = format_compact!("{number:e}");
    let (mantissa, exponent) = text.split_once('e')?;
    Some((decimal::parse(mantissa, PRECISION_MAX, 16)?, 16 - exponent.parse::<i64>().ok()?))
}

fn sign(a: &Arguments) -> Evaluated {
    match *a.value(0) {
        Value::Float(number) => double(if number == 0.0 { number } else { number.signum() }),
        _ => a.or_overflow(from_decimal(a.exact(0).0.signum(), 0, a.result, false)),
    }
}

fn random_integer(a: &Arguments) -> Evaluated {
    match a.int(0) {
        bound @ 1.. => Ok(Value::Int(fastrand::i64(0..bound))),
        bound => Err(EvalError::argument("bound", &bound.to_string(), "`RAND_INTEGER` needs a positive bound")),
    }
}
