//! Sums, means and variances.

use perennial_sql_expr::{DataType, Value, decimal};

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
        Value::Float(number) => {
            sum.value = Value::Float(float(&sum.value) + number);
            return;
        }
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

/// Decimals are taken without their point.
pub(super) fn float(number: &Value) -> f64 {
    match *number {
        Value::Int(number) => number as f64,
        Value::Decimal(number) => number as f64,
        Value::Float(number) => number,
        _ => 0.0,
    }
}

/// A number as a value of type `ty`. Integers are truncated and decimals rounded.
pub(super) fn from_float(number: f64, ty: &DataType) -> Value {
    match *ty {
        DataType::Double => Value::Float(number),
        DataType::Float => Value::Float(f64::from(number as f32)),
        DataType::Decimal(precision, scale) => {
            decimal::parse(&number.to_string(), precision, scale).map_or(Value::Null, Value::Decimal)
        }
        _ => Value::Int(ty.wrap(number as i64)),
    }
}

/// The sum of numbers with `scale`, divided by a positive `divisor`. Integers wrap, and a decimal that does not fit is null.
#[inline]
pub(super) fn quotient(sum: &Accumulator, scale: u8, divisor: i64, ty: &DataType) -> Value {
    match (&sum.value, ty) {
        (Value::Float(total), _) => from_float(total / divisor as f64, ty),
        (Value::Decimal(total), DataType::Decimal(precision, to_scale)) => {
            let result = match divisor {
                1 => decimal::rescale(*total, scale, *precision, *to_scale),
                _ => decimal::divide(*total, scale, divisor.into(), 0, *precision, *to_scale),
            };
            result.filter(|_| sum.extra == 0).map_or(Value::Null, Value::Decimal)
        }
        (Value::Decimal(total), _) if divisor == 1 => Value::Int(ty.wrap(*total as i64)),
        (Value::Decimal(total), _) => Value::Int(ty.wrap((total / i128::from(divisor)) as i64)),
        _ => Value::Null,
    }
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
