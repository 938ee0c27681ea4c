//! Stores the manifests of one snapshot: those of its new files, and at most one that merges older ones.

use std::collections::BTreeMap;
use std::io;

use super::data_file::DataFile;
use super::error::IcebergError;
use super::layout::Layout;
use super::manifest::{Content, Encoder};
use super::manifest_list::{FieldSummary, Manifest};
use super::metadata::Metadata;
use super::schema::Primitive;
use super::storage::{Storage, failure};
use super::{properties, unique_name};

/// So many manifests of a similar size are merged into one.
const MERGE_FACTOR: usize = 10;

/// The same for delete manifests. A compaction by Iceberg's Java library fails if they are merged between two of its commit attempts, so
/// this is as rare as with that library.
const DELETES_MERGE_FACTOR: usize = 100;

/// A manifest with so many files is not merged again, which limits the work of a commit.
const FULL_MANIFEST_FILES: i32 = 1000;

/// Manifests of one kind have the same Avro schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    content: Content,
    schema_id: i32,
    spec_id: i32,
}

/// Precedes the schema id in the names of the sink's manifests. Only these are merged, so each Avro schema needs its own prefix.
fn name_prefix(content: Content, has_row_ids: bool) -> &'static str {
    match (content, has_row_ids) {
        (Content::Data, false) => "perennial-m1-",
        (Content::Data, true) => "perennial-m2-",
        (Content::Deletes, _) => "perennial-d1-",
    }
}

/// `None` for the manifests of other writers, and of an earlier format version.
fn kind_of(manifest: &Manifest, has_row_ids: bool) -> Option<Kind> {
    let content = if manifest.content == Content::Data as i32 { Content::Data } else { Content::Deletes };
    let name = manifest.manifest_path.rsplit('/').next()?.strip_prefix(name_prefix(content, has_row_ids))?;
    Some(Kind { content, schema_id: name.split_once('-')?.0.parse().ok()?, spec_id: manifest.partition_spec_id })
}

