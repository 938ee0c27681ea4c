//! Flink's syntax of data types.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use perennial_sql_expr::{DataType, Field};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::{NAME, NESTING_MAX, span, syntax_error};
use crate::SqlError;
use crate::parse::dialect::FlinkDialect;
use crate::parse::dialect::words::{self, accept, accept_any};

const NAMES: &str = "BOOLEAN TINYINT SMALLINT INT INTEGER BIGINT FLOAT DOUBLE DECIMAL NUMERIC STRING VARCHAR CHAR BYTES \
    VARBINARY BINARY DATE TIME TIMESTAMP TIMESTAMP_LTZ ARRAY MAP MULTISET ROW";

/// The declared length of a string type.
#[derive(Clone, Copy)]
pub(crate) enum Length {
    Exactly(i32),
    AtMost(i32),
}

/// Parses a type, but not a `NOT NULL` after it.
pub(crate) fn data_type(parser: &mut Parser) -> Result<DataType, SqlError> {
    TypeParser { parser, length: None }.parse(0)
}

/// Parses the type of a cast, and returns it as text for [`cast_target`].
pub(crate) fn cast_text(parser: &mut Parser) -> Result<String, SqlError> {
    let start = parser.index();
    data_type(parser)?;
    let tokens = (start..parser.index()).map(|index| match &parser.token_at(index).token {
        Token::Word(word) if word.quote_style.is_some() => format!("`{}`", word.value.replace('`', "``")),
        Token::SingleQuotedString(_comment) => String::new(),
        token => token.to_string(),
    });
    Ok(tokens.collect::<Vec<_>>().join(" "))
}

/// The type in a result of [`cast_text`], and a length that is declared anywhere in it.
pub(crate) fn cast_target(text: &str) -> Option<(DataType, Option<Length>)> {
    let mut parser = Parser::new(&FlinkDialect).try_with_sql(text).ok()?;
    let mut types = TypeParser { parser: &mut parser, length: None };
    Some((types.parse(0).ok()?, types.length))
}

struct TypeParser<'a, 'dialect> {
    parser: &'a mut Parser<'dialect>,
    length: Option<Length>,
}

impl TypeParser<'_, '_> {
    fn parse(&mut self, depth: usize) -> Result<DataType, SqlError> {
        self.check_depth(depth)?;
        let mut ty = self.named(depth + 1)?;
        while let Some(suffix) = accept_any(self.parser, &["ARRAY", "NOT NULL ARRAY", "MULTISET", "NOT NULL MULTISET"])
        {
            ty = if suffix.ends_with("ARRAY") {
                DataType::Array(Box::new(ty))
            } else {
                DataType::Multiset(Box::new(ty))
            };
            self.check_depth(depth + nesting(&ty))?;
        }
        Ok(ty)
    }

    fn check_depth(&self, depth: usize) -> Result<(), SqlError> {
        if depth > NESTING_MAX {
            return Err(self.error(format!("this type is nested deeper than the limit of {NESTING_MAX}")));
        }
        Ok(())
    }

    fn named(&mut self, depth: usize) -> Result<DataType, SqlError> {
        let Some(name) = words::bare(&self.parser.peek_token_ref().token).map(str::to_ascii_uppercase) else {
            return self.expected("a type");
        };
        self.parser.advance_token();
        Ok(match name.as_str() {
            "BOOLEAN" => DataType::Boolean,
            "TINYINT" => DataType::TinyInt,
            "SMALLINT" => DataType::SmallInt,
            "INT" | "INTEGER" => DataType::Int,
            "BIGINT" => DataType::BigInt,
            "FLOAT" | "REAL" => DataType::Float,
            "DOUBLE" => {
                accept(self.parser, "PRECISION");
                DataType::Double
            }
            "DECIMAL" | "DEC" | "NUMERIC" => self.decimal()?,
            "STRING" => DataType::String,
            "BYTES" => DataType::Bytes,
            "CHAR" | "CHARACTER" | "VARCHAR" | "BINARY" | "VARBINARY" => self.with_length(&name)?,
            "DATE" => DataType::Date,
            "TIME" | "TIMESTAMP" | "TIMESTAMP_LTZ" => self.time(&name)?,
            "ARRAY" | "MULTISET" | "MAP" => self.collection(&name, depth)?,
            "ROW" => self.row(depth)?,
            _ => return Err(self.unknown(&name)),
        })
    }

    fn unknown(&self, name: &str) -> SqlError {
        let error = self.error(format!("the type `{name}` is not supported"));
        match name {
            "TEXT" | "JSON" | "VARIANT" | "UUID" => error.hint("use STRING"),
            "LONG" | "INTERVAL" => error.hint("use BIGINT"),
            "DATETIME" => error.hint("use TIMESTAMP(3)"),
            "BOOL" => error.hint("use BOOLEAN"),
            "RAW" | "BLOB" => error.hint("use BYTES"),
            _ => self.error(format!("there is no type `{name}`")).suggest(name, NAMES.split(' ')),
        }
    }

