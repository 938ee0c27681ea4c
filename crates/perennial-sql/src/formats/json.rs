//! The format `json`.

mod decode;
mod encode;
mod scanner;

pub(super) use self::scanner::KeyPattern;

use perennial_formats::FormatError;
use perennial_sql_expr::Row;
use perennial_sql_planner::SqlError;

use super::{Format, FormatSpec, IGNORE_PARSE_ERRORS, Kind, NamedColumns};
use crate::options::OptionSpec;

pub(super) use decode::Decoder;
pub(super) use encode::Encoder;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "json",
    description: "A JSON object per message or line. Reading also accepts an array of objects. A column without a key of \
                  exactly its name takes the key with the same letters and digits, such as `userId` for `user_id`.",
    options: &[
        FAIL_ON_MISSING,
        IGNORE_PARSE_ERRORS,
        MULTI_LINE,
        TIMESTAMPS,
        NULL_KEY_MODE,
        NULL_KEY_LITERAL,
        PLAIN_DECIMALS,
        IGNORE_NULLS,
        OptionSpec::new("decode.json-parser.enabled", "true", "Has no effect: there is only one JSON parser."),
    ],
    kind: Kind::Json,
};

const FAIL_ON_MISSING: OptionSpec =
    OptionSpec::new("fail-on-missing-field", "false", "Fails if a field that the query reads is missing.");
pub(super) const MULTI_LINE: OptionSpec = OptionSpec::new(
    "multi-line",
    "false",
    "Reads each file as a whole, so that objects and arrays may span lines. Not in Flink.",
);
pub(super) const TIMESTAMPS: OptionSpec = OptionSpec::new(
    "timestamp-format.standard",
    "SQL",
    "The format of timestamps: `SQL` has a space between date and time, `ISO-8601` has a `T`.",
);
pub(super) const NULL_KEY_MODE: OptionSpec =
    OptionSpec::new("map-null-key.mode", "FAIL", "How a null key of a map is written: `FAIL`, `DROP` or `LITERAL`.");
pub(super) const NULL_KEY_LITERAL: OptionSpec = OptionSpec::new(
    "map-null-key.literal",
    "null",
    "The string written for a null map key when `map-null-key.mode` is `LITERAL`.",
);
pub(super) const PLAIN_DECIMALS: OptionSpec = OptionSpec::new(
    "encode.decimal-as-plain-number",
    "false",
    "Writes decimals as plain numbers: `100.00` instead of `1E+2`.",
);
pub(super) const IGNORE_NULLS: OptionSpec =
    OptionSpec::new("encode.ignore-null-fields", "false", "Leaves out fields that are null.");

/// Writes rows as JSON objects. Unlike a [`Writer`](super::Writer), it can be shared by threads.
pub(crate) struct Documents(Encoder, NamedColumns);

impl Documents {
    pub(crate) fn new(format: &Format<'_>) -> Result<Self, SqlError> {
        format.check_types()?;
        Ok(Self(Encoder::new(format)?, NamedColumns::new(format.columns.iter().copied())))
    }

    pub(crate) fn omits_nulls(&self) -> bool {
        self.0.ignores_nulls
    }

    pub(crate) fn encode(&self, row: &Row) -> Result<Vec<u8>, FormatError> {
        let mut text = String::new();
        self.0.object(self.1.view(row), &mut text)?;
        Ok(text.into())
    }
}

fn is_iso(format: &Format<'_>) -> Result<bool, SqlError> {
    Ok(format.options.choice(TIMESTAMPS.key, &[("SQL", false), ("ISO-8601", true)])?.unwrap_or(false))
}
