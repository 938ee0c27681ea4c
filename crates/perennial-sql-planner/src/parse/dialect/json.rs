//! The arguments of the JSON functions, with the defaults of omitted clauses filled in.

use sqlparser::ast::{self, Expr, Ident};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::Parsed;
use super::calls::{call, string, target};
use super::words::{accept, accept_any, expect, is_any};

pub(super) fn object(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    constructor(parser, "NULL", |parser| {
        // A column may be named `key`.
        if !is_any(&parser.peek_nth_token_ref(1).token, "VALUE") {
            accept(parser, "KEY");
        }
        let key = parser.parse_expr()?;
        if !parser.consume_token(&Token::Colon) {
            expect(parser, "VALUE")?;
        }
        Ok(vec![key, parser.parse_expr()?])
    })
}

pub(super) fn array(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    constructor(parser, "ABSENT", |parser| Ok(vec![parser.parse_expr()?]))
}

fn constructor(parser: &mut Parser, default: &str, item: fn(&mut Parser) -> Parsed<Vec<Expr>>) -> Parsed<Vec<Expr>> {
    let items = parser.parse_comma_separated0(item, Token::RParen)?;
    let on_null = accept_any(parser, &["NULL", "ABSENT"]);
    if on_null.is_some() {
        expect(parser, "ON NULL")?;
    }
    Ok([string(on_null.unwrap_or(default))].into_iter().chain(items.into_iter().flatten()).collect())
}

pub(super) fn value(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let null = || Expr::value(ast::Value::Null);
    let mut arguments = document_and_path(parser)?;
    let next = parser.peek_token();
    let ty = if is_any(&next.token, "RETURNING") { target(parser, "RETURNING")? } else { string("STRING") };
    arguments.push(call(Ident::with_span(next.span, "CAST"), vec![null(), ty]));
    let mut behaviors = [[string("DEFAULT"), null()], [string("DEFAULT"), null()]];
    while let Some(keyword) = accept_any(parser, &["NULL", "ERROR", "DEFAULT"]) {
        let value = if keyword == "DEFAULT" { parser.parse_expr()? } else { null() };
        *event(parser, &mut behaviors)? = [string(if keyword == "ERROR" { "ERROR" } else { "DEFAULT" }), value];
    }
    arguments.extend(behaviors.into_iter().flatten());
    Ok(arguments)
}

pub(super) fn query(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut arguments = document_and_path(parser)?;
    let returns_array = accept(parser, "RETURNING") && query_type(parser)?;
    let wrapper = accept_any(parser, &["WITHOUT", "WITH CONDITIONAL", "WITH UNCONDITIONAL", "WITH"]);
    if wrapper.is_some() {
        accept(parser, "ARRAY");
        expect(parser, "WRAPPER")?;
    }
    arguments.push(string(match wrapper {
        None | Some("WITHOUT") => "WITHOUT",
        Some("WITH CONDITIONAL") => "CONDITIONAL",
        Some(_) => "UNCONDITIONAL",
    }));
    let mut behaviors = ["NULL"; 2];
    while let Some(behavior) = accept_any(parser, &["NULL", "ERROR", "EMPTY ARRAY", "EMPTY OBJECT"]) {
        *event(parser, &mut behaviors)? = behavior;
    }
    arguments.extend(behaviors.map(string));
    arguments.extend(returns_array.then(|| string("ARRAY")));
    Ok(arguments)
}

/// Parses `STRING` or `ARRAY<STRING>`, and returns whether it is the array.
fn query_type(parser: &mut Parser) -> Parsed<bool> {
    let is_array = accept(parser, "ARRAY");
    if is_array {
        parser.expect_token(&Token::Lt)?;
    }
    if !accept(parser, "VARCHAR") {
        expect(parser, "STRING")?;
    }
    if is_array {
        parser.expect_token(&Token::Gt)?;
    }
    Ok(is_array)
}

pub(super) fn exists(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let mut arguments = document_and_path(parser)?;
    let behavior = accept_any(parser, &["TRUE", "FALSE", "UNKNOWN", "ERROR"]);
    if behavior.is_some() {
        expect(parser, "ON ERROR")?;
    }
    arguments.push(string(behavior.unwrap_or("FALSE")));
    Ok(arguments)
}

fn document_and_path(parser: &mut Parser) -> Parsed<Vec<Expr>> {
    let document = parser.parse_expr()?;
    parser.expect_token(&Token::Comma)?;
    Ok(vec![document, parser.parse_expr()?])
}

/// Parses `ON EMPTY` or `ON ERROR`, and returns the behavior that it sets.
fn event<'a, T>(parser: &mut Parser, [on_empty, on_error]: &'a mut [T; 2]) -> Parsed<&'a mut T> {
    match accept_any(parser, &["ON EMPTY", "ON ERROR"]) {
        Some("ON EMPTY") => Ok(on_empty),
        Some(_) => Ok(on_error),
        None => parser.expected_ref("ON EMPTY or ON ERROR", parser.peek_token_ref()),
    }
}
