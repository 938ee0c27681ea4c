//! The actions of a bulk request. A batch has at most one for each document, so no retry can reorder a document's changes.

use std::collections::HashMap;
use std::fmt;

use serde_json::Value;

use crate::abbreviate::abbreviate;

/// The limit of Elasticsearch and OpenSearch.
const ID_BYTES_MAX: usize = 512;

/// What to do with a document. The bytes are a JSON object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BulkOperation {
    /// Creates or replaces the document.
    Index(Vec<u8>),
    /// Creates the document, or merges fields into it. Each upsert of a document must have the same fields, because a batch keeps only the last.
    Upsert(Vec<u8>),
    /// An upsert whose fields may vary. It takes a request for each change of a document.
    Patch(Vec<u8>),
    /// Removes the document if it exists.
    Delete,
}

/// One change of an index.
#[derive(Clone, Debug)]
pub struct BulkAction {
    index: String,
    id: Option<String>,
    operation: BulkOperation,
}

impl BulkAction {
    /// Changes the document with this id.
    pub fn new(index: impl Into<String>, id: impl Into<String>, operation: BulkOperation) -> Self {
        Self { index: index.into(), id: Some(id.into()), operation }
    }

    /// Adds a JSON object to an index or data stream, under an id that the server generates. Retries and restarts can duplicate it,
    /// so the sink must [declare](crate::ElasticsearchSink::with_delivery_guarantee) at-least-once delivery.
    pub fn append(index: impl Into<String>, document: Vec<u8>) -> Self {
        Self { index: index.into(), id: None, operation: BulkOperation::Index(document) }
    }

    pub(super) fn index(&self) -> &str {
        &self.index
    }

    pub(super) fn has_id(&self) -> bool {
        self.id.is_some()
    }

    /// `None` for a deletion.
    pub(super) fn document(&self) -> Option<&[u8]> {
        match &self.operation {
            BulkOperation::Index(json) | BulkOperation::Upsert(json) | BulkOperation::Patch(json) => Some(json),
            BulkOperation::Delete => None,
        }
    }

    /// What would make the server reject the whole request, or read the index name as an expression.
    pub(super) fn defect(&self) -> Option<&'static str> {
        if self.id.as_ref().is_some_and(|id| !(1..=ID_BYTES_MAX).contains(&id.len())) {
            Some("an Elasticsearch document id must have 1 to 512 bytes")
        } else if self.index.is_empty() || self.index.contains(|c| r#"\/*?"<>|,#: "#.contains(c)) {
            Some(r#"an index name must not be empty, or contain a space or one of \/*?"<>|,#:"#)
        } else {
            self.document()
                .filter(|json| !json.trim_ascii_start().starts_with(b"{"))
                .map(|_| "an Elasticsearch document must be a JSON object")
        }
    }

    fn key(&self) -> Option<(String, String)> {
        Some((self.index.clone(), self.id.clone()?))
    }

    /// Without the syntax around the parts.
    fn bytes(&self) -> usize {
        self.index.len() + self.id.as_ref().map_or(0, String::len) + self.document().map_or(0, <[u8]>::len)
    }

