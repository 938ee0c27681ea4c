//! What a bulk response says about each action.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use crate::abbreviate::abbreviate;

/// The texts are the server's reasons.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    /// The server is overloaded, or a shard is unavailable.
    Retry(String),
    /// The action is invalid.
    Rejected(String),
    /// An administrator can make it succeed: a right or the index is missing, or the index is closed or blocked.
    Denied(String),
}

#[derive(Deserialize)]
struct Response {
    /// Each has one entry, under the verb of its action.
    items: Vec<BTreeMap<String, Item>>,
}

#[derive(Deserialize)]
struct Item {
    status: u16,
    error: Option<Value>,
}

/// `None` unless the body has a result for each action.
pub(super) fn outcomes(body: &[u8], actions: usize) -> Option<Vec<Outcome>> {
    let response = serde_json::from_slice::<Response>(body).ok().filter(|response| response.items.len() == actions)?;
    response.items.iter().map(|item| item.first_key_value().map(|(verb, item)| outcome(verb, item))).collect()
}

fn outcome(verb: &str, Item { status, error }: &Item) -> Outcome {
    let reason = || {
        let causes = std::iter::successors(error.as_ref(), |error| error.get("caused_by"));
        let parts = causes.flat_map(|cause| ["type", "reason"].map(|key| cause.get(key)?.as_str())).flatten();
        abbreviate(parts.fold(format!("status {status}"), |text, part| text + ": " + part))
    };
    match status {
        200..300 => Outcome::Applied,
        404 if verb == "delete" => Outcome::Applied,
        // An update conflicts with one of another writer.
        408 | 409 | 429 | 500.. => Outcome::Retry(reason()),
        400 if !error.as_ref().is_some_and(concerns_whole_index) => Outcome::Rejected(reason()),
        _ => Outcome::Denied(reason()),
    }
}

/// Some errors with status 400 hit valid documents too, which must never be skipped.
fn concerns_whole_index(error: &Value) -> bool {
    let text = |key| error.get(key).and_then(Value::as_str).unwrap_or_default();
    match text("type") {
        // The second reports the cluster's limit of shards.
        "index_closed_exception" | "validation_exception" => true,
        "illegal_argument_exception" => {
            ["write index", "data stream", "pipeline with id"].iter().any(|it| text("reason").contains(it))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_has_its_own_outcome() {
        let body = br#"{"items": [
            {"index": {"status": 201}},
            {"delete": {"status": 404}},
            {"update": {"status": 429}},
            {"update": {"status": 404}},
            {"create": {"status": 400, "error": {"type": "a", "reason": "b", "caused_by": {"type": "c", "reason": null}}}},
            {"index": {"status": 400, "error": {"type": "index_closed_exception"}}}]}"#;
        let expected = vec![
            Outcome::Applied,
            Outcome::Applied,
            Outcome::Retry("status 429".to_owned()),
            Outcome::Denied("status 404".to_owned()),
            Outcome::Rejected("status 400: a: b: c".to_owned()),
            Outcome::Denied("status 400: index_closed_exception".to_owned()),
        ];
        assert_eq!(outcomes(body, 6), Some(expected));
        for incomplete in [&body[..], b"<html>", br#"{"errors": false}"#, br#"{"items": [{}]}"#] {
            assert_eq!(outcomes(incomplete, 1), None);
        }
    }
}
