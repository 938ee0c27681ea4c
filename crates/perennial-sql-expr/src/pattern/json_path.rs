//! JSON paths. They select slices of the document's text, so numbers keep their digits and no tree is built.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::EvalError;

pub(crate) struct JsonPath {
    /// Whether finding nothing is an empty result, rather than an error.
    pub(crate) is_lax: bool,
    steps: Vec<Step>,
}

#[derive(PartialEq)]
enum Step {
    Member(String),
    /// From the end if negative.
    Index(isize),
    Wildcard,
}

/// The name of a member, borrowed unless it has escapes.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(transparent)]
pub(crate) struct Name<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

pub(crate) fn members(json: &str) -> Option<BTreeMap<Name<'_>, &RawValue>> {
    serde_json::from_str(json).ok()
}

pub(crate) fn elements(json: &str) -> Option<Vec<&RawValue>> {
    serde_json::from_str(json).ok()
}

/// A valid document without the whitespace around it.
pub(crate) fn validate(json: &str) -> Option<&str> {
    serde_json::from_str(json).ok().map(RawValue::get)
}

impl JsonPath {
    pub(crate) fn parse(text: &str) -> Result<Self, EvalError> {
        let (is_lax, path) = match text.trim().split_once(' ') {
            Some((mode, path)) if mode.eq_ignore_ascii_case("lax") => (true, path.trim()),
            Some((mode, path)) if mode.eq_ignore_ascii_case("strict") => (false, path.trim()),
            _ => (false, text.trim()),
        };
        let reason = "a path is `$` followed by `.name`, `['name']`, `[index]` or `[*]`";
        let steps = path.strip_prefix('$').map_or_else(|| steps(&format!(".{path}")), steps);
        Ok(Self { is_lax, steps: steps.ok_or_else(|| EvalError::argument("JSON path", text, reason))? })
    }

    /// The selected JSON: an array of all matches if the path has a wildcard. `None` if invalid, missing or `null`.
    pub(crate) fn select<'a>(&self, document: &'a str) -> Option<Cow<'a, str>> {
        let definite = self.steps.iter().take_while(|step| **step != Step::Wildcard).count();
        let (definite, others) = self.steps.split_at(definite);
        let root = if definite.is_empty() { validate(document)? } else { document };
        let found = definite.iter().try_fold(root, |json, step| step.child(json)).filter(|json| *json != "null")?;
        if others.is_empty() {
            return Some(found.into());
        }
        let all =
            others.iter().fold(vec![found], |all, step| all.into_iter().flat_map(|json| step.children(json)).collect());
        Some(format!("[{}]", all.join(",")).into())
    }
}

impl Step {
    fn child<'a>(&self, json: &'a str) -> Option<&'a str> {
        match self {
            Self::Member(name) => {
                members(json)?.into_iter().find(|(key, _)| key.0 == *name).map(|(_, value)| value.get())
            }
            Self::Index(index) => {
                let elements = elements(json)?;
                let origin = if *index < 0 { elements.len() } else { 0 };
                elements.get(origin.checked_add_signed(*index)?).map(|element| element.get())
            }
            Self::Wildcard => None,
        }
    }

    fn children<'a>(&self, json: &'a str) -> Vec<&'a str> {
        if *self != Self::Wildcard {
            return self.child(json).into_iter().collect();
        }
        let children = elements(json).or_else(|| Some(members(json)?.into_values().collect()));
        let mut children: Vec<&str> = children.into_iter().flatten().map(RawValue::get).collect();
        // They are slices of one document, so this is the order in which they are written.
        children.sort_by_key(|child| child.as_ptr());
        children
    }
}

fn steps(mut rest: &str) -> Option<Vec<Step>> {
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let (step, after) = match rest.strip_prefix(".[").or_else(|| rest.strip_prefix('[')) {
            Some(inside) => bracketed(inside.trim_start())?,
            None => dotted(rest.strip_prefix('.')?)?,
        };
        steps.push(step);
        rest = after;
    }
    Some(steps)
}

fn dotted(text: &str) -> Option<(Step, &str)> {
    match text.split_at(text.find(['.', '[']).unwrap_or(text.len())) {
        ("*", rest) => Some((Step::Wildcard, rest)),
        (name, rest) => (!name.is_empty() && !name.contains([' ', '('])).then(|| (Step::Member(name.into()), rest)),
    }
}

fn bracketed(text: &str) -> Option<(Step, &str)> {
    if let Some((quote @ ("'" | "\""), quoted)) = text.split_at_checked(1) {
        let (name, rest) = quoted.split_once(quote).filter(|(name, _)| !name.contains('\\'))?;
        return Some((Step::Member(name.into()), rest.trim_start().strip_prefix(']')?));
    }
    let (index, rest) = text.split_once(']')?;
    Some((if index.trim() == "*" { Step::Wildcard } else { Step::Index(index.trim().parse().ok()?) }, rest))
}
