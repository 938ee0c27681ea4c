//! The stored encoding of values, version 1: a tag, then the value. Numbers and lengths are LEB128, signed ones zigzagged.
//!
//! It does not depend on the width of an integer, so `INT` state can be restored as `BIGINT`.

use perennial_types::{DecodeError, Record};

use crate::value::{canonical, tag};
use crate::{Timestamp, Value};

/// Deeper than any type that the planner accepts. It keeps damaged bytes from overflowing the stack.
const MAX_DEPTH: usize = 256;

const INVALID: DecodeError = DecodeError::Invalid("SQL value");

#[inline]
fn write_unsigned(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
fn write_signed(number: i64, out: &mut Vec<u8>) {
    write_unsigned(((number << 1) ^ (number >> 63)) as u64, out);
}

#[inline]
fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_unsigned(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends a value. With `KEY`, equal values give equal bytes.
pub(crate) fn write<const KEY: bool>(value: &Value, out: &mut Vec<u8>) {
    out.push(value.tag());
    match value {
        Value::Null => {}
        Value::Bool(flag) => out.push(u8::from(*flag)),
        Value::Int(number) => write_signed(*number, out),
        Value::Float(number) => if KEY { canonical(*number) } else { *number }.encode(out),
        Value::Decimal(number) => {
            write_signed(*number as i64, out);
            write_signed((*number >> 64) as i64, out);
        }
        Value::String(text) => write_bytes(text.as_bytes(), out),
        Value::Bytes(bytes) => write_bytes(bytes, out),
        Value::Timestamp(time) => {
            write_signed(time.millis, out);
            write_unsigned(u64::from(time.nanos), out);
        }
        Value::List(values) => write_list::<KEY>(values, out),
        Value::Map(entries) => {
            write_unsigned(entries.len() as u64, out);
            for (key, value) in entries {
                write::<KEY>(key, out);
                write::<KEY>(value, out);
            }
        }
    }
}

pub(crate) fn write_list<const KEY: bool>(values: &[Value], out: &mut Vec<u8>) {
    write_unsigned(values.len() as u64, out);
    values.iter().for_each(|value| write::<KEY>(value, out));
}

/// Appends what `content` writes as a `Vec<u8>` is encoded, so that a restore can skip it without understanding it.
#[inline]
pub(crate) fn write_framed(out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    content(out);
    let length = (out.len() - start - 4) as u32;
    if let Some(prefix) = out.get_mut(start..start + 4) {
        prefix.copy_from_slice(&length.to_le_bytes());
    }
}

#[inline]
pub(crate) fn read_framed<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let length = u32::decode(input)?;
    take(input, length as usize)
}

#[inline]
fn take<'a>(input: &mut &'a [u8], needed: usize) -> Result<&'a [u8], DecodeError> {
    let left = input.len();
    input.split_off(..needed).ok_or(DecodeError::EndsEarly { needed, left })
}

#[inline]
fn read_unsigned(input: &mut &[u8]) -> Result<u64, DecodeError> {
    let mut number = 0;
    for group in 0..10 {
        let byte = u8::decode(input)?;
        number |= u64::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(INVALID)
}

#[inline]
fn read_signed(input: &mut &[u8]) -> Result<i64, DecodeError> {
    read_unsigned(input).map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
}

#[inline]
fn read_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let length = read_unsigned(input)?;
    take(input, length as usize)
}

#[inline]
pub(crate) fn read(input: &mut &[u8], depth: usize) -> Result<Value, DecodeError> {
    Ok(match u8::decode(input)? {
        tag::NULL => Value::Null,
        tag::BOOL => Value::Bool(bool::decode(input)?),
        tag::INT => Value::Int(read_signed(input)?),
        tag::FLOAT => Value::Float(f64::decode(input)?),
        tag::DECIMAL => Value::Decimal(i128::from(read_signed(input)? as u64) | i128::from(read_signed(input)?) << 64),
        tag::STRING => Value::String(str::from_utf8(read_bytes(input)?).map_err(|_| INVALID)?.into()),
        tag::BYTES => Value::Bytes(read_bytes(input)?.to_vec()),
        tag::TIMESTAMP => {
            Value::Timestamp(Timestamp { millis: read_signed(input)?, nanos: read_unsigned(input)? as u32 })
        }
        tag::LIST if depth < MAX_DEPTH => Value::List(read_list(input, depth + 1)?),
        tag::MAP if depth < MAX_DEPTH => Value::Map(read_entries(input, depth + 1)?),
        _ => return Err(INVALID),
    })
}

pub(crate) fn read_list(input: &mut &[u8], depth: usize) -> Result<Vec<Value>, DecodeError> {
    let count = read_unsigned(input)? as usize;
    let mut values = Vec::with_capacity(count.min(input.len()));
    for _ in 0..count {
        values.push(read(input, depth)?);
    }
    Ok(values)
}

