//! Why a row cannot be read or written, and in which column.

use std::fmt;

use perennial_formats::names::AmbiguousName;
use perennial_formats::{ColumnError, FormatError, UnavailableValue};

/// The most characters of the input that a message quotes.
const EXCERPT_CHARS: usize = 60;

#[derive(Debug, thiserror::Error)]
pub(super) enum Problem {
    #[error("`{found}` is not a valid {expected}")]
    Invalid { found: String, expected: String },
    #[error("invalid JSON at byte {offset}: expected {expected}, found {found}")]
    Syntax { offset: usize, expected: &'static str, found: String },
    #[error("byte {0} is not valid UTF-8; convert the input to UTF-8, or set 'source.charset' for files")]
    NotUtf8(usize),
    #[error("the field is missing")]
    Missing,
    #[error(transparent)]
    Ambiguous(AmbiguousName),
    #[error(transparent)]
    Unavailable(UnavailableValue),
    #[error("expected {expected} fields, found {found}")]
    FieldCount { expected: usize, found: usize },
    #[error("a quote is not closed, or text follows the closing quote")]
    Quote,
    #[error("the row contains the column names instead of data")]
    Header,
    #[error("a row of only nulls would be blank, and blank rows below a header are skipped")]
    BlankRow,
    #[error("none of the file's columns (`{0}`) is in the table")]
    NoColumn(String),
    #[error("the value `{0}` contains a delimiter or a line break, so the written CSV could not be read back")]
    Delimiter(String),
    #[error("the value `{0}` would be read as null")]
    NullLiteral(String),
    #[error("an array of one empty element would be read as an empty array; use the format `json`")]
    EmptyElement,
    #[error("a line cannot end with a carriage return; use the format `csv` or `json`")]
    CarriageReturn,
    #[error("a map has a null key")]
    NullKey,
    #[error("the format `raw` cannot write null into a file")]
    RawNull,
    #[error("the Debezium change has no `{0}` field")]
    Incomplete(&'static str),
    #[error("the before image of a Debezium deletion lacks the table's primary key")]
    KeylessDeletion,
}

/// Boxed, so that results on the hot path stay small.
#[derive(Debug)]
pub(super) struct RowError(Box<Details>);

#[derive(Debug)]
struct Details {
    problem: Problem,
    /// The column and the fields within it.
    path: Vec<String>,
    hint: Option<String>,
}

impl RowError {
    #[cold]
    pub(super) fn invalid(found: &str, expected: impl fmt::Display) -> Self {
        Problem::Invalid { found: excerpt(found), expected: expected.to_string() }.into()
    }

    /// Adds the name of the enclosing column or field.
    #[cold]
    pub(super) fn within(mut self, name: &str) -> Self {
        self.0.path.insert(0, name.to_owned());
        self
    }

    pub(super) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.0.hint = Some(hint.into());
        self
    }

    pub(super) fn has_hint(&self) -> bool {
        self.0.hint.is_some()
    }

    pub(super) fn is_header(&self) -> bool {
        matches!(self.0.problem, Problem::Header)
    }

    /// Whether the database has left values out of a change, which may be those of a good row.
    pub(super) fn lacks_values(&self) -> bool {
        matches!(self.0.problem, Problem::Incomplete("before") | Problem::Unavailable(_))
    }

    pub(super) fn is_syntax(&self) -> bool {
        matches!(self.0.problem, Problem::Syntax { .. })
    }

    /// An error that fails the job even if it skips bad rows, because it would skip them all.
    pub(super) fn for_whole_file(self) -> FormatError {
        ColumnError::Rejected(self.into()).into()
    }
}

impl From<Problem> for RowError {
    #[cold]
    fn from(problem: Problem) -> Self {
        Self(Box::new(Details { problem, path: Vec::new(), hint: None }))
    }
}

impl fmt::Display for RowError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Details { problem, path, hint } = &*self.0;
        if !path.is_empty() {
            write!(f, "column `{}`: ", path.join("."))?;
        }
        problem.fmt(f)?;
        hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

impl std::error::Error for RowError {}

/// The start of a text, without control characters other than tabs.
pub(super) fn excerpt(text: &str) -> String {
    let mut characters =
        text.chars().map(|character| if character.is_control() && character != '\t' { '\u{fffd}' } else { character });
    let mut start: String = characters.by_ref().take(EXCERPT_CHARS).collect();
    start.extend(characters.next().map(|_| '…'));
    start
}

#[inline]
pub(super) fn utf8(bytes: &[u8]) -> Result<&str, RowError> {
    simdutf8::compat::from_utf8(bytes).map_err(|error| Problem::NotUtf8(error.valid_up_to() + 1).into())
}
