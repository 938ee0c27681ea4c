//! Decides whether upserts may write deletes that apply to the whole table.
//!
//! The specification allows them, but Spark's `remove-dangling-deletes` compares a delete only with the data files of its own partition
//! spec. It then removes deletes that rows still need.

use super::IcebergTable;
use super::error::IcebergError;
use super::metadata::Metadata;
use super::properties::{self, TABLE_WIDE_DELETES, UPSERT_ENABLED};

/// A table property that commits set while they need no such deletes. Its table is also checked for jobs that have upserted before.
const MARKER: &str = "perennial.partitioned-deletes";

/// Why a delete may miss the old row in the partition of its key. `None` also if the job does not fit the table, which its writers report.
fn cause(table: &IcebergTable, metadata: &Metadata) -> Option<&'static str> {
    let (layout, names) = table.layout(metadata).ok()?;
    if !layout.spec.is_determined_by(&table.upsert_key(&layout.schema, &names).ok()??) {
        return Some("its primary key does not determine its partitions");
    }
    (metadata.partition_specs.len() > 1).then_some("it has had other partitions")
}

/// The property that a commit sets, if any.
pub(super) fn marker(table: &IcebergTable, metadata: &Metadata) -> Option<(String, String)> {
    (table.has_upserts() && cause(table, metadata).is_none()).then(|| (MARKER.to_owned(), "true".to_owned()))
}

/// A job that `has_upserted` may be from a release up to 0.1.5, and continues with the table that it had.
pub(super) fn check(table: &IcebergTable, metadata: &Metadata, has_upserted: bool) -> Result<(), IcebergError> {
    let is_allowed = table.declares_table_wide_deletes() || properties::allows_table_wide_deletes(metadata);
    if !table.has_upserts() || is_allowed || has_upserted && !metadata.properties.contains_key(MARKER) {
        return Ok(());
    }
    let Some(cause) = cause(table, metadata) else { return Ok(()) };
    Err(table.name.invalid(format!(
        "{cause}, so upserts need deletes that apply to the whole table. Spark's compaction option \
         `remove-dangling-deletes` can remove those, and old rows would return. Write to a table that is partitioned \
         only by columns of the key, or set '{TABLE_WIDE_DELETES}' = 'true' if this one is never compacted with that \
         option. To append the rows of an insert-only query, set '{UPSERT_ENABLED}' = 'false'"
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn table() -> IcebergTable {
        let table = IcebergTable::new("http://localhost", "db", "t").with_required_column("id", "int");
        table.with_column("status", "int").with_primary_key(vec!["id".to_owned()]).with_upserts(true)
    }

    /// Each spec has the identity of one column.
    fn metadata(sources: &[i32], properties: &Value) -> Metadata {
        let field = |id, name| json!({"id": id, "name": name, "type": "int", "required": id == 1});
        let specs = sources.iter().enumerate().map(|(id, source)| {
            json!({"spec-id": id, "fields": [{"source-id": source, "field-id": 1000, "name": "p", "transform": "identity"}]})
        });
        let metadata = json!({
            "format-version": 2, "table-uuid": "u", "location": "/t", "last-updated-ms": 1, "current-schema-id": 0,
            "schemas": [{"type": "struct", "schema-id": 0, "fields": [field(1, "id"), field(2, "status")]}],
            "default-spec-id": 0, "partition-specs": Vec::from_iter(specs), "properties": properties,
        });
        serde_json::from_str(&metadata.to_string()).unwrap()
    }

    #[test]
    fn table_wide_deletes_need_consent_unless_an_earlier_release_has_begun_them() {
        let (none, marked, allowed) = (json!({}), json!({MARKER: "true"}), json!({TABLE_WIDE_DELETES: "true"}));
        for (sources, properties, expected) in [
            (&[1][..], &marked, [true, true]),
            (&[2], &none, [false, true]),
            (&[1, 2], &none, [false, true]),
            (&[1, 2], &marked, [false, false]),
            (&[2], &allowed, [true, true]),
        ] {
            let metadata = metadata(sources, properties);
            let passes = [false, true].map(|has_upserted| check(&table(), &metadata, has_upserted).is_ok());
            assert_eq!(passes, expected, "{sources:?} {properties}");
            check(&table().with_property(TABLE_WIDE_DELETES, "true"), &metadata, false).unwrap();
            check(&table().with_upserts(false), &metadata, false).unwrap();
        }
    }

    #[test]
    fn the_marker_keeps_its_text() {
        let expected = ("perennial.partitioned-deletes".to_owned(), "true".to_owned());
        assert_eq!([1, 2].map(|source| marker(&table(), &metadata(&[source], &json!({})))), [Some(expected), None]);
    }
}
