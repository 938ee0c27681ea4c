//! Calls whose arguments contain keywords.

use sqlparser::ast::{self, Expr, Ident};
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::words::{self, accept, accept_any, expect};
use super::{FlinkDialect, Parsed, json};
use crate::parse::query::{parser_error, types};

type ParseArguments = fn(&mut Parser) -> Parsed<Vec<Expr>>;

/// Whether the calls of this upper-case name have a grammar of their own.
pub(crate) fn has_keyword_arguments(name: &str) -> bool {
    keyword_arguments(name).is_some()
}

fn keyword_arguments(name: &str) -> Option<ParseArguments> {
    let arguments: ParseArguments = match name {
        "CAST" | "TRY_CAST" => |parser| Ok(vec![parser.parse_expr()?, target(parser, "AS")?]),
        "EXTRACT" => |parser| Ok(vec![unit(parser)?, after(parser, "FROM")?]),
        "FLOOR" | "CEIL" | "CEILING" => floor,
        "TIMESTAMPADD" | "TIMESTAMPDIFF" => |parser| {
            let unit = unit(parser)?;
            remaining(parser, vec![unit])
        },
        "TRIM" => trim,
        "POSITION" => position,
        "SUBSTRING" | "SUBSTR" => substring,
        "OVERLAY" => overlay,
        "JSON_OBJECT" | "JSON_OBJECTAGG" => json::object,
        "JSON_ARRAY" | "JSON_ARRAYAGG" => json::array,
        "JSON_VALUE" => json::value,
        "JSON_QUERY" => json::query,
        "JSON_EXISTS" => json::exists,
        _ => return None,
    };
    Some(arguments)
}

/// Parses a call from its opening parenthesis. `keyword` is the name in upper case, or empty if it was quoted.
pub(super) fn parse(parser: &mut Parser, name: Ident, keyword: &str) -> Parsed<Expr> {
    let Some(arguments) = keyword_arguments(keyword) else { return parser.parse_function(vec![name].into()) };
    parser.expect_token(&Token::LParen)?;
    let arguments = arguments(parser)?;
    parser.expect_token(&Token::RParen)?;
    Ok(call(name, arguments))
}

pub(super) fn call(name: Ident, arguments: Vec<Expr>) -> Expr {
    let args = arguments.into_iter().map(|argument| ast::FunctionArg::Unnamed(argument.into())).collect();
    Expr::Function(ast::Function {
        name: vec![name].into(),
        uses_odbc_syntax: false,
        parameters: ast::FunctionArguments::None,
        args: ast::FunctionArguments::List(ast::FunctionArgumentList {
            duplicate_treatment: None,
            args,
            clauses: Vec::new(),
        }),
        within_group: Vec::new(),
        filter: None,
        null_treatment: None,
        over: None,
    })
}

pub(super) fn string(text: &str) -> Expr {
    Expr::value(ast::Value::SingleQuotedString(text.to_owned()))
}

/// A keyword, then a type. The syntax tree cannot hold Flink's types, so it holds their text.
pub(super) fn target(parser: &mut Parser, keyword: &str) -> Parsed<Expr> {
    expect(parser, keyword)?;
    Ok(string(&types::cast_text(parser).map_err(parser_error)?))
}

fn after(parser: &mut Parser, keyword: &str) -> Parsed<Expr> {
    expect(parser, keyword)?;
    parser.parse_expr()
}

fn optional(parser: &mut Parser, keyword: &str) -> Parsed<Option<Expr>> {
    accept(parser, keyword).then(|| parser.parse_expr()).transpose()
}

fn remaining(parser: &mut Parser, mut arguments: Vec<Expr>) -> Parsed<Vec<Expr>> {
    while parser.consume_token(&Token::Comma) {
        arguments.push(parser.parse_expr()?);
    }
    Ok(arguments)
}

fn unit(parser: &mut Parser) -> Parsed<Expr> {
    let token = parser.next_token();
    match words::bare(&token.token) {
        Some(unit) => Ok(string(unit.to_ascii_uppercase().trim_start_matches("SQL_TSI_").trim_end_matches('S'))),
        None => parser.expected("a unit of time such as DAY", token),
    }
}

fn floor(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut arguments = vec![parser.parse_expr()?];
    if accept(parser, "TO") {
        arguments.push(unit(parser)?);
    }
    Ok(arguments)
}

fn trim(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let side = string(accept_any(parser, &["BOTH", "LEADING", "TRAILING"]).unwrap_or("BOTH"));
    if let Some(text) = optional(parser, "FROM")? {
        return Ok(vec![side, string(" "), text]);
    }
    let first = parser.parse_expr()?;
    Ok(match optional(parser, "FROM")? {
        Some(text) => vec![side, first, text],
        None => vec![side, string(" "), first],
    })
}

fn position(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let needle = parser.parse_subexpr(FlinkDialect.prec_value(Precedence::Between))?;
    let mut arguments = vec![needle, after(parser, "IN")?];
    arguments.extend(optional(parser, "FROM")?);
    Ok(arguments)
}

fn substring(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut arguments = vec![parser.parse_expr()?];
    if let Some(from) = optional(parser, "FROM")? {
        arguments.push(from);
        arguments.extend(optional(parser, "FOR")?);
    }
    remaining(parser, arguments)
}

fn overlay(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut arguments = vec![parser.parse_expr()?, after(parser, "PLACING")?, after(parser, "FROM")?];
    arguments.extend(optional(parser, "FOR")?);
    Ok(arguments)
}
