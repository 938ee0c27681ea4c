//! The format `csv`.

mod decode;
mod encode;

use perennial_formats::CsvFormat;
use perennial_sql_planner::SqlError;

use super::{Format, FormatSpec, IGNORE_PARSE_ERRORS, Kind, Transport};
use crate::options::OptionSpec;

pub(super) use decode::Decoder;
pub(super) use encode::Encoder;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "csv",
    description: "Delimited text, with the columns in declared order unless files have a header.",
    options: &[
        DELIMITER,
        HEADER,
        SKIP_FIRST,
        QUOTE,
        NO_QUOTE,
        ESCAPE,
        COMMENTS,
        SKIP_BLANK,
        ELEMENT_DELIMITER,
        NULL,
        IGNORE_PARSE_ERRORS,
        SCIENTIFIC,
    ],
    kind: Kind::Csv,
};

const DELIMITER: OptionSpec =
    OptionSpec::new("field-delimiter", ",", r"One ASCII character, or an escape such as `\t` or `\u0001`.");
const HEADER: OptionSpec = OptionSpec::new(
    "header",
    "false",
    "Each file has a header within its first 20 rows, and columns are read by name. The header's delimiter counts, and \
     titles above it and spaces around unquoted fields are ignored. Unless this is set to either value, a row of \
     column names is an error. Not in Flink.",
);
const SKIP_FIRST: OptionSpec = OptionSpec::new(
    "ignore-first-line",
    "false",
    "Skips the first line of each file. Unlike with `header`, columns are read by position. Not in Flink.",
);
const QUOTE: OptionSpec = OptionSpec::new("quote-character", "\"", "The character that encloses a quoted field.");
const NO_QUOTE: OptionSpec = OptionSpec::new(
    "disable-quote-character",
    "false",
    "Disables quoting, so that quote characters are ordinary text.",
);
const ESCAPE: OptionSpec =
    OptionSpec::new("escape-character", "", "The escape character: the character that follows it is read literally.");
const COMMENTS: OptionSpec = OptionSpec::new("allow-comments", "false", "Skips lines that start with `#`.");
const SKIP_BLANK: OptionSpec = OptionSpec::new(
    "ignore-blank-rows",
    "false",
    "Skips rows without text in any field, as spreadsheets save empty rows. Below a header, rows of only \
     delimiters are skipped unless this is set to `false`. Not in Flink.",
);
const ELEMENT_DELIMITER: OptionSpec =
    OptionSpec::new("array-element-delimiter", ";", "Separates the elements of an `ARRAY` and the fields of a `ROW`.");
const NULL: OptionSpec = OptionSpec::new(
    "null-literal",
    "",
    "The string that stands for null when it is not quoted. An empty field is null too, except for `STRING`, `BYTES` \
     and `ARRAY`.",
);
const SCIENTIFIC: OptionSpec = OptionSpec::new(
    "write-bigdecimal-in-scientific-notation",
    "true",
    "Writes decimals in scientific notation: `1E+2` instead of `100.00`.",
);

/// What reading and writing have in common.
#[derive(Clone)]
struct Dialect {
    format: CsvFormat,
    null: Option<String>,
    element_delimiter: String,
    prefix: String,
}

impl Dialect {
    fn new(format: &Format<'_>) -> Result<Self, SqlError> {
        let options = &format.options;
        let character =
            |option: OptionSpec| options.parse(option.key, "one ASCII character other than a line break", ascii);
        let delimiter = character(DELIMITER)?.unwrap_or(b',');
        let has_quotes = !options.flag(NO_QUOTE.key)?;
        if !has_quotes && options.text(QUOTE.key).is_some() {
            return Err(options.error(QUOTE.key, format!("cannot be combined with `{}`", NO_QUOTE.key)));
        }
        let quote = has_quotes.then_some(character(QUOTE)?.unwrap_or(b'"'));
        let escape = character(ESCAPE)?.filter(|escape| Some(*escape) != quote);
        if [quote, escape].contains(&Some(delimiter)) {
            return Err(options.error(DELIMITER.key, "must differ from the quote and escape characters"));
        }
        let mut header = false;
        for option in [HEADER, SKIP_FIRST] {
            header |= options.flag(option.key)?;
            if header && format.transport == Transport::Messages {
                return Err(options.error(option.key, "is supported only for files"));
            }
        }
        let comment = options.flag(COMMENTS.key)?.then_some(b'#');
        let element_delimiter = options
            .parse(ELEMENT_DELIMITER.key, "at least one character", |text| (!text.is_empty()).then_some(text))?;
        Ok(Self {
            format: CsvFormat {
                delimiter,
                quote,
                escape,
                comment,
                header,
                trims_padding: options.flag(HEADER.key)?,
                skips_blank_rows: header && options.get(SKIP_BLANK.key)? != Some(false),
                // With `fits`, the file source would guess whether a file has the declared header.
                fits: |_, _| false,
                ..CsvFormat::RFC_4180
            },
            null: options.text(NULL.key).map(str::to_owned),
            element_delimiter: element_delimiter.unwrap_or(ELEMENT_DELIMITER.default).to_owned(),
            prefix: format.prefix.clone(),
        })
    }
}

/// A character, or one of Java's escapes for it.
fn ascii(text: &str) -> Option<u8> {
    let byte = match text.as_bytes() {
        [byte] | [b'\\', byte @ b'\\'] => *byte,
        br"\t" => b'\t',
        [b'\\', b'u', _, _, _, _] => u8::from_str_radix(text.get(2..)?, 16).ok()?,
        _ => u8::from_str_radix(text.strip_prefix('\\')?, 8).ok()?,
    };
    (byte.is_ascii() && !matches!(byte, b'\n' | b'\r')).then_some(byte)
}
