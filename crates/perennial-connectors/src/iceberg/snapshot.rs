//! Stores the metadata files of a commit, which has one snapshot for each round.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::catalog::Commit;
use super::data_file::DataFile;
use super::error::IcebergError;
use super::manifest::Content;
use super::manifest_list::{self, Manifest};
use super::manifest_writer::ManifestWriter;
use super::metadata::Metadata;
use super::partition::PartitionSpec;
use super::storage::{Storage, failure};
use crate::clock::now_ms;

/// Also returns how many delete files the table has afterwards. Files whose spec id the table lacks are committed as unpartitioned.
pub(super) fn build(storage: &Storage, table: &Metadata, files: &[DataFile]) -> Result<(Commit, i64), IcebergError> {
    let mut branch = Branch::load(storage, table)?;
    let mut snapshots = Vec::new();
    // Even a commit without files moves the branch, so that the catalog refuses an attempt that arrives late.
    for round in 0..=files.iter().map(|file| file.round).max().unwrap_or(0) {
        snapshots.push(branch.add_snapshot(&Vec::from_iter(files.iter().filter(|file| file.round == round)))?);
    }
    let unpartitioned_spec = Some(table.unpartitioned_spec_id())
        .filter(|id| *id != table.default_spec_id && branch.manifests.iter().any(|it| it.partition_spec_id == *id));
    let deletes = branch.manifests.iter().filter(|manifest| manifest.content != Content::Data as i32);
    let commit =
        Commit { snapshots, head: branch.head.unwrap_or_default(), unpartitioned_spec, properties: BTreeMap::new() };
    Ok((commit, deletes.map(|manifest| i64::from(manifest.live_files())).sum()))
}

/// The main branch, with the snapshots that were built so far.
struct Branch<'a> {
    storage: &'a Storage,
    table: &'a Metadata,
    head: Option<i64>,
    sequence_number: i64,
    next_row_id: i64,
    summary: Option<BTreeMap<String, String>>,
    manifests: Vec<Manifest>,
}

impl<'a> Branch<'a> {
    fn load(storage: &'a Storage, table: &'a Metadata) -> Result<Self, IcebergError> {
        let current = table.current_snapshot()?;
        let read =
            |location: &str| manifest_list::decode(&storage.read(location)?).map_err(failure("decode", location));
        Ok(Self {
            storage,
            table,
            head: current.as_ref().map(|snapshot| snapshot.snapshot_id),
            sequence_number: table.last_sequence_number,
            next_row_id: table.next_row_id,
            manifests: current.as_ref().map_or(Ok(Vec::new()), |snapshot| read(&snapshot.manifest_list))?,
            summary: current.map(|snapshot| snapshot.summary),
        })
    }

    fn add_snapshot(&mut self, files: &[&DataFile]) -> Result<Value, IcebergError> {
        let (table, id) = (self.table, (getrandom::u64()? >> 1).cast_signed());
        self.sequence_number = self.sequence_number.saturating_add(1);
        let writer =
            ManifestWriter { storage: self.storage, table, snapshot_id: id, sequence_number: self.sequence_number };
        let files = Vec::from_iter(files.iter().filter_map(|file| Some((self.spec_id(file)?, *file))));
        let inherited = writer.merge_small(std::mem::take(&mut self.manifests))?;
        self.manifests = [writer.add(&files)?, inherited].concat();

        let summary = summary(self.summary.as_ref(), &Vec::from_iter(files.iter().map(|(_, file)| *file)));
        let mut snapshot =
            BTreeMap::from([("snapshot-id", json!(id)), ("sequence-number", json!(self.sequence_number))]);
        snapshot.extend(self.head.map(|parent| ("parent-snapshot-id", json!(parent))));
        if table.has_row_ids() {
            let first_row_id = self.next_row_id;
            self.assign_row_ids();
            snapshot.extend([
                ("first-row-id", json!(first_row_id)),
                ("added-rows", json!(self.next_row_id - first_row_id)),
            ]);
        }
        let header = Vec::from_iter(snapshot.iter().map(|(key, value)| (*key, value.to_string())));
        let list = manifest_list::encode(table.format_version, &self.manifests, &header)?;
        snapshot.extend([
            // A catalog refuses a snapshot that seems older than the table.
            ("timestamp-ms", json!(now_ms().max(table.last_updated_ms))),
            ("manifest-list", json!(writer.store(&format!("snap-{id}"), list)?)),
            ("schema-id", json!(table.current_schema_id)),
            ("summary", json!(summary)),
        ]);
        (self.head, self.summary) = (Some(id), Some(summary));
        Ok(json!(snapshot))
    }

    /// The spec under which a file is committed. `None` for deletes in an empty table.
    fn spec_id(&self, file: &DataFile) -> Option<i32> {
        let data = self.manifests.iter().filter(|it| it.content == Content::Data as i32 && it.live_files() > 0);
        let mut live_specs = data.map(|manifest| manifest.partition_spec_id).peekable();
        let keeps_spec = if file.is_delete_file() {
            live_specs.peek()?;
            // Partitioned deletes miss the files of other specs, among them those that a running compaction writes with the default.
            file.spec_id == self.table.default_spec_id && live_specs.all(|id| id == file.spec_id)
        } else {
            file.spec_id != PartitionSpec::UNASSIGNED_ID
        };
        Some(if keeps_spec { file.spec_id } else { self.table.unpartitioned_spec_id() })
    }

    /// The first commit after an upgrade to format version 3 also numbers the rows that the table already has.
    fn assign_row_ids(&mut self) {
        for manifest in &mut self.manifests {
            if manifest.content == Content::Data as i32 && manifest.first_row_id.is_none() {
                manifest.first_row_id = Some(self.next_row_id);
                self.next_row_id = self.next_row_id.saturating_add(manifest.live_rows());
            }
        }
    }
}

/// A total is left out if the parent lacks it.
fn summary(parent: Option<&BTreeMap<String, String>>, files: &[&DataFile]) -> BTreeMap<String, String> {
    let (deletes, data): (Vec<&DataFile>, Vec<&DataFile>) = files.iter().partition(|file| file.is_delete_file());
    let operation = match (data.is_empty(), deletes.is_empty()) {
        (_, true) => "append",
        (true, false) => "delete",
        (false, false) => "overwrite",
    };
    let mut summary = BTreeMap::from([("operation".to_owned(), operation.to_owned())]);
    for (name, added) in [
        ("data-files", data.len() as i64),
        ("records", data.iter().map(|file| file.rows).sum()),
        ("files-size", files.iter().map(|file| file.bytes).sum()),
        ("delete-files", deletes.len() as i64),
        ("position-deletes", 0),
        ("equality-deletes", deletes.iter().map(|file| file.rows).sum()),
    ] {
        let total = format!("total-{name}");
        let before = parent.map_or(Some(0), |parent| parent.get(&total)?.parse().ok());
        summary.extend(before.map(|before| (total, added.saturating_add(before).to_string())));
        summary.extend((added > 0).then(|| (format!("added-{name}"), added.to_string())));
    }
    summary
}
