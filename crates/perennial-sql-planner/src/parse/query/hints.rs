//! Hints. `sqlparser` drops comments, so `t /*+ OPTIONS(…) */` reaches the binder as one more part of the table's name.

use sqlparser::ast::Ident;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{self, Location, Token, Tokenizer};

use super::{parser_error, span, syntax_error, unchecked_parser};
use crate::parse::dialect::FlinkDialect;
use crate::table::TableOption;
use crate::{Span, SqlError};

/// Marks the name part that holds a hint. No name in a script has this quote.
const QUOTE: Option<char> = Some('[');
/// All but `OPTIONS` only choose among Flink's algorithms, and have no effect here.
const ACCEPTED: [&str; 7] =
    ["OPTIONS", "BROADCAST", "SHUFFLE_HASH", "SHUFFLE_MERGE", "NEST_LOOP", "MULTI_JOIN", "LOOKUP"];

/// The tokens that replace a comment.
pub(super) fn tokens(comment: &str, at: tokenizer::Span) -> Result<Vec<Token>, SqlError> {
    Ok(match comment.strip_prefix('+') {
        Some(text) if !parse(text, at)?.is_empty() => vec![Token::Period, Token::make_word(text, QUOTE)],
        _ => Vec::new(),
    })
}

pub(super) fn is_hint(token: &Token) -> bool {
    matches!(token, Token::Word(word) if word.quote_style == QUOTE)
}

/// The options in this part of a name, if it is a hint.
pub(crate) fn options(part: &Ident) -> Result<Option<Vec<TableOption>>, SqlError> {
    (part.quote_style == QUOTE).then(|| parse(&part.value, part.span)).transpose()
}

pub(crate) fn misplaced(span: Span) -> SqlError {
    SqlError::new(span, "an OPTIONS hint is not allowed here")
        .hint("put it directly after the table's name, before its alias")
}

fn parse(text: &str, at: tokenizer::Span) -> Result<Vec<TableOption>, SqlError> {
    let tokens = Tokenizer::new(&FlinkDialect, text).tokenize_with_location();
    let mut tokens = tokens.map_err(|error| SqlError::new(span(at), format!("invalid hint: {}", error.message)))?;
    let in_script = |Location { line, column }| {
        let indent = if line == 1 { at.start.column + 2 } else { 0 };
        Location::new(at.start.line + line - 1, indent + column)
    };
    tokens.retain(|token| !matches!(token.token, Token::Whitespace(_)));
    for token in &mut tokens {
        token.span = in_script(token.span.start).span_to(in_script(token.span.end));
    }
    super::check_depth(&tokens)?;
    let mut parser = unchecked_parser(tokens);
    let mut options = Vec::new();
    while parser.peek_token_ref().token != Token::EOF {
        options.extend(hint(&mut parser).map_err(|error| syntax_error(error, &parser))?);
        let _ = parser.consume_token(&Token::Comma);
    }
    Ok(options)
}

fn hint(parser: &mut Parser) -> Result<Vec<TableOption>, ParserError> {
    let word = parser.parse_identifier()?;
    let name = word.value.to_ascii_uppercase();
    if !ACCEPTED.contains(&name.as_str()) {
        let error = SqlError::unsupported(span(word.span), format!("the hint {name}"));
        return Err(parser_error(if name == "STATE_TTL" {
            error.hint("use SET 'table.exec.state.ttl'")
        } else {
            error.suggest(&name, ACCEPTED)
        }));
    }
    parser.expect_token(&Token::LParen)?;
    let mut options = Vec::new();
    match name.as_str() {
        "OPTIONS" => options = parser.parse_comma_separated(option)?,
        "LOOKUP" => {
            if let Some(retry) =
                parser.parse_comma_separated(option)?.iter().find(|option| option.key == "retry-predicate")
            {
                let error = SqlError::unsupported(retry.key_span, "retrying a lookup that finds no row");
                return Err(parser_error(error.hint("remove the hint")));
            }
        }
        _ => drop(parser.parse_comma_separated(Parser::parse_identifier)?),
    }
    parser.expect_token(&Token::RParen)?;
    Ok(options)
}

fn option(parser: &mut Parser) -> Result<TableOption, ParserError> {
    let key = parser.parse_identifier()?;
    parser.expect_token(&Token::Eq)?;
    let token = parser.next_token();
    let Token::SingleQuotedString(value) = token.token else {
        return parser.expected("a value in single quotes", token);
    };
    Ok(TableOption { key: key.value, value, key_span: span(key.span), value_span: span(token.span) })
}
