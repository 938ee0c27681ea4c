//! Records whose columns are known only at run time. For Perennial's SQL: not a stable API.

use crate::FormatError;

#[cfg(feature = "avro")]
pub use crate::avro::open_avro;
#[cfg(feature = "parquet")]
pub use crate::parquet::open_parquet;
pub use crate::value::{Logical, Value};

/// An open file whose schema names its columns.
pub trait TableFile: Send {
    /// The names of the top-level columns.
    fn columns(&self) -> Vec<&str>;

    /// Allows the reader to leave out all other columns. Call it before the first row.
    fn select(&mut self, _columns: &[&str]) {}

    /// The next row, or `None` at the end. An error concerns the whole file.
    fn next_row(&mut self) -> Result<Option<Value<'_>>, FormatError>;
}
