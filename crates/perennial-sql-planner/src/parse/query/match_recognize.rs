//! Rewrites Flink's `MATCH_RECOGNIZE` to the form that `sqlparser` reads, which follows only a name and has no `WITHIN`:
//!
//! ```text
//! input MATCH_RECOGNIZE (… PATTERN (…) WITHIN interval DEFINE …)
//! `MATCH_RECOGNIZE`((SELECT * FROM input), interval) MATCH_RECOGNIZE (… PATTERN (…) DEFINE …)
//! ```
//!
//! Unsupported parts of the clause are refused here, because the syntax tree does not have their positions.

use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::span;
use crate::SqlError;
use crate::parse::dialect::words;

/// In one statement. Each clause moves the tokens of its input.
const CLAUSES_MAX: usize = 256;

/// The tokens have no whitespace.
pub(super) fn rewrite(tokens: &[TokenWithSpan]) -> Result<Vec<TokenWithSpan>, SqlError> {
    let mut rewritten = Vec::new();
    let mut clause_count = 0;
    let mut rest = tokens;
    while let [keyword, after @ ..] = rest {
        rest = after;
        if !words::is_any(&keyword.token, "MATCH_RECOGNIZE") {
            rewritten.push(keyword.clone());
            continue;
        }
        let (Some((clause, after)), Some(start)) = (split_group(after), input_start(&rewritten)) else {
            rewritten.push(keyword.clone());
            continue;
        };
        rest = after;
        clause_count += 1;
        if clause_count > CLAUSES_MAX {
            let message = format!("the statement exceeds the limit of {CLAUSES_MAX} MATCH_RECOGNIZE clauses");
            return Err(SqlError::new(span(keyword.span), message).hint("split it into several jobs"));
        }
        let Clause { body, within } = Clause::of(clause)?;
        let placed = |token| TokenWithSpan::new(token, keyword.span);
        let name = Token::make_word("MATCH_RECOGNIZE", Some('`'));
        let select = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
        rewritten.splice(start..start, [name, Token::LParen, Token::LParen].into_iter().chain(select).map(placed));
        rewritten.push(placed(Token::RParen));
        if let Some(interval) = within {
            rewritten.push(placed(Token::Comma));
            rewritten.extend_from_slice(interval);
        }
        rewritten.extend([placed(Token::RParen), keyword.clone()]);
        rewritten.extend(body);
    }
    Ok(rewritten)
}

/// Splits after the parenthesis that closes the first token.
fn split_group(tokens: &[TokenWithSpan]) -> Option<(&[TokenWithSpan], &[TokenWithSpan])> {
    tokens.first().filter(|first| first.token == Token::LParen)?;
    let mut depth = 0;
    let end = tokens.iter().position(|token| {
        depth += depth_change(&token.token);
        depth == 0
    })?;
    tokens.split_at_checked(end + 1)
}

fn depth_change(token: &Token) -> isize {
    match token {
        Token::LParen => 1,
        Token::RParen => -1,
        _ => 0,
    }
}

/// The index at which the last item of `FROM` starts.
fn input_start(tokens: &[TokenWithSpan]) -> Option<usize> {
    let mut depth = 0;
    let separator = tokens.iter().rposition(|TokenWithSpan { token, .. }| {
        depth -= depth_change(token);
        depth < 0 || (depth == 0 && (*token == Token::Comma || words::is_any(token, "FROM JOIN")))
    })?;
    Some(separator + 1).filter(|start| *start < tokens.len())
}

/// The parenthesized part of `MATCH_RECOGNIZE`.
struct Clause<'a> {
    body: Vec<TokenWithSpan>,
    within: Option<&'a [TokenWithSpan]>,
}