    pub(super) fn encode(&self, body: &mut Vec<u8>) {
        let (verb, before, after) = match self.operation {
            // A data stream accepts only this.
            _ if self.id.is_none() => ("create", "", ""),
            BulkOperation::Index(_) => ("index", "", ""),
            BulkOperation::Upsert(_) | BulkOperation::Patch(_) => ("update", r#"{"doc_as_upsert":true,"doc":"#, "}"),
            BulkOperation::Delete => ("delete", "", ""),
        };
        let id = self.id.as_deref().map(|id| format!(r#","_id":{}"#, Value::from(id))).unwrap_or_default();
        body.extend_from_slice(
            format!("{{\"{verb}\":{{\"_index\":{}{id}}}}}\n", Value::from(self.index.as_str())).as_bytes(),
        );
        if let Some(json) = self.document() {
            body.extend_from_slice(before.as_bytes());
            // A line break is white space in JSON, but would begin another action.
            body.extend(json.iter().map(|&byte| if byte == b'\n' { b' ' } else { byte }));
            body.extend_from_slice(after.as_bytes());
            body.push(b'\n');
        }
    }
}

impl fmt::Display for BulkAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.document() {
            Some(json) => write!(f, "the document {}", abbreviate(String::from_utf8_lossy(json).into_owned()))?,
            None => f.write_str("the deletion of the document")?,
        }
        self.id.iter().try_for_each(|id| write!(f, " with the id `{}`", abbreviate(id.clone())))?;
        write!(f, " for the index `{}`", abbreviate(self.index.clone()))
    }
}

#[derive(Default)]
pub(super) struct Batch {
    pub(super) actions: Vec<BulkAction>,
    /// Of each document's action, by index and id.
    positions: HashMap<(String, String), usize>,
    pub(super) bytes: usize,
}

impl Batch {
    /// Adds an action, or returns it if it has to wait for the next batch.
    #[must_use]
    pub(super) fn add(&mut self, mut action: BulkAction) -> Option<BulkAction> {
        use BulkOperation::{Delete, Index, Patch, Upsert};
        let end = self.actions.len();
        let position = action.key().map_or(end, |key| *self.positions.entry(key).or_insert(end));
        let Some(earlier) = self.actions.get_mut(position) else {
            self.bytes += action.bytes();
            self.actions.push(action);
            return None;
        };
        match (&earlier.operation, &mut action.operation) {
            (_, Index(_) | Delete) | (Upsert(_), Upsert(_)) => {}
            (Delete, Upsert(json) | Patch(json)) => action.operation = Index(std::mem::take(json)),
            _ => return Some(action),
        }
        self.bytes = self.bytes + action.bytes() - earlier.bytes();
        *earlier = action;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::BulkOperation::{Delete, Index, Patch, Upsert};
    use super::*;

    #[test]
    fn a_change_replaces_an_earlier_one_only_if_the_result_is_the_same() {
        let (old, new) = (|| b"old".to_vec(), || b"newer".to_vec());
        for (first, second, combined) in [
            (Upsert(old()), Upsert(new()), Some(Upsert(new()))),
            (Upsert(old()), Delete, Some(Delete)),
            (Delete, Upsert(new()), Some(Index(new()))),
            (Patch(old()), Index(new()), Some(Index(new()))),
            (Patch(old()), Patch(new()), None),
            (Index(old()), Upsert(new()), None),
        ] {
            let mut batch = Batch::default();
            assert!(batch.add(BulkAction::new("i", "k", first.clone())).is_none());
            assert!(batch.add(BulkAction::new("other", "k", Delete)).is_none());
            assert_eq!(batch.add(BulkAction::new("i", "k", second)).is_none(), combined.is_some());
            assert_eq!(
                Vec::from_iter(batch.actions.iter().map(|it| it.operation.clone())),
                [combined.unwrap_or(first), Delete]
            );
            assert_eq!(batch.bytes, batch.actions.iter().map(BulkAction::bytes).sum::<usize>());
        }
    }

    #[test]
    fn no_value_becomes_syntax() {
        let mut body = Vec::new();
        BulkAction::new("i", "\"}}\n", Index(b"{\n}".to_vec())).encode(&mut body);
        assert_eq!(
            Vec::from_iter(str::from_utf8(&body).unwrap().lines()),
            [r#"{"index":{"_index":"i","_id":"\"}}\n"}}"#, "{ }"]
        );
        for (index, id) in
            [("<log-{now}>", "k"), ("a,b", "k"), ("a*", "k"), ("", "k"), ("i", ""), ("i", &"k".repeat(513))]
        {
            assert!(BulkAction::new(index, id, Delete).defect().is_some(), "{index} {id}");
        }
    }
}
