//! The rule that matches columns to the fields of a record, for all formats and for reading and writing.
//!
//! A field takes the column with exactly its name. The remaining fields and columns match if they have the same letters and digits,
//! ignoring letter case: `Unit price`, `unitPrice` and `UNIT-PRICE` all match `unit_price`. Two candidates are an error.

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
/// Compares each field with each column: call it once for a file or table rather than for each record.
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
    let mut matches = Vec::with_capacity(fields.len());
    for &field in &fields {
        let mut exact = columns.iter().enumerate().filter(|(_, column)| column.as_ref() == field);
        let index = exact.next().map(|(index, _)| index);
        let twice = || [field, field].map(str::to_owned);
        if exact.next().is_some() {
            return Err(AmbiguousName::Columns { field: field.to_owned(), columns: twice() });
        }
        if index.is_some() && matches.contains(&index) {
            return Err(AmbiguousName::Fields { column: field.to_owned(), fields: twice() });
        }
        matches.push(index);
    }
    for found in loose_matches(&fields, columns, AsRef::as_ref)? {
        if let Some((_, index)) = fields.iter().zip(&mut matches).find(|(field, _)| **field == found.field) {
            *index = Some(found.column);
        }
    }
    Ok(matches)
}

/// A field, and the index of a column that spells its name differently.
pub(crate) struct LooseMatch<'f> {
    pub(crate) field: &'f str,
    pub(crate) column: usize,
}

/// The matches that are not exact. Cheap enough for each record: usually there are none, and nothing is allocated.
pub(crate) fn loose_matches<'f, C>(
    fields: &[&'f str],
    columns: &[C],
    name: impl Fn(&C) -> &str,
) -> Result<Vec<LooseMatch<'f>>, AmbiguousName> {
    let mut matches: Vec<LooseMatch<'f>> = Vec::new();
    let mut rest = columns.iter();
    for &field in fields {
        // Most columns are in the order of the fields, so the search resumes after the last match.
        if rest.any(|column| name(column) == field) {
            continue;
        }
        rest = columns.iter();
        if rest.any(|column| name(column) == field) {
            continue;
        }
        let names = columns.iter().map(&name).enumerate();
        let mut candidates = names.filter(|(_, column)| are_similar(column, field) && !fields.contains(column));
        let Some((index, column)) = candidates.next() else { continue };
        if let Some((_, second)) = candidates.next() {
            let columns = [column, second].map(str::to_owned);
            return Err(AmbiguousName::Columns { field: field.to_owned(), columns });
        }
        if let Some(other) = matches.iter().find(|other| other.column == index) {
            let fields = [other.field, field].map(str::to_owned);
            return Err(AmbiguousName::Fields { column: column.to_owned(), fields });
        }
        matches.push(LooseMatch { field, column: index });
    }
    Ok(matches)
}

/// Whether a key of a message may stand for a field that has no key with exactly its name.
#[doc(hidden)] // for Perennial's SQL
#[inline]
pub fn may_match_key(field: &str, key: &str) -> bool {
    are_similar(key, field) && !is_metadata(key)
}

/// The fields that a message spells differently, each with the index of its key.
#[doc(hidden)] // for Perennial's SQL
pub fn respelled_keys<'f>(
    fields: &[&'f str],
    keys: &[impl AsRef<str>],
) -> Result<Vec<(&'f str, usize)>, AmbiguousName> {
    let keys = keys.iter().map(AsRef::as_ref).enumerate();
    let keys = Vec::from_iter(keys.filter(|(_, key)| !is_metadata(key) || fields.contains(key)));
    let matches = loose_matches(fields, &keys, |(_, key)| key)?;
    Ok(matches.iter().filter_map(|found| Some((found.field, keys.get(found.column)?.0))).collect())
}

/// Whether two names have the same letters and digits. `%` and `#` have none, and are not similar.
#[inline]
pub(crate) fn are_similar(left: &str, right: &str) -> bool {
    // The first difference decides most pairs, without decoding them.
    match left.bytes().zip(right.bytes()).find(|(left, right)| !left.eq_ignore_ascii_case(right)) {
        Some((left, right)) if left.is_ascii_alphanumeric() && right.is_ascii_alphanumeric() => false,
        _ => have_same_letters(left, right),
    }
}

/// Whether a key is like MongoDB's `_id` or Logstash's `@version`. In a message it matches only exactly: otherwise it would fill `id` or
/// `version` in just the records that omit these.
pub(crate) fn is_metadata(key: &str) -> bool {
    key.starts_with(['_', '@', '$'])
}

fn have_same_letters(left: &str, right: &str) -> bool {
    letters(left).eq(letters(right)) && letters(left).next().is_some()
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
