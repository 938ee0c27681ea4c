//! What a source or a lookup says about a row, in values after its columns. Neither has a side output.

use perennial_sql_expr::{Row, RowKind, Value};

use super::{Rejected, Rejector};

/// The values of a mark: an empty map, which no other row has there, then the input, its position and the error.
const MARK_VALUES: usize = 4;

/// The stand-in for input that cannot be made a row of `width` columns.
#[cold]
pub(crate) fn bad_row(kind: RowKind, width: usize, raw: &[u8], position: Option<String>, error: &str) -> Row {
    let mut values = vec![Value::Null; width];
    let position = position.map_or(Value::Null, |position| Value::String(position.into()));
    values.extend([Value::Map(Vec::new()), Value::Bytes(raw.to_vec()), position, Value::String(error.into())]);
    Row::new(kind, values)
}

#[inline]
pub(crate) fn is_marked(values: &[Value], width: usize) -> bool {
    matches!(values.get(width), Some(Value::Map(_)))
}

/// Those of a [`bad_row`].
pub(crate) fn position_and_error(values: &[Value], width: usize) -> (Option<&str>, &str) {
    (Value::at(values, width + 2).as_str(), Value::at(values, width + 3).as_str().unwrap_or_default())
}

/// Removes the mark from a [`bad_row`].
#[cold]
pub(crate) fn take(row: &mut Row, width: usize, rejector: &Rejector) -> Rejected {
    let end = row.values.len().min(width + MARK_VALUES);
    let mut mark = row.values.drain(width.min(end)..end).skip(1);
    let raw = if let Some(Value::Bytes(raw)) = mark.next() { raw } else { Vec::new() };
    let [position, error] = [mark.next(), mark.next()].map(|text| text?.as_str().map(str::to_owned));
    rejector.with_raw(row.kind, &[], raw, position, error.unwrap_or_default())
}

/// Says where a good row comes from, for the projection that follows its source. `offset` is its number in the split.
#[inline]
pub(crate) fn append_position(row: &mut Row, split: Value, offset: Option<i64>) {
    row.values.push(split);
    row.values.extend(offset.map(Value::Int));
}

/// The text of what [`append_position`] has appended.
pub(super) fn position(appended: &[Value]) -> Option<String> {
    match appended {
        [Value::String(split)] => Some(split.to_string()),
        [Value::String(split), Value::Int(offset)] => Some(format!("{split}:{offset}")),
        _ => None,
    }
}
