//! Single values in the binary form of appendix D of Iceberg's specification. A value may be narrower than its type, if the
//! column was promoted after it was written.

use std::cmp::Ordering;

use super::schema::Primitive;

/// The fewest bytes that store all decimals of a precision.
pub(super) fn decimal_bytes(precision: u8) -> usize {
    (10_u128.saturating_pow(precision.into()).ilog2() as usize + 2).div_ceil(8)
}

/// Two's complement, from the most significant byte.
fn signed<'a>(mut bytes: impl Iterator<Item = &'a u8>) -> i128 {
    let first = bytes.next().map_or(0, |byte| byte.cast_signed().into());
    bytes.fold(first, |number, byte| (number << 8) | i128::from(*byte))
}

/// Of an integer, date, time or timestamp.
pub(super) fn integer(value: &[u8]) -> i64 {
    signed(value.iter().rev()) as i64
}

pub(super) fn float(value: &[u8]) -> f64 {
    let bits = integer(value);
    if value.len() == 4 { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits as u64) }
}

/// A decimal in exactly `length` bytes.
pub(super) fn fixed_decimal(value: &[u8], length: usize) -> Vec<u8> {
    last_bytes(signed(value.iter()), length)
}

fn last_bytes(number: i128, count: usize) -> Vec<u8> {
    number.to_be_bytes().into_iter().skip(size_of::<i128>() - count).collect()
}

/// Parquet's statistics encode only decimals differently.
pub(super) fn from_parquet(ty: Primitive, value: &[u8]) -> Vec<u8> {
    unscaled(ty, value).map_or_else(|| value.to_vec(), decimal)
}

/// Of a decimal in Parquet's encoding. `None` for other types.
fn unscaled(ty: Primitive, value: &[u8]) -> Option<i128> {
    match ty {
        Primitive::Decimal(..=18, _) => Some(integer(value).into()),
        Primitive::Decimal(..) => Some(signed(value.iter())),
        _ => None,
    }
}

fn decimal(unscaled: i128) -> Vec<u8> {
    let sign_bits = unscaled.leading_zeros().max(unscaled.leading_ones());
    last_bytes(unscaled, (i128::BITS + 1 - sign_bits).div_ceil(8) as usize)
}

/// The transform `truncate` of a value in Parquet's encoding. The least integers wrap around, as in Iceberg's Java library.
pub(super) fn truncate(ty: Primitive, value: &[u8], width: u32) -> Vec<u8> {
    let round_down = |number: i128| number - number.rem_euclid(width.into());
    match (ty, unscaled(ty, value)) {
        (_, Some(unscaled)) => decimal(round_down(unscaled)),
        (Primitive::Int | Primitive::Long, _) => {
            round_down(integer(value).into()).to_le_bytes().into_iter().take(value.len()).collect()
        }
        _ => prefix(ty, value, width as usize).to_vec(),
    }
}

/// The first code points of text, or the first bytes of binary data. Other values stay whole.
pub(super) fn prefix(ty: Primitive, value: &[u8], length: usize) -> &[u8] {
    let is_first_byte = |(_, byte): &(usize, &u8)| **byte & 0xc0 != 0x80;
    let end = match ty {
        Primitive::String => value.iter().enumerate().filter(is_first_byte).nth(length).map(|(index, _)| index),
        Primitive::Binary => Some(length),
        _ => None,
    };
    end.and_then(|end| value.get(..end)).unwrap_or(value)
}

/// An upper bound of the value that is no longer than its [`prefix`], if there is one.
pub(super) fn round_up(ty: Primitive, value: &[u8], length: usize) -> Option<Vec<u8>> {
    let start = prefix(ty, value, length);
    if start.len() == value.len() {
        return Some(value.to_vec());
    }
    if ty == Primitive::Binary {
        let (last, before) = start.get(..=start.iter().rposition(|byte| *byte < u8::MAX)?)?.split_last()?;
        return Some([before, &[last + 1]].concat());
    }
    let mut text = str::from_utf8(start).ok()?.trim_end_matches(char::MAX).to_owned();
    let next = (text.pop()?..=char::MAX).nth(1)?;
    text.push(next);
    Some(text.into())
}

pub(super) fn is_nan(ty: Primitive, value: &[u8]) -> bool {
    matches!(ty, Primitive::Float | Primitive::Double) && float(value).is_nan()
}

fn compare(ty: Primitive, a: &[u8], b: &[u8]) -> Ordering {
    use Primitive::{
        Binary, Boolean, Date, Decimal, Double, Fixed, Float, Int, Long, String, Time, Timestamp, Timestamptz, Uuid,
    };
    match ty {
        Int | Long | Date | Time | Timestamp | Timestamptz => integer(a).cmp(&integer(b)),
        Float | Double => float(a).total_cmp(&float(b)),
        Decimal(..) => signed(a.iter()).cmp(&signed(b.iter())),
        Boolean | String | Uuid | Fixed(_) | Binary => a.cmp(b),
    }
}

/// The least and the greatest value. NaN is never a bound.
pub(super) fn bounds(ty: Primitive, values: &[&[u8]]) -> Option<(Vec<u8>, Vec<u8>)> {
    let comparable = || values.iter().filter(|value| !is_nan(ty, value));
    let order = |a: &&&[u8], b: &&&[u8]| compare(ty, a, b);
    Some((comparable().min_by(order)?.to_vec(), comparable().max_by(order)?.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decimal_takes_the_fewest_bytes() {
        for (number, bytes) in
            [(0_i32, &[0][..]), (-1, &[0xff]), (127, &[127]), (128, &[0, 128]), (-128, &[128]), (-129, &[0xff, 127])]
        {
            assert_eq!(from_parquet(Primitive::Decimal(9, 2), &number.to_le_bytes()), bytes);
            assert_eq!(from_parquet(Primitive::Decimal(38, 2), &i128::from(number).to_be_bytes()), bytes);
            assert_eq!(fixed_decimal(bytes, 4), number.to_be_bytes());
        }
        assert_eq!([2, 3, 9, 10, 18, 19, 38].map(decimal_bytes), [1, 2, 4, 5, 8, 9, 16]);
    }

    #[test]
    fn bounds_skip_nan_and_tell_the_zeros_apart() {
        let [nan, zero, negative_zero] = [f32::NAN, 0.0, -0.0].map(f32::to_le_bytes);
        assert_eq!(bounds(Primitive::Float, &[&nan, &zero, &negative_zero]), Some((negative_zero.into(), zero.into())));
        assert_eq!(bounds(Primitive::Float, &[&nan]), None);
    }
}
