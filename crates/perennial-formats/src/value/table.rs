//! Makes records of the rows of a file whose schema names its columns.

use serde::de::DeserializeOwned;

use super::Value;
use crate::aliases::{FieldNames, best_names};
use crate::names::match_columns;
use crate::{ColumnError, FormatError, Partition};

/// How a file's columns and partition columns map to the fields of a struct.
#[derive(Default)]
pub(crate) struct ColumnMapping {
    /// Each field, with the index of its column.
    pub(crate) fields: Vec<(&'static str, Option<usize>)>,
    partition: Partition,
}

impl ColumnMapping {
    pub(crate) fn new(fields: &FieldNames, columns: &[&str], partition: &Partition) -> Result<Self, ColumnError> {
        let fields = best_names(fields, columns);
        let matches = match_columns(&fields, columns)?;
        let needs_column = fields.iter().any(|field| !partition.has(field));
        // pandas writes an empty table without any columns.
        if needs_column && !columns.is_empty() && matches.iter().all(Option::is_none) {
            return Err(ColumnError::NoMatch(fields.join("`, `")));
        }
        Ok(Self { fields: fields.iter().copied().zip(matches).collect(), partition: partition.clone() })
    }

    /// Gives the columns of a whole row the names of their fields, so that they are not matched again for each row.
    #[cfg(feature = "avro")]
    pub(crate) fn rename<'a>(&self, mut row: Value<'a>) -> Value<'a> {
        if let Value::Fields(columns) = &mut row {
            for &(field, column) in &self.fields {
                if let Some((name, _)) = column.and_then(|column| columns.get_mut(column)) {
                    *name = field.into();
                }
            }
        }
        row
    }

    #[inline]
    pub(crate) fn read<T: DeserializeOwned>(&self, mut row: Value<'_>) -> Result<T, FormatError> {
        row.add_partition(&self.partition);
        T::deserialize(row).map_err(|misfit| {
            let mut absent =
                self.fields.iter().filter(|(field, column)| column.is_none() && !self.partition.has(field));
            let error = absent.find_map(|(field, _)| ColumnError::if_missing(field, &misfit));
            error.map_or_else(|| misfit.into(), FormatError::from)
        })
    }
}
