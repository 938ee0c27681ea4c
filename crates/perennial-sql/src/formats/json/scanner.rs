//! The tokens of JSON.
//!
//! serde_json cannot continue after a value of the wrong type, gives a visitor no digits of a decimal, and scans a key before it can be
//! compared.

use std::borrow::Cow;

use crate::formats::error::{Problem, RowError};

/// The deepest nesting within a value that is skipped. It bounds the recursion.
const DEPTH_MAX: u32 = 256;

#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    #[inline]
    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    #[inline]
    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline]
    fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.at).unwrap_or_default()
    }

    /// Skips white space, and returns the next byte.
    #[inline]
    pub(super) fn peek(&mut self) -> Option<u8> {
        loop {
            let byte = self.byte()?;
            if byte > b' ' || !matches!(byte, b' ' | b'\t' | b'\n' | b'\r') {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    /// Consumes `token` if it comes next, without white space before it.
    #[inline]
    pub(super) fn eat(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token.as_bytes());
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    #[inline]
    fn eat_byte(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        if is_next {
            self.at += 1;
        }
        is_next
    }

    #[inline]
    pub(super) fn colon(&mut self) -> Result<(), RowError> {
        if self.eat_byte(b':') { Ok(()) } else { Err(self.error("`:`")) }
    }

    #[cold]
    pub(super) fn error(&self, expected: &'static str) -> RowError {
        let error = RowError::from(Problem::Syntax { offset: self.at + 1, expected });
        if self.rest().is_empty() { error.hint("a row must be complete within its line or message") } else { error }
    }

    /// Calls `item` at each item of the array or object whose opening bracket was peeked.
    #[inline]
    pub(super) fn items(
        &mut self,
        close: u8,
        mut item: impl FnMut(&mut Self) -> Result<(), RowError>,
    ) -> Result<(), RowError> {
        self.at += 1;
        if self.eat_byte(close) {
            return Ok(());
        }
        loop {
            item(self)?;
            if !self.eat_byte(b',') {
                return if self.eat_byte(close) { Ok(()) } else { Err(self.error("`,` or a closing bracket")) };
            }
        }
    }

    /// Passes a string, and returns whether it has escapes.
    #[inline]
    fn skip_string(&mut self) -> Result<bool, RowError> {
        if !self.eat_byte(b'"') {
            return Err(self.error("a string"));
        }
        let mut has_escapes = false;
        while let Some(length) = memchr::memchr2(b'"', b'\\', self.rest()) {
            self.at += length;
            if self.eat("\"") {
                return Ok(has_escapes);
            }
            has_escapes = true;
            self.at += 2;
        }
        self.at = self.text.len();
        Err(self.error("a closing quote"))
    }

    #[inline]
    pub(super) fn string(&mut self) -> Result<Cow<'a, str>, RowError> {
        self.peek();
        let start = *self;
        let has_escapes = self.skip_string()?;
        let text = self.text.get(start.at + 1..self.at - 1).unwrap_or_default();
        if has_escapes {
            return unescape(text).map(Cow::Owned).ok_or_else(|| start.error("a string with valid escapes"));
        }
        Ok(text.into())
    }

    /// The fast path for integers: up to 17 digits and nothing else. Consumes nothing if it does not apply.
    #[inline]
    pub(super) fn short_integer(&mut self) -> Option<i64> {
        let mut number = 0;
        for (count, &byte) in self.rest().iter().enumerate().take(18) {
            match byte {
                b'0'..=b'9' => number = number * 10 + i64::from(byte - b'0'),
                b',' | b'}' | b']' if count == 1 || count > 1 && self.byte() != Some(b'0') => {
                    self.at += count;
                    return Some(number);
                }
                _ => break,
            }
        }
        None
    }

    /// Passes one or more digits.
    #[inline]
    fn digits(&mut self) -> bool {
        let count = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        count > 0
    }

    #[inline]
    fn number(&mut self) -> bool {
        self.eat("-");
        if !(self.eat("0") || self.digits()) || self.eat(".") && !self.digits() {
            return false;
        }
        if self.eat("e") || self.eat("E") {
            self.at += usize::from(matches!(self.byte(), Some(b'+' | b'-')));
            return self.digits();
        }
        true
    }

    /// Passes any value, and returns it as it is written.
    #[inline]
    pub(super) fn raw(&mut self) -> Result<&'a str, RowError> {
        self.peek();
        let start = self.at;
        self.skip()?;
        Ok(self.since(start))
    }

    #[inline]
    pub(super) fn skip(&mut self) -> Result<(), RowError> {
        self.skip_nested(0)
    }

    fn skip_nested(&mut self, depth: u32) -> Result<(), RowError> {
        let is_valid = match self.peek() {
            Some(b'"') => return self.skip_string().map(drop),
            Some(b'[' | b'{') if depth == DEPTH_MAX => return Err(self.error("fewer levels of nesting")),
            Some(b'[') => return self.items(b']', |json| json.skip_nested(depth + 1)),
            Some(b'{') => {
                return self.items(b'}', |json| {
                    json.skip_string()?;
                    json.colon()?;
                    json.skip_nested(depth + 1)
                });
            }
            Some(b'n') => self.eat("null"),
            Some(b't') => self.eat("true"),
            Some(b'f') => self.eat("false"),
            _ => self.number(),
        };
        if is_valid { Ok(()) } else { Err(self.error("a value")) }
    }

    /// Passes any value, and returns it without white space and unnecessary escapes.
    pub(super) fn compact(&mut self) -> Result<String, RowError> {
        let mut tokens = *self;
        let mut compact = String::with_capacity(self.raw()?.len());
        while let Some(byte) = tokens.peek().filter(|_| tokens.at < self.at) {
            if byte == b'"' {
                super::encode::string(&tokens.string()?, &mut compact);
            } else {
                compact.push(byte.into());
                tokens.at += 1;
            }
        }
        Ok(compact)
    }
}

/// Half a surrogate pair becomes U+FFFD: Java and JavaScript write one when they cut a string within an emoji.
fn unescape(mut rest: &str) -> Option<String> {
    let mut text = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        let (plain, escapes) = rest.split_at(at);
        text.push_str(plain);
        rest = escapes;
        let units = std::iter::from_fn(|| take_escape(&mut rest));
        text.extend(char::decode_utf16(units).map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER)));
        if rest.starts_with('\\') {
            return None;
        }
    }
    Some(text + rest)
}

/// Consumes a valid escape, and returns its UTF-16 code unit.
fn take_escape(rest: &mut &str) -> Option<u16> {
    let (unit, length) = match *rest.strip_prefix('\\')?.as_bytes().first()? {
        byte @ (b'"' | b'\\' | b'/') => (u16::from(byte), 2),
        b'b' => (0x08, 2),
        b't' => (0x09, 2),
        b'n' => (0x0a, 2),
        b'f' => (0x0c, 2),
        b'r' => (0x0d, 2),
        b'u' => (u16::from_str_radix(rest.get(2..6).filter(|digits| !digits.starts_with('+'))?, 16).ok()?, 6),
        _ => return None,
    };
    *rest = rest.get(length..)?;
    Some(unit)
}
