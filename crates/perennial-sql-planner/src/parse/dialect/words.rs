//! Keywords, compared by their text: `sqlparser` lacks some of Flink's.

use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::Parsed;

/// The words that need backticks to be a name. Flink reserves these and many more.
const RESERVED: &str = "ALL AND AS BETWEEN BY CASE CREATE CROSS DISTINCT ELSE END EXCEPT EXISTS FALSE FETCH FOR FROM FULL \
    GROUP HAVING IN INNER INSERT INTERSECT INTERVAL INTO IS JOIN LATERAL LEFT LIKE LIMIT MATCH_RECOGNIZE METHOD MINUS NATURAL \
    NOT NULL OFFSET ON OR ORDER OUTER OVER PARTITION QUALIFY RIGHT SELECT SET TABLE TABLESAMPLE THEN TIMESTAMP TRUE UNION \
    USER USING VALUE VALUES WHEN WHERE WINDOW WITH";

/// The text of an unquoted word.
pub(crate) fn bare(token: &Token) -> Option<&str> {
    match token {
        Token::Word(word) if word.quote_style.is_none() => Some(&word.value),
        _ => None,
    }
}

/// Whether the token is one of these space-separated keywords.
pub(crate) fn is_any(token: &Token, keywords: &str) -> bool {
    bare(token).is_some_and(|word| keywords.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(word)))
}

pub(crate) fn is_reserved(token: &Token) -> bool {
    is_any(token, RESERVED)
}

/// Whether the token can continue an expression. Both the parser and the limit on chains rely on this.
pub(crate) fn is_operator(token: &Token) -> bool {
    use Token::{Div, Eq, Gt, GtEq, Lt, LtEq, Minus, Mod, Mul, Neq, Plus, StringConcat};
    matches!(token, Eq | Neq | Lt | LtEq | Gt | GtEq | Plus | Minus | Mul | Div | Mod | StringConcat)
        || is_any(token, "AND OR NOT IS IN BETWEEN LIKE ILIKE RLIKE REGEXP SIMILAR OVERLAPS")
}

/// Consumes all words of the phrase, or none.
pub(crate) fn accept(parser: &mut Parser, phrase: &str) -> bool {
    let found =
        phrase.split(' ').enumerate().all(|(ahead, word)| is_any(&parser.peek_nth_token_ref(ahead).token, word));
    if found {
        phrase.split(' ').for_each(|_| parser.advance_token());
    }
    found
}

/// Consumes the first of the phrases that comes next.
pub(crate) fn accept_any(parser: &mut Parser, phrases: &[&'static str]) -> Option<&'static str> {
    phrases.iter().copied().find(|phrase| accept(parser, phrase))
}

pub(crate) fn expect(parser: &mut Parser, phrase: &str) -> Parsed<()> {
    if accept(parser, phrase) { Ok(()) } else { parser.expected_ref(phrase, parser.peek_token_ref()) }
}
