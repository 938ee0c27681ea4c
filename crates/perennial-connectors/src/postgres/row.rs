//! Turns the JSON of a record into an object whose fields are columns. Values stay text, so numbers keep all their digits.

use std::collections::BTreeMap;

use perennial_formats::names::{AmbiguousName, match_columns};
use serde_json::value::{RawValue, to_raw_value};

use super::precision::NarrowColumn;
use super::statement::DELETED;
use crate::rounding::Rounded;

/// Levels of nesting whose keys are sorted.
const DEPTH_MAX: u8 = 128;

/// Why a record is no row.
#[derive(Debug, thiserror::Error)]
pub(super) enum RowError {
    #[error("the record has no field for the column `{0}`")]
    Missing(String),
    #[error("the record has {0} values for {1} columns")]
    Count(usize, usize),
    #[error(transparent)]
    Ambiguous(#[from] AmbiguousName),
    #[error("the value for the column `{0}` does not fit its type")]
    Value(String, #[source] serde_json::Error),
    #[error("{cause}; the record is {record:.200}")]
    Rounded { cause: Rounded, record: String },
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// The names of the PostgreSQL types, by column. A domain has the name of its base type.
pub(super) type ColumnTypes = BTreeMap<String, String>;

/// Stands for the type of a column whose string the statement casts to `json` or `jsonb`. Plain text has to be quoted for that cast.
pub(super) const DOCUMENT_TEXT: &str = "text of a document";

/// Which field each column takes. Matched again only when a record has other fields than the one before.
#[derive(Debug, Default)]
pub(super) struct FieldMapping {
    fields: Vec<String>,
    /// For each field, the index of its column.
    columns: Vec<Option<usize>>,
    /// The columns whose values are checked.
    narrow: Vec<NarrowColumn>,
    /// Whether a value that is a JSON array is a pair: its text, and its spelling as a document.
    has_pairs: bool,
    /// Prepared at the first record.
    members: Vec<Member>,
}

/// A column in the object of a row.
#[derive(Debug)]
struct Member {
    index: usize,
    name: String,
    /// The quoted name, and a colon.
    key: String,
    ty: String,
}

/// Ordered by name, so that the text of a row does not depend on the order of the columns.
fn members(columns: &[String], types: &ColumnTypes) -> serde_json::Result<Vec<Member>> {
    let member = |(name, index): (&String, usize)| {
        let key = format!("{}:", serde_json::to_string(name)?);
        Ok(Member { index, name: name.clone(), key, ty: types.get(name).cloned().unwrap_or_default() })
    };
    BTreeMap::from_iter(columns.iter().zip(0..)).into_iter().map(member).collect()
}

impl FieldMapping {
    pub(super) fn new(narrow: Vec<NarrowColumn>, has_pairs: bool) -> Self {
        Self { narrow, has_pairs, ..Self::default() }
    }

    /// Fields of a struct are found by name, those of a tuple by position.
    pub(super) fn row(
        &mut self,
        record: &str,
        columns: &[String],
        types: &ColumnTypes,
        deleted: bool,
    ) -> Result<String, RowError> {
        let mut values: Vec<&RawValue> = match record.as_bytes().first() {
            Some(b'{') => self.select(&serde_json::from_str(record)?, columns)?,
            Some(b'[') => serde_json::from_str(record)?,
            _ => vec![serde_json::from_str(record)?],
        };
        if values.len() != columns.len() {
            return Err(RowError::Count(values.len(), columns.len()));
        }
        for (column, value) in columns.iter().zip(&mut values) {
            if self.has_pairs && value.get().starts_with('[') {
                let (text, document) = serde_json::from_str(RawValue::get(value))?;
                *value = if types.get(column).is_some_and(|ty| ty == DOCUMENT_TEXT) { document } else { text };
            }
        }
        for narrow in self.narrow.iter().filter(|narrow| narrow.is_key || !deleted) {
            if let Some((column, value)) = columns.get(narrow.index).zip(values.get(narrow.index))
                && !narrow.keeps(value.get())
            {
                let cause = Rounded::new(column, value.get().trim_matches('"'), narrow.is_key);
                return Err(RowError::Rounded { cause, record: record.to_owned() });
            }
        }
        if self.members.is_empty() {
            self.members = members(columns, types)?;
        }
        let mut row =
            String::with_capacity(record.len() + self.members.iter().map(|it| it.key.len()).sum::<usize>() + 16);
        row.push('{');
        if deleted {
            row.extend(["\"", DELETED, "\":true,"]);
        }
        for Member { index, name, key, ty } in &self.members {
            // A deletion may have only its key, and a domain may forbid null.
            let Some(value) = values.get(*index).filter(|value| !deleted || value.get() != "null") else { continue };
            let converted = convert(value.get(), ty).map_err(|error| RowError::Value(name.clone(), error))?;
            row.extend([key.as_str(), converted.as_deref().unwrap_or(value).get(), ","]);
        }
        row.truncate(row.strip_suffix(',').unwrap_or(&row).len());
        row.push('}');
        Ok(row)
    }

    fn select<'a>(
        &mut self,
        record: &BTreeMap<String, &'a RawValue>,
        columns: &[String],
    ) -> Result<Vec<&'a RawValue>, RowError> {
        if !record.keys().eq(&self.fields) {
            let fields: Vec<String> = record.keys().cloned().collect();
            (self.columns, self.fields) = (match_columns(&fields, columns)?, fields);
        }
        let mut values = vec![None; columns.len()];
        for (value, column) in record.values().zip(&self.columns) {
            if let Some(slot) = column.and_then(|column| values.get_mut(column)) {
                *slot = Some(*value);
            }
        }
        values
            .into_iter()
            .zip(columns)
            .map(|(value, column)| value.ok_or_else(|| RowError::Missing(column.clone())))
            .collect()
    }
}

/// Another spelling of a value that the server would misread in a column of this type.
fn convert(value: &str, column_type: &str) -> serde_json::Result<Option<Box<RawValue>>> {
    match (column_type, value.as_bytes().first()) {
        ("json" | "jsonb", Some(b'"')) => Ok(document(&serde_json::from_str::<String>(value)?)),
        (DOCUMENT_TEXT, Some(b'"')) => {
            let is_plain = serde_json::from_str::<&RawValue>(&serde_json::from_str::<String>(value)?).is_err();
            is_plain.then(|| to_raw_value(value)).transpose()
        }
        ("smallint" | "integer" | "bigint", Some(_)) => Ok(whole_number(value)),
        // The server would store the characters of `[1,2]`.
        ("bytea", Some(b'[')) => to_raw_value(&bytea(&serde_json::from_str::<Vec<u8>>(value)?)).map(Some),
        ("bytea[]", Some(b'[')) if !value.contains('"') => {
            let items: Vec<Option<Vec<u8>>> = serde_json::from_str(value)?;
            to_raw_value(&Vec::from_iter(items.iter().map(|item| item.as_deref().map(bytea)))).map(Some)
        }
        (_, Some(b'{' | b'[')) if column_type != "jsonb" && value.contains('{') => sorted(value, DEPTH_MAX).map(Some),
        _ => Ok(None),
    }
}

/// A number such as `5.00` without its zeros, which the server does not parse as an integer.
fn whole_number(value: &str) -> Option<Box<RawValue>> {
    let (whole, fraction) = value.trim_matches('"').split_once('.')?;
    to_raw_value(whole).ok().filter(|_| !fraction.is_empty() && fraction.bytes().all(|digit| digit == b'0'))
}

/// Sorts the keys of nested objects. A column may keep them as text, and equal hash maps have to be equal there.
fn sorted(json: &str, depth: u8) -> serde_json::Result<Box<RawValue>> {
    let inner = |value: &RawValue| sorted(value.get(), depth - 1);
    match json.as_bytes().first().filter(|_| depth > 0) {
        Some(b'{') => {
            let fields = serde_json::from_str::<BTreeMap<String, &RawValue>>(json)?.into_iter();
            to_raw_value(
                &fields.map(|(key, value)| Ok((key, inner(value)?))).collect::<serde_json::Result<BTreeMap<_, _>>>()?,
            )
        }
        Some(b'[') => {
            let items = serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter();
            to_raw_value(&items.map(inner).collect::<serde_json::Result<Vec<_>>>()?)
        }
        _ => serde_json::from_str(json),
    }
}

/// The object or list of JSON that a text is. Any other text is a text in JSON as well.
fn document(text: &str) -> Option<Box<RawValue>> {
    let document: Box<RawValue> = serde_json::from_str(text).ok()?;
    document.get().starts_with(['{', '[']).then_some(document)
}

fn bytea(bytes: &[u8]) -> String {
    format!("\\x{}", perennial_types::hex(bytes))
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Serialize)]
    struct Visit {
        count: u64,
        page: &'static str,
        other: Option<u8>,
    }

    fn row(record: &impl Serialize, columns: &[&str], deleted: bool) -> Result<String, RowError> {
        let columns: Vec<_> = columns.iter().map(|&column| column.to_owned()).collect();
        let types = [("body".to_owned(), "jsonb".to_owned())].into();
        FieldMapping::default().row(&serde_json::to_string(record)?, &columns, &types, deleted)
    }

    fn written(record: &impl Serialize, columns: &[&str], deleted: bool) -> Result<Value, String> {
        Ok(row(record, columns, deleted).map_err(|error| error.to_string())?.parse().unwrap())
    }

    #[test]
    fn fields_become_columns_by_name_or_by_place() {
        let visit = Visit { count: 1, page: "/", other: None };
        assert_eq!(written(&visit, &["page", "count"], false).unwrap(), json!({ "count": 1, "page": "/" }));
        assert_eq!(written(&("/", 1), &["page", "count"], true).unwrap(), json!({ "": true, "count": 1, "page": "/" }));
        assert_eq!(written(&7, &["n"], false).unwrap(), json!({ "n": 7 }));
        assert_eq!(written(&visit, &["pages"], false).unwrap_err(), "the record has no field for the column `pages`");
        assert_eq!(written(&(1, 2, 3), &["a", "b"], false).unwrap_err(), "the record has 3 values for 2 columns");
    }

    #[test]
    fn text_that_is_a_document_is_one_where_the_column_is() {
        let text = r#"{"a": 12345678901234567890.10, "a": [1]}"#;
        let written = row(&(text, text), &["body", "note"], false).unwrap();
        assert_eq!(written, format!("{{\"body\":{text},\"note\":{}}}", json!(text)));
        for text in ["7", "null", "late", "{late}", "", "\"a\""] {
            assert_eq!(written_alone(text), json!({ "body": text }));
        }
    }

    fn written_alone(text: &str) -> Value {
        written(&text, &["body"], false).unwrap()
    }

    #[test]
    fn fields_match_columns_by_the_rule_of_all_formats() {
        let mut mapping = FieldMapping::default();
        let mut row = |record| mapping.row(record, &["Unit price".to_owned()], &ColumnTypes::new(), false);
        for record in [r#"{"unit_price":1}"#, r#"{"a":2,"unitPrice":1}"#, r#"{"Unit price":1,"unit_price":2}"#] {
            assert_eq!(row(record).unwrap(), r#"{"Unit price":1}"#);
        }
        let error = row(r#"{"unitPrice":1,"unit_price":2}"#).unwrap_err().to_string();
        assert_eq!(error, "the fields `unitPrice` and `unit_price` both match the column `Unit price`");
    }

    #[test]
    fn a_pair_has_a_spelling_for_documents() {
        let (columns, types) = (["a", "b"].map(str::to_owned), [("a".to_owned(), DOCUMENT_TEXT.to_owned())].into());
        let row = FieldMapping::new(Vec::new(), true).row(r#"[["{1}","[1]"],["{1}","[1]"]]"#, &columns, &types, false);
        assert_eq!(row.unwrap(), r#"{"a":"[1]","b":"{1}"}"#);
    }

    #[test]
    fn nested_keys_are_sorted() {
        let converted = convert(r#"[{"b":1.10,"a":{"d":1,"c":2}}]"#, "text").unwrap().unwrap();
        assert_eq!(converted.get(), r#"[{"a":{"c":2,"d":1},"b":1.10}]"#);
    }
}
