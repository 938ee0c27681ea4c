//! Arithmetic on finite floating-point numbers, without rounding.

use num_bigint::{BigInt, Sign};
use perennial::{DecodeError, Record, Shape, Types};
use perennial_types::heap::allocation;

const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;

/// The least positive `f64` is two to this power.
const EXPONENT_MIN: i32 = -1074;

/// The number `mantissa * 2^exponent`. The mantissa is odd, or both are zero, so equal numbers have equal fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dyadic {
    mantissa: BigInt,
    exponent: i32,
}

impl Dyadic {
    fn new(mantissa: BigInt, exponent: i32) -> Self {
        let Some(zeros) = mantissa.trailing_zeros() else { return Self::default() };
        Self { mantissa: mantissa >> zeros, exponent: exponent + zeros as i32 }
    }

    pub(super) fn from_int(number: i64) -> Self {
        Self::new(number.into(), 0)
    }

    /// `None` for NaN and the infinities.
    pub(super) fn from_float(number: f64) -> Option<Self> {
        let bits = number.abs().to_bits();
        let fraction = (bits & ((1 << FRACTION_BITS) - 1)) as i64;
        let (magnitude, exponent) = match (bits >> FRACTION_BITS) as i32 {
            0 => (fraction, EXPONENT_MIN),
            biased => (fraction | 1 << FRACTION_BITS, EXPONENT_MIN + biased - 1),
        };
        let mantissa = if number < 0.0 { -magnitude } else { magnitude };
        number.is_finite().then(|| Self::new(mantissa.into(), exponent))
    }

    /// The nearest `f64`, which may be infinite.
    pub(super) fn to_float(&self) -> f64 {
        let magnitude = self.mantissa.magnitude();
        let excess = magnitude.bits().saturating_sub(u64::BITS.into());
        // The lowest bit of an odd mantissa is among the dropped ones. Setting it here keeps the rounding from seeing a tie.
        let leading = match u64::try_from(magnitude) {
            Ok(all) => all,
            Err(_) => u64::try_from(magnitude >> excess).unwrap_or_default() | 1,
        };
        // Two factors, because one power of two could be out of range while the result is not.
        let exponent = (self.exponent + excess as i32).clamp(-2000, 2000);
        let rounded = leading as f64 * power_of_two(exponent / 2) * power_of_two(exponent - exponent / 2);
        if self.mantissa.sign() == Sign::Minus { -rounded } else { rounded }
    }

    /// `None` for zero.
    pub(super) fn lowest_bit(&self) -> Option<i32> {
        (self.mantissa.sign() != Sign::NoSign).then_some(self.exponent)
    }

    pub(super) fn add(&mut self, other: Self) {
        let exponent = self.exponent.min(other.exponent);
        *self = Self::new(std::mem::take(self).in_units_of(exponent) + other.in_units_of(exponent), exponent);
    }

    pub(super) fn times(&self, other: &Self) -> Self {
        Self::new(&self.mantissa * &other.mantissa, self.exponent + other.exponent)
    }

    pub(super) fn negated(self) -> Self {
        Self { mantissa: -self.mantissa, ..self }
    }

    /// Divides by a positive number, and truncates to a multiple of `2^exponent`, which is at most the lowest bit.
    pub(super) fn quotient(&self, divisor: i64, exponent: i32) -> Self {
        Self::new(self.clone().in_units_of(exponent) / divisor, exponent)
    }

    fn in_units_of(self, exponent: i32) -> BigInt {
        self.mantissa << self.exponent.abs_diff(exponent)
    }
}

/// For the exponents of normal numbers.
fn power_of_two(exponent: i32) -> f64 {
    f64::from_bits(((exponent + f64::MAX_EXP - 1) as u64) << FRACTION_BITS)
}

/// The exponent, and the mantissa in two's complement with its lowest byte first. Sums of squares need exponents up to about 2,200.
type Stored = (i16, Vec<u8>);

impl Record for Dyadic {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        (self.exponent as i16, self.mantissa.to_signed_bytes_le()).encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (exponent, mantissa) = Stored::decode(input)?;
        Ok(Self::new(BigInt::from_signed_bytes_le(&mantissa), exponent.into()))
    }

    fn shape(types: &mut Types) -> Shape {
        Stored::shape(types)
    }

    fn heap_bytes(&self) -> usize {
        allocation(self.mantissa.bits().div_ceil(8) as usize)
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use perennial_test_seeds::seed_or;
    use perennial_types::layout::{decoded, encoded};

    use super::*;

    /// The processor rounds the exact result of one operation, so it is an independent reference.
    #[test]
    fn one_operation_is_rounded_as_by_the_processor() {
        let rng = &mut Rng::with_seed(seed_or(1));
        let edges = [0.0, 1.0, f64::MAX, f64::MIN, f64::MIN_POSITIVE, 5e-324, -5e-324, f64::EPSILON / 2.0, 1e292];
        let mut pairs = Vec::from_iter(edges.into_iter().flat_map(|a| edges.map(|b| (a, b))));
        for _ in 0..5000 {
            let a = f64::from_bits(rng.u64(..));
            pairs.extend([(a, f64::from_bits(rng.u64(..))), (a, a * (rng.f64() - 0.5) * 0.5f64.powi(rng.i32(-2..70)))]);
        }
        for (a, b) in pairs {
            let Some((mut sum, term)) = Dyadic::from_float(a).zip(Dyadic::from_float(b)) else { continue };
            if !(a * b).is_subnormal() {
                assert_eq!(sum.times(&term).to_float(), a * b, "{a:e} * {b:e}");
            }
            sum.add(term.clone());
            assert_eq!(sum.to_float(), a + b, "{a:e} + {b:e}");
            assert_eq!(decoded::<Dyadic>(&encoded(&sum)).unwrap(), sum);
            sum.add(term.negated());
            assert_eq!(Some(sum), Dyadic::from_float(a));
        }
    }
}
