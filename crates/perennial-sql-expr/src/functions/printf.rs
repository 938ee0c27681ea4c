//! `PRINTF`: the conversions of Java's `Formatter` for strings, booleans and numbers.

use super::compile::string;
use super::strings::split_at;
use super::{Call, Compiled};
use crate::error::check_size;
use crate::evaluator::Node;
use crate::{DataType, Value, Zone, text};

/// A greater width or precision makes a format invalid.
const WIDTH_MAX: usize = 1 << 20;

pub(super) fn compile(mut call: Call) -> Compiled {
    let types = Vec::from_iter(call.expr.operands().iter().skip(1).map(|argument| argument.ty.clone()));
    let zone = call.context.zone.clone();
    let [format] = call.take();
    let nodes = call.nodes;
    Ok(Node::function(move |row| {
        let Value::String(format) = &*format.eval(row)? else { return Ok(Value::Null) };
        let values: Vec<Value> = nodes.iter().map(|node| node.owned(row)).collect::<Result<_, _>>()?;
        let mut formatter = Formatter { values: &values, types: &types, zone: &zone, next: 0, previous: None };
        let mut rest = format.as_str();
        let mut out = String::new();
        while let Some((before, after)) = rest.split_once('%') {
            rest = after;
            let Some(text) = formatter.convert(&mut rest) else { return Ok(Value::Null) };
            out.extend([before, &text]);
            check_size(out.len())?;
        }
        string(out + rest)
    }))
}

struct Formatter<'a> {
    values: &'a [Value],
    types: &'a [DataType],
    zone: &'a Zone,
    /// The argument of the next specifier without an index.
    next: usize,
    previous: Option<usize>,
}

/// `%[index$][flags][width][.precision]conversion`.
struct Specifier<'a> {
    index: Option<usize>,
    flags: &'a str,
    width: usize,
    precision: Option<usize>,
    conversion: char,
}

fn take_while<'a>(text: &mut &'a str, accept: fn(char) -> bool) -> &'a str {
    let (taken, rest) = text.split_at(text.find(|character| !accept(character)).unwrap_or(text.len()));
    *text = rest;
    taken
}

impl<'a> Specifier<'a> {
    /// Consumes what follows the `%`.
    fn parse(text: &mut &'a str) -> Option<Self> {
        let digits = |text: &mut &'a str| take_while(text, |character| character.is_ascii_digit());
        let number = |digits: &str| digits.parse::<usize>().ok().filter(|number| *number <= WIDTH_MAX);
        let (mut ahead, mut index, mut precision) = (*text, None, None);
        let position = digits(&mut ahead);
        if let Some(rest) = ahead.strip_prefix('$') {
            index = Some(number(position)?.checked_sub(1)?);
            *text = rest;
        }
        let flags = take_while(text, |character| "-#+ 0,(<".contains(character));
        let width = match digits(text) {
            "" => 0,
            width => number(width)?,
        };
        if let Some(rest) = text.strip_prefix('.') {
            *text = rest;
            precision = Some(number(digits(text))?);
        }
        let mut rest = text.chars();
        let conversion = rest.next()?;
        *text = rest.as_str();
        Some(Self { index, flags, width, precision, conversion })
    }

    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    fn truncate(&self, text: &str) -> String {
        split_at(text, self.precision.unwrap_or(usize::MAX)).0.to_owned()
    }

    /// Puts zeros between the prefix and the digits if the flag `0` is set.
    fn fill(&self, prefix: &str, digits: &str) -> String {
        let zeros = if self.has('0') { self.width.saturating_sub(prefix.len() + digits.len()) } else { 0 };
        [prefix, &"0".repeat(zeros), digits].concat()
    }

    fn signed(&self, is_negative: bool, mut magnitude: &str) -> String {
        let mut digits = take_while(&mut magnitude, |character| character.is_ascii_digit()).to_owned();
        if self.has(',') {
            (1..digits.len()).rev().skip(2).step_by(3).for_each(|offset| digits.insert(offset, ','));
        }
        let (prefix, suffix) = match is_negative {
            true if self.has('(') => ("(", ")"),
            true => ("-", ""),
            false if self.has('+') => ("+", ""),
            false => (if self.has(' ') { " " } else { "" }, ""),
        };
        self.fill(prefix, &[&digits, magnitude, suffix].concat())
    }

    /// `%e`, `%f` or `%g` of a number that is written without an exponent.
    fn real(&self, number: &str) -> String {
        let digits = Digits::of(number.trim_start_matches('-'));
        let precision = self.precision.unwrap_or(6);
        let magnitude = match self.conversion {
            'f' => digits.fixed(precision),
            'e' | 'E' => digits.scientific(precision),
            _ => {
                let count = precision.max(1) as isize;
                let digits = digits.rounded(count);
                let point = digits.point;
                if (-3..=count).contains(&point) {
                    digits.fixed((count - point) as usize)
                } else {
                    digits.scientific(count as usize - 1)
                }
            }
        };
        self.signed(number.starts_with('-'), &magnitude)
    }
}