    fn decimal(&mut self) -> Result<DataType, SqlError> {
        if !self.parser.consume_token(&Token::LParen) {
            return Ok(DataType::Decimal(10, 0));
        }
        let precision = self.number("precision", 1..=38)?;
        let scale = if self.parser.consume_token(&Token::Comma) { self.number("scale", 0..=precision)? } else { 0 };
        self.expect(&Token::RParen)?;
        Ok(DataType::Decimal(precision as u8, scale as u8))
    }

    fn with_length(&mut self, name: &str) -> Result<DataType, SqlError> {
        let varying = name.starts_with("VAR") || accept(self.parser, "VARYING");
        match self.parameter("length", 1..=i32::MAX)? {
            length if !varying => self.length = Some(Length::Exactly(length.unwrap_or(1))),
            None | Some(i32::MAX) => {}
            Some(length) => self.length = Some(Length::AtMost(length)),
        }
        Ok(if name.ends_with("BINARY") { DataType::Bytes } else { DataType::String })
    }

    fn time(&mut self, name: &str) -> Result<DataType, SqlError> {
        let digits = self.parameter("precision", 0..=9)?.unwrap_or(if name == "TIME" { 0 } else { 6 }) as u8;
        match (name, accept_any(self.parser, &["WITHOUT TIME ZONE", "WITH LOCAL TIME ZONE", "WITH TIME ZONE"])) {
            ("TIME", None | Some("WITHOUT TIME ZONE")) => Ok(DataType::Time(digits)),
            ("TIMESTAMP", None | Some("WITHOUT TIME ZONE")) => Ok(DataType::Timestamp(digits)),
            ("TIMESTAMP", Some("WITH LOCAL TIME ZONE")) | (_, None) => Ok(DataType::TimestampLtz(digits)),
            (_, Some(zone)) => Err(self.error(format!("{name} {zone} is not supported")).hint("use TIMESTAMP_LTZ")),
        }
    }

    fn collection(&mut self, name: &str, depth: usize) -> Result<DataType, SqlError> {
        self.expect(&Token::Lt)?;
        let first = Box::new(self.element(depth)?);
        let ty = match name {
            "ARRAY" => DataType::Array(first),
            "MULTISET" => DataType::Multiset(first),
            _ => {
                self.expect(&Token::Comma)?;
                DataType::Map(first, Box::new(self.element(depth)?))
            }
        };
        self.expect(&Token::Gt)?;
        Ok(ty)
    }

    fn row(&mut self, depth: usize) -> Result<DataType, SqlError> {
        let in_parentheses = self.parser.consume_token(&Token::LParen);
        if !in_parentheses {
            self.expect(&Token::Lt)?;
        }
        let mut fields = Vec::new();
        let mut names = HashSet::new();
        while fields.is_empty() || self.parser.consume_token(&Token::Comma) {
            let Token::Word(name) = self.parser.peek_token().token else {
                return self.expected(&format!("the {NAME} of a field"));
            };
            self.parser.advance_token();
            if !names.insert(name.value.clone()) {
                return Err(self.error(format!("the field `{}` is declared twice", name.value)).hint("rename one"));
            }
            fields.push(Field::new(name.value, self.element(depth)?));
            if let Token::SingleQuotedString(_comment) = &self.parser.peek_token_ref().token {
                self.parser.advance_token();
            }
        }
        self.expect(if in_parentheses { &Token::RParen } else { &Token::Gt })?;
        Ok(DataType::Row(fields))
    }

    /// As in Flink by default, `NOT NULL` is not enforced inside a value.
    fn element(&mut self, depth: usize) -> Result<DataType, SqlError> {
        let ty = self.parse(depth)?;
        accept_any(self.parser, &["NOT NULL", "NULL"]);
        Ok(ty)
    }

    fn parameter(&mut self, what: &str, range: RangeInclusive<i32>) -> Result<Option<i32>, SqlError> {
        if !self.parser.consume_token(&Token::LParen) {
            return Ok(None);
        }
        let number = self.number(what, range)?;
        self.expect(&Token::RParen)?;
        Ok(Some(number))
    }

    fn number(&mut self, what: &str, range: RangeInclusive<i32>) -> Result<i32, SqlError> {
        if let Token::Number(text, false) = &self.parser.peek_token_ref().token
            && let Ok(number) = text.parse()
            && range.contains(&number)
        {
            self.parser.advance_token();
            return Ok(number);
        }
        self.expected(&format!("a {what} from {} to {}", range.start(), range.end()))
    }

    fn expect(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.parser.consume_token(token) { Ok(()) } else { self.expected(&token.to_string()) }
    }

    fn expected<T>(&self, what: &str) -> Result<T, SqlError> {
        self.parser.expected_ref(what, self.parser.peek_token_ref()).map_err(|error| syntax_error(error, self.parser))
    }

    /// An error at the token that was consumed last.
    fn error(&self, message: String) -> SqlError {
        SqlError::new(span(self.parser.get_current_token().span), message)
    }
}

/// How many levels of collections and rows the type has.
pub(crate) fn nesting(ty: &DataType) -> usize {
    match ty {
        DataType::Array(element) | DataType::Multiset(element) => 1 + nesting(element),
        DataType::Map(key, value) => 1 + nesting(key).max(nesting(value)),
        DataType::Row(fields) => 1 + fields.iter().map(|field| nesting(&field.ty)).max().unwrap_or(0),
        _ => 0,
    }
}
