//! The error for a value that a database would change without one.

/// A value that its column does not [keep](perennial_formats::Precision::keeps).
#[derive(Debug, thiserror::Error)]
pub(crate) enum Rounded {
    #[error(
        "the key column `{column}` would round or cut off the value {value:.200}, so different keys could overwrite \
         each other's row; widen the column, or round the key before the sink"
    )]
    Key { column: String, value: String },
    #[error(
        "the column `{column}` would round, cut off or reinterpret the value {value:.200}; widen the column, or \
         convert the value before the sink (in SQL, with CAST)"
    )]
    Value { column: String, value: String },
}

impl Rounded {
    #[cold]
    pub(crate) fn new(column: &str, value: &str, is_key: bool) -> Self {
        let (column, value) = (column.to_owned(), value.to_owned());
        if is_key { Self::Key { column, value } } else { Self::Value { column, value } }
    }
}
