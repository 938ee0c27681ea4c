//! Syntax errors. Those of `sqlparser` are only text, which ends with the position.

use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};

use super::{RECURSION_MAX, hints, span, unchecked_parser};
use crate::parse::dialect::words;
use crate::{Span, SqlError};

const HINT_SEPARATOR: &str = "\0hint: ";

/// Words in the errors of `sqlparser` for a place where a name may stand. Our parsers put the first two into its errors, which have no kind.
pub(crate) const NAME: &str = "name";
pub(crate) const EXPRESSION: &str = "expression";
const IDENTIFIER: &str = "identifier";

/// Carries an error through `sqlparser`; [`syntax_error`] restores it.
pub(crate) fn parser_error(error: SqlError) -> ParserError {
    let hint = error.hint.map(|hint| format!("{HINT_SEPARATOR}{hint}")).unwrap_or_default();
    let location = Location::new(error.span.line.into(), error.span.column.into());
    ParserError::ParserError(format!("{}{hint}{location}", error.message))
}

/// Gives an error of this parser its position and a suggestion.
pub(crate) fn syntax_error(error: ParserError, parser: &Parser) -> SqlError {
    let tokens: Vec<_> =
        (0..).map(|index| parser.token_at(index)).take_while(|token| token.token != Token::EOF).collect();
    let current = tokens.get(parser.index()).or(tokens.last()).map(|token| span(token.span)).unwrap_or_default();
    let (ParserError::ParserError(text) | ParserError::TokenizerError(text)) = error else {
        let message = format!("the statement is nested deeper than the limit of {RECURSION_MAX}");
        return SqlError::new(current, message).hint("move part of the query into a view");
    };
    let Some((message, location)) = split_location(&text) else {
        let last = tokens.last().filter(|_| text.ends_with("EOF"));
        return reword(&text, last.map_or(current, |last| character(last.span.end)));
    };
    let (before, rest) = tokens.split_at(tokens.partition_point(|token| token.span.start < location));
    let Some(found) = rest.first() else { return reword(message, character(location)) };
    let previous = before.last().map_or(&Token::EOF, |token| &token.token);
    if *previous == Token::LParen
        && let Some(error) = subquery_error(rest)
    {
        return error;
    }
    if rest.iter().take(2).any(|token| token.span == found.span && hints::is_hint(&token.token)) {
        return hints::misplaced(span(found.span));
    }
    advise(reword(message, span(found.span)), previous, &found.token)
}

/// After an error in a subquery, `sqlparser` backtracks and complains about its first word. This finds the real error.
fn subquery_error(tokens: &[&TokenWithSpan]) -> Option<SqlError> {
    tokens.first().filter(|first| words::is_any(&first.token, "SELECT WITH VALUES"))?;
    let mut parser = unchecked_parser(tokens.iter().copied().cloned().collect());
    let parsed = parser.parse_query().and_then(|_| parser.expect_token(&Token::RParen));
    let error = parsed.and_then(|_| parser.maybe_parse_table_alias()).err()?;
    Some(syntax_error(error, &parser))
}

fn split_location(text: &str) -> Option<(&str, Location)> {
    let (message, position) = text.rsplit_once(" at Line: ")?;
    let (line, column) = position.split_once(", Column: ")?;
    Some((message, Location::new(line.parse().ok()?, column.parse().ok()?)))
}

fn character(location: Location) -> Span {
    Span { length: 1, ..span(location.span_to(location)) }
}

fn reword(text: &str, span: Span) -> SqlError {
    if let Some((message, hint)) = text.rsplit_once(HINT_SEPARATOR) {
        return SqlError::new(span, message).hint(hint);
    }
    let Some((expected, found)) = text.strip_prefix("Expected: ").and_then(|rest| rest.split_once(", found: ")) else {
        return SqlError::new(span, text);
    };
    let expected = if expected.len() == 1 { format!("`{expected}`") } else { expected.to_owned() };
    let found = match found {
        "EOF" => "the end of the statement".to_owned(),
        // It may be a password.
        _ if found.ends_with(['\'', '"']) => "a string".to_owned(),
        _ => format!("`{}`", found.trim_matches('`')),
    };
    SqlError::new(span, format!("expected {expected}, found {found}"))
}

fn advise(error: SqlError, previous: &Token, found: &Token) -> SqlError {
    let expects_name = [NAME, EXPRESSION, IDENTIFIER].iter().any(|word| error.message.contains(word));
    match found {
        _ if error.hint.is_some() => error,
        Token::DoubleQuotedString(_) => error.hint("write a string in 'single quotes' and a name in `backticks`"),
        Token::DoubleColon => error.hint("write CAST(value AS type)"),
        Token::DoubleEq => error.hint("write `=`"),
        Token::Spaceship => error.hint("write IS NOT DISTINCT FROM"),
        _ if *previous == Token::Comma && (*found == Token::RParen || words::is_any(found, "FROM")) => {
            error.hint("remove the comma after the last item")
        }
        _ if words::is_any(found, "SELECT INSERT CREATE") => {
            error.hint("end the previous statement with `;`, or put a subquery in its own parentheses")
        }
        _ if expects_name && words::is_reserved(found) => {
            error.hint(format!("this word is reserved: to use it as a name, write `{found}` in backticks"))
        }
        _ => error,
    }
}
