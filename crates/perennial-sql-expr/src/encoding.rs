//! The stored encoding of values, version 1: a tag, then the value. Numbers and lengths are LEB128, signed ones zigzagged.
//!
//! It does not depend on the width of an integer, so `INT` state can be restored as `BIGINT`.

use perennial_types::{DecodeError, Record};

use crate::value::{canonical, tag};
use crate::{Timestamp, Value};

/// Deeper than any type that the planner accepts. It keeps damaged bytes from overflowing the stack.
const MAX_DEPTH: usize = 256;

pub(crate) const INVALID: DecodeError = DecodeError::Invalid("SQL value");

/// Up to eight bytes, padded with zeros, and their count.
type Word = ([u8; 8], usize);

/// The continuation bits of eight bytes of LEB128.
const CONTINUED: u64 = 0x8080_8080_8080_8080;

#[inline(always)]
fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)) as u64
}

/// A tag and a number in one word, if they fit. No branch depends on their length.
#[inline(always)]
fn tagged_word(tag: u8, number: u64) -> Option<Word> {
    let last = (number | 1).ilog2() / 7;
    let word = (number & 0x0fff_ffff) | (number >> 28) << 32;
    let word = (word & 0x0000_3fff_0000_3fff) | (word & 0x0fff_c000_0fff_c000) << 2;
    let word = (word & 0x007f_007f_007f_007f) | (word & 0x3f80_3f80_3f80_3f80) << 1;
    (last < 7).then(|| {
        let word = word | (CONTINUED & !(u64::MAX << (8 * last)));
        ((word << 8 | u64::from(tag)).to_le_bytes(), last as usize + 2)
    })
}

#[inline(always)]
pub(crate) fn short_integer(number: i64) -> Option<Word> {
    tagged_word(tag::INT, zigzag(number))
}

/// The encoding of the most common values: a word, and the bytes that follow it.
#[inline(always)]
pub(crate) fn short_form(value: &Value) -> Option<(Word, &[u8])> {
    Some(match value {
        Value::Int(number) => (short_integer(*number)?, &[]),
        Value::String(text) if text.len() < 0x80 => {
            (([tag::STRING, text.len() as u8, 0, 0, 0, 0, 0, 0], 2), text.as_bytes())
        }
        Value::Timestamp(Timestamp { millis, nanos: 0 }) => (tagged_word(tag::TIMESTAMP, zigzag(*millis))?, &[0]),
        _ => return None,
    })
}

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
    write_unsigned(zigzag(number), out);
}

#[inline]
fn write_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_unsigned(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Appends a value. With `KEY`, equal values give equal bytes.
#[inline(always)]
pub(crate) fn write<const KEY: bool>(value: &Value, out: &mut Vec<u8>) {
    let Some(((word, length), rest)) = short_form(value) else { return write_any::<KEY>(value, out) };
    let end = out.len() + length;
    out.extend_from_slice(&word);
    out.truncate(end);
    if !rest.is_empty() {
        out.extend_from_slice(rest);
    }
}

fn write_any<const KEY: bool>(value: &Value, out: &mut Vec<u8>) {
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

#[inline(always)]
fn read_unsigned(input: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for group in 0..10 {
        let byte = *input.split_off_first()?;
        number |= u64::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[inline(always)]
fn read_signed(input: &mut &[u8]) -> Option<i64> {
    read_unsigned(input).map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
}

#[inline(always)]
fn read_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = read_unsigned(input)?;
    input.split_off(..length as usize)
}

/// Decodes into a slot that is null: returning the value would copy it.
#[inline(always)]
pub(crate) fn read(input: &mut &[u8], depth: usize, slot: &mut Value) -> Option<()> {
    match *input.split_off_first()? {
        tag::NULL => {}
        tag::BOOL => slot.fill(Value::Bool(bool::decode(input).ok()?)),
        tag::INT => slot.fill(Value::Int(read_signed(input)?)),
        tag::FLOAT => slot.fill(Value::Float(f64::decode(input).ok()?)),
        tag::DECIMAL => {
            slot.fill(Value::Decimal(i128::from(read_signed(input)? as u64) | i128::from(read_signed(input)?) << 64))
        }
        tag::STRING => slot.fill(Value::String(str::from_utf8(read_bytes(input)?).ok()?.into())),
        tag::BYTES => slot.fill(Value::Bytes(read_bytes(input)?.to_vec())),
        tag::TIMESTAMP => {
            slot.fill(Value::Timestamp(Timestamp { millis: read_signed(input)?, nanos: read_unsigned(input)? as u32 }))
        }
        tag::LIST if depth < MAX_DEPTH => slot.fill(Value::List(read_list(input, depth + 1, 0)?)),
        tag::MAP if depth < MAX_DEPTH => slot.fill(Value::Map(read_entries(input, depth + 1)?)),
        _ => return None,
    }
    Some(())
}

pub(crate) fn read_value(input: &mut &[u8], depth: usize) -> Option<Value> {
    let mut value = Value::Null;
    read(input, depth, &mut value).map(|()| value)
}

/// The list gets capacity for `spare` more values.
pub(crate) fn read_list(input: &mut &[u8], depth: usize, spare: usize) -> Option<Vec<Value>> {
    let mut rest = *input;
    let count = Some(read_unsigned(&mut rest)? as usize).filter(|count| *count <= rest.len())?;
    let mut values = Vec::with_capacity(count + spare);
    values.extend((0..count).map(|_| Value::Null));
    for slot in &mut values {
        read(&mut rest, depth, slot)?;
    }
    *input = rest;
    Some(values)
}

fn read_entries(input: &mut &[u8], depth: usize) -> Option<Vec<(Value, Value)>> {
    (0..read_unsigned(input)?).map(|_| Some((read_value(input, depth)?, read_value(input, depth)?))).collect()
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
    fn short_forms_and_inline_keys_have_the_general_encoding() {
        let numbers = (0..63).flat_map(|bit| [1 << bit, (1 << bit) - 1, -1 << bit]);
        let mut values: Vec<_> = numbers.flat_map(|number| [Value::Int(number), Value::timestamp(number)]).collect();
        values.extend((0..130).map(|length| Value::String("x".repeat(length).into())));
        for (first, second) in
            values.iter().flat_map(|first| values.iter().step_by(7).map(move |second| (first, second)))
        {
            let mut expected = Vec::new();
            [first, second].into_iter().for_each(|value| write_any::<true>(value, &mut expected));
            let key = RowKey::from_values([first, second]);
            assert_eq!(key.bytes(), expected);
            assert_eq!(RowKey::decode(&mut &*encoded(&expected)), Ok(key));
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
