//! Interval literals, reduced to a number of months or milliseconds.

use sqlparser::ast::{self, DateTimeField, Expr};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::{Span, Token};

use super::words::{self, accept};
use super::{Parsed, calls};
use crate::SqlError;
use crate::parse::query::{parser_error, span};

#[derive(Clone, Copy, PartialEq)]
enum Unit {
    Year,
    Quarter,
    Month,
    Week,
    Day,
    Hour,
    Minute,
    Second,
}

impl Unit {
    /// In months or milliseconds.
    fn length(self) -> i64 {
        match self {
            Self::Year => 12,
            Self::Quarter => 3,
            Self::Month => 1,
            Self::Week => 604_800_000,
            Self::Day => 86_400_000,
            Self::Hour => 3_600_000,
            Self::Minute => 60_000,
            Self::Second => 1_000,
        }
    }

    /// The separator and the unit that can follow it in a literal.
    fn next(self) -> Option<(char, Self)> {
        match self {
            Self::Year => Some(('-', Self::Month)),
            Self::Day => Some((' ', Self::Hour)),
            Self::Hour => Some((':', Self::Minute)),
            Self::Minute => Some((':', Self::Second)),
            Self::Quarter | Self::Month | Self::Week | Self::Second => None,
        }
    }

    fn literal(self, amount: i64, span: Span) -> Expr {
        let in_months = matches!(self, Self::Year | Self::Quarter | Self::Month);
        Expr::Interval(ast::Interval {
            value: Box::new(Expr::Value(ast::Value::Number(amount.to_string(), false).with_span(span))),
            leading_field: Some(if in_months { DateTimeField::Month } else { DateTimeField::Millisecond }),
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        })
    }
}

/// Parses what follows `INTERVAL`.
pub(super) fn parse(parser: &mut Parser) -> Parsed<Expr> {
    let sign = if parser.consume_token(&Token::Minus) { -1 } else { 1 };
    let token = parser.peek_token();
    let (Token::SingleQuotedString(text) | Token::Number(text, false)) = &token.token else {
        let left = Box::new(parser.parse_subexpr(u8::MAX)?);
        let unit = unit(parser)?;
        let right = Box::new(unit.literal(sign * unit.length(), token.span));
        return Ok(Expr::BinaryOp { left, op: ast::BinaryOperator::Multiply, right });
    };
    parser.advance_token();
    let first = unit(parser)?;
    let last = if accept(parser, "TO") { unit(parser)? } else { first };
    let text = text.trim();
    let sign = if text.starts_with('-') { -sign } else { sign };
    let Some(amount) = amount(text.strip_prefix(['-', '+']).unwrap_or(text), first, last) else {
        let error = SqlError::new(
            span(token.span),
            format!(
                "'{text}' is not a valid interval value for the given \
            time unit"
            ),
        );
        return Err(parser_error(
            error.hint("write the interval like '1.5' SECOND, '1 02:30' DAY TO MINUTE or '1-6' YEAR TO MONTH"),
        ));
    };
    Ok(first.literal(sign * amount, token.span))
}

/// Whether the units of `(a - b) DAY TO SECOND` come next. A single unit would be an alias.
pub(super) fn is_at_qualifier(parser: &Parser) -> bool {
    parser.get_current_token().token == Token::RParen
        && words::is_any(&parser.peek_token_ref().token, "YEAR DAY HOUR MINUTE")
        && words::is_any(&parser.peek_nth_token_ref(1).token, "TO")
}

/// Parses the units after a difference of two times.
pub(super) fn difference(parser: &mut Parser, operand: &Expr) -> Parsed<Expr> {
    let first = parser.peek_token();
    if let Expr::Nested(inner) = operand
        && let Expr::BinaryOp { left, op: ast::BinaryOperator::Minus, right } = &**inner
    {
        let kind = if unit(parser)? == Unit::Year { "MONTH" } else { "SECOND" };
        words::expect(parser, "TO")?;
        unit(parser)?;
        let kind = Expr::Value(ast::Value::SingleQuotedString(kind.to_owned()).with_span(first.span));
        let name = ast::Ident::with_span(first.span, "INTERVAL BETWEEN");
        return Ok(calls::call(name, vec![kind, (**right).clone(), (**left).clone()]));
    }
    parser.expected("a difference such as (a - b) before these units", first)
}

fn unit(parser: &mut Parser) -> Parsed<Unit> {
    let token = parser.next_token();
    let name = words::bare(&token.token).unwrap_or_default().to_ascii_uppercase();
    let unit = match name.strip_suffix('S').unwrap_or(&name) {
        "YEAR" => Unit::Year,
        "QUARTER" => Unit::Quarter,
        "MONTH" => Unit::Month,
        "WEEK" => Unit::Week,
        "DAY" => Unit::Day,
        "HOUR" => Unit::Hour,
        "MINUTE" => Unit::Minute,
        "SECOND" => Unit::Second,
        _ => return parser.expected("a unit from YEAR to SECOND, as in INTERVAL '5' MINUTE", token),
    };
    // A precision such as `DAY(3)` only allows more digits, which we allow anyway.
    if parser.consume_token(&Token::LParen) {
        parser.parse_comma_separated(Parser::parse_literal_uint)?;
        parser.expect_token(&Token::RParen)?;
    }
    Ok(unit)
}

fn amount(text: &str, first: Unit, last: Unit) -> Option<i64> {
    if first != last {
        let (separator, next) = first.next()?;
        let (head, tail) = text.split_once(separator)?;
        let tail = amount(tail, next, last).filter(|tail| *tail < first.length())?;
        return Some(digits(head)? * first.length() + tail);
    }
    match text.split_once('.') {
        Some((seconds, fraction)) if last == Unit::Second => {
            Some(digits(seconds)? * 1_000 + digits(&format!("{fraction:0<9}"))? / 1_000_000)
        }
        _ => Some(digits(text)? * last.length()),
    }
}

/// At most nine digits, so that no interval overflows.
fn digits(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| text.len() <= 9 && text.bytes().all(|byte| byte.is_ascii_digit()))
}
