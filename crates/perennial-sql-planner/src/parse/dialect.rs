//! Flink's dialect of queries and expressions.
//!
//! Every operand that starts with a word is parsed here, because `sqlparser` backtracks over those and then reports an error
//! at the wrong token. Syntax with keywords, such as `EXTRACT(DAY FROM ts)`, becomes a plain call with string arguments.

mod calls;
mod interval;
mod json;
mod operand;
pub(super) mod words;

use sqlparser::ast;
use sqlparser::dialect::{Dialect, Precedence};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};

pub(crate) use self::calls::has_keyword_arguments;
type Parsed<T> = Result<T, ParserError>;

/// Names are case-sensitive and quoted with backticks; strings have no backslash escapes.
#[derive(Debug)]
pub(crate) struct FlinkDialect;

impl Dialect for FlinkDialect {
    fn is_identifier_start(&self, character: char) -> bool {
        character.is_alphabetic() || matches!(character, '_' | '$')
    }

    fn is_identifier_part(&self, character: char) -> bool {
        character.is_ascii_digit() || self.is_identifier_start(character)
    }

    fn is_delimited_identifier_start(&self, character: char) -> bool {
        character == '`'
    }

    fn supports_unicode_string_literal(&self) -> bool {
        true
    }

    fn supports_filter_during_aggregation(&self) -> bool {
        true
    }

    fn supports_window_function_null_treatment_arg(&self) -> bool {
        true
    }

    fn supports_group_by_expr(&self) -> bool {
        true
    }

    fn supports_comment_optimizer_hint(&self) -> bool {
        true
    }

    fn supports_match_recognize(&self) -> bool {
        true
    }

    fn supports_table_versioning(&self) -> bool {
        true
    }

    // Unlike the default, this way of parsing `name => value` does not backtrack.
    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        true
    }

    fn supports_string_literal_column_alias(&self, _explicit: bool) -> bool {
        false
    }

    fn supports_string_literal_table_alias(&self, _explicit: bool) -> bool {
        false
    }

    fn is_select_item_alias(&self, _explicit: bool, _keyword: &Keyword, parser: &mut Parser) -> bool {
        !words::is_reserved(&parser.get_current_token().token)
    }

    fn is_table_factor_alias(&self, explicit: bool, keyword: &Keyword, parser: &mut Parser) -> bool {
        // As an alias, these would turn another dialect's `a ANTI JOIN b` into an inner join.
        let starts_join = matches!(keyword, Keyword::SEMI | Keyword::ANTI | Keyword::ASOF);
        (explicit || !starts_join) && !words::is_reserved(&parser.get_current_token().token)
    }

    fn is_table_factor(&self, _keyword: &Keyword, parser: &mut Parser) -> bool {
        !words::is_reserved(&parser.get_current_token().token)
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Parsed<u8>> {
        if interval::is_at_qualifier(parser) {
            return Some(Ok(self.prec_value(Precedence::DoubleColon)));
        }
        (!words::is_operator(&parser.peek_token_ref().token)).then_some(Ok(0))
    }

    fn parse_infix(&self, parser: &mut Parser, left: &ast::Expr, _precedence: u8) -> Option<Parsed<ast::Expr>> {
        interval::is_at_qualifier(parser).then(|| interval::difference(parser, left))
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Parsed<ast::Expr>> {
        operand::parse(parser).transpose()
    }

    // Wherever Flink has a type, `query::data_type` parses it. `sqlparser`'s own parser of types has no depth limit.
    fn parse_data_type(&self, parser: &mut Parser) -> Option<Parsed<ast::DataType>> {
        Some(parser.expected_ref("no type here", parser.peek_token_ref()))
    }
}
