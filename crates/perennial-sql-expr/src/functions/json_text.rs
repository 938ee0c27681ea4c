//! Functions over JSON texts: quoting, embedding, and joining those that an aggregate has collected.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::compile::string;
use super::json::{json_object, normalize};
use super::signature::Parameter::{Array, Keyword};
use super::strings::{join, unary};
use super::{Arguments, Checked, Evaluated, Function, Signature, strict};
use crate::error::check_size;
use crate::pattern::json_path::validate;
use crate::{DataType, EvalError, Value};

pub(super) fn table() -> Vec<Function> {
    vec![
        strict(
            "JSON(json)",
            "Embeds JSON text in a JSON object or array without quoting it. Null if the text is empty; invalid JSON \
             fails the job.",
            unary,
            embed,
        )
        .fallible(),
        strict("JSON_QUOTE(string)", "Quotes the string as JSON, using only ASCII characters.", unary, quote),
        strict("JSON_UNQUOTE(json)", "Unquotes a JSON string. Any other text is returned unchanged.", unary, unquote),
        strict(
            "JSON_ARRAYAGG(value [NULL | ABSENT ON NULL])",
            "Aggregates the values into a JSON array, in the order in which they arrive.",
            check_aggregate,
            array,
        ),
        strict(
            "JSON_OBJECTAGG([KEY] key VALUE value [NULL | ABSENT ON NULL])",
            "Aggregates keys and values into a JSON object. For a duplicate key, the last value wins.",
            check_aggregate,
            object,
        )
        .fallible(),
    ]
}

fn embed(a: &Arguments) -> Evaluated {
    if a.str(0).trim_ascii().is_empty() {
        return Ok(Value::Null);
    }
    let json = validate(a.str(0)).and_then(|json| normalize(json, 0));
    string(json.ok_or_else(|| EvalError::argument("string", a.str(0), "it is not JSON; test it with `IS JSON`"))?)
}

fn quote(a: &Arguments) -> Evaluated {
    let mut out = String::new();
    for character in serde_json::to_string(a.str(0)).unwrap_or_default().chars() {
        match character {
            '/' => out.push_str(r"\/"),
            _ if character.is_ascii() => out.push(character),
            _ => character.encode_utf16(&mut [0; 2]).iter().for_each(|unit| _ = write!(out, r"\u{unit:04x}")),
        }
        check_size(out.len())?;
    }
    string(out)
}

fn unquote(a: &Arguments) -> Evaluated {
    let json = a.str(0);
    let content = serde_json::from_str::<String>(json).ok().filter(|_| json.starts_with('"') && json.ends_with('"'));
    string(content.as_deref().unwrap_or(json))
}

/// The binder passes the `ARRAY_AGG` of the JSON texts, or of arrays of a key and a text.
fn check_aggregate(s: Signature) -> Checked {
    s.takes(&[Keyword(&["NULL", "ABSENT"]), Array])?.returns(DataType::String)
}

/// `None` if the value is left out.
fn entry<'a>(a: &Arguments, json: &'a Value) -> Option<&'a str> {
    json.as_str().or((a.str(0) == "NULL").then_some("null"))
}

fn array(a: &Arguments) -> Evaluated {
    let elements = join(a.list(1).iter().filter_map(|json| entry(a, json)), ",")?;
    string(["[", elements.as_str().unwrap_or_default(), "]"].concat())
}

fn object(a: &Arguments) -> Evaluated {
    let mut members = BTreeMap::new();
    for member in a.list(1) {
        let Value::List(member) = member else { continue };
        let key = Value::at(member, 0).as_str();
        let key = key.ok_or_else(|| EvalError::Argument("a key of `JSON_OBJECTAGG` is null".into()))?;
        members.extend(entry(a, Value::at(member, 1)).map(|json| (key.to_owned(), json.to_owned())));
    }
    let json = json_object(members);
    check_size(json.len())?;
    string(json)
}
