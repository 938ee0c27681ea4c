//! JSON that serde_json does not read into the job's types: numbers, flags and text as other programs write them.

use std::collections::BTreeMap;

use serde::de::{DeserializeOwned, Error};
use serde_json::value::RawValue;

use crate::FormatError;
use crate::partition::Partition;
use crate::value::{Misfit, Value};

/// Most lists and objects within each other, as for serde_json.
const DEPTH_MAX: u8 = 128;

/// Reads the values of a message for which serde_json gave this error.
pub(super) fn read<T: DeserializeOwned>(
    message: &str,
    partition: &Partition,
    error: serde_json::Error,
) -> Result<Vec<T>, FormatError> {
    let json = as_serde_reads(message);
    if !error.is_data() && json == message {
        return Err(error.into());
    }
    let mut records = Vec::new();
    for json in serde_json::Deserializer::from_str(&json).into_iter::<&RawValue>() {
        let record = record(json?, partition).map_err(|error| match records.len() {
            0 => error,
            before => Misfit::custom(format_args!("JSON value {}: {error}", before + 1)).into(),
        });
        records.push(record?);
    }
    Ok(records)
}

/// The values of a message, before anybody asks for a type.
#[cfg(feature = "debezium")]
pub(super) fn values(message: &str) -> serde_json::Result<Vec<Value<'static>>> {
    let json = as_serde_reads(message);
    serde_json::Deserializer::from_str(&json).into_iter::<&RawValue>().map(|json| value(json?, DEPTH_MAX)).collect()
}

fn record<T: DeserializeOwned>(json: &RawValue, partition: &Partition) -> Result<T, FormatError> {
    let mut value = value(json, DEPTH_MAX)?;
    value.add_partition(partition);
    Ok(value.read_or_retry()?)
}

/// Halves of characters that stand alone become the sign for what cannot be shown. JavaScript writes them where it has cut a text within an
/// emoji.
fn with_whole_characters(text: &str) -> String {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    let (mut whole, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.find('\\') {
        let (before, escaped) = rest.split_at(at);
        whole.push_str(before);
        let length = match unit(escaped) {
            Some(0xd800..0xdc00) if matches!(escaped.get(6..).and_then(unit), Some(0xdc00..0xe000)) => 12,
            Some(0xd800..0xe000) => {
                whole.push_str("\\ufffd");
                rest = escaped.get(6..).unwrap_or_default();
                continue;
            }
            // The character behind a backslash begins no other escape.
            _ => 1 + escaped.chars().nth(1).map_or(0, char::len_utf8),
        };
        let (escape, behind) = escaped.split_at(length);
        whole.push_str(escape);
        rest = behind;
    }
    whole + rest
}

/// `NaN` and `Infinity` as text. JSON has no such numbers, and Python writes them all the same.
fn as_serde_reads(json: &str) -> String {
    let mut is_text = false;
    let parts = json.split('"').map(|part| {
        if is_text {
            // An escaped quote is within the text.
            is_text = part.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
            return with_whole_characters(part);
        }
        is_text = true;
        part.replace("NaN", "\"NaN\"").replace("Infinity", "\"Infinity\"").replace("-\"Infinity\"", "\"-Infinity\"")
    });
    parts.collect::<Vec<_>>().join("\"")
}

fn value(json: &RawValue, depth: u8) -> serde_json::Result<Value<'static>> {
    let text = json.get();
    let depth = depth.checked_sub(1).ok_or_else(|| serde_json::Error::custom("recursion limit exceeded"))?;
    Ok(match text.as_bytes().first() {
        Some(b'{') => {
            // The last field of each name counts, as for most readers. Their places in the text give their order.
            let mut fields = Vec::from_iter(serde_json::from_str::<BTreeMap<String, &RawValue>>(text)?);
            fields.sort_unstable_by_key(|(_, json)| json.get().as_ptr());
            let fields = fields.into_iter().map(|(name, json)| Ok((name.into(), value(json, depth)?)));
            Value::Fields(fields.collect::<serde_json::Result<_>>()?)
        }
        Some(b'[') => {
            let items = serde_json::from_str::<Vec<&RawValue>>(text)?.into_iter();
            Value::List(items.map(|json| value(json, depth)).collect::<serde_json::Result<_>>()?)
        }
        Some(b'"') => Value::Text(serde_json::from_str(text)?),
        Some(b't') => Value::Flag(true),
        Some(b'f') => Value::Flag(false),
        Some(b'n') => Value::Null,
        _ if text.parse().is_ok_and(f64::is_finite) => Value::Number(text.to_owned()),
        _ => return Err(serde_json::Error::custom("number out of range")),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use chrono::NaiveDateTime;
    use serde::{Deserialize, Deserializer};

    use super::*;
    use crate::read_json;

    #[test]
    fn each_time_is_retried_alone_and_text_is_kept() {
        static READS: AtomicUsize = AtomicUsize::new(0);
        struct Time;
        impl<'de> Deserialize<'de> for Time {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                READS.fetch_add(1, Ordering::Relaxed);
                NaiveDateTime::deserialize(from).map(|_| Self)
            }
        }
        type Row = (String, Option<Time>, BTreeMap<String, Time>, Result<Time, ()>);

        let time = "2026-03-29 01:30:00";
        let row = format!(r#"["{time}", "{time}", {{"a": "{time}", "b": "{time}"}}, {{"Ok": "{time}"}}]"#);
        let rows: Vec<Row> = read_json(&format!("[{}]", vec![row; 50].join(","))).unwrap();
        assert!(rows.len() == 50 && rows.iter().all(|row| row.0 == time));
        assert_eq!(READS.load(Ordering::Relaxed), 1 + 2 * 4 * 50);
    }

    #[test]
    fn nesting_is_limited() {
        let read = |depth| read_json::<serde_json::Value>(&("[".repeat(depth) + &"]".repeat(depth)));
        read(127).unwrap();
        for depth in [128, 100_000] {
            assert!(read(depth).unwrap_err().to_string().starts_with("recursion limit exceeded"));
        }
    }
}
