//! Stores the metadata files of an append, and builds the request that commits them.

use std::collections::BTreeMap;
use std::io;
use std::time::UNIX_EPOCH;

use serde_json::{Value, json};

use super::data_file::DataFile;
use super::error::IcebergError;
use super::manifest_list::{self, FieldSummary, Manifest};
use super::metadata::{Layout, Metadata, Snapshot};
use super::schema::Primitive;
use super::storage::{Storage, failure};
use super::{manifest, unique_name};

/// Precedes the schema id in the names of the sink's manifests. Only these are merged, so a new Avro schema needs a new prefix.
const MANIFEST_PREFIX: &str = "perennial-m1-";

/// So many manifests of a similar size are merged into one.
const MERGE_FACTOR: usize = 10;

/// A manifest with so many files is not merged again, which limits the work of a commit.
const FULL_MANIFEST_FILES: i32 = 1000;

/// The request to append `files` and set a table property, both only if the table still has the snapshot that `table` shows.
pub(super) fn append(
    storage: &Storage,
    table: &Metadata,
    files: &[DataFile],
    (key, value): (&str, &str),
) -> Result<Value, IcebergError> {
    let parent = table.current_snapshot()?;
    let parent_id = parent.as_ref().map(|parent| parent.snapshot_id);
    let (id, sequence_number) = ((getrandom::u64()? >> 1).cast_signed(), table.last_sequence_number.saturating_add(1));
    let builder = Builder { storage, table, id, sequence_number };
    let mut manifests = builder.add(files)?;
    if let Some(Snapshot { manifest_list: location, .. }) = &parent {
        let inherited = manifest_list::decode(&storage.read(location)?).map_err(failure("decode", location))?;
        manifests.extend(builder.merge_small(inherited)?);
    }
    let metadata = [
        ("snapshot-id", id.to_string()),
        ("parent-snapshot-id", json!(parent_id).to_string()),
        ("sequence-number", sequence_number.to_string()),
    ];
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let mut snapshot = BTreeMap::from([
        ("snapshot-id", json!(id)),
        ("sequence-number", json!(sequence_number)),
        // A catalog refuses a snapshot that seems older than the table.
        ("timestamp-ms", json!(now_ms.max(table.last_updated_ms))),
        ("manifest-list", json!(builder.store(&format!("snap-{id}"), manifest_list::encode(manifests, &metadata)?)?)),
        ("schema-id", json!(table.current_schema_id)),
        ("summary", json!(summary(parent.as_ref(), files))),
    ]);
    snapshot.extend(parent_id.map(|id| ("parent-snapshot-id", json!(id))));
    // The update replaces the whole branch, which may have retention settings.
    let mut branch = table.refs.get("main").cloned().unwrap_or_default();
    let update = [
        ("action", json!("set-snapshot-ref")),
        ("ref-name", json!("main")),
        ("type", json!("branch")),
        ("snapshot-id", json!(id)),
    ];
    branch.extend(update.map(|(key, value)| (key.to_owned(), value)));
    Ok(json!({
        "requirements": [
            {"type": "assert-table-uuid", "uuid": table.table_uuid},
            {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": parent_id},
        ],
        "updates": [{"action": "add-snapshot", "snapshot": snapshot}, branch, {"action": "set-properties", "updates": {key: value}}],
    }))
}

/// A total is left out if the parent lacks it.
fn summary(parent: Option<&Snapshot>, files: &[DataFile]) -> BTreeMap<String, String> {
    let mut summary = BTreeMap::from([("operation".to_owned(), "append".to_owned())]);
    for (name, added) in [
        ("data-files", files.len() as i64),
        ("records", files.iter().map(|file| file.rows).sum()),
        ("files-size", files.iter().map(|file| file.bytes).sum()),
        ("delete-files", 0),
        ("position-deletes", 0),
        ("equality-deletes", 0),
    ] {
        let total = format!("total-{name}");
        let before = parent.map_or(Some(0), |parent| parent.summary.get(&total)?.parse().ok());
        summary.extend(before.map(|before| (total, added.saturating_add(before).to_string())));
        summary.extend((added > 0).then(|| (format!("added-{name}"), added.to_string())));
    }
    summary
}

/// The manifests to merge next, with their schema id and spec id.
fn select_merge(manifests: &[Manifest]) -> Option<((i32, i32), Vec<&Manifest>)> {
    let mut tiers = BTreeMap::<_, Vec<_>>::new();
    manifests.iter().filter(|manifest| manifest.live_files() < FULL_MANIFEST_FILES).find_map(|manifest| {
        let name = manifest.manifest_path.rsplit('/').next()?.strip_prefix(MANIFEST_PREFIX)?;
        let ids = (name.split_once('-')?.0.parse().ok()?, manifest.partition_spec_id);
        let tier = tiers.entry((ids, manifest.live_files().checked_ilog(MERGE_FACTOR as i32))).or_default();
        tier.push(manifest);
        (tier.len() == MERGE_FACTOR).then(|| (ids, tier.clone()))
    })
}

/// `parts` gives the summaries of the partition field with this index and type, if all are known.
fn summarize(
    layout: &Layout,
    parts: &dyn Fn(usize, Primitive) -> Option<Vec<FieldSummary>>,
) -> Option<Vec<FieldSummary>> {
    let types = layout.partitioners.iter().map(|field| field.result).enumerate();
    types.map(|(index, ty)| Some(FieldSummary::union(ty, &parts(index, ty)?))).collect()
}

struct Builder<'a> {
    storage: &'a Storage,
    table: &'a Metadata,
    id: i64,
    sequence_number: i64,
}

