//! The rule that matches columns to the fields of a record, for all formats and for reading and writing.
//!
//! A field takes the column with exactly its name. The remaining fields and columns match if they have the same letters and digits,
//! ignoring letter case: `Unit price`, `unitPrice` and `UNIT-PRICE` all match `unit_price`. Two candidates are an error.

use std::collections::HashMap;

/// Two names match equally well.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AmbiguousName {
    /// Two columns match one field.
    #[error("the columns `{}` and `{}` both match the field `{field}`", .columns[0], .columns[1])]
    Columns {
        /// The field's name.
        field: String,
        /// The first two candidates.
        columns: [String; 2],
    },
    /// Two fields match one column.
    #[error("the fields `{}` and `{}` both match the column `{column}`", .fields[0], .fields[1])]
    Fields {
        /// The column's name.
        column: String,
        /// The first two candidates.
        fields: [String; 2],
    },
}

/// For each field, the index of its column, if it has one. No column is used twice.
///
/// Takes linear time, but allocates: call it once for a file or table rather than for each record.
///
/// ```
/// use perennial_formats::names::match_columns;
///
/// assert_eq!(match_columns(&["unit_price", "note"], &["ID", "Unit price"]), Ok(vec![Some(1), None]));
/// ```
pub fn match_columns(
    fields: &[impl AsRef<str>],
    columns: &[impl AsRef<str>],
) -> Result<Vec<Option<usize>>, AmbiguousName> {
    let fields: Vec<&str> = fields.iter().map(AsRef::as_ref).collect();
    let columns: Vec<&str> = columns.iter().map(AsRef::as_ref).collect();
    match_names(&fields, &columns)
}

fn match_names(fields: &[&str], columns: &[&str]) -> Result<Vec<Option<usize>>, AmbiguousName> {
    let exact: fn(&str) -> Option<String> = |name| Some(name.to_owned());
    // `%` and `#` have no letters, and are not the same name.
    let loose: fn(&str) -> Option<String> = |name| Some(letters(name).collect()).filter(|key: &String| !key.is_empty());
    let mut matches = vec![None; fields.len()];
    let mut taken_by: HashMap<usize, &str> = HashMap::new();
    for key in [exact, loose] {
        let mut candidates: HashMap<String, Vec<(usize, &str)>> = HashMap::new();
        for (index, column) in columns.iter().enumerate().filter(|(index, _)| !taken_by.contains_key(index)) {
            if let Some(key) = key(column) {
                candidates.entry(key).or_default().push((index, column));
            }
        }
        for (&field, found) in fields.iter().zip(&mut matches).filter(|(_, found)| found.is_none()) {
            match key(field).and_then(|key| candidates.get(&key)).map(Vec::as_slice) {
                Some(&[(index, column)]) => {
                    if let Some(other) = taken_by.insert(index, field) {
                        let fields = [other, field].map(str::to_owned);
                        return Err(AmbiguousName::Fields { column: column.to_owned(), fields });
                    }
                    *found = Some(index);
                }
                Some(&[(_, first), (_, second), ..]) => {
                    let columns = [first, second].map(str::to_owned);
                    return Err(AmbiguousName::Columns { field: field.to_owned(), columns });
                }
                _ => {}
            }
        }
    }
    Ok(matches)
}

/// The letters and digits of a name, in lower case.
fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letter_case_and_punctuation_are_ignored() {
        for column in ["unit_price", "Unit price", "unitPrice", "UNIT-PRICE", " unit.price "] {
            assert_eq!(match_columns(&["unit_price", "note"], &["id", column]), Ok(vec![Some(1), None]), "{column}");
        }
        assert_eq!(match_columns(&["größe", "%"], &["#", "GRÖßE"]), Ok(vec![Some(1), None]));
    }

    #[test]
    fn an_exact_name_comes_first() {
        assert_eq!(match_columns(&["id"], &["ID", "_id", "id"]), Ok(vec![Some(2)]));
        assert_eq!(match_columns(&["ID", "id"], &["id"]), Ok(vec![None, Some(0)]));
        assert_eq!(match_columns(&["ID", "id"], &["id", "Id"]), Ok(vec![Some(1), Some(0)]));
    }

    #[test]
    fn two_candidates_are_named() {
        let error = |fields: &[&str], columns: &[&str]| match_columns(fields, columns).unwrap_err().to_string();
        assert_eq!(error(&["id"], &["ID", "Id"]), "the columns `ID` and `Id` both match the field `id`");
        assert_eq!(error(&["id"], &["id", "id"]), "the columns `id` and `id` both match the field `id`");
        assert_eq!(error(&["a_b", "ab"], &["AB"]), "the fields `a_b` and `ab` both match the column `AB`");
        assert_eq!(match_columns(&["id"], &["x", "X", "x"]), Ok(vec![None]), "unused columns may be ambiguous");
    }
}