fn read_entries(input: &mut &[u8], depth: usize) -> Result<Vec<(Value, Value)>, DecodeError> {
    (0..read_unsigned(input)?).map(|_| Ok((read(input, depth)?, read(input, depth)?))).collect()
}

#[cfg(test)]
mod tests {
    use perennial_types::Key;
    use perennial_types::layout::encoded;

    use super::*;
    use crate::{Row, RowKey, RowKind, SortField, SortKey};

    /// Values of each type, in ascending order.
    fn ascending() -> Vec<Vec<Value>> {
        let list = |numbers: &[i64]| Value::List(numbers.iter().copied().map(Value::Int).collect());
        let time = |(millis, nanos)| Value::Timestamp(Timestamp { millis, nanos });
        vec![
            [false, true].map(Value::Bool).into(),
            [i64::MIN, -300, -1, 0, 1, 300, i64::MAX].map(Value::Int).into(),
            [f64::NEG_INFINITY, -1.5, 0.0, 1e-300, f64::INFINITY, f64::NAN].map(Value::Float).into(),
            [i128::MIN, -1, 0, 1 << 63, 1 << 64, i128::MAX].map(Value::Decimal).into(),
            ["", "\0", "\0\0", "\u{1}", "a", "a\0", "ab", "é"].map(|text| Value::String(text.into())).into(),
            [vec![], vec![0, 255], vec![255]].map(Value::Bytes).into(),
            [(-1, 999_999), (0, 0), (0, 1)].map(time).into(),
            vec![list(&[]), Value::List(vec![Value::Null]), list(&[1]), list(&[1, 0]), list(&[2])],
            vec![Value::map(vec![]), Value::map(vec![(Value::Int(1), Value::Null)])],
        ]
    }

    #[test]
    fn rows_and_keys_round_trip_and_truncation_is_an_error() {
        let row = Row::new(RowKind::UpdateBefore, ascending().concat());
        let bytes = encoded(&row);
        assert_eq!(Row::decode(&mut &*bytes), Ok(row.clone()));
        assert_eq!(RowKey::from_values(&row.values).values(), Ok(row.values));
        assert_eq!(<(u8, Vec<u8>)>::decode(&mut &*bytes).map(|declared| encoded(&declared)), Ok(bytes.clone()));
        assert!((0..bytes.len()).all(|end| Row::decode(&mut &bytes[..end]).is_err()));
    }

    #[test]
    fn sort_keys_order_as_values_do() {
        for (descending, nulls_first) in [(false, true), (false, false), (true, true), (true, false)] {
            let order = [SortField { column: 0, descending, nulls_first }, SortField::ascending(1)];
            for mut values in ascending() {
                if descending {
                    values.reverse();
                }
                values.insert(if nulls_first { 0 } else { values.len() }, Value::Null);
                let keys =
                    values.iter().zip(0..).map(|(value, at)| SortKey::new(&[value.clone(), Value::Int(-at)], &order));
                assert!(keys.is_sorted_by(|a, b| a < b), "{values:?} by {order:?}");
            }
        }
    }

    #[test]
    fn equal_floats_are_one_key() {
        let key = |number| RowKey::from_values(&[Value::List(vec![Value::Float(number)])]);
        assert_eq!(key(0.0), key(-0.0));
        assert_eq!(key(f64::NAN), key(-f64::NAN));
    }

    /// Savepoints depend on these bytes.
    #[test]
    fn version_1_is_frozen() {
        let values = vec![
            Value::Null,
            Value::Bool(true),
            Value::Int(-65),
            Value::Float(2.0),
            Value::Decimal(-2),
            Value::String("a".into()),
            Value::Bytes(vec![9]),
            Value::timestamp(3),
            Value::List(vec![Value::map(vec![(Value::Int(1), Value::Null)])]),
        ];
        let stored =
            [1, 2, 1, 3, 129, 1, 4, 0, 0, 0, 0, 0, 0, 0, 64, 5, 3, 1, 6, 1, 97, 7, 1, 9, 8, 6, 0, 9, 1, 10, 1, 3, 2, 1];
        let key = RowKey::from_values(&values);
        assert_eq!(encoded(&key), encoded(&stored.to_vec()));
        assert_eq!(key.key_hash(), xxhash_rust::xxh3::xxh3_64(&stored) as u32);
        let order = [SortField::ascending(2), SortField { column: 5, descending: true, nulls_first: false }];
        assert_eq!(
            SortKey::new(&values, &order).bytes(),
            [3, 127, 255, 255, 255, 255, 255, 255, 191, 249, 158, 255, 255]
        );
        assert_eq!(encoded(&Row::new(RowKind::Delete, values)), encoded(&(3_u8, [&[9][..], &stored].concat())));
    }
}