impl<'a> Clause<'a> {
    fn of(mut rest: &'a [TokenWithSpan]) -> Result<Self, SqlError> {
        let mut clause = Self { body: Vec::new(), within: None };
        let mut follows_pattern = false;
        while let [first, after @ ..] = rest {
            let refuse = |feature, hint| Err(SqlError::unsupported(span(first.span), feature).hint(hint));
            if starts_with(rest, &["ALL", "ROWS"]) {
                return refuse("ALL ROWS PER MATCH", "use ONE ROW PER MATCH, and read the rows in MEASURES");
            } else if follows_pattern && starts_with(rest, &["SUBSET"]) {
                return refuse("SUBSET", "a column without a variable reads all rows of the match");
            } else if starts_with(rest, &["RUNNING"]) && starts_operand(after) {
                return refuse("RUNNING", "with one row per match it has no effect; remove the word");
            } else if starts_with(rest, &["FINAL"]) && starts_operand(after) {
                if follows_pattern {
                    return refuse("FINAL in DEFINE", "a condition sees only the rows so far; remove the word");
                }
                // Measures are always final.
                rest = after;
                continue;
            }
            if ends_with(&clause.body, &["SKIP", "TO"]) && !starts_with(rest, &["NEXT FIRST LAST"]) {
                clause.body.push(TokenWithSpan::new(Token::make_keyword("LAST"), first.span));
            }
            clause.body.push(first.clone());
            rest = after;
            if words::is_any(&first.token, "PATTERN") && after.first().is_some_and(|next| next.token == Token::LParen) {
                rest = clause.add_pattern(after)?;
                follows_pattern = true;
            }
        }
        Ok(clause)
    }

    /// Takes the pattern and `WITHIN`, and returns the remaining tokens.
    fn add_pattern(&mut self, tokens: &'a [TokenWithSpan]) -> Result<&'a [TokenWithSpan], SqlError> {
        let (pattern, rest) = split_group(tokens).unwrap_or((tokens, &[]));
        pattern.iter().try_for_each(check_pattern_token)?;
        self.body.extend_from_slice(pattern);
        let Some((_, rest)) = rest.split_first().filter(|_| starts_with(rest, &["WITHIN", "INTERVAL"])) else {
            return Ok(rest);
        };
        let end = rest.iter().position(|token| words::is_any(&token.token, "SUBSET DEFINE"));
        // The clause's own parenthesis is the last token.
        let (interval, rest) = rest.split_at(end.unwrap_or(rest.len() - 1));
        self.within = Some(interval);
        Ok(rest)
    }
}

fn check_pattern_token(TokenWithSpan { token, span: at }: &TokenWithSpan) -> Result<(), SqlError> {
    let (feature, hint) = match token {
        Token::Pipe => ("an alternative in PATTERN", "use one variable, and combine the conditions with OR"),
        Token::Minus => ("an exclusion in PATTERN", "remove `{-` and `-}`"),
        _ if *token == Token::Caret || words::is_any(token, "$") => ("an anchor in PATTERN", "remove it"),
        _ if words::is_any(token, "PERMUTE") => ("PERMUTE", "write a query for each order, with UNION ALL"),
        _ => return Ok(()),
    };
    Err(SqlError::unsupported(span(*at), feature).hint(hint))
}

/// Each item of the phrase is a list of alternative keywords.
fn starts_with(tokens: &[TokenWithSpan], phrase: &[&str]) -> bool {
    tokens.len() >= phrase.len() && tokens.iter().zip(phrase).all(|(token, any)| words::is_any(&token.token, any))
}

fn ends_with(tokens: &[TokenWithSpan], phrase: &[&str]) -> bool {
    starts_with(tokens.split_at(tokens.len().saturating_sub(phrase.len())).1, phrase)
}

/// Whether the tokens start with a call or a qualified column, so that the word before them is no column.
fn starts_operand(tokens: &[TokenWithSpan]) -> bool {
    let [TokenWithSpan { token: name @ Token::Word(_), .. }, next, ..] = tokens else { return false };
    let is_keyword = words::is_reserved(name) || words::is_operator(name) || words::is_any(name, "MEASURES PATTERN");
    !is_keyword && matches!(next.token, Token::LParen | Token::Period)
}
