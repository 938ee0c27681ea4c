//! The operands of an expression.

use sqlparser::ast::{self, Expr, Ident};
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::calls::{self, call};
use super::words::{self, accept, expect};
use super::{FlinkDialect, Parsed, interval};
use crate::parse::query::{EXPRESSION, NAME};

/// Parses an operand, or returns `None` to leave it to `sqlparser`.
pub(super) fn parse(parser: &mut Parser) -> Parsed<Option<Expr>> {
    let first = parser.peek_token();
    // After a period, `sqlparser` tries an operand before a name, which takes exponential time for nested errors.
    if parser.get_current_token().token == Token::Period {
        return parser.expected(&format!("a {NAME}"), first);
    }
    match &first.token {
        Token::LParen | Token::Plus | Token::Minus => Ok(None),
        Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::UnicodeStringLiteral(_)
        | Token::HexStringLiteral(_) => Ok(Some(Expr::Value(parser.parse_value()?))),
        Token::Word(_) => word(parser).map(Some),
        _ => parser.expected(&format!("an {EXPRESSION}"), first),
    }
}

fn word(parser: &mut Parser) -> Parsed<Expr> {
    let first = parser.peek_token();
    let keyword = words::bare(&first.token).unwrap_or_default().to_ascii_uppercase();
    let name = parser.parse_identifier()?;
    match (keyword.as_str(), parser.peek_token().token) {
        (_, Token::RArrow) => Ok(Expr::Identifier(name)),
        ("NULL", _) => Ok(Expr::Value(ast::Value::Null.with_span(name.span))),
        ("TRUE" | "FALSE", _) => Ok(Expr::Value(ast::Value::Boolean(keyword == "TRUE").with_span(name.span))),
        ("NOT", _) => parser.parse_not(),
        ("EXISTS", Token::LParen) => parser.parse_exists_expr(false),
        ("CASE", _) => case(parser),
        ("INTERVAL", _) => interval::parse(parser),
        ("TABLE", next) if next != Token::Comma && !words::is_reserved(&next) => Ok(call(name, table(parser)?)),
        ("DATE" | "TIME" | "TIMESTAMP", Token::SingleQuotedString(_)) => {
            Ok(Expr::Prefixed { prefix: name, value: Box::new(Expr::Value(parser.parse_value()?)) })
        }
        ("SYMMETRIC" | "ASYMMETRIC", _) => {
            let low = parser.parse_subexpr(FlinkDialect.prec_value(Precedence::Between))?;
            Ok(if keyword == "SYMMETRIC" { Expr::Named { expr: Box::new(low), name } } else { low })
        }
        ("ARRAY" | "MAP", Token::LBracket) => {
            parser.advance_token();
            let items = parser.parse_comma_separated(Parser::parse_expr)?;
            parser.expect_token(&Token::RBracket)?;
            Ok(call(name, items))
        }
        ("CURRENT_TIMESTAMP" | "CURRENT_DATE" | "CURRENT_TIME" | "LOCALTIME" | "LOCALTIMESTAMP", _) => {
            parser.parse_time_functions(vec![name].into())
        }
        ("LEFT" | "RIGHT", Token::LParen) => calls::parse(parser, name, &keyword),
        // Flink takes a column of this name without backticks.
        ("USER", next) if next != Token::LParen => Ok(Expr::Identifier(name)),
        _ if words::is_reserved(&first.token) => parser.expected(&format!("an {EXPRESSION}"), first),
        (_, Token::LParen) => calls::parse(parser, name, &keyword),
        _ => Ok(Expr::Identifier(name)),
    }
}

/// With an operand, each condition is a tuple of the values in `WHEN 1, 2`.
fn case(parser: &mut Parser) -> Parsed<Expr> {
    let case_token = parser.get_current_token().clone().into();
    let searched = words::is_any(&parser.peek_token_ref().token, "WHEN");
    let operand = if searched { None } else { Some(Box::new(parser.parse_expr()?)) };
    expect(parser, "WHEN")?;
    let mut conditions = Vec::new();
    while conditions.is_empty() || accept(parser, "WHEN") {
        let condition = if searched {
            parser.parse_expr()?
        } else {
            Expr::Tuple(parser.parse_comma_separated(Parser::parse_expr)?)
        };
        expect(parser, "THEN")?;
        conditions.push(ast::CaseWhen { condition, result: parser.parse_expr()? });
    }
    let else_result = if accept(parser, "ELSE") { Some(Box::new(parser.parse_expr()?)) } else { None };
    expect(parser, "END")?;
    Ok(Expr::Case {
        case_token,
        end_token: parser.get_current_token().clone().into(),
        operand,
        conditions,
        else_result,
    })
}

/// The table argument of a window function: its name or subquery, then the columns of `PARTITION BY`.
fn table(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut arguments = vec![if parser.peek_token_ref().token == Token::LParen {
        parser.parse_expr()?
    } else {
        Expr::CompoundIdentifier(
            parser.parse_object_name(false)?.0.iter().filter_map(|part| part.as_ident().cloned()).collect(),
        )
    }];
    if accept(parser, "PARTITION BY") {
        arguments.extend(partition(parser)?.into_iter().map(Expr::Identifier));
    }
    match parser.peek_token_ref().token {
        Token::Comma | Token::RParen => Ok(arguments),
        _ => parser.expected_ref(",", parser.peek_token_ref()),
    }
}

fn partition(parser: &mut Parser) -> Parsed<Vec<Ident>> {
    if !parser.consume_token(&Token::LParen) {
        return Ok(vec![parser.parse_identifier()?]);
    }
    let columns = parser.parse_comma_separated(Parser::parse_identifier)?;
    parser.expect_token(&Token::RParen)?;
    Ok(columns)
}
