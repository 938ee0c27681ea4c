//! Sums, means and variances. A result that does not fit its type is a [marker](overflow::marker).

use num_bigint::{BigInt, BigUint};
use perennial_sql_expr::{DataType, Value, decimal, overflow};

use super::accumulator::Accumulator;

/// Adds a number or a partial sum, or subtracts it if `sign` is -1.
///
/// Integers and decimals are summed exactly, so that a retraction or a wider result type undoes an overflow. Floating-point
/// numbers come here only if they are never retracted.
#[inline]
pub(super) fn add(sum: &mut Accumulator, number: &Value, sign: i64) {
    let term = match *number {
        Value::Int(number) => i128::from(number),
        Value::Decimal(number) => number,
        Value::Float(number) => return add_float(sum, number, &DataType::Double),
        _ => return,
    };
    let term = if sign < 0 { term.wrapping_neg() } else { term };
    let before = if let Value::Decimal(before) = sum.value { before } else { 0 };
    let (total, overflowed) = before.overflowing_add(term);
    match &mut sum.value {
        Value::Decimal(stored) => *stored = total,
        other => *other = Value::Decimal(total),
    }
    if overflowed {
        sum.extra += term.signum() as i64;
    }
}

/// Rounds the sum to `ty`, and counts it as the carry if that makes it infinite.
#[inline]
pub(super) fn add_float(sum: &mut Accumulator, number: f64, ty: &DataType) {
    let before = float(&sum.value);
    let total = rounded(before + number, ty);
    sum.extra += i64::from(total.is_infinite() && before.is_finite() && number.is_finite());
    sum.value = Value::Float(total);
}

/// A number with the digits of a `FLOAT` or a `DOUBLE`.
#[inline]
pub(super) fn rounded(number: f64, ty: &DataType) -> f64 {
    if matches!(ty, DataType::Float) { f64::from(number as f32) } else { number }
}

/// Whether a number, or all stored moments, are finite.
pub(super) fn is_finite(value: &Value) -> bool {
    if let Value::List(parts) = value { parts.iter().all(is_finite) } else { float(value).is_finite() }
}

/// Decimals are taken without their point.
pub(super) fn float(number: &Value) -> f64 {
    match *number {
        Value::Int(number) => number as f64,
        Value::Decimal(number) => number as f64,
        Value::Float(number) => number,
        _ => 0.0,
    }
}

/// A result of `acc` as a value of type `ty`. Integers are truncated and decimals rounded.
#[inline]
pub(super) fn from_float(number: f64, acc: &Accumulator, ty: &DataType) -> Value {
    let fitting = match *ty {
        DataType::Float | DataType::Double => {
            Some(rounded(number, ty)).filter(|it| it.is_finite() || !acc.has_only_finite_terms()).map(Value::Float)
        }
        DataType::Decimal(precision, scale) => {
            decimal::parse(&number.to_string(), precision, scale).map(Value::Decimal)
        }
        _ => integer(number as i128, ty).filter(|_| number.is_finite()),
    };
    fitting.unwrap_or_else(|| {
        if number.is_finite() {
            overflow::marker(format_args!("{number:E}"))
        } else {
            overflow::marker("of finite numbers")
        }
    })
}

#[inline]
fn integer(number: i128, ty: &DataType) -> Option<Value> {
    let wrapped = ty.wrap(number as i64);
    (i128::from(wrapped) == number).then_some(Value::Int(wrapped))
}

/// The sum of numbers with `scale`, divided by a positive `divisor`.
#[inline]
pub(super) fn quotient(sum: &Accumulator, scale: u8, divisor: i64, ty: &DataType) -> Value {
    match (&sum.value, ty) {
        (Value::Float(total), _) => from_float(total / divisor as f64, sum, ty),
        (Value::Decimal(total), &DataType::Decimal(precision, to_scale)) => {
            let result = match divisor {
                1 => decimal::rescale(*total, scale, precision, to_scale),
                _ => decimal::divide(*total, scale, divisor.into(), 0, precision, to_scale),
            };
            result.filter(|_| sum.extra == 0).map_or_else(
                || wide_quotient((BigInt::from(sum.extra) << i128::BITS) + total, scale, divisor, precision, to_scale),
                Value::Decimal,
            )
        }
        (Value::Decimal(total), _) => {
            let result = if divisor == 1 { *total } else { total / i128::from(divisor) };
            integer(result, ty).unwrap_or_else(|| overflow::marker(result))
        }
        _ => Value::Null,
    }
}

/// The same for a decimal sum of any size. `to_scale` is at least `scale`.
#[cold]
fn wide_quotient(total: BigInt, scale: u8, divisor: i64, precision: u8, to_scale: u8) -> Value {
    let sign = if total < BigInt::ZERO { "-" } else { "" };
    let dividend = total.magnitude() * BigUint::from(10_u8).pow(to_scale.saturating_sub(scale).into());
    let digits = ((dividend + divisor.unsigned_abs() / 2) / divisor.unsigned_abs()).to_string();
    let digits = format!("{digits:0>width$}", width = usize::from(to_scale) + 1);
    let (whole, fraction) = digits.split_at(digits.len() - usize::from(to_scale));
    let text = format!("{sign}{whole}{}{fraction}", if fraction.is_empty() { "" } else { "." });
    decimal::parse(&text, precision, to_scale).map_or_else(|| overflow::marker(&text), Value::Decimal)
}

/// Sums of the distances from the first number. Sums of the numbers themselves would cancel when the mean is large.
pub(super) struct Moments {
    pub(super) origin: f64,
    pub(super) sum: f64,
    pub(super) squares: f64,
}

impl Moments {
    /// Those of one number, or stored ones.
    pub(super) fn of(value: &Value) -> Self {
        let Value::List(parts) = value else { return Self { origin: float(value), sum: 0.0, squares: 0.0 } };
        let [origin, sum, squares] = [0, 1, 2].map(|index| float(Value::at(parts, index)));
        Self { origin, sum, squares }
    }

    /// Adds these moments of `count` numbers to stored ones.
    pub(super) fn add_to(self, stored: &mut Value, count: i64) {
        let mut total = if stored.is_null() { Self::of(&Value::Float(self.origin)) } else { Self::of(stored) };
        let shift = self.origin - total.origin;
        total.sum += self.sum + count as f64 * shift;
        total.squares += self.squares + shift * (2.0 * self.sum + count as f64 * shift);
        *stored = total.into_value();
    }

    pub(super) fn into_value(self) -> Value {
        Value::List([self.origin, self.sum, self.squares].map(Value::Float).into())
    }

    /// The squared deviations of `count` numbers with `scale`, divided by `divisor`.
    pub(super) fn variance(&self, count: i64, divisor: i64, scale: u8) -> f64 {
        let spread = (count as f64 * self.squares - self.sum * self.sum).clamp(0.0, f64::INFINITY);
        spread / (count as f64 * divisor as f64 * 100f64.powi(scale.into()))
    }
}