impl Formatter<'_> {
    /// Consumes a specifier, and returns its text. `None` if it is invalid or does not fit its argument.
    fn convert(&mut self, format: &mut &str) -> Option<String> {
        let spec = Specifier::parse(format)?;
        let mut text = match spec.conversion {
            '%' => "%".to_owned(),
            'n' => "\n".to_owned(),
            'b' | 'B' | 'c' | 'C' | 'd' | 'e' | 'E' | 'f' | 'g' | 'G' | 'o' | 's' | 'S' | 'x' | 'X' => {
                self.argument(&spec)?
            }
            _ => return None,
        };
        if spec.conversion.is_ascii_uppercase() {
            text = text.to_uppercase();
        }
        let padding = " ".repeat(spec.width.saturating_sub(text.chars().count()));
        Some(if spec.has('-') { text + &padding } else { padding + &text })
    }

    fn argument(&mut self, spec: &Specifier) -> Option<String> {
        let index = match spec.index {
            _ if spec.has('<') => self.previous?,
            Some(index) => index,
            None => {
                self.next += 1;
                self.next - 1
            }
        };
        self.previous = Some(index);
        let (value, ty) = (self.values.get(index)?, self.types.get(index)?);
        let plain = || text::format(value, ty, self.zone);
        Some(match (spec.conversion.to_ascii_lowercase(), value) {
            ('b' | 's', Value::Bool(truth)) => spec.truncate(&truth.to_string()),
            ('b', _) => spec.truncate(&(!value.is_null()).to_string()),
            (_, Value::Null) => spec.truncate("null"),
            ('s', _) => spec.truncate(&plain()),
            ('e' | 'f' | 'g', Value::Float(number)) if number.is_finite() => spec.real(&number.to_string()),
            ('e' | 'f' | 'g', Value::Float(_)) => plain(),
            ('e' | 'f' | 'g', Value::Decimal(_)) => spec.real(&plain()),
            (conversion, Value::Int(number)) if ty.is_integer() && spec.precision.is_none() => {
                let prefix = |prefix| if spec.has('#') { prefix } else { "" };
                match conversion {
                    'c' => char::from_u32(u32::try_from(*number).ok()?)?.into(),
                    'd' => spec.signed(*number < 0, &number.unsigned_abs().to_string()),
                    'o' => spec.fill(prefix("0"), &format!("{:o}", unsigned(*number, ty))),
                    'x' => spec.fill(prefix("0x"), &format!("{:x}", unsigned(*number, ty))),
                    _ => return None,
                }
            }
            _ => return None,
        })
    }
}

/// The two's complement in the width of the type.
fn unsigned(number: i64, ty: &DataType) -> u64 {
    match ty {
        DataType::TinyInt => (number as u8).into(),
        DataType::SmallInt => (number as u16).into(),
        DataType::Int => (number as u32).into(),
        _ => number as u64,
    }
}

/// A number that is not negative. Java rounds its shortest decimal form half up, whereas Rust rounds the exact binary value to even.
struct Digits {
    /// Without leading zeros.
    digits: Vec<u8>,
    /// The number of digits before the point.
    point: isize,
}

impl Digits {
    fn of(number: &str) -> Self {
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = Vec::from_iter(whole.bytes().chain(fraction.bytes()).skip_while(|digit| *digit == b'0'));
        Self { point: if digits.is_empty() { 1 } else { digits.len() as isize - fraction.len() as isize }, digits }
    }

    fn at(&self, index: isize) -> char {
        usize::try_from(index).ok().and_then(|index| self.digits.get(index)).map_or('0', |digit| char::from(*digit))
    }

    /// With at most `count` digits.
    fn rounded(mut self, count: isize) -> Self {
        let rounds_up = self.at(count) >= '5';
        self.digits.truncate(count.max(0) as usize);
        if rounds_up {
            while self.digits.pop_if(|digit| *digit == b'9').is_some() {}
            match self.digits.last_mut() {
                Some(digit) => *digit += 1,
                None => return Self { digits: vec![b'1'], point: self.point + 1 },
            }
        }
        self
    }

    fn write(&self, point: isize, precision: usize) -> String {
        let whole = (point.min(1) - 1..point).map(|index| self.at(index));
        let fraction = (point..point + precision as isize).map(|index| self.at(index));
        whole.chain((precision > 0).then_some('.')).chain(fraction).collect()
    }

    fn fixed(self, precision: usize) -> String {
        let count = self.point + precision as isize;
        let rounded = self.rounded(count);
        rounded.write(rounded.point, precision)
    }

    fn scientific(self, precision: usize) -> String {
        let rounded = self.rounded(precision as isize + 1);
        format!("{}e{:+03}", rounded.write(1, precision), rounded.point - 1)
    }
}
