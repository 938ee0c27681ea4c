//! Literals, with the types that Flink gives them.

use perennial_sql_expr::{DataType, Evaluator, Expr, ExprKind, Value, Zone, text};
use sqlparser::ast;

use super::scope::Scope;
use super::{Binder, Result, build};

/// A thousand years, so that arithmetic on windows cannot overflow.
const DURATION_MAX_MS: i64 = 1_000 * 365 * 86_400_000;

pub(super) fn string_of(expr: &ast::Expr) -> Option<&str> {
    match expr {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::SingleQuotedString(text), .. }) => Some(text),
        _ => None,
    }
}

pub(super) fn integer_of(expr: &ast::Expr) -> Option<i64> {
    match expr {
        ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), .. }) => digits.parse().ok(),
        _ => None,
    }
}

impl Binder<'_> {
    pub(super) fn literal(self, value: &ast::Value) -> Result<Expr> {
        match value {
            ast::Value::Null => Ok(build::null(DataType::Null)),
            ast::Value::Boolean(value) => Ok(build::boolean(*value)),
            ast::Value::Number(digits, false) => self.number(digits),
            ast::Value::SingleQuotedString(text) | ast::Value::UnicodeStringLiteral(text) => Ok(build::string(text)),
            ast::Value::HexStringLiteral(digits) => match hexadecimal(digits) {
                Some(bytes) => Ok(Expr::literal(Value::Bytes(bytes), DataType::Bytes)),
                None => {
                    Err(self.error("invalid binary literal").hint("write pairs of hexadecimal digits, like x'0A1B'"))
                }
            },
            _ => Err(self.unsupported("this kind of literal").hint("use CAST to give a value its type")),
        }
    }

    pub(super) fn number(self, text: &str) -> Result<Expr> {
        let number = if text.contains(['e', 'E']) {
            text.parse()
                .ok()
                .filter(|number: &f64| number.is_finite())
                .map(|number| Expr::literal(Value::Float(number), DataType::Double))
        } else {
            exact_number(text)
        };
        number.ok_or_else(|| {
            self.error("this number is out of range").hint("write at most 38 digits, or a DOUBLE like 1.5E40")
        })
    }

    /// `DATE '…'`, `TIME '…'` or `TIMESTAMP '…'`. Its precision is the number of digits written.
    pub(super) fn time_literal(self, keyword: &ast::Ident, value: &ast::Expr) -> Result<Expr> {
        let keyword = keyword.value.to_ascii_uppercase();
        let text = string_of(value).unwrap_or_default().trim();
        let digits = text.rsplit_once('.').map_or(0, |(_, fraction)| fraction.len().min(9) as u8);
        let (ty, example) = match keyword.as_str() {
            "DATE" => (DataType::Date, "2025-01-31"),
            "TIME" if text.trim_end_matches('0').rsplit_once('.').is_some_and(|(_, fraction)| fraction.len() > 3) => {
                let error = self.at_expr(value).error(format!("'{text}' has more digits than a TIME holds"));
                return Err(error.hint("write at most three fractional digits"));
            }
            "TIME" => (DataType::Time(digits.min(3)), "23:59:00"),
            _ => (DataType::Timestamp(digits), "2025-01-31 23:59:00"),
        };
        match text::parse(text, &ty, &Zone::default()) {
            Some(value) => Ok(Expr::literal(value, ty)),
            None => Err(self
                .at_expr(value)
                .error(format!("'{text}' is not a valid {keyword}"))
                .hint(format!("write the literal like '{example}'"))),
        }
    }

    pub(super) fn interval(self, interval: &ast::Interval) -> Result<Expr> {
        match (integer_of(&interval.value), &interval.leading_field) {
            (Some(months), Some(ast::DateTimeField::Month)) => {
                Ok(Expr::literal(Value::Int(months), DataType::IntervalMonths))
            }
            (Some(millis), Some(ast::DateTimeField::Millisecond)) => {
                Ok(Expr::literal(Value::Int(millis), DataType::IntervalMillis))
            }
            _ => Err(self.error("expected an interval").hint("write the interval like INTERVAL '5' MINUTE")),
        }
    }

    /// The value of an expression that depends on no row, clock or time zone.
    pub(super) fn constant(self, expr: &Expr, what: &str) -> Result<Value> {
        if !is_constant(expr) {
            return Err(self.error(format!("{what} must be a constant")).hint("write a literal"));
        }
        Evaluator::new(expr, &Zone::default()).eval(&[]).map_err(|error| self.error(error.to_string()))
    }

    /// A number of rows.
    pub(super) fn count(self, expr: &ast::Expr, what: &str) -> Result<u64> {
        let count = integer_of(expr).and_then(|count| u64::try_from(count).ok());
        count.ok_or_else(|| {
            self.at_expr(expr).error(format!("{what} must be a non-negative integer")).hint("write a literal like 10")
        })
    }

    /// A constant interval in milliseconds.
    pub(super) fn duration(self, expr: &ast::Expr, what: &'static str) -> Result<i64> {
        let binder = self.at_expr(expr);
        let interval = binder.scalar(expr, &Scope::default(), what)?;
        match (&interval.ty, binder.constant(&interval, what)?) {
            (DataType::IntervalMillis, Value::Int(millis))
                if (-DURATION_MAX_MS..=DURATION_MAX_MS).contains(&millis) =>
            {
                Ok(millis)
            }
            (DataType::IntervalMillis, Value::Int(_)) => {
                Err(binder.error(format!("{what} exceeds the limit of 1000 years")))
            }
            _ => {
                let error = binder.error(format!("{what} must be an INTERVAL of days, hours, minutes or seconds"));
                Err(error.hint("write the interval like INTERVAL '5' MINUTE"))
            }
        }
    }
}

fn is_constant(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Literal(_) => true,
        ExprKind::Call(
            "CAST" | "NEGATE" | "+" | "-" | "*" | "/" | "||" | "CHR" | "AS VARCHAR" | "AS CHAR" | "ARRAY",
            operands,
        ) => !matches!(expr.ty, DataType::TimestampLtz(_)) && operands.iter().all(is_constant),
        _ => false,
    }
}

fn exact_number(text: &str) -> Option<Expr> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let unscaled: i128 = format!("{whole}{fraction}").parse().ok()?;
    if fraction.is_empty()
        && let Ok(integer) = i64::try_from(unscaled)
    {
        return Some(i32::try_from(integer).map_or(build::bigint(integer), build::int));
    }
    // The zero before the point counts: 0.05 is a DECIMAL(3, 2).
    let precision = (whole.trim_start_matches('-').len() + fraction.len()).min(38);
    let fits = fraction.len() <= 38 && unscaled.unsigned_abs() < 10_u128.pow(38);
    fits.then_some(Expr::literal(Value::Decimal(unscaled), DataType::Decimal(precision as u8, fraction.len() as u8)))
}

fn hexadecimal(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    digits.as_bytes().chunks(2).map(|pair| Some((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8)).collect()
}
