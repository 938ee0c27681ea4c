//! Keeps errors short that quote a value of any length.

use perennial::UserError;

/// Bytes kept at each end of a long message. Parsers put the field before the value, and the cause after it.
const END_BYTES: usize = 400;

/// Longest message that is kept whole.
const WHOLE_BYTES_MAX: usize = 1000;

pub(crate) fn abbreviate(message: String) -> String {
    if message.len() <= WHOLE_BYTES_MAX {
        return message;
    }
    let (start, rest) = message.split_at(message.floor_char_boundary(END_BYTES));
    let (omitted, end) = rest.split_at(rest.ceil_char_boundary(rest.len() - END_BYTES));
    format!("{start}[… {} more bytes …]{end}", omitted.len())
}

/// A short error keeps its type and its causes.
pub(crate) fn abbreviate_error(error: UserError) -> UserError {
    let message = error.to_string();
    if message.len() <= WHOLE_BYTES_MAX { error } else { abbreviate(message).into() }
}
