//! Partition specs and their transforms.

use perennial_formats::dynamic::ParquetRow;
use perennial_types::civil;
use serde::{Deserialize, Serialize};

use super::parquet_schema::Leaf;
use super::schema::Primitive;
use super::value;

const MICROS_PER_HOUR: i64 = 3_600_000_000;

/// A [single value](value) or null for each field of a spec.
pub(super) type Partition = Vec<Option<Vec<u8>>>;

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionSpec {
    pub(super) spec_id: i32,
    pub(super) fields: Vec<PartitionField>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionField {
    pub(super) source_id: i32,
    pub(super) field_id: i32,
    pub(super) name: String,
    pub(super) transform: String,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the transform `{transform}` of the partition field `{name}` is not supported; use `identity` on a primitive type, `hour` on a \
     timestamp, or `year`, `month` or `day` on a date or timestamp"
)]
pub(super) struct UnsupportedTransform {
    transform: String,
    name: String,
}

#[derive(Clone, Copy)]
enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    /// Replaces the transform of a field that was dropped in format version 1.
    Void,
}

/// Computes one field of a row's partition.
pub(super) struct Partitioner {
    column: usize,
    source: Primitive,
    transform: Transform,
    pub(super) result: Primitive,
}

impl Partitioner {
    pub(super) fn new(field: &PartitionField, leaves: &[Leaf]) -> Result<Self, UnsupportedTransform> {
        use Primitive::{Date, Int, Timestamp, Timestamptz};
        let unsupported = || UnsupportedTransform { transform: field.transform.clone(), name: field.name.clone() };
        let (column, leaf) =
            leaves.iter().enumerate().find(|(_, leaf)| leaf.id == field.source_id).ok_or_else(unsupported)?;
        let (transform, result) = match (field.transform.as_str(), leaf.ty) {
            ("identity", ty) => (Transform::Identity, ty),
            ("void", ty) => (Transform::Void, ty),
            ("year", Date | Timestamp | Timestamptz) => (Transform::Year, Int),
            ("month", Date | Timestamp | Timestamptz) => (Transform::Month, Int),
            // Iceberg's Java library marks this integer as a date in manifests.
            ("day", Date | Timestamp | Timestamptz) => (Transform::Day, Date),
            ("hour", Timestamp | Timestamptz) => (Transform::Hour, Int),
            _ => return Err(unsupported()),
        };
        Ok(Self { column, source: leaf.ty, transform, result })
    }

    pub(super) fn apply(&self, row: &ParquetRow) -> Option<Vec<u8>> {
        let stored = row.value(self.column)?;
        // Times before 1970 round down too.
        let hours = || value::integer(stored).div_euclid(MICROS_PER_HOUR);
        let days = || if self.source == Primitive::Date { value::integer(stored) } else { hours().div_euclid(24) };
        let ordinal = match self.transform {
            Transform::Identity => return Some(value::from_parquet(self.source, stored)),
            Transform::Void => return None,
            Transform::Year => civil(days()).0 - 1970,
            Transform::Month => {
                let (year, month, _) = civil(days());
                (year - 1970) * 12 + month - 1
            }
            Transform::Day => days(),
            Transform::Hour => hours(),
        };
        Some((ordinal as i32).to_le_bytes().to_vec())
    }
}
