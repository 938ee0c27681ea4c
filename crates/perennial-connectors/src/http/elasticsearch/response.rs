//! What a bulk response says about each action.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

use super::cause::Cause;
use crate::abbreviate::abbreviate;

/// The texts are the server's reasons.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    /// The server is overloaded, or a shard is unavailable.
    Retry(String),
    /// The server's code has failed. If it fails at each retry, a restart would not help.
    Crashed(String),
    /// The action is invalid.
    Rejected(String),
    /// An administrator can make it succeed: a right or the index is missing, or the index is closed or blocked.
    Denied(String),
    /// The server would refuse the action again, although the document may be valid.
    Unsupported(String),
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

/// The reason, if the server has refused a whole request for invalid JSON. It parses all updates before it applies any action.
pub(super) fn invalid_json(status: u16, body: &[u8]) -> Option<String> {
    let response = serde_json::from_slice::<Value>(body).ok()?;
    let cause = Cause(response.get("error")?);
    (status == 400 && cause.is_invalid_json()).then(|| abbreviate(cause.describe(status)))
}

fn outcome(verb: &str, Item { status, error }: &Item) -> Outcome {
    let cause = Cause(error.as_ref().unwrap_or(&Value::Null));
    let outcome = match status {
        200..300 => return Outcome::Applied,
        404 if verb == "delete" && ["", "index_not_found_exception"].contains(&cause.kind()) => {
            return Outcome::Applied;
        }
        _ if *status == 429 || cause.is_overload() => Outcome::Retry,
        _ if cause.blames_document() => Outcome::Rejected,
        // A pipeline or a time series has derived an id from the content, and a document with that id exists.
        409 if verb == "create" && cause.kind() == "version_conflict_engine_exception" => Outcome::Rejected,
        500 if cause.is_crash() => Outcome::Crashed,
        // With 409, an update conflicts with one of another writer.
        408 | 409 | 500.. => Outcome::Retry,
        400 if !cause.awaits_administrator() => Outcome::Unsupported,
        _ => Outcome::Denied,
    };
    outcome(abbreviate(cause.describe(*status)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Outcome::{Crashed, Denied, Rejected, Retry, Unsupported};
    use super::*;

    #[test]
    fn each_item_has_its_own_outcome() {
        let body = br#"{"items": [
            {"index": {"status": 201}},
            {"delete": {"status": 404}},
            {"update": {"status": 429}},
            {"update": {"status": 404}},
            {"create": {"status": 400, "error": {"type": "mapper_parsing_exception", "reason": "b", "caused_by": {"type": "c", "reason": null}}}},
            {"index": {"status": 400, "error": {"type": "index_closed_exception"}}}]}"#;
        let expected = vec![
            Outcome::Applied,
            Outcome::Applied,
            Outcome::Retry("status 429".to_owned()),
            Outcome::Denied("status 404".to_owned()),
            Outcome::Rejected("status 400: mapper_parsing_exception: b: c".to_owned()),
            Outcome::Denied("status 400: index_closed_exception".to_owned()),
        ];
        assert_eq!(outcomes(body, 6), Some(expected));
        for incomplete in [&body[..], b"<html>", br#"{"errors": false}"#, br#"{"items": [{}]}"#] {
            assert_eq!(outcomes(incomplete, 1), None);
        }
    }

    type Expected = fn(String) -> Outcome;

    /// From `TYPE: REASON`, followed by ` <- ` and the same for each cause.
    fn error(chain: &str) -> Value {
        let (first, cause) = chain.split_once(" <- ").unwrap_or((chain, ""));
        let (kind, reason) = first.split_once(": ").unwrap_or((first, ""));
        match cause {
            "" => json!({"type": kind, "reason": reason}),
            _ => json!({"type": kind, "reason": reason, "caused_by": error(cause)}),
        }
    }

    #[track_caller]
    fn check(verb: &str, status: u16, error: Value, expected: Expected) {
        let reason = Cause(&error).describe(status);
        assert_eq!(outcome(verb, &Item { status, error: Some(error) }), expected(reason));
    }

    #[test]
    fn errors_that_blame_the_document_are_rejections_whatever_their_status() {
        for (status, chain) in [
            (400, "mapper_parsing_exception: failed to parse field [n]. Preview of field's value: 'no write index'"),
            (400, "document_parsing_exception: [1:6] failed to parse field [n] of type [long]"),
            (400, "strict_dynamic_mapping_exception"),
            (400, "illegal_argument_exception: mapper [m] cannot be changed from type [long] to [text]"),
            (400, "illegal_argument_exception: Limit of total fields [1000] has been exceeded"),
            (400, "illegal_argument_exception: Provided Grok expressions do not match field value: [data stream]"),
            (400, "illegal_argument_exception: [x] is not a boolean value, cannot convert to boolean"),
            (400, "illegal_argument_exception: any <- json_parse_exception"),
            (400, "parse_exception: Failed to parse content to map <- json_parse_exception: Duplicate field 'a'"),
            (400, "script_exception: runtime error <- null_pointer_exception"),
            (400, "timestamp_error"),
            (500, "fail_processor_exception: not allowed"),
            (500, "find_match: Unable to find match for dissect pattern"),
        ] {
            check("index", status, error(chain), Rejected);
        }
        check("create", 409, error("version_conflict_engine_exception"), Rejected);
    }

    #[test]
    fn other_errors_are_never_rejections() {
        let table: &[(u16, &str, Expected)] = &[
            (400, "routing_missing_exception: routing is required for [r]/[1]", Unsupported),
            (400, "document_source_missing_exception", Unsupported),
            (400, "unknown_exception <- number_format_exception", Unsupported),
            (400, "illegal_argument_exception: unknown setting [index.x]", Unsupported),
            (400, "illegal_argument_exception: ääääääääääääääääääää", Unsupported),
            (400, "script_exception: compile error", Unsupported),
            (400, "mapper_parsing_exception: Failed to parse mapping: no handler for type [x]", Unsupported),
            (400, "mapper_parsing_exception <- illegal_argument_exception: analyzer [x] has not been", Unsupported),
            (400, "illegal_argument_exception: pipeline with id [p] does not exist", Denied),
            (400, "illegal_argument_exception: no write index is defined for alias [a]", Denied),
            (400, "validation_exception: this action would add [2] total shards", Denied),
            (403, "cluster_block_exception", Denied),
            (404, "resource_not_found_exception: unable to find script [s] in cluster state", Denied),
            (400, "script_exception: runtime error <- circuit_breaking_exception", Retry),
            (400, "mapper_parsing_exception <- es_rejected_execution_exception", Retry),
            (409, "version_conflict_engine_exception", Retry),
            (429, "cluster_block_exception", Retry),
            (500, "illegal_state_exception: Pipeline processor configured for non-existent pipeline [p]", Retry),
            (503, "unavailable_shards_exception", Retry),
            (500, "null_pointer_exception", Crashed),
        ];
        for &(status, chain, expected) in table {
            check("update", status, error(chain), expected);
        }
    }

    #[test]
    fn a_wrapped_error_of_a_processor_is_judged_by_its_cause() {
        let wrapped = |cause: &str| {
            let cause = error(&format!("illegal_argument_exception: java.lang.Exception <- {cause}"));
            json!({"type": "exception", "caused_by": cause, "header": {"processor_type": "any"}})
        };
        check("index", 500, wrapped("fail_processor_exception"), Rejected);
        check("index", 500, wrapped("illegal_state_exception: pipeline with id [p] could not be loaded"), Retry);
        check("index", 500, error("exception <- number_format_exception"), Retry);
    }

    #[test]
    fn a_deletion_is_done_only_if_the_document_or_its_index_is_missing() {
        check("delete", 404, error("index_not_found_exception"), |_| Outcome::Applied);
        check("delete", 404, error("shard_not_found_exception"), Denied);
    }

    #[test]
    fn only_a_json_error_blames_a_document_for_a_refused_request() {
        for (status, chain, expected) in [
            (400, "x_content_parse_exception <- json_parse_exception: Duplicate field 'a'", true),
            (400, "json_parse_exception", true),
            (400, "parse_exception: request body is required", false),
            (400, "illegal_argument_exception: explicit index in bulk is not allowed", false),
            (401, "json_parse_exception", false),
        ] {
            let body = json!({"error": error(chain)}).to_string();
            assert_eq!(invalid_json(status, body.as_bytes()).is_some(), expected, "{chain}");
        }
        assert_eq!(invalid_json(400, b"<html>"), None);
    }
}
