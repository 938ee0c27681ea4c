//! Hive-style partition columns: the directories `shop=north/day=2026-03-29/` hold values that the files below them omit.

use std::collections::BTreeMap;
use std::path::Path;

use percent_encoding::percent_decode_str;

use crate::aliases::{FieldNames, best_names};
use crate::names::{AmbiguousName, are_similar, is_metadata, match_columns};

/// What Hive, Spark and pyarrow write for null.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// The partition columns of a file that the record has fields for.
#[derive(Debug, Clone, Default)]
pub struct Partition(pub(crate) Vec<PartitionColumn>);

/// The value that a field takes if the file itself has none.
#[derive(Debug, Clone)]
pub(crate) struct PartitionColumn {
    pub(crate) field: &'static str,
    /// All names of the field.
    pub(crate) names: &'static [&'static str],
    /// Null is empty, as in Hive.
    pub(crate) value: String,
}

impl Partition {
    /// Whether a field of this name has a partition column, null or not.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|column| column.names.contains(&name))
    }

    /// No columns, for input that is not a file.
    pub const NONE: &Self = &Self(Vec::new());

    /// Parses a file's directories below `root`, which may be a glob. If a name occurs twice, the innermost directory counts.
    pub fn of_file(path: &Path, root: &Path, fields: &FieldNames) -> Result<Self, AmbiguousName> {
        // A `%` that was never meant as an escape stays as it is.
        let decode = |text: &str| percent_decode_str(text).decode_utf8().unwrap_or(text.into()).into_owned();
        let shared_count = path.iter().zip(root).take_while(|(left, right)| left == right).count();
        let directories = path.parent().into_iter().flatten().skip(shared_count);
        let pairs = directories.filter_map(|directory| directory.to_str()?.split_once('='));
        let values: BTreeMap<String, &str> = pairs.map(|(name, value)| (decode(name), value)).collect();
        let columns: Vec<&String> = values.keys().collect();
        let best = best_names(fields, &columns);
        let matches = best.iter().zip(match_columns(&best, &columns)?).filter_map(|(&field, column)| {
            let value = *values.values().nth(column?)?;
            let names = *fields.iter().find(|names| names.contains(&field))?;
            Some(PartitionColumn { field, names, value: if value == NULL { String::new() } else { decode(value) } })
        });
        Ok(Self(matches.collect()))
    }

    /// Whether there are no partition columns.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The columns that are not null. Leaving the others out lets a field's default apply.
    #[cfg(any(feature = "avro", feature = "json", feature = "parquet"))]
    pub(crate) fn present(&self) -> impl Iterator<Item = &PartitionColumn> {
        self.0.iter().filter(|column| !column.value.is_empty())
    }
}

impl PartitionColumn {
    /// Whether a column of the file itself is for the same field.
    pub(crate) fn is_hidden_by(&self, column: &str) -> bool {
        self.names.iter().any(|name| *name == column || !is_metadata(column) && are_similar(name, column))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_below_the_root_are_columns() {
        let path = Path::new("s3://b/e=1/a=outer/plain/a=x%2Fy=%C3%A4+/B=__HIVE_DEFAULT_PARTITION__/c=5%ad/d=1.csv");
        let fields = ["a", "b", "c", "d", "e"].chunks(1).collect();
        let partition = Partition::of_file(path, Path::new("s3://b/e=1/a=*"), &fields).unwrap();
        let values: Vec<_> = partition.0.iter().map(|column| (column.field, column.value.as_str())).collect();
        assert_eq!(values, [("a", "x/y=ä+"), ("b", ""), ("c", "5%ad")]);
    }
}
