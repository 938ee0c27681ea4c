//! The values that a store refuses for the type of their column. A value passes if in doubt, and the server then decides.

use std::ops::RangeInclusive;

/// A condition on the text of a value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Limit {
    /// A number, which may be infinite or NaN.
    Number,
    /// A finite number.
    Finite,
    /// A number in this range.
    Range(RangeInclusive<i128>),
    /// A number without an exponent, whose fraction is zero.
    Whole,
    /// The digits of a number before its decimal point.
    WholeDigits(usize),
    /// Further spaces at the end are cut off.
    Chars(usize),
    Bytes(usize),
    /// The characters that the column's encoding has, or more.
    Characters(RangeInclusive<char>),
    Labels(Vec<String>),
    Uuid,
}

impl Limit {
    /// The range of an integer type.
    pub(crate) fn integer(bits: u32, is_signed: bool) -> Self {
        Self::Range(if is_signed { -(1 << (bits - 1))..=(1 << (bits - 1)) - 1 } else { 0..=(1 << bits) - 1 })
    }

    /// What is wrong with the value.
    pub(crate) fn violation(&self, text: &str) -> Option<&'static str> {
        let (holds, problem) = match self {
            Self::Chars(length) => {
                (text.len() <= *length || text.trim_end_matches(' ').chars().count() <= *length, "is too long")
            }
            Self::Bytes(length) => (text.len() <= *length, "is too long"),
            Self::Characters(range) => {
                (text.chars().all(|it| range.contains(&it)), "has a character that the column cannot store")
            }
            Self::Labels(labels) => (labels.iter().any(|label| label == text), "is none of the labels"),
            Self::Uuid => {
                let mut digits = text.bytes().filter(|byte| !b"-{}".contains(byte));
                (digits.clone().count() == 32 && digits.all(|byte| byte.is_ascii_hexdigit()), "is not a UUID")
            }
            _ => return self.numeric_violation(text.trim_ascii()),
        };
        (!holds).then_some(problem)
    }

    fn numeric_violation(&self, text: &str) -> Option<&'static str> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let integer = whole.parse::<i128>().ok().filter(|_| fraction.bytes().all(|digit| digit.is_ascii_digit()));
        let Some(number) = integer.map(|it| it as f64).or_else(|| text.parse().ok()) else {
            // PostgreSQL 16 also reads `0x1f` and `1_000`.
            let digits = text.trim_start_matches(['+', '-']).to_ascii_lowercase();
            let has_prefix = ["0x", "0o", "0b"].iter().any(|prefix| digits.starts_with(prefix));
            let is_grouped = digits.replace('_', "").parse::<f64>().is_ok();
            return (!has_prefix && !is_grouped).then_some("is not a number");
        };
        let holds = match (self, integer) {
            (Self::Whole, _) => {
                let is_whole = integer.is_some() && fraction.bytes().all(|digit| digit == b'0');
                return (!is_whole).then_some("is not a whole number");
            }
            (Self::Finite, _) => number.is_finite(),
            (Self::Range(range), Some(integer)) => range.contains(&integer),
            (Self::Range(range), None) => (*range.start() as f64..=*range.end() as f64).contains(&number.trunc()),
            (Self::WholeDigits(digits), Some(integer)) => {
                integer.unsigned_abs().checked_ilog10().is_none_or(|exponent| (exponent as usize) < *digits)
            }
            (Self::WholeDigits(digits), None) => number.is_nan() || number.abs() < 10_f64.powf(*digits as f64),
            _ => true,
        };
        (!holds).then_some("is out of range")
    }
}

/// Follows the error of a server that refuses a record for its content.
pub(crate) const SERVER_ONLY: &str =
    "; the sink cannot skip or reject a record that only the server finds invalid, so change the table or the job";

/// A value that its column would refuse.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Misfit {
    #[error("column `{0}`: the value is null, but the table in the database has NOT NULL there")]
    Null(String),
    #[error("column `{column}`: the value `{value:.100}` {problem} for the type `{ty:.100}` of the stored table")]
    Value { column: String, ty: String, value: String, problem: &'static str },
}

/// A column of a store.
#[derive(Clone, Debug)]
pub(crate) struct ColumnLimits {
    pub(crate) name: String,
    /// As the server spells it.
    pub(crate) ty: String,
    /// Whether a null is refused, and no trigger or generator could replace it first.
    pub(crate) is_required: bool,
    pub(crate) limits: Vec<Limit>,
}

impl ColumnLimits {
    /// `None` is null.
    pub(crate) fn check(&self, text: Option<&str>) -> Result<(), Misfit> {
        let Some(text) = text else {
            return if self.is_required { Err(Misfit::Null(self.name.clone())) } else { Ok(()) };
        };
        self.limits.iter().find_map(|limit| limit.violation(text)).map_or(Ok(()), |it| Err(self.misfit(text, it)))
    }

    #[cold]
    pub(crate) fn misfit(&self, text: &str, problem: &'static str) -> Misfit {
        // A rejects table may be in a database that stores no NUL either.
        let value = text.replace('\0', "\\0");
        Misfit::Value { column: self.name.clone(), ty: self.ty.clone(), value, problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_holds_up_to_its_edge() {
        for (limit, accepted, refused) in [
            (Limit::integer(16, true), &["-32768", " 32767.00", "3E4", "1_0"][..], &["32768", "-4E4", "NaN", ""][..]),
            (Limit::integer(64, false), &["18446744073709551615"], &["18446744073709551616", "-1", "1x"]),
            (Limit::Whole, &["-5", "5.00"], &["5.5", "1.0E10"]),
            (Limit::WholeDigits(2), &["-99.99", "0", ".5", "9.9E1", "NaN"], &["100", "-1.0E2", "Infinity", "ten"]),
            (Limit::WholeDigits(0), &["0.5"], &["1.0"]),
            (Limit::Finite, &["1.0E300"], &["NaN", "-Infinity"]),
            (Limit::Number, &["NaN", "-Infinity"], &["one"]),
            (Limit::Chars(2), &["äö", "ab  "], &["abc"]),
            (Limit::Bytes(2), &["ä"], &["äö"]),
            (Limit::Characters('\u{1}'..='\u{ffff}'), &["€"], &["😀", "a\0"]),
            (
                Limit::Uuid,
                &["{A0EEBC99-9c0b4ef8-bb6d-6bb9bd380a11}"],
                &["a0eebc99", "g0eebc999c0b4ef8bb6d6bb9bd380a11"],
            ),
        ] {
            accepted.iter().for_each(|text| assert_eq!(limit.violation(text), None, "{limit:?} {text}"));
            refused.iter().for_each(|text| assert!(limit.violation(text).is_some(), "{limit:?} {text}"));
        }
    }
}
