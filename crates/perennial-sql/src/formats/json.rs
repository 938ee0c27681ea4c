//! The format `json`.

mod decode;
mod encode;
mod scanner;

pub(super) use self::scanner::KeyPattern;

use perennial_sql_planner::SqlError;

use super::{Format, FormatSpec, IGNORE_PARSE_ERRORS, Kind};
use crate::options::OptionSpec;

pub(super) use decode::Decoder;
pub(super) use encode::Encoder;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "json",
    description: "A JSON object per message or line. Reading also accepts an array of objects.",
    options: &[
        FAIL_ON_MISSING,
        IGNORE_PARSE_ERRORS,
        MULTI_LINE,
        TIMESTAMPS,
        NULL_KEY_MODE,
        NULL_KEY_LITERAL,
        PLAIN_DECIMALS,
        IGNORE_NULLS,
        OptionSpec::new("decode.json-parser.enabled", "true", "Has no effect: there is one parser."),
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
pub(super) const TIMESTAMPS: OptionSpec =
    OptionSpec::new("timestamp-format.standard", "SQL", "`SQL` has a space between date and time, `ISO-8601` a `T`.");
pub(super) const NULL_KEY_MODE: OptionSpec =
    OptionSpec::new("map-null-key.mode", "FAIL", "How a null key of a map is written: `FAIL`, `DROP` or `LITERAL`.");
pub(super) const NULL_KEY_LITERAL: OptionSpec =
    OptionSpec::new("map-null-key.literal", "null", "The key that `LITERAL` writes.");
pub(super) const PLAIN_DECIMALS: OptionSpec =
    OptionSpec::new("encode.decimal-as-plain-number", "false", "Writes `100.00` instead of `1E+2`.");
pub(super) const IGNORE_NULLS: OptionSpec =
    OptionSpec::new("encode.ignore-null-fields", "false", "Leaves out fields that are null.");

fn is_iso(format: &Format<'_>) -> Result<bool, SqlError> {
    Ok(format.options.choice(TIMESTAMPS.key, &[("SQL", false), ("ISO-8601", true)])?.unwrap_or(false))
}
