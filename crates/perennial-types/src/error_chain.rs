//! Errors for people.

use std::error::Error;

use crate::config::secret::shown_text;

/// An error with all its causes, in one line, and without the passwords of URLs.
pub fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    shown_text(&text).into_owned()
}