/// The sets of manifests that are worth merging.
fn merge_candidates(manifests: &[Manifest], has_row_ids: bool) -> impl Iterator<Item = (Kind, Vec<&Manifest>)> {
    let mut tiers = BTreeMap::<_, Vec<_>>::new();
    manifests.iter().filter(|manifest| manifest.live_files() < FULL_MANIFEST_FILES).filter_map(move |manifest| {
        let kind = kind_of(manifest, has_row_ids)?;
        let factor = if kind.content == Content::Data { MERGE_FACTOR } else { DELETES_MERGE_FACTOR };
        let tier = tiers.entry((kind, manifest.live_files().checked_ilog(factor as i32))).or_default();
        tier.push(manifest);
        (tier.len() == factor).then(|| (kind, tier.clone()))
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

pub(super) struct ManifestWriter<'a> {
    pub(super) storage: &'a Storage,
    pub(super) table: &'a Metadata,
    pub(super) snapshot_id: i64,
    pub(super) sequence_number: i64,
}

impl ManifestWriter<'_> {
    /// Each file comes with the id of the spec under which it is committed. A manifest has only one spec and one kind of content.
    pub(super) fn add(&self, files: &[(i32, &DataFile)]) -> Result<Vec<Manifest>, IcebergError> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (spec_id, file) in files {
            let content = if file.is_delete_file() { Content::Deletes } else { Content::Data };
            groups.entry((content, *spec_id)).or_default().push(*file);
        }
        let mut manifests = Vec::new();
        for ((content, spec_id), files) in groups {
            let layout = self.table.layout(self.table.current_schema_id, spec_id)?;
            let encoder = Encoder { table: self.table, layout: &layout, content };
            let values = |index: usize, ty| {
                files.iter().map(|file| Some(FieldSummary::of(ty, file.partition.get(index)?.as_ref()))).collect()
            };
            manifests.push(Manifest {
                added_files_count: files.len() as i32,
                added_rows_count: files.iter().map(|file| file.rows).sum(),
                partitions: summarize(&layout, &values),
                ..self.store_manifest(&encoder, encoder.added(self.snapshot_id, &files)?)?
            });
        }
        Ok(manifests)
    }

    pub(super) fn merge_small(&self, manifests: Vec<Manifest>) -> Result<Vec<Manifest>, IcebergError> {
        // Maintenance may have removed the schema of some manifests.
        let candidate = merge_candidates(&manifests, self.table.has_row_ids())
            .find_map(|(kind, selected)| Some((kind, self.table.layout(kind.schema_id, kind.spec_id).ok()?, selected)));
        let Some((kind, layout, selected)) = candidate.filter(|_| properties::merges_manifests(self.table)) else {
            return Ok(manifests);
        };
        let encoder = Encoder { table: self.table, layout: &layout, content: kind.content };
        let inputs = selected.iter().map(|manifest| Ok((*manifest, self.read_manifest(manifest)?)));
        let bytes = encoder.merged(&inputs.collect::<Result<Vec<_>, IcebergError>>()?)?;
        let summaries = |index: usize, _| {
            selected.iter().map(|manifest| manifest.partitions.as_ref()?.get(index).cloned()).collect()
        };
        let merged = Manifest {
            min_sequence_number: selected.iter().map(|manifest| manifest.min_sequence_number).min().unwrap_or_default(),
            existing_files_count: selected.iter().map(|manifest| manifest.live_files()).sum(),
            existing_rows_count: selected.iter().map(|manifest| manifest.live_rows()).sum(),
            partitions: summarize(&layout, &summaries),
            ..self.store_manifest(&encoder, bytes)?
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
    fn store_manifest(
        &self,
        &Encoder { layout, content, .. }: &Encoder<'_>,
        bytes: Vec<u8>,
    ) -> Result<Manifest, IcebergError> {
        let prefix = format!("{}{}", name_prefix(content, self.table.has_row_ids()), layout.schema.schema_id);
        Ok(Manifest {
            manifest_length: bytes.len() as i64,
            manifest_path: self.store(&prefix, bytes)?,
            partition_spec_id: layout.spec.spec_id,
            content: content as i32,
            sequence_number: self.sequence_number,
            min_sequence_number: self.sequence_number,
            added_snapshot_id: self.snapshot_id,
            ..Manifest::default()
        })
    }

    pub(super) fn store(&self, prefix: &str, bytes: Vec<u8>) -> Result<String, IcebergError> {
        let location = format!("{}/{prefix}-{}.avro", self.table.directory("metadata"), unique_name()?);
        self.storage.write(&location, bytes)?;
        Ok(location)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(name: &str, added_files_count: i32) -> Manifest {
        Manifest { manifest_path: format!("/t/{name}"), added_files_count, ..Manifest::default() }
    }

    #[test]
    fn merging_bounds_the_manifest_list_and_the_work_of_a_commit() {
        let prefix = name_prefix(Content::Data, false);
        for files in [1, 7, 300] {
            let mut manifests = vec![manifest("of-another-writer", 1)];
            for commit in 1..=1200 {
                if let Some((_, selected)) = merge_candidates(&manifests.clone(), false).next() {
                    let count = selected.iter().map(|manifest| manifest.live_files()).sum();
                    assert!(count < 10_000);
                    manifests.retain(|kept| selected.iter().all(|merged| merged.manifest_path != kept.manifest_path));
                    manifests.insert(0, manifest(&format!("{prefix}0-merged-{commit}"), count));
                }
                manifests.insert(0, manifest(&format!("{prefix}0-{commit}"), files));
                assert!(manifests.len() as i32 <= 30 + commit * files / FULL_MANIFEST_FILES, "{files} {commit}");
            }
            assert_eq!(manifests.last().unwrap().manifest_path, "/t/of-another-writer");
        }
    }

    #[test]
    fn manifests_with_different_avro_schemas_are_not_merged() {
        let of = |content, has_row_ids| {
            let name = format!("{}0-a", name_prefix(content, has_row_ids));
            vec![Manifest { content: content as i32, ..manifest(&name, 1) }; MERGE_FACTOR - 1]
        };
        let manifests = [of(Content::Data, false), of(Content::Data, true), of(Content::Deletes, true)].concat();
        assert!([false, true].iter().all(|has_row_ids| merge_candidates(&manifests, *has_row_ids).next().is_none()));
    }
}
