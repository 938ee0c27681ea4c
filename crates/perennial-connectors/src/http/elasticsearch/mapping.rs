//! Finds the documents whose numbers or booleans the mapping of their index would refuse, without sending them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial::{RuntimeContext, UserError};
use perennial_formats::FormatError;
use serde_json::Value;

use super::{BulkAction, ElasticsearchSink, Settings};
use crate::limits::{ColumnLimits, Limit, Misfit};
use crate::record_check::{OpenRecordCheck, RecordCheck};

/// New documents add fields to a mapping, so it is read again after this time.
const MAPPING_AGE_MAX: Duration = Duration::from_secs(10);

/// The mappings that a subtask keeps.
const INDICES_MAX: usize = 1000;

impl<T: 'static> ElasticsearchSink<T> {
    /// For Perennial's SQL.
    #[doc(hidden)]
    pub fn record_check(&self) -> OpenRecordCheck<T> {
        let (emit, settings) = (Arc::clone(&self.emit), self.settings.clone());
        Arc::new(move |_: &RuntimeContext| {
            let (emit, mut mappings) =
                (Arc::clone(&emit), Mappings { settings: settings.clone(), by_index: HashMap::new() });
            let check: RecordCheck<T> =
                Box::new(move |record| mappings.check(&emit(record).map_err(FormatError::BadRecord)?));
            Ok(check)
        })
    }
}

struct Mappings {
    settings: Settings,
    /// With the time at which they were read.
    by_index: HashMap<String, (Vec<ColumnLimits>, Instant)>,
}

impl Mappings {
    fn check(&mut self, action: &BulkAction) -> Result<(), FormatError> {
        if let Some(defect) = action.defect() {
            return Err(FormatError::BadRecord(defect.into()));
        }
        let Some(document) = action.document() else { return Ok(()) };
        let fields = self.of(action.index()).map_err(FormatError::Unavailable)?;
        let document: Value = if fields.is_empty() { return Ok(()) } else { serde_json::from_slice(document)? };
        Ok(fields.iter().try_for_each(|field| check(field, &document, &field.name))?)
    }

    fn of(&mut self, index: &str) -> Result<&[ColumnLimits], UserError> {
        if self.by_index.get(index).is_none_or(|(_, time)| time.elapsed() > MAPPING_AGE_MAX) {
            // While no server answers, the sink waits for one.
            let fields = self.load(index).or_else(|| Some(self.by_index.remove(index)?.0));
            let fields = fields.ok_or_else(|| format!("no Elasticsearch server has sent the mapping of `{index}`"))?;
            if self.by_index.len() >= INDICES_MAX {
                self.by_index.clear();
            }
            self.by_index.insert(index.to_owned(), (fields, Instant::now()));
        }
        Ok(self.by_index.get(index).map_or(&[], |(fields, _)| fields))
    }

    /// Empty for an index that is missing, or that the user may not describe. `None` if no server answers.
    fn load(&self, index: &str) -> Option<Vec<ColumnLimits>> {
        let escaped = String::from_iter(index.bytes().map(|byte| format!("%{byte:02X}")));
        self.settings.clients(&escaped)?.iter().find_map(|client| match client.get().ok()? {
            (200, body) => Some(fields(&serde_json::from_slice(&body).ok()?)),
            (429 | 500.., _) => None,
            _ => Some(Vec::new()),
        })
    }
}

/// The fields with limits in the answer to `GET /INDEX`. A pipeline may change any value, so an index with one has none.
fn fields(answer: &Value) -> Vec<ColumnLimits> {
    let mut indices = answer.as_object().into_iter().flat_map(|indices| indices.values());
    let (Some(index), None) = (indices.next(), indices.next()) else { return Vec::new() };
    let setting = |name: &str| index.pointer(&format!("/settings/index/{name}")).and_then(Value::as_str);
    let has_pipeline =
        ["default_pipeline", "final_pipeline"].iter().any(|name| setting(name).is_some_and(|it| it != "_none"));
    let mut found = Vec::new();
    if !has_pipeline && setting("mapping/ignore_malformed") != Some("true") {
        index.get("mappings").into_iter().for_each(|mappings| add_fields(mappings, "", &mut found));
    }
    found
}

fn add_fields(object: &Value, prefix: &str, found: &mut Vec<ColumnLimits>) {
    for (name, field) in object.get("properties").and_then(Value::as_object).into_iter().flatten() {
        let (name, ty) = (format!("{prefix}{name}"), field.get("type").and_then(Value::as_str).unwrap_or_default());
        let limit = match ty {
            _ if field.get("ignore_malformed") == Some(&Value::Bool(true)) => continue,
            "byte" => Limit::integer(8, true),
            "short" => Limit::integer(16, true),
            "integer" => Limit::integer(32, true),
            "long" => Limit::integer(64, true),
            "half_float" | "float" | "double" | "scaled_float" => Limit::Finite,
            "boolean" => Limit::Labels(vec!["true".to_owned(), "false".to_owned()]),
            _ => {
                add_fields(field, &format!("{name}."), found);
                continue;
            }
        };
        found.push(ColumnLimits { name, ty: ty.to_owned(), is_required: false, limits: vec![limit] });
    }
}

/// Checks what `value` has under the rest of a field's path.
fn check(field: &ColumnLimits, value: &Value, path: &str) -> Result<(), Misfit> {
    match value {
        Value::Array(items) => items.iter().try_for_each(|item| check(field, item, path)),
        _ if !path.is_empty() => {
            let (name, rest) = path.split_once('.').unwrap_or((path, ""));
            value.get(name).map_or(Ok(()), |inner| check(field, inner, rest))
        }
        Value::Null => Ok(()),
        // The server reads an empty string as null or false.
        Value::String(text) => field.check(Some(text.as_str()).filter(|text| !text.is_empty())),
        other => field.check(Some(&other.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nested_fields_are_checked_unless_the_index_may_accept_any_value() {
        let mappings = json!({"properties": {"a": {"properties": {"n": {"type": "byte"}}}, "s": {"type": "text"},
            "loose": {"type": "byte", "ignore_malformed": true}}});
        let fits = |settings: Value, document: Value| {
            let fields = fields(&json!({"t": {"mappings": mappings, "settings": {"index": settings}}}));
            fields.iter().all(|field| check(field, &document, &field.name).is_ok())
        };
        assert!(fits(json!({}), json!({"a": [{"n": 127}, {"n": ["-128", "", null]}], "s": 999, "loose": 999})));
        for bad in [json!(128), json!([1, "x"]), json!(true)] {
            assert!(!fits(json!({}), json!({"a": {"n": bad}})), "{bad}");
            assert!(fits(json!({"default_pipeline": "p"}), json!({"a": {"n": bad}})));
        }
    }
}
