//! The part of a writer that does not depend on its record type: it follows the table's layout, and stores files.

use std::sync::Arc;
use std::time::Instant;

use perennial::RuntimeContext;
use perennial_formats::dynamic::ParquetRow;

use super::catalog::Catalog;
use super::columns::ColumnNames;
use super::data_file::{DataFile, WrittenFile};
use super::error::IcebergError;
use super::layout::Layout;
use super::metadata::Metadata;
use super::open_files::OpenFiles;
use super::partition::PartitionSpec;
use super::schema::Schema;
use super::storage::Storage;
use super::vended::CREDENTIALS_AGE_MAX;
use super::{IcebergTable, parquet_schema, unique_name};
use crate::clock::now_ms;

pub(super) struct TableWriter {
    files: Files,
    destination: Destination,
    /// Whether a barrier has passed since the layout was loaded.
    is_outdated: bool,
}

/// The open files of one layout.
struct Files {
    rows: OpenFiles,
    /// Only for upserts.
    deletes: Option<OpenFiles>,
    /// The name of each field in records.
    names: ColumnNames,
}

struct Destination {
    table: Arc<IcebergTable>,
    context: RuntimeContext,
    catalog: Box<dyn Catalog>,
    storage: Storage,
    /// When the credentials are renewed, and whether the catalog has any.
    renewal: Instant,
    has_vended_keys: bool,
    directory: String,
    /// Of the open files.
    layout: String,
    round: u32,
}

impl TableWriter {
    pub(super) fn open(table: &Arc<IcebergTable>, context: &RuntimeContext) -> Result<Self, IcebergError> {
        let mut catalog = table.catalog(context);
        let metadata = table.open(&mut *catalog, context)?;
        table.check_signing(&metadata, context)?;
        let (files, layout) = Files::new(table, &metadata, &ColumnNames::new())?;
        let destination = Destination {
            table: Arc::clone(table),
            context: context.clone(),
            catalog,
            storage: table.storage(&metadata, context),
            renewal: Instant::now() + metadata.vended.usable_for(now_ms()),
            has_vended_keys: metadata.vended.has_keys(),
            directory: metadata.directory("data"),
            layout,
            round: 0,
        };
        // The first row may come long after the task has started.
        Ok(Self { files, destination, is_outdated: true })
    }

    /// Call this before each row. The first row after a barrier loads the table again.
    #[inline]
    pub(super) fn follow_table(&mut self) -> Result<(), IcebergError> {
        if self.is_outdated { self.reload() } else { Ok(()) }
    }

    fn reload(&mut self) -> Result<(), IcebergError> {
        self.is_outdated = false;
        let Some(metadata) = self.destination.load() else { return Ok(()) };
        (self.files, self.destination.layout) = Files::new(&self.destination.table, &metadata, &self.files.names)?;
        self.destination.directory = metadata.directory("data");
        Ok(())
    }

    /// The next row, for [`append_row`](Self::append_row).
    pub(super) fn row(&mut self) -> &mut ParquetRow {
        &mut self.files.rows.row
    }

    pub(super) fn append_row(&mut self, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        self.files.rows.append_row(&mut |file, bytes| self.destination.store(file, bytes, out))
    }

    /// The next key, for [`delete_key`](Self::delete_key). `None` unless the sink writes upserts.
    pub(super) fn key(&mut self) -> Option<&mut ParquetRow> {
        Some(&mut self.files.deletes.as_mut()?.row)
    }

    /// Deletes the rows of earlier rounds that have this key.
    pub(super) fn delete_key(&mut self, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        let Some(deletes) = &mut self.files.deletes else { return Ok(()) };
        deletes.append_row(&mut |file, bytes| self.destination.store(file, bytes, out))
    }

    /// Without barrier alignment, a checkpoint can split a round. Its deletes must not follow its rows then, so they are stored first.
    pub(super) fn store_deletes(&mut self, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        let Some(deletes) = &mut self.files.deletes else { return Ok(()) };
        deletes.close_all(&mut |file, bytes| self.destination.store(file, bytes, out))
    }

