//! Which record of a batch the server refuses. It does not say so itself.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::error::PostgresError;
use super::session::Session;
use super::sink::Output;

/// Longest text of a record in an error.
const TEXT_CHARS_MAX: usize = 200;

/// The error with the record that causes it, found by writing ever smaller parts of the batch and undoing it.
pub(super) fn with_record(session: &mut Session, output: &Output, json: &str, refused: PostgresError) -> PostgresError {
    let PostgresError::Refused { server, message, state, what } = refused else { return refused };
    // Without records it is the statement that is refused, such as for a table that is gone.
    let what = match output.rehearse(session, "[]") {
        Ok(()) => find(session, output, json).unwrap_or_else(|| "a batch of records".to_owned()),
        Err(_) => what,
    };
    PostgresError::Refused { server, what, message, state }
}

fn find(session: &mut Session, output: &Output, json: &str) -> Option<String> {
    let records: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    // The first so many records are accepted, and so many are not.
    let (mut accepted, mut refused) = (0, records.len());
    while refused - accepted > 1 {
        let middle = accepted.midpoint(refused);
        let part = serde_json::to_string(records.get(..middle)?).ok()?;
        match output.rehearse(session, &part) {
            Ok(()) => accepted = middle,
            Err(PostgresError::Refused { .. }) => refused = middle,
            Err(_) => return None,
        }
    }
    Some(describe(records.get(accepted)?, &output.key))
}

/// A record by its key, if it has one.
fn describe(record: &RawValue, key: &[String]) -> String {
    let values: BTreeMap<String, &RawValue> = serde_json::from_str(record.get()).unwrap_or_default();
    let fields: Vec<String> =
        key.iter().filter_map(|column| Some(format!("{column} = {}", values.get(column)?))).collect();
    let text = if fields.is_empty() { record.to_string() } else { fields.join(", ") };
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("the record {}…", text.get(..end).unwrap_or_default()),
        None => format!("the record {text}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_record_is_named_by_its_key() {
        let record = serde_json::value::to_raw_value(&json!({ "id": 7, "page": "é".repeat(300) })).unwrap();
        assert_eq!(describe(&record, &["id".to_owned()]), "the record id = 7");
        assert_eq!(describe(&record, &[]), format!("the record {{\"id\":7,\"page\":\"{}…", "é".repeat(184)));
    }
}
