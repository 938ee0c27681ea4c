//! The text that a session has read, for showing errors in their context.

use super::lexer::slice;
use super::{Statement, blank_comments, split};
use crate::{Span, SqlError, secrets};

/// Characters of a long line that are shown before and after the position of an error.
const CONTEXT_CHARS: usize = 80;

#[derive(Default)]
pub(crate) struct Sources {
    files: Vec<Source>,
    line_count: u32,
}

struct Source {
    name: String,
    lines_before: u32,
    text: String,
}

impl Sources {
    pub(crate) fn add(&mut self, name: &str, text: &str) -> Vec<Statement> {
        let text = blank_comments(&text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"));
        let lines_before = self.line_count;
        self.line_count = lines_before.saturating_add(text.split('\n').count() as u32);
        let statements = split(&text, lines_before.saturating_add(1));
        self.files.push(Source { name: name.to_owned(), lines_before, text });
        statements
    }

    /// The stored statement of an object. Its text is added only once, however often the catalog is read.
    pub(crate) fn definition(&mut self, object: &str, text: &str) -> Statement {
        let name = format!("<definition of {object}>");
        let known = self.files.iter().find(|source| source.name == name && source.text == text);
        let line = known.map_or(self.line_count, |source| source.lines_before).saturating_add(1);
        if known.is_none() {
            self.add(&name, text);
        }
        Statement { text: text.to_owned(), span: Span { line, column: 1, length: 0 } }
    }

    pub(crate) fn render(&self, error: &SqlError) -> String {
        let mut text = self.scrub(&error.message);
        let source = self.files.iter().rfind(|source| source.lines_before < error.span.line);
        text.extend(source.map(|source| source.excerpt(error)));
        text.extend(error.hint.as_ref().map(|hint| format!("\nhint: {}", self.scrub(hint))));
        text
    }

    fn scrub(&self, message: &str) -> String {
        self.files.iter().fold(message.to_owned(), |message, source| secrets::scrub(message, &source.text))
    }
}

impl Source {
    fn excerpt(&self, error: &SqlError) -> String {
        let number = (error.span.line - self.lines_before) as usize;
        let start: usize = self.text.split_inclusive('\n').take(number - 1).map(str::len).sum();
        let line = self.text.split('\n').nth(number - 1).unwrap_or_default().trim_end();
        let offset = |chars: usize| start + line.char_indices().nth(chars).map_or(line.len(), |(at, _)| at);
        let secrets = secrets::find(&self.text);
        let shown = |from, to| secrets::mask(&self.text, offset(from)..offset(to), &secrets);

        let column = error.span.column.saturating_sub(1) as usize;
        let first = column.saturating_sub(CONTEXT_CHARS);
        let last = column + CONTEXT_CHARS;
        let ellipsis = |omitted| if slice(&self.text, omitted).is_empty() { "" } else { "…" };
        let before = ellipsis(start..offset(first));
        let after = ellipsis(offset(last)..start + line.len());
        let text = shown(first, last).replace(char::is_control, " ");
        let indent = " ".repeat(before.chars().count() + shown(first, column).chars().count());
        let carets = "^".repeat(shown(column, last.min(column + error.span.length as usize)).chars().count().max(1));
        let gutter = " ".repeat(number.to_string().len());
        let position = format!("{}:{number}:{}", self.name, column + 1);
        format!("\n{gutter}--> {position}\n{number} | {before}{text}{after}\n{gutter} | {indent}{carets}")
    }
}
