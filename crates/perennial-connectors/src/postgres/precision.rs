//! Which values the server would change silently, by the type of their column.

use std::borrow::Cow;

use perennial_formats::Precision;
use serde_json::value::RawValue;

/// The fractional digits of a time whose type names none.
const SECONDS_DEFAULT: usize = 6;

/// A column that keeps only some values.
#[derive(Clone, Copy, Debug)]
pub(super) struct NarrowColumn {
    /// In the table's columns.
    pub(super) index: usize,
    pub(super) is_key: bool,
    /// Of an array, that of its elements.
    precision: Precision,
    is_array: bool,
    /// Whether the server ignores the offset or zone of a time.
    drops_zone: bool,
}

impl NarrowColumn {
    /// For a type as `format_type` spells it. `None` if it keeps each value that it accepts, apart from padding.
    pub(super) fn new(index: usize, is_key: bool, ty: &str) -> Option<Self> {
        let modifier = ty.split(['(', ')']).nth(1);
        let seconds = || modifier.map_or(Ok(SECONDS_DEFAULT), str::parse).ok();
        let precision = match ty.split(['(', ' ', '[']).next()? {
            "numeric" => Precision::Digits(modifier?.split_once(',')?.1.parse().ok()?),
            "money" => Precision::Digits(2),
            "time" | "interval" => Precision::Time(seconds()?),
            "timestamp" => Precision::Timestamp(seconds()?),
            "date" => Precision::Days,
            "real" => Precision::Float,
            "double" => Precision::Double,
            "name" => Precision::Bytes(63),
            "\"char\"" => Precision::Bytes(1),
            _ if ty.starts_with("character varying") => Precision::Chars(modifier?.parse().ok()?),
            _ => return None,
        };
        Some(Self {
            index,
            is_key,
            precision,
            is_array: ty.ends_with("[]"),
            drops_zone: ty.contains("without time zone"),
        })
    }

    pub(super) fn keeps(&self, json: &str) -> bool {
        let text = match json.as_bytes().first() {
            Some(b'n') => return true,
            Some(b'[') if self.is_array => {
                let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
                return items.iter().all(|item| self.keeps(item.get()));
            }
            Some(b'"') if json.contains('\\') => Cow::Owned(serde_json::from_str::<String>(json).unwrap_or_default()),
            _ => Cow::Borrowed(json.trim_matches('"')),
        };
        self.keeps_text(&text)
    }

    pub(super) fn keeps_text(&self, text: &str) -> bool {
        let keeps = |text: &str| self.precision.keeps(text) && !(self.drops_zone && has_zone(text));
        match (text.starts_with('{'), self.is_array, self.precision) {
            (true, true, _) => elements(text).iter().all(|element| keeps(element)),
            // The server skips the punctuation of an array in a time, and the offset with it.
            (true, false, Precision::Time(_) | Precision::Timestamp(_) | Precision::Days) => false,
            _ => keeps(text),
        }
    }
}

/// Whether a time has an offset or a zone other than UTC. An offset with seconds does not count: SQL adds one to each timestamp,
/// whose local time is meant for a column without a zone.
fn has_zone(text: &str) -> bool {
    let Some((_, rest)) = text.split_once(':') else { return false };
    if let Some((_, offset)) = rest.split_once(['+', '-']) {
        return offset.matches(':').count() < 2 && offset.contains(|digit| ('1'..='9').contains(&digit));
    }
    let is_harmless =
        |word: &str| ["", "Z", "UTC", "GMT", "AM", "PM", "AD", "BC"].iter().any(|it| it.eq_ignore_ascii_case(word));
    !rest.split(|letter: char| !letter.is_ascii_alphabetic()).all(is_harmless)
}

/// The elements of an array literal such as `{{1,"a \" b"}}`.
pub(super) fn elements(literal: &str) -> Vec<String> {
    let (mut elements, mut element, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut characters = literal.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' => element.extend(characters.next()),
            '{' | '}' | ',' if !is_quoted => {
                elements.extend(Some(std::mem::take(&mut element)).filter(|text| !text.is_empty() && text != "NULL"));
            }
            other => element.push(other),
        }
    }
    elements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_without_a_zone_refuses_an_offset() {
        let keeps = |ty, text: &str| NarrowColumn::new(0, false, ty).unwrap().keeps_text(text);
        for (zone, is_kept) in [
            ("", true),
            ("Z", true),
            ("+00:00", true),
            (" PM", true),
            ("+02:00:00", true),
            ("+02:00", false),
            (".5 -05", false),
            (" PST", false),
        ] {
            let (time, timestamp) = (format!("10:00:00{zone}"), format!("2026-01-01 10:00:00{zone}"));
            assert_eq!(keeps("time without time zone", &time), is_kept, "{zone}");
            assert_eq!(keeps("timestamp(3) without time zone", &timestamp), is_kept, "{zone}");
            assert_eq!(keeps("timestamp without time zone[]", &format!("{{\"{timestamp}\"}}")), is_kept, "{zone}");
            assert!(keeps("timestamp with time zone", &timestamp), "{zone}");
        }
    }

    #[test]
    fn each_element_of_an_array_is_checked() {
        for (ty, kept, changed) in [
            ("numeric(5,1)", "null", "1.26"),
            ("numeric(5,1)[]", "[[1.2,null]]", r#"[[1.2,"1.26"]]"#),
            ("timestamp(0) with time zone[]", r#""{NULL}""#, r#""{\"2025-01-01 10:00:00.5\"}""#),
            ("character varying(2)[]", r#""{\"\\\" \",ab}""#, r#""{\"a, \"}""#),
            ("real[]", r#""{0.1,0.2}""#, r#""{0.1,0.123456789}""#),
        ] {
            let column = NarrowColumn::new(0, false, ty).unwrap();
            assert!(column.keeps(kept) && !column.keeps(changed), "{ty}");
        }
    }
}
