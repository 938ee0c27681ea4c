//! Prepares a statement's tokens for `sqlparser`, and translates its errors.

mod errors;
pub(crate) mod hints;
mod match_recognize;
pub(crate) mod types;

use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{self, Token, TokenWithSpan, Whitespace};

pub(crate) use self::errors::{EXPRESSION, NAME, parser_error, syntax_error};
pub(crate) use self::types::data_type;
use super::dialect::{FlinkDialect, words};
use crate::{Span, SqlError};

/// Characters in a name.
pub(crate) const NAME_MAX: usize = 256;
/// How deep brackets, and types, may nest.
pub(crate) const NESTING_MAX: usize = 64;
/// `sqlparser` builds `a OR b OR …` in a loop, but the tree is as deep as the chain is long, and dropping it recurses.
const CHAIN_MAX: usize = 4_000;
/// Bounds what nests without brackets, such as `NOT` and `CASE`.
const RECURSION_MAX: usize = 256;

/// A parser of one statement's tokens, which include whitespace and comments.
pub(crate) fn parser(tokens: Vec<TokenWithSpan>) -> Result<Parser<'static>, SqlError> {
    let mut rewritten = Vec::new();
    let mut tokens = tokens.into_iter();
    while let Some(TokenWithSpan { token, span }) = tokens.next() {
        let follows_select = rewritten.last().is_some_and(|last: &TokenWithSpan| words::is_any(&last.token, "SELECT"));
        let starts_query = words::is_any(&token, "TABLE")
            && expects_query(&rewritten)
            && tokens
                .as_slice()
                .iter()
                .find(|next| !matches!(next.token, Token::Whitespace(_)))
                .is_some_and(|next| matches!(next.token, Token::Word(_)) && !words::is_reserved(&next.token));
        let mut push = |token| rewritten.push(TokenWithSpan::new(token, span));
        match token {
            Token::Whitespace(Whitespace::MultiLineComment(text)) => {
                hints::tokens(&text, span, follows_select)?.into_iter().for_each(push)
            }
            Token::Whitespace(_) | Token::EOF => {}
            // `sqlparser` reads neither hints nor a position in `TABLE t`.
            _ if starts_query => {
                [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")].into_iter().for_each(push)
            }
            // The end of `ARRAY<ARRAY<INT>>`.
            Token::ShiftRight => [Token::Gt, Token::Gt].into_iter().for_each(push),
            Token::Word(word) if word.value.chars().count() > NAME_MAX => {
                let message = format!("this name exceeds the limit of {NAME_MAX} characters");
                return Err(SqlError::new(self::span(span), message).hint("is a closing backtick missing?"));
            }
            Token::Word(word) if is_foreign(word.keyword) => {
                push(Token::Word(tokenizer::Word { keyword: Keyword::NoKeyword, ..word }))
            }
            token => push(token),
        }
    }
    let rewritten = match_recognize::rewrite(&rewritten)?;
    check_depth(&rewritten)?;
    Ok(unchecked_parser(rewritten))
}

/// Whether `TABLE` after these tokens can only begin a query, and is neither a table function nor the argument of one.
fn expects_query(before: &[TokenWithSpan]) -> bool {
    match before {
        [] => true,
        [.., word, last] if last.token == Token::LParen => words::is_any(&word.token, "FROM JOIN AS IN EXISTS"),
        [.., last] => words::is_any(&last.token, "AS UNION ALL INTERSECT EXCEPT"),
    }
}

fn unchecked_parser(tokens: Vec<TokenWithSpan>) -> Parser<'static> {
    Parser::new(&FlinkDialect).with_recursion_limit(RECURSION_MAX).with_tokens_with_locations(tokens)
}

/// Keywords of other dialects that `sqlparser` acts on in every dialect, although here they are names.
fn is_foreign(keyword: Keyword) -> bool {
    use Keyword::{AT, BEFORE, CHANGES, GLOBAL, JSON_TABLE, OPENJSON, PIVOT, SAMPLE, TOP, UNPIVOT, XMLTABLE};
    matches!(
        keyword,
        AT | BEFORE | CHANGES | GLOBAL | JSON_TABLE | OPENJSON | PIVOT | SAMPLE | TOP | UNPIVOT | XMLTABLE
    )
}

/// What is between one pair of brackets.
#[derive(Default)]
struct Level {
    /// Operators since the last comma.
    chain: usize,
    longest_chain: usize,
    set_operators: usize,
    deepest_child: usize,
}

impl Level {
    /// An upper bound on the operators along one path of its syntax tree.
    fn depth(&self) -> usize {
        self.longest_chain + self.set_operators + self.deepest_child
    }
}

fn check_depth(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let mut enclosing = Vec::new();
    let mut level = Level::default();
    for token in tokens {
        match &token.token {
            Token::LParen | Token::LBracket => enclosing.push(std::mem::take(&mut level)),
            Token::RParen | Token::RBracket => {
                let child = level.depth();
                level = enclosing.pop().unwrap_or_default();
                level.deepest_child = level.deepest_child.max(child);
            }
            Token::Comma => level.chain = 0,
            token if words::is_operator(token) => {
                level.chain += 1;
                level.longest_chain = level.longest_chain.max(level.chain);
            }
            token if words::is_any(token, "UNION INTERSECT EXCEPT MINUS") => level.set_operators += 1,
            _ => {}
        }
        if enclosing.len() > NESTING_MAX {
            let message = format!("brackets are nested deeper than the limit of {NESTING_MAX}");
            return Err(SqlError::new(span(token.span), message).hint("move part of the query into a view"));
        }
        if level.depth() > CHAIN_MAX {
            let message = format!("this chain of operators exceeds the limit of {CHAIN_MAX} operators");
            return Err(SqlError::new(span(token.span), message)
                .hint("instead of many ORs, use IN (…), or join a table of the values"));
        }
    }
    Ok(())
}

/// Of a span over several lines, only the start is underlined.
pub(crate) fn span(tokenizer::Span { start, end }: tokenizer::Span) -> Span {
    let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let length = if start.line == end.line { end.column.saturating_sub(start.column) } else { 1 };
    Span { line: narrow(start.line), column: narrow(start.column), length: narrow(length) }
}
