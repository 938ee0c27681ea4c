//! What a writer tells the committer about a file. Checkpoints store these types.

use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use parquet::file::statistics::Statistics;
use perennial::Record;

use super::parquet_schema::Leaf;
use super::partition::Partition;
use super::schema::Primitive;
use super::value;

/// A writer's message to the committer.
#[derive(Clone, Record)]
pub(super) struct WrittenFile {
    pub(super) file: DataFile,
    /// A [`StoredLayout`](super::layout::StoredLayout).
    pub(super) layout: String,
    pub(super) subtask: u32,
}

/// A file of rows, or of the keys of deleted rows.
#[derive(Clone, Debug, Default, PartialEq, Record)]
pub(super) struct DataFile {
    pub(super) location: String,
    /// The table whose field ids the file has.
    pub(super) table_uuid: String,
    pub(super) schema_id: i32,
    pub(super) spec_id: i32,
    pub(super) partition: Partition,
    pub(super) rows: i64,
    pub(super) bytes: i64,
    pub(super) columns: Vec<ColumnMetrics>,
    /// The field ids of the key, if the file has deletes.
    pub(super) equality_ids: Vec<i32>,
    /// Deletes apply to the rows of earlier rounds only.
    pub(super) round: u32,
    /// An index into the layouts of its transaction. Release 0.1.4 stored none.
    pub(super) layout: Option<u32>,
}

impl DataFile {
    pub(super) fn is_delete_file(&self) -> bool {
        !self.equality_ids.is_empty()
    }
}

/// Readers skip files by these, so whatever is not certain is left out.
#[derive(Clone, Debug, PartialEq, Record)]
pub(super) struct ColumnMetrics {
    pub(super) id: i32,
    pub(super) bytes: i64,
    pub(super) nulls: Option<i64>,
    pub(super) nans: Option<i64>,
    pub(super) bounds: Option<(Vec<u8>, Vec<u8>)>,
}

/// The metrics of all columns outside lists and maps.
pub(super) fn metrics(footer: &ParquetMetaData, leaves: &[Leaf]) -> Vec<ColumnMetrics> {
    let columns = footer.file_metadata().schema_descr().columns().iter().zip(leaves).enumerate();
    let chunks = |index| Vec::from_iter(footer.row_groups().iter().map(|group| group.column(index)));
    columns
        .filter(|(_, (column, _))| column.max_rep_level() == 0)
        .map(|(index, (_, leaf))| of_column(leaf, &chunks(index)))
        .collect()
}

fn of_column(&Leaf { id, ty, .. }: &Leaf, chunks: &[&ColumnChunkMetaData]) -> ColumnMetrics {
    let total = |count: fn(&Statistics) -> Option<u64>| {
        chunks.iter().map(|chunk| count(chunk.statistics()?).map(u64::cast_signed)).sum()
    };
    ColumnMetrics {
        id,
        bytes: chunks.iter().map(|chunk| chunk.compressed_size()).sum(),
        nulls: total(Statistics::null_count_opt),
        nans: total(Statistics::nan_count_opt),
        // Iceberg's libraries disagree on whether the halves of a UUID are signed.
        bounds: bounds(ty, chunks).filter(|_| ty != Primitive::Uuid),
    }
}

/// The Parquet writer has truncated long values, and rounded upper bounds up.
fn bounds(ty: Primitive, chunks: &[&ColumnChunkMetaData]) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut extremes = Vec::new();
    for chunk in chunks {
        let statistics = chunk.statistics()?;
        if statistics.null_count_opt() != Some(chunk.num_values().cast_unsigned()) {
            extremes.extend(
                [statistics.min_bytes_opt()?, statistics.max_bytes_opt()?].map(|bytes| value::from_parquet(ty, bytes)),
            );
        }
    }
    value::bounds(ty, &Vec::from_iter(extremes.iter().map(Vec::as_slice)))
}
