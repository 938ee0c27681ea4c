//! Partition specs and their transforms.

use perennial_formats::dynamic::ParquetRow;
use perennial_types::civil;
use serde::{Deserialize, Serialize};

use super::murmur::murmur3;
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

impl PartitionSpec {
    /// Stands for the table's unpartitioned spec, whose id is known only at the commit.
    pub(super) const UNASSIGNED_ID: i32 = -1;

    pub(super) fn unpartitioned(spec_id: i32) -> Self {
        Self { spec_id, fields: Vec::new() }
    }

    /// A table may give the id of a removed spec to another one.
    pub(super) fn partitions_like(&self, other: &Self) -> bool {
        let meaning = |field: &PartitionField| (field.source_id, field.transform.clone());
        self.fields.iter().map(meaning).eq(other.fields.iter().map(meaning))
    }

    /// Whether rows with equal values in these fields are in the same partition.
    pub(super) fn is_determined_by(&self, key: &[i32]) -> bool {
        self.fields.iter().all(|field| key.contains(&field.source_id))
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct PartitionField {
    /// A transform with several sources has another member instead.
    #[serde(default)]
    pub(super) source_id: i32,
    pub(super) field_id: i32,
    pub(super) name: String,
    pub(super) transform: String,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the transform `{transform}` of the partition field `{name}` is not supported; use `identity` on a primitive type, `hour` on a \
     timestamp, `year`, `month` or `day` on a date or timestamp, `bucket` on any type but boolean and floating point, or \
     `truncate` on an integer, a decimal, text or bytes"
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
    Bucket(u32),
    Truncate(u32),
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
        let source = leaves.iter().enumerate().find(|(_, leaf)| leaf.id == field.source_id);
        let partitioner = match source {
            Some((column, leaf)) => Self::of_type(&field.transform, column, leaf.ty),
            // The source column may have been dropped.
            None if field.transform == "void" => Self::of_type("void", 0, Primitive::Int),
            None => None,
        };
        partitioner.ok_or_else(|| UnsupportedTransform { transform: field.transform.clone(), name: field.name.clone() })
    }

    fn of_type(transform: &str, column: usize, source: Primitive) -> Option<Self> {
        use Primitive::{Binary, Boolean, Date, Decimal, Double, Float, Int, Long, String, Timestamp, Timestamptz};
        let (name, argument) =
            transform.strip_suffix(']').and_then(|text| text.split_once('[')).unwrap_or((transform, ""));
        let argument = argument.trim().parse::<i32>().ok().filter(|number| *number > 0).map(i32::cast_unsigned);
        let (transform, result) = match (name, source) {
            ("identity", ty) => (Transform::Identity, ty),
            ("void", ty) => (Transform::Void, ty),
            ("year", Date | Timestamp | Timestamptz) => (Transform::Year, Int),
            ("month", Date | Timestamp | Timestamptz) => (Transform::Month, Int),
            // Iceberg's Java library marks this integer as a date in manifests.
            ("day", Date | Timestamp | Timestamptz) => (Transform::Day, Date),
            ("hour", Timestamp | Timestamptz) => (Transform::Hour, Int),
            ("bucket", ty) if !matches!(ty, Boolean | Float | Double) => (Transform::Bucket(argument?), Int),
            ("truncate", ty @ (Int | Long | Decimal(..) | String | Binary)) => (Transform::Truncate(argument?), ty),
            _ => return None,
        };
        Some(Self { column, source, transform, result })
    }

    pub(super) fn apply(&self, row: &ParquetRow) -> Option<Vec<u8>> {
        self.of_value(row.value(self.column)?)
    }

    /// `stored` is in the encoding of Parquet's statistics.
    fn of_value(&self, stored: &[u8]) -> Option<Vec<u8>> {
        // Times before 1970 round down too.
        let hours = || value::integer(stored).div_euclid(MICROS_PER_HOUR);
        let days = || if self.source == Primitive::Date { value::integer(stored) } else { hours().div_euclid(24) };
        let ordinal = match self.transform {
            Transform::Identity => return Some(value::from_parquet(self.source, stored)),
            Transform::Truncate(width) => return Some(value::truncate(self.source, stored, width)),
            Transform::Void => return None,
            Transform::Year => civil(days()).0 - 1970,
            Transform::Month => {
                let (year, month, _) = civil(days());
                (year - 1970) * 12 + month - 1
            }
            Transform::Day => days(),
            Transform::Hour => hours(),
            Transform::Bucket(count) => ((hash(self.source, stored) & i32::MAX.cast_unsigned()) % count).into(),
        };
        Some((ordinal as i32).to_le_bytes().to_vec())
    }
}

/// Integers are hashed as longs, so that a promotion keeps their buckets.
fn hash(ty: Primitive, stored: &[u8]) -> u32 {
    match ty {
        Primitive::Int | Primitive::Date => murmur3(&value::integer(stored).to_le_bytes()),
        Primitive::Decimal(..) => murmur3(&value::from_parquet(ty, stored)),
        _ => murmur3(stored),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are from appendix B of Iceberg's specification.
    #[test]
    fn hashes_are_those_of_the_specification() {
        let uuid = 0xf79c_3e09_677c_4bbd_a479_3f34_9cb7_85e7_u128.to_be_bytes();
        for (ty, stored, expected) in [
            (Primitive::Int, &34_i32.to_le_bytes()[..], 2_017_239_379_i32),
            (Primitive::Long, &34_i64.to_le_bytes(), 2_017_239_379),
            (Primitive::Decimal(9, 2), &1420_i32.to_le_bytes(), -500_754_589),
            (Primitive::Decimal(38, 2), &1420_i128.to_be_bytes(), -500_754_589),
            (Primitive::Date, &17_486_i32.to_le_bytes(), -653_330_422),
            (Primitive::Time, &81_068_000_000_i64.to_le_bytes(), -662_762_989),
            (Primitive::Timestamp, &1_510_871_468_000_000_i64.to_le_bytes(), -2_047_944_441),
            (Primitive::String, b"iceberg", 1_210_000_089),
            (Primitive::Uuid, &uuid, 1_488_055_340),
            (Primitive::Binary, &[0, 1, 2, 3], -188_683_207),
        ] {
            assert_eq!(hash(ty, stored).cast_signed(), expected, "{ty:?}");
            let bucket = Partitioner::of_type("bucket[7]", 0, ty).unwrap().of_value(stored).unwrap();
            assert_eq!(bucket, ((expected & i32::MAX) % 7).to_le_bytes());
        }
    }

    #[test]
    fn truncation_rounds_down_and_counts_code_points() {
        for (transform, ty, stored, expected) in [
            ("truncate[10]", Primitive::Int, &1_i32.to_le_bytes()[..], &0_i32.to_le_bytes()[..]),
            ("truncate[10]", Primitive::Int, &(-1_i32).to_le_bytes(), &(-10_i32).to_le_bytes()),
            ("truncate[10]", Primitive::Int, &i32::MIN.to_le_bytes(), &(i32::MAX - 1).to_le_bytes()),
            ("truncate[10]", Primitive::Long, &(-1_i64).to_le_bytes(), &(-10_i64).to_le_bytes()),
            ("truncate[50]", Primitive::Decimal(9, 2), &1065_i32.to_le_bytes(), &1050_i16.to_be_bytes()),
            ("truncate[2]", Primitive::String, "äöü".as_bytes(), "äö".as_bytes()),
            ("truncate[9]", Primitive::String, b"ice", b"ice"),
            ("truncate[3]", Primitive::Binary, &[1, 2, 3, 4, 5], &[1, 2, 3]),
        ] {
            assert_eq!(Partitioner::of_type(transform, 0, ty).unwrap().of_value(stored).unwrap(), expected, "{ty:?}");
        }
        for (transform, ty) in
            [("bucket[0]", Primitive::Int), ("bucket[4]", Primitive::Double), ("truncate[4]", Primitive::Date)]
        {
            assert!(Partitioner::of_type(transform, 0, ty).is_none());
        }
    }
}