impl Builder<'_> {
    /// Writers that started at different times may use different layouts, and a manifest has only one.
    fn add(&self, files: &[DataFile]) -> Result<Vec<Manifest>, IcebergError> {
        let mut by_layout = BTreeMap::<_, Vec<_>>::new();
        files.iter().for_each(|file| by_layout.entry((file.schema_id, file.spec_id)).or_default().push(file));
        let mut manifests = Vec::new();
        for ((schema_id, spec_id), files) in by_layout {
            let layout = self.table.layout(schema_id, spec_id)?;
            let values = |index: usize, ty| {
                files.iter().map(|file| Some(FieldSummary::of(ty, file.partition.get(index)?.as_ref()))).collect()
            };
            manifests.push(Manifest {
                added_files_count: files.len() as i32,
                added_rows_count: files.iter().map(|file| file.rows).sum(),
                partitions: summarize(&layout, &values),
                ..self.store_manifest(&layout, manifest::of_added(&layout, self.id, &files)?)?
            });
        }
        Ok(manifests)
    }

    /// Does at most one merge.
    fn merge_small(&self, manifests: Vec<Manifest>) -> Result<Vec<Manifest>, IcebergError> {
        let is_enabled = self
            .table
            .properties
            .get("commit.manifest-merge.enabled")
            .is_none_or(|flag| flag.eq_ignore_ascii_case("true"));
        let Some(((schema_id, spec_id), selected)) = select_merge(&manifests).filter(|_| is_enabled) else {
            return Ok(manifests);
        };
        let layout = self.table.layout(schema_id, spec_id).ok().filter(|layout| layout.schema.schema_id == schema_id);
        let Some(layout) = layout else { return Ok(manifests) };
        let inputs = selected.iter().map(|manifest| Ok((*manifest, self.read_manifest(manifest)?)));
        let bytes = manifest::merge(&layout, &inputs.collect::<Result<Vec<_>, IcebergError>>()?)?;
        let summaries = |index: usize, _| {
            selected.iter().map(|manifest| manifest.partitions.as_ref()?.get(index).cloned()).collect()
        };
        let merged = Manifest {
            min_sequence_number: selected.iter().map(|manifest| manifest.min_sequence_number).min().unwrap_or_default(),
            existing_files_count: selected.iter().map(|manifest| manifest.live_files()).sum(),
            existing_rows_count: selected
                .iter()
                .map(|manifest| manifest.added_rows_count + manifest.existing_rows_count)
                .sum(),
            partitions: summarize(&layout, &summaries),
            ..self.store_manifest(&layout, bytes)?
        };
        let is_kept = |manifest: &&Manifest| !selected.iter().any(|merged| std::ptr::eq(*merged, *manifest));
        Ok(std::iter::once(merged).chain(manifests.iter().filter(is_kept).cloned()).collect())
    }

    /// An Avro file that is cut off between two blocks is still valid, and merging it would drop data files.
    fn read_manifest(
        &self,
        Manifest { manifest_path, manifest_length, .. }: &Manifest,
    ) -> Result<Vec<u8>, IcebergError> {
        let bytes = Some(self.storage.read(manifest_path)?).filter(|bytes| bytes.len() as i64 == *manifest_length);
        bytes.ok_or_else(|| failure("read", manifest_path)(io::ErrorKind::UnexpectedEof.into()))
    }

    /// The result has no counts yet.
    fn store_manifest(&self, layout: &Layout, bytes: Vec<u8>) -> Result<Manifest, IcebergError> {
        Ok(Manifest {
            manifest_length: bytes.len() as i64,
            manifest_path: self.store(&format!("{MANIFEST_PREFIX}{}", layout.schema.schema_id), bytes)?,
            partition_spec_id: layout.spec.spec_id,
            sequence_number: self.sequence_number,
            min_sequence_number: self.sequence_number,
            added_snapshot_id: self.id,
            ..Manifest::default()
        })
    }

    fn store(&self, prefix: &str, bytes: Vec<u8>) -> Result<String, IcebergError> {
        let location = format!("{}/{prefix}-{}.avro", self.table.directory("metadata"), unique_name()?);
        self.storage.write(&location, bytes)?;
        Ok(location)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_bounds_the_manifest_list_and_the_work_of_a_commit() {
        let manifest = |name: String, added_files_count| Manifest {
            manifest_path: format!("/t/{name}"),
            added_files_count,
            ..Manifest::default()
        };
        for files in [1, 7, 300] {
            let mut manifests = vec![manifest("of-another-writer".to_owned(), 1)];
            for commit in 1..=1200 {
                if let Some((_, selected)) = select_merge(&manifests.clone()) {
                    let count = selected.iter().map(|manifest| manifest.live_files()).sum();
                    assert!(count < 10_000);
                    manifests.retain(|kept| selected.iter().all(|merged| merged.manifest_path != kept.manifest_path));
                    manifests.insert(0, manifest(format!("{MANIFEST_PREFIX}0-merged-{commit}"), count));
                }
                manifests.insert(0, manifest(format!("{MANIFEST_PREFIX}0-{commit}"), files));
                assert!(manifests.len() as i32 <= 30 + commit * files / FULL_MANIFEST_FILES, "{files} {commit}");
            }
            assert_eq!(manifests.last().unwrap().manifest_path, "/t/of-another-writer");
        }
    }
}
