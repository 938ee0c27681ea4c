//! The server parses a document that it merges into another, and turns each number with a fraction into a double.

use std::collections::BTreeMap;

use perennial::UserError;
use perennial_formats::Precision;
use perennial_sql_expr::DataType;
use serde_json::value::RawValue;

#[derive(Debug, thiserror::Error)]
#[error(
    "an upsert would round the value {value:.200} of the column `{column}` to a DOUBLE; CAST it to DOUBLE or to fewer \
     digits, or to STRING to keep all of them"
)]
struct Rounded {
    column: String,
    value: String,
}

pub(super) fn has_long_decimal(ty: &DataType) -> bool {
    match ty {
        DataType::Decimal(precision, _) => u32::from(*precision) > f64::DIGITS,
        DataType::Array(element) | DataType::Map(_, element) => has_long_decimal(element),
        DataType::Row(fields) => fields.iter().any(|field| has_long_decimal(&field.ty)),
        _ => false,
    }
}

/// Refuses a document with a number that a merge would round.
pub(super) fn check(document: &[u8]) -> Result<(), UserError> {
    let text = str::from_utf8(document)?;
    if Precision::JsonNumbers.keeps(text) {
        return Ok(());
    }
    let columns: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
    let rounded = columns.into_iter().find(|(_, value)| !Precision::JsonNumbers.keeps(value.get()));
    rounded.map_or(Ok(()), |(column, value)| Err(Rounded { column, value: value.to_string() }.into()))
}
