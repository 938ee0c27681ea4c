//! The tokens of JSON.
//!
//! serde_json cannot continue after a value of the wrong type, gives a visitor no digits of a decimal, and scans a key before it can be
//! compared.

use std::borrow::Cow;

use wide::u8x16;

use crate::formats::error::{Problem, RowError, excerpt};

/// The deepest nesting within a value that is skipped. It bounds the recursion.
const DEPTH_MAX: u32 = 256;

/// The most digits that always fit an `i64`.
const DIGITS_MAX: usize = 18;

/// A quoted name and its colon, which one SIMD comparison finds.
#[derive(Clone, Copy, Debug)]
pub(in crate::formats) struct KeyPattern {
    bytes: u8x16,
    /// A pattern that is longer than `bytes` never matches.
    length: usize,
}

impl KeyPattern {
    pub(in crate::formats) fn new(quoted: &str) -> Self {
        let bytes = std::array::from_fn(|at| quoted.as_bytes().get(at).copied().unwrap_or(b':'));
        Self { bytes: u8x16::from_array(bytes), length: quoted.len() + 1 }
    }
}

/// The last bytes of the text, padded with zeros. Unlike an array, a number is returned in registers.
#[inline(never)]
fn padded(text: &[u8], rest: &[u8]) -> u128 {
    match text.last_chunk() {
        Some(last) => u128::from_le_bytes(*last).unbounded_shr(8 * (16 - rest.len() as u32)),
        None => rest.iter().rfold(0, |bytes, byte| bytes << 8 | u128::from(*byte)),
    }
}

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

    /// The next eight bytes.
    #[inline(always)]
    fn word(&self) -> u64 {
        match self.rest().first_chunk() {
            Some(bytes) => u64::from_le_bytes(*bytes),
            None => padded(self.text.as_bytes(), self.rest()) as u64,
        }
    }

    /// The next sixteen bytes.
    #[inline(always)]
    fn vector(&self) -> u8x16 {
        match self.rest().first_chunk() {
            Some(bytes) => u8x16::from_array(*bytes),
            None => u8x16::from_array(padded(self.text.as_bytes(), self.rest()).to_le_bytes()),
        }
    }

    /// Lets `read` advance a copy. The position stays in a register only as long as no other function gets its address.
    #[inline(always)]
    pub(super) fn with_copy<T>(&mut self, read: impl FnOnce(&mut Self) -> T) -> T {
        let mut copy = *self;
        let result = read(&mut copy);
        self.advance_to(copy);
        result
    }

    /// Continues where a copy has stopped.
    #[inline(always)]
    pub(super) fn advance_to(&mut self, copy: Self) {
        self.at = copy.at;
    }

    /// Consumes the key and its colon if they come next, without white space.
    #[inline(always)]
    pub(super) fn eat_key(&mut self, key: &KeyPattern) -> bool {
        let is_next = self.vector().simd_eq(key.bytes).to_bitmask().trailing_ones() as usize >= key.length;
        if is_next {
            self.at += key.length;
        }
        is_next
    }

    /// Advances to the next quote or backslash, and returns it. Most strings are too short to pay for a call of `memchr`.
    #[inline(always)]
    fn find_quote(&mut self) -> Option<u8> {
        let matches = |bytes: [u8; 16]| {
            let bytes = u8x16::from_array(bytes);
            (bytes.simd_eq(u8x16::splat(b'"')) | bytes.simd_eq(u8x16::splat(b'\\'))).to_bitmask()
        };
        let mut rest = self.rest();
        let found = loop {
            match (rest.split_first_chunk(), self.text.as_bytes().last_chunk()) {
                (Some((bytes, later)), _) if matches(*bytes) == 0 => rest = later,
                (Some((bytes, _)), _) => break matches(*bytes),
                (None, Some(last)) => break matches(*last) >> (16 - rest.len()),
                (None, None) => break matches(padded(self.text.as_bytes(), rest).to_le_bytes()),
            }
        };
        self.at = self.text.len() - rest.len() + found.trailing_zeros() as usize;
        self.byte()
    }

    /// The fast path for the string whose quote was peeked: it has no escapes. Consumes nothing if it does not apply.
    #[inline(always)]
    pub(super) fn plain_string(&mut self) -> Option<&'a str> {
        let mut end = Self { at: self.at + 1, ..*self };
        end.find_quote().filter(|byte| *byte == b'"')?;
        let text = end.since(self.at + 1);
        self.at = end.at + 1;
        Some(text)
    }

    #[inline(always)]
    fn since(&self, start: usize) -> &'a str {
        self.text.get(start..self.at).unwrap_or_default()
    }

    /// Skips white space, and returns the next byte.
    #[inline(always)]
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
    #[inline(always)]
    pub(super) fn eat(&mut self, token: &str) -> bool {
        let is_next = self.rest().starts_with(token.as_bytes());
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    #[inline(always)]
    fn eat_byte(&mut self, byte: u8) -> bool {
        let is_next = self.byte() == Some(byte) || self.peek() == Some(byte);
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
        let found = match self.text.get(self.at..).unwrap_or_default() {
            "" => "nothing".to_owned(),
            rest => format!("`{}`", excerpt(rest)),
        };
        let error = RowError::from(Problem::Syntax { offset: self.at + 1, expected, found });
        if self.rest().is_empty() { error.hint("a row must be complete within its line or message") } else { error }
    }

    /// Calls `item` at each item of the array or object whose opening bracket was peeked.
    #[inline(always)]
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
                return if self.eat_byte(close) {
                    Ok(())
                } else {
                    Err(self.with_copy(|json| json.error("`,` or a closing bracket")))
                };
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
        while self.find_quote().is_some() {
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

    /// Passes digits, eight at a time, appends them to `number`, and returns their count.
    #[inline(always)]
    fn append_digits(&mut self, number: &mut u64) -> usize {
        const ONES: u64 = u64::MAX / 0xff;
        const POWERS: [u64; 9] = [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];
        let start = self.at;
        loop {
            let digits = self.word() ^ (ONES * 0x30);
            // A byte above 9 gets its highest bit. A carry reaches only bytes after the first of those.
            let count = ((digits.wrapping_add(ONES * 0x76) | digits) & (ONES * 0x80)).trailing_zeros() / 8;
            let digits = digits.unbounded_shl(64 - 8 * count);
            let pairs = (digits.wrapping_mul(10 << 8 | 1) >> 8) & 0x00ff_00ff_00ff_00ff;
            let quads = (pairs.wrapping_mul(100 << 16 | 1) >> 16) & 0x0000_ffff_0000_ffff;
            let power = POWERS.get(count as usize).copied().unwrap_or_default();
            *number = number.wrapping_mul(power).wrapping_add(quads.wrapping_mul(10_000 << 32 | 1) >> 32);
            self.at += count as usize;
            if count < 8 {
                return self.at - start;
            }
        }
    }

    /// The fast path for numbers: few digits, no exponent, and not a negative zero. Returns the number without its point, and its scale.
    /// If it does not apply, the position is undefined.
    #[inline(always)]
    pub(super) fn plain_number(&mut self) -> Option<(i64, u8)> {
        let is_negative = self.eat("-");
        let starts_with_zero = self.byte() == Some(b'0');
        let mut number = 0;
        let whole = self.append_digits(&mut number);
        let scale = if self.eat(".") { Some(self.append_digits(&mut number)).filter(|count| *count > 0)? } else { 0 };
        let is_valid = whole > 0 && !(starts_with_zero && whole > 1) && !matches!(self.byte(), Some(b'e' | b'E'));
        (is_valid && whole + scale <= DIGITS_MAX && !(is_negative && number == 0))
            .then(|| (if is_negative { -number.cast_signed() } else { number.cast_signed() }, scale as u8))
    }

    /// Passes one or more digits.
    #[inline(always)]
    fn digits(&mut self) -> bool {
        self.append_digits(&mut 0) > 0
    }

    #[inline(always)]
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

    #[inline(always)]
    pub(super) fn skip(&mut self) -> Result<(), RowError> {
        let mut ahead = *self;
        let is_plain = if ahead.peek() == Some(b'"') { ahead.plain_string().is_some() } else { ahead.number() };
        if !is_plain {
            return self.with_copy(|json| json.skip_nested(0));
        }
        self.advance_to(ahead);
        Ok(())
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
