//! Arithmetic on unscaled decimals. Results are rounded half away from zero, and are `None` if they do not fit.

use ethnum::I256;

pub(crate) const PRECISION_MAX: u8 = 38;

#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
static POWERS: [i128; 39] = {
    let mut powers = [1; 39];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// Ten to this power, saturating.
#[inline]
pub(crate) fn power(exponent: u8) -> i128 {
    POWERS.get(usize::from(exponent)).copied().unwrap_or(i128::MAX)
}

fn wide_power(exponent: u8) -> Option<I256> {
    POWERS
        .get(usize::from(exponent))
        .map(|power| I256::new(*power))
        .or_else(|| I256::new(10).checked_pow(exponent.into()))
}

#[inline]
fn fit(value: i128, precision: u8) -> Option<i128> {
    (value.unsigned_abs() < power(precision).unsigned_abs()).then_some(value)
}

/// Most factors have 64 bits, and their product cannot overflow.
#[inline]
fn product(a: i128, b: i128) -> Option<i128> {
    match (i64::try_from(a), i64::try_from(b)) {
        (Ok(a), Ok(b)) => Some(i128::from(a) * i128::from(b)),
        _ => a.checked_mul(b),
    }
}

fn quotient(dividend: I256, divisor: I256, precision: u8) -> Option<i128> {
    match (i64::try_from(dividend), i64::try_from(divisor)) {
        (Ok(dividend), Ok(divisor)) => {
            let (dividend, divisor) = (i128::from(dividend), i128::from(divisor));
            fit((dividend + divisor.abs() / 2 * dividend.signum()).checked_div(divisor)?, precision)
        }
        _ => wide_quotient(dividend, divisor, precision),
    }
}

fn wide_quotient(dividend: I256, divisor: I256, precision: u8) -> Option<i128> {
    let half = divisor.abs() / 2 * dividend.signum();
    fit(dividend.checked_add(half)?.checked_div(divisor)?.try_into().ok()?, precision)
}

/// Reads `-12.5` or `1e3`, with any number of digits.
pub fn parse(text: &str, precision: u8, scale: u8) -> Option<i128> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (mantissa, exponent) = match unsigned.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, exponent.parse::<i32>().ok()?),
        None => (unsigned, 0),
    };
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    if whole.is_empty() && fraction.is_empty() {
        return None;
    }
    let mut wanted = whole.len() as i64 + i64::from(exponent) + i64::from(scale);
    let mut value = 0_u128;
    for byte in whole.bytes().chain(fraction.bytes()) {
        let digit = char::from(byte).to_digit(10)?;
        if wanted > 0 {
            value = value.checked_mul(10)?.checked_add(digit.into())?;
        } else if wanted == 0 && digit >= 5 {
            value = value.checked_add(1)?;
        }
        wanted -= 1;
    }
    let value = i128::try_from(value).ok()?.checked_mul(power(wanted.clamp(0, 39) as u8))?;
    fit(if text.starts_with('-') { -value } else { value }, precision)
}

/// Converts to another precision and scale.
#[inline]
pub fn rescale(value: i128, from_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    if scale == from_scale {
        fit(value, precision)
    } else if scale > from_scale {
        fit(product(value, power(scale - from_scale))?, precision)
    } else {
        quotient(value.into(), wide_power(from_scale - scale)?, precision)
    }
}

/// `a / b`. Also `None` if `b` is zero.
pub fn divide(a: i128, a_scale: u8, b: i128, b_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    let needed = scale + b_scale;
    let factor = wide_power(needed.saturating_sub(a_scale))?;
    let dividend = i128::try_from(factor).ok().and_then(|factor| product(a, factor));
    let dividend = dividend.map(I256::new).or_else(|| I256::new(a).checked_mul(factor))?;
    quotient(dividend, I256::new(b) * power(a_scale.saturating_sub(needed)), precision)
}

pub(crate) fn add(a: i128, a_scale: u8, b: i128, b_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    let common = a_scale.max(b_scale);
    let aligned = product(a, power(common - a_scale)).zip(product(b, power(common - b_scale)));
    if let Some(sum) = aligned.and_then(|(a, b)| a.checked_add(b)) {
        return rescale(sum, common, precision, scale);
    }
    narrow(I256::new(a) * power(common - a_scale) + I256::new(b) * power(common - b_scale), common, precision, scale)
}

pub(crate) fn subtract(a: i128, a_scale: u8, b: i128, b_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    add(a, a_scale, b.checked_neg()?, b_scale, precision, scale)
}

pub(crate) fn multiply(a: i128, a_scale: u8, b: i128, b_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    match product(a, b) {
        Some(product) => rescale(product, a_scale + b_scale, precision, scale),
        None => narrow(I256::new(a) * b, a_scale + b_scale, precision, scale),
    }
}

pub(crate) fn remainder(a: i128, a_scale: u8, b: i128, b_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    let common = a_scale.max(b_scale);
    let remainder = (I256::new(a) * power(common - a_scale)).checked_rem(I256::new(b) * power(common - b_scale))?;
    narrow(remainder, common, precision, scale)
}

fn narrow(value: I256, from_scale: u8, precision: u8, scale: u8) -> Option<i128> {
    match i128::try_from(value) {
        Ok(value) => rescale(value, from_scale, precision, scale),
        Err(_) => quotient(value, wide_power(from_scale.checked_sub(scale)?)?, precision),
    }
}

/// The nearest `DOUBLE`.
#[inline]
pub fn to_f64(value: i128, scale: u8) -> f64 {
    // Division rounds correctly only if both operands are exact.
    if value.unsigned_abs() < 1 << 53 && scale <= 18 {
        return value as i64 as f64 / power(scale) as i64 as f64;
    }
    format!("{value}e-{scale}").parse().unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_operands_are_divided_as_wide_ones_are() {
        let magnitudes = [0, 1, 2, 3, 4, 5, 10, 14, 15, 16, 999, (1 << 63) - 1, 1 << 63, 1 << 64];
        let numbers = Vec::from_iter(magnitudes.into_iter().flat_map(|it| [I256::new(it), I256::new(-it)]));
        for (&a, &b) in numbers.iter().flat_map(|a| numbers.iter().map(move |b| (a, b))) {
            for precision in [2, PRECISION_MAX] {
                assert_eq!(quotient(a, b, precision), wide_quotient(a, b, precision), "{a} / {b}");
            }
        }
    }
}
