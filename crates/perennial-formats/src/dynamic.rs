//! Records whose columns are known only at run time. For Perennial's SQL: not a stable API.

use crate::FormatError;

#[cfg(feature = "avro")]
pub use crate::avro::open_avro;
#[cfg(feature = "parquet")]
pub use crate::parquet::{ParquetFile, ParquetRow, open_parquet};
pub use crate::value::{Logical, Value};

/// An open file whose schema names its columns.
pub trait TableFile: Send {
    /// The names of the top-level columns.
    fn columns(&self) -> Vec<&str>;

    /// Allows the reader to leave out all other columns. Call it before the first row.
    fn select(&mut self, _columns: &[&str]) {}

    /// Allows the reader to return [`SkippedRecord`](crate::SkippedRecord) for each row of a row group, if `is_excluded` is true of
    /// the lower and upper bound of the group's values in this column. Call it before the first row.
    fn prune(&mut self, _column: &str, _is_excluded: &dyn Fn(Value<'_>, Value<'_>) -> bool) {}

    /// The next row, or `None` at the end. Any other error concerns the whole file.
    fn next_row(&mut self) -> Result<Option<Value<'_>>, FormatError>;
}