    /// Stores the open data files.
    pub(super) fn end_round(&mut self, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        self.files.rows.close_all(&mut |file, bytes| self.destination.store(file, bytes, out))?;
        if self.files.deletes.is_some() {
            self.destination.round = self.destination.round.wrapping_add(1);
        }
        Ok(())
    }

    /// No file may be open.
    pub(super) fn expire_layout(&mut self) {
        self.is_outdated = true;
    }
}

impl Files {
    /// Also returns the stored form of the layout. `earlier` keeps the names of fields that the job does not declare.
    fn new(table: &IcebergTable, metadata: &Metadata, earlier: &ColumnNames) -> Result<(Self, String), IcebergError> {
        let (layout, declared) = table.layout(metadata)?;
        let mut names = ColumnNames::new();
        for siblings in layout.schema.structs() {
            let is_declared = |name: &&String| siblings.iter().any(|field| declared.get(&field.id) == Some(name));
            for field in siblings {
                let name = declared.get(&field.id).or(earlier.get(&field.id).filter(|name| !is_declared(name)));
                names.insert(field.id, name.unwrap_or(&field.name).clone());
            }
        }
        let mut row = ParquetRow::new(&parquet_schema::of_records(&layout.schema, &names)?);
        for (column, leaf) in layout.leaves.iter().enumerate() {
            leaf.default.iter().for_each(|value| row.set_default(column, value));
        }
        let key = table.upsert_key(&layout.schema, &declared)?;
        let deletes = key.map(|key| delete_files(metadata, &layout, key, &names)).transpose()?;
        let stored = layout.to_json(&declared);
        Ok((Self { rows: OpenFiles::new(metadata, layout, row, Vec::new())?, deletes, names }, stored))
    }
}

/// A delete reaches only its own partition. If the key does not determine the partition, the deletes apply to the whole table.
fn delete_files(
    table: &Metadata,
    layout: &Layout,
    key: Vec<i32>,
    names: &ColumnNames,
) -> Result<OpenFiles, IcebergError> {
    let fields = layout.schema.fields.iter().filter(|field| key.contains(&field.id)).cloned().collect();
    let schema = Schema { schema_id: layout.schema.schema_id, identifier_field_ids: Vec::new(), fields };
    let is_local = layout.spec.is_determined_by(&key);
    let spec = if is_local { layout.spec.clone() } else { PartitionSpec::unpartitioned(PartitionSpec::UNASSIGNED_ID) };
    let row = ParquetRow::projection(&parquet_schema::of_records(&schema, names)?);
    OpenFiles::new(table, Layout::new(&table.name, schema, spec)?, row, key)
}

impl Destination {
    /// Renews the credentials too. Without an answer the writer continues: the committer checks each file against the table.
    fn load(&mut self) -> Option<Metadata> {
        let loaded = self.catalog.load(&self.table.name).inspect_err(|error| {
            tracing::warn!(%error, "the Iceberg writer keeps its previous layout and credentials");
        });
        self.renewal = Instant::now() + CREDENTIALS_AGE_MAX;
        let metadata = loaded.ok()??;
        self.renewal = Instant::now() + metadata.vended.usable_for(now_ms());
        self.has_vended_keys = metadata.vended.has_keys();
        self.storage = self.table.storage(&metadata, &self.context);
        Some(metadata)
    }

    /// Manifests have the partition, so no value becomes part of a path.
    fn store(&mut self, file: DataFile, bytes: Vec<u8>, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        if Instant::now() >= self.renewal {
            self.load();
        }
        // Servers name an expired token in many ways, so any failure gets a second attempt with new credentials.
        let copy = self.has_vended_keys.then(|| bytes.clone());
        let location = match (self.write(bytes), copy) {
            (Err(_), Some(copy)) if self.load().is_some() => self.write(copy)?,
            (written, _) => written?,
        };
        let file = DataFile { location, round: self.round, ..file };
        out.push(WrittenFile { file, layout: self.layout.clone(), subtask: self.context.subtask() });
        Ok(())
    }

    /// Returns the location of the new file.
    fn write(&self, bytes: Vec<u8>) -> Result<String, IcebergError> {
        let location = format!("{}/{}.parquet", self.directory, unique_name()?);
        self.storage.write(&location, bytes).map(|()| location)
    }
}
