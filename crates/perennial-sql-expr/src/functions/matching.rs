//! `LIKE` and regular expressions.

use regex::Regex;

use super::compile::string_or_null;
use super::signature::Parameter::{Integer, Text};
use super::strings::{int, join};
use super::{Arguments, Call, Checked, Compiled, Evaluated, Function, Signature, compiled, rewritten};
use crate::evaluator::Node;
use crate::pattern::like::Like;
use crate::pattern::regex::{capture, matches, parse};
use crate::{DataType, EvalError, Value};

pub(super) fn table() -> Vec<Function> {
    let rows = [
        compiled(
            "string [NOT] LIKE pattern [ESCAPE 'c']",
            "`%` matches any string, `_` any character.",
            check_like,
            |c| like(c, Like::parse),
        )
        .named("LIKE"),
        compiled(
            "string [NOT] SIMILAR TO pattern [ESCAPE 'c']",
            "Matches like `LIKE`, but the pattern may also have character classes, groups and repetitions.",
            check_like,
            |c| like(c, Like::parse_similar),
        )
        .named("SIMILAR TO"),
        compiled(
            "REGEXP(string, regex)",
            "Whether any substring matches the regular expression.",
            |s| s.takes(&[Text, Text])?.compiles_to(DataType::Boolean),
            |c| c.with_pattern(parse, |a, regex| Ok(Value::Bool(!a.str(1).is_empty() && regex.is_match(a.str(0))))),
        ),
        compiled(
            "REGEXP_COUNT(string, regex)",
            "The number of matches.",
            |s| s.takes(&[Text, Text])?.compiles_to(DataType::Int),
            |c| c.with_pattern(parse, |a, regex| int(matches(regex, a.str(0)).count())),
        ),
        compiled(
            "REGEXP_EXTRACT(string, regex[, group])",
            "The first match of the regular expression, or a capture group of it; null if there is none.",
            |s| s.takes_optional(&[Text, Text], &[Integer])?.compiles_to(DataType::String),
            |c| c.with_pattern(parse, extract),
        ),
        compiled(
            "REGEXP_EXTRACT_ALL(string, regex[, group])",
            "The given capture group (default 1) of every match. Null if there is no such group.",
            |s| s.takes_optional(&[Text, Text], &[Integer])?.compiles_to(DataType::Array(Box::new(DataType::String))),
            |c| c.with_pattern(parse, extract_all),
        ),
        compiled(
            "REGEXP_INSTR(string, regex)",
            "The position of the first match, or 0 if there is none.",
            |s| s.takes(&[Text, Text])?.compiles_to(DataType::Int),
            |c| c.with_pattern(parse, position),
        ),
        rewritten("REGEXP_SUBSTR(string, regex)", "The first match, or null.", |s| {
            s.takes(&[Text, Text])?.means("REGEXP_EXTRACT")
        }),
        compiled(
            "REGEXP_REPLACE(string, regex, replacement)",
            "Replaces every match. Group references such as `$1` are not expanded.",
            |s| s.takes(&[Text; 3])?.compiles_to(DataType::String),
            |c| c.with_pattern(parse, replace),
        ),
        compiled(
            "STR_TO_MAP(string[, entry_regex, value_regex])",
            "Splits the string into a map. By default `,` separates entries and `=` separates a key from its value.",
            check_to_map,
            to_map,
        ),
    ];
    rows.into_iter().map(Function::with_pattern).collect()
}

fn check_like(s: Signature) -> Checked {
    s.takes_optional(&[Text, Text], &[Text])?.compiles_to(DataType::Boolean)
}

fn like(mut call: Call, parse: fn(&str, Option<char>) -> Result<Like, EvalError>) -> Compiled {
    let escape = match call.constant(2) {
        _ if call.nodes.len() == 2 => None,
        Some(Value::Null) => return Ok(Node::Literal(Value::Null)),
        Some(Value::String(escape)) if escape.chars().count() == 1 => escape.chars().next(),
        _ => return Err(EvalError::Argument("`ESCAPE` needs one constant character, such as '!'".into())),
    };
    let prepared = call.prepare(1, move |pattern| parse(pattern, escape))?;
    let [text, pattern] = call.take();
    let test = move |text: &Value, pattern: &Value| match (text, pattern) {
        (Value::String(text), Value::String(pattern)) => prepared.with(pattern, |like| Ok(Some(like.matches(text)))),
        _ => Ok(None),
    };
    Ok(Node::predicate(move |row| text.with(row, |text| pattern.with(row, |pattern| test(text, pattern)))))
}

fn extract(a: &Arguments, regex: &Regex) -> Evaluated {
    let found = match usize::try_from(a.int(2)) {
        Ok(0) => regex.find(a.str(0)).map(|found| found.as_str()),
        Ok(group) if group < regex.captures_len() => capture(regex, a.str(0), group),
        _ => None,
    };
    string_or_null(found)
}

fn extract_all(a: &Arguments, regex: &Regex) -> Evaluated {
    let group = usize::try_from(a.int_or(2, 1)).ok().filter(|group| *group < regex.captures_len());
    let Some(group) = group else { return Ok(Value::Null) };
    let parts =
        matches(regex, a.str(0)).map(|found| Some(regex.captures_at(a.str(0), found.start())?.get(group)?.as_str()));
    parts.map(string_or_null).collect::<Result<_, _>>().map(Value::List)
}

fn position(a: &Arguments, regex: &Regex) -> Evaluated {
    int(regex.find(a.str(0)).map_or(0, |found| a.str(0).split_at(found.start()).0.chars().count() + 1))
}

fn replace(a: &Arguments, regex: &Regex) -> Evaluated {
    let text = a.str(0);
    let ranges = matches(regex, text).map(|found| found.range()).chain(std::iter::once(text.len()..text.len()));
    join(ranges.scan(0, |start, found| text.get(std::mem::replace(start, found.end)..found.start)), a.str(2))
}

fn check_to_map(s: Signature) -> Checked {
    let ty = DataType::Map(Box::new(DataType::String), Box::new(DataType::String));
    s.takes_optional(&[Text], &[Text, Text])?.or_default(1, ",").or_default(2, "=").compiles_to(ty)
}

fn to_map(call: Call) -> Compiled {
    let between_entries = call.prepare(1, parse)?;
    let before_value = call.prepare(2, parse)?;
    call.strict(move |a| {
        let mut entries: Vec<&str> = between_entries.with(a.str(1), |regex| Ok(regex.split(a.str(0)).collect()))?;
        // Java's `split` drops trailing empty parts.
        while entries.pop_if(|entry| entry.is_empty()).is_some() {}
        before_value.with(a.str(2), |regex| {
            let split = |entry| {
                let mut parts = regex.splitn(entry, 2).map(|part| Value::String(part.into()));
                (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
            };
            Ok(Value::map(entries.into_iter().map(split).collect()))
        })
    })
}
