//! Tells whether a sink's table would take a record, without writing it. A sink has no output of its own, so Perennial's SQL runs such
//! a check in the operator before it. Not a stable API.

use std::sync::Arc;

use perennial::{RuntimeContext, UserError};
use perennial_formats::FormatError;

/// Gives [`FormatError::BadRecord`] for a record that does not fit.
pub type RecordCheck<T> = Box<dyn FnMut(&T) -> Result<(), FormatError> + Send + Sync>;

/// Makes the check of a subtask. It may ask the server for the table's columns.
pub type OpenRecordCheck<T> = Arc<dyn Fn(&RuntimeContext) -> Result<RecordCheck<T>, UserError> + Send + Sync>;
