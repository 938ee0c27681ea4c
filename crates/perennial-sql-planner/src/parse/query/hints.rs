//! Hints. `sqlparser` drops comments except after `SELECT`, so `t /*+ OPTIONS(…) */` reaches the binder as one more part of the
//! table's name.

use std::time::Duration;

use perennial_types::parse_duration;
use sqlparser::ast::{Ident, OptimizerHint};
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{self, Location, Token, Tokenizer, Whitespace};

use super::{parser_error, span, syntax_error, unchecked_parser};
use crate::parse::dialect::FlinkDialect;
use crate::table::TableOption;
use crate::{Span, SqlError};

/// Marks the name part that holds a hint. No name in a script has this quote.
const QUOTE: Option<char> = Some('[');
/// All but the first two only choose among Flink's algorithms, and have no effect here.
const ACCEPTED: [&str; 8] =
    ["OPTIONS", "STATE_TTL", "BROADCAST", "SHUFFLE_HASH", "SHUFFLE_MERGE", "NEST_LOOP", "MULTI_JOIN", "LOOKUP"];

/// The hints of one comment that have an effect.
#[derive(Default)]
struct Hints {
    options: Vec<TableOption>,
    ttls: Vec<(String, Duration)>,
}

/// The tokens that replace a comment.
pub(super) fn tokens(comment: &str, at: tokenizer::Span, follows_select: bool) -> Result<Vec<Token>, SqlError> {
    let Some(text) = comment.strip_prefix('+') else { return Ok(Vec::new()) };
    let Hints { options, ttls } = parse(text, at)?;
    match (options.is_empty(), ttls.is_empty()) {
        (true, true) => Ok(Vec::new()),
        (_, false) if !follows_select => {
            Err(SqlError::new(span(at), "a STATE_TTL hint is not allowed here")
                .hint("put the hint directly after SELECT"))
        }
        (true, false) => Ok(vec![Token::Whitespace(Whitespace::MultiLineComment(comment.to_owned()))]),
        (false, _) => Ok(vec![Token::Period, Token::make_word(text, QUOTE)]),
    }
}

/// The tables that the `STATE_TTL` hint of a `SELECT` names, each with its TTL.
pub(crate) fn state_ttls(hints: &[OptimizerHint]) -> Result<Vec<(String, Duration)>, SqlError> {
    hints.first().map_or(Ok(Vec::new()), |hint| Ok(parse(&hint.text, tokenizer::Span::empty())?.ttls))
}

pub(super) fn is_hint(token: &Token) -> bool {
    matches!(token, Token::Word(word) if word.quote_style == QUOTE)
}

/// The options in this part of a name, if it is a hint.
pub(crate) fn options(part: &Ident) -> Result<Option<Vec<TableOption>>, SqlError> {
    (part.quote_style == QUOTE).then(|| Ok(parse(&part.value, part.span)?.options)).transpose()
}

/// The options of all hints among the tokens that the parser has not read yet.
pub(crate) fn remaining_options(parser: &mut Parser) -> Result<Vec<TableOption>, SqlError> {
    let mut options = Vec::new();
    loop {
        let next = parser.next_token();
        match next.token {
            Token::EOF => return Ok(options),
            Token::Word(word) if word.quote_style == QUOTE => options.extend(parse(&word.value, next.span)?.options),
            _ => {}
        }
    }
}

pub(crate) fn misplaced(span: Span) -> SqlError {
    SqlError::new(span, "an OPTIONS hint is not allowed here")
        .hint("put the hint directly after the table's name, before its alias")
}

fn parse(text: &str, at: tokenizer::Span) -> Result<Hints, SqlError> {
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
    let mut hints = Hints::default();
    while parser.peek_token_ref().token != Token::EOF {
        hint(&mut parser, &mut hints).map_err(|error| syntax_error(error, &parser))?;
        let _ = parser.consume_token(&Token::Comma);
    }
    Ok(hints)
}

fn hint(parser: &mut Parser, hints: &mut Hints) -> Result<(), ParserError> {
    let word = parser.parse_identifier()?;
    let name = word.value.to_ascii_uppercase();
    if !ACCEPTED.contains(&name.as_str()) {
        let error = SqlError::unsupported(span(word.span), format!("the hint {name}"));
        return Err(parser_error(error.suggest(&name, ACCEPTED)));
    }
    parser.expect_token(&Token::LParen)?;
    match name.as_str() {
        "OPTIONS" => hints.options.extend(parser.parse_comma_separated(option)?),
        "STATE_TTL" => hints.ttls.extend(parser.parse_comma_separated(ttl)?),
        "LOOKUP" => {
            if let Some(retry) =
                parser.parse_comma_separated(option)?.iter().find(|option| option.key == "retry-predicate")
            {
                let error = SqlError::unsupported(
                    retry.key_span,
                    "retrying a lookup that finds no row \
                    ('retry-predicate')",
                );
                return Err(parser_error(error.hint("remove the hint")));
            }
        }
        _ => drop(parser.parse_comma_separated(Parser::parse_identifier)?),
    }
    parser.expect_token(&Token::RParen).map(drop)
}

fn ttl(parser: &mut Parser) -> Result<(String, Duration), ParserError> {
    let TableOption { key, value, value_span, .. } = option(parser)?;
    let invalid = || SqlError::new(value_span, "invalid TTL").hint("expected a duration such as '30 min'");
    Ok((key, parse_duration(&value).map_err(|_| parser_error(invalid()))?))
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
