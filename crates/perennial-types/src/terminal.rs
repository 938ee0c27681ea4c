//! Text that cannot control the terminal on which it is printed.

use std::borrow::Cow;
use std::io::{self, IsTerminal, Write};

use crate::config::secret::shown_text;

/// Control characters, and those that override the direction of text.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The escapes are those of JSON, so a JSON document keeps its values.
fn escaped<'t>(text: &'t str, kept: &[char]) -> Cow<'t, str> {
    let needs_escape = |character: char| is_control(character) && !kept.contains(&character);
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            _ if !needs_escape(character) => escaped.push(character),
            '\n' | '\r' | '\t' => escaped.extend(character.escape_default()),
            _ => escaped += &format!("\\u{:04x}", u32::from(character)),
        }
    }
    Cow::Owned(escaped)
}

/// The text with its control characters escaped, except for line feeds and tabs.
pub fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, &['\n', '\t'])
}

/// The text with all control characters escaped, for a table's cell or a single line.
pub fn printable_line(text: &str) -> Cow<'_, str> {
    escaped(text, &[])
}

/// An error, a warning or a log line as it is printed: without passwords and control characters.
pub fn message(text: &str) -> String {
    printable(&shown_text(text)).into_owned()
}

/// Writes a job's records: escaped to a terminal, and unchanged to a pipe or a file.
pub fn write_records(mut out: impl Write + IsTerminal, records: &[u8]) -> io::Result<()> {
    match out.is_terminal() {
        true => out.write_all(printable(&String::from_utf8_lossy(records)).as_bytes())?,
        false => out.write_all(records)?,
    }
    out.flush()
}

/// Prints a [`message`] to standard error.
///
/// A crate that prints imports it with `#[macro_use]`, which replaces the standard macro in all its modules, so that no call is forgotten.
#[doc(hidden)]
#[macro_export]
macro_rules! eprintln {
    () => { ::std::eprintln!() };
    ($($argument:tt)+) => { ::std::eprintln!("{}", $crate::terminal::message(&::std::format!($($argument)+))) };
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\x1b[2J\x07\r\x7f\u{9b}\u{202e}\u{2066}台\tb\n";

    #[test]
    fn control_characters_are_escaped() {
        let escaped = r"a\u001b[2J\u0007\r\u007f\u009b\u202e\u2066台";
        assert_eq!(printable(HOSTILE), format!("{escaped}\tb\n"));
        assert_eq!(printable_line(HOSTILE), format!(r"{escaped}\tb\n"));
        assert_eq!(message("http://u:p@h\x1b[0m"), r"http://u:******@h\u001b[0m");
    }

    #[test]
    fn json_keeps_its_values() {
        let value = serde_json::json!({ HOSTILE: ["\\\u{9b}", HOSTILE] });
        let text = printable(&format!("{value:#}")).into_owned();
        assert!(!text.contains(['\x7f', '\u{9b}', '\u{202e}']), "{text}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), value);
    }
}
