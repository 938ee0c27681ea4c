//! What an error of Elasticsearch or OpenSearch blames.
//!
//! The status does not tell: an ingest pipeline rejects a document with 500, and an index that requires routing refuses valid
//! documents with 400. Only listed errors blame the document, because skipping any other error could lose valid documents.

use serde_json::Value;

/// The types with which a JSON parser refuses its input.
const JSON_TYPES: &[&str] =
    &["x_content_parse_exception", "json_parse_exception", "json_e_o_f_exception", "stream_constraints_exception"];

/// The other types that blame the document.
const DOCUMENT_TYPES: &[&str] = &[
    // Mappings.
    "mapper_parsing_exception",
    "document_parsing_exception",
    "strict_dynamic_mapping_exception",
    "max_bytes_length_exceeded_exception",
    // The record selects the index, by its name or by the timestamp.
    "invalid_index_name_exception",
    "timestamp_error",
    // Ingest processors. `find_match` is the error of `dissect`.
    "fail_processor_exception",
    "find_match",
    "number_format_exception",
    "date_time_parse_exception",
];

/// How the reason begins, in lower case, if an error of a generic type blames the document.
///
/// Current servers do not say that an error comes from an ingest processor, so only the text tells.
const DOCUMENT_REASON_STARTS: &[&str] = &[
    // Mappings and Lucene.
    "mapper [",
    "object mapping [",
    "can't merge a non object mapping",
    "can't merge a non-nested mapping",
    "limit of total fields",
    "limit of mapping depth",
    "limit of nested fields",
    "field name [",
    "document contains at least one immense term",
    "docvaluesfield ",
    "startoffset must be non-negative",
    // Time series.
    "the document timestamp [",
    "error extracting data stream timestamp",
    "error extracting routing",
    // Ingest processors.
    "field [",
    "source field [",
    "target field [",
    "unable to convert [",
    "unable to parse ",
    "provided grok expressions do not match",
    "failed to parse setting [ingest field]",
    "cannot add non-map fields",
    "cannot expend [",
    "cannot expand [",
    "cannot resolve protocol",
    "unsupported protocol [",
    "illegal character inside unquoted field",
    "unmatched quote",
    "urldecoder: ",
];

/// The same for reasons that begin with a value or a field name.
const DOCUMENT_REASON_PARTS: &[&str] = &[
    " as part of path [",
    " in list field [",
    " after quoted field ",
    " is not a boolean value",
    " is not a valid ip",
    " is not an ip string literal",
];

/// How the reason begins if a mapping error is the fault of a template.
const TEMPLATE_REASON_STARTS: &[&str] = &["failed to parse mapping", "analyzer [", "normalizer ["];

/// An `error` of a response, or one of its causes.
#[derive(Clone, Copy)]
pub(super) struct Cause<'a>(pub(super) &'a Value);

impl<'a> Cause<'a> {
    pub(super) fn kind(self) -> &'a str {
        self.text("type")
    }

    /// The status, and then the type and reason of each cause.
    pub(super) fn describe(self, status: u16) -> String {
        let parts = self.chain().flat_map(|cause| [cause.kind(), cause.text("reason")]);
        parts.filter(|part| !part.is_empty()).fold(format!("status {status}"), |text, part| text + ": " + part)
    }

    /// Whether the server lacks memory or threads. A parser or a script can wrap such an error in its own.
    pub(super) fn is_overload(self) -> bool {
        self.chain()
            .map(Self::kind)
            .any(|kind| kind == "circuit_breaking_exception" || kind.ends_with("rejected_execution_exception"))
    }

    pub(super) fn is_invalid_json(self) -> bool {
        JSON_TYPES.contains(&self.kind())
    }

    /// Whether the index would accept a document with other content.
    pub(super) fn blames_document(self) -> bool {
        let cause_blames = || self.caused_by().is_some_and(Self::blames_document);
        match self.kind() {
            _ if self.chain().any(|cause| cause.reason_starts_with(TEMPLATE_REASON_STARTS)) => false,
            // A script that does not compile fails for every document.
            "script_exception" => self.text("reason") == "runtime error",
            "illegal_argument_exception" | "parse_exception" => {
                let reason = self.text("reason").to_ascii_lowercase();
                self.reason_starts_with(DOCUMENT_REASON_STARTS)
                    || DOCUMENT_REASON_PARTS.iter().any(|part| reason.contains(part))
                    || cause_blames()
            }
            // Older servers wrap the error of an ingest processor.
            "exception" => self.0.pointer("/header/processor_type").is_some() && cause_blames(),
            kind => self.is_invalid_json() || DOCUMENT_TYPES.contains(&kind),
        }
    }

    /// Whether an error with status 400 lasts only until an administrator repairs the index.
    pub(super) fn awaits_administrator(self) -> bool {
        match self.kind() {
            // The second reports the cluster's limit of shards.
            "index_closed_exception" | "validation_exception" => true,
            "illegal_argument_exception" => {
                ["write index", "data stream", "pipeline with id"].iter().any(|it| self.text("reason").contains(it))
            }
            _ => false,
        }
    }

    /// Whether the server's code has failed, as an ingest processor does on an array with a null or with mixed types.
    pub(super) fn is_crash(self) -> bool {
        ["null_pointer_exception", "class_cast_exception"].contains(&self.kind())
    }

    fn reason_starts_with(self, starts: &[&str]) -> bool {
        let reason = self.text("reason");
        starts.iter().any(|start| reason.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start)))
    }

    fn caused_by(self) -> Option<Self> {
        self.0.get("caused_by").map(Self)
    }

    fn chain(self) -> impl Iterator<Item = Self> {
        std::iter::successors(Some(self), |cause| cause.caused_by())
    }

    fn text(self, key: &str) -> &'a str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }
}
