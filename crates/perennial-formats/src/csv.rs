//! Rows of comma-separated values, as RFC 4180 has them and as spreadsheets save them.
//!
//! Fields with a delimiter, a quote or a line break are quoted when they are written, and quoted line breaks are read back.

#[cfg(feature = "csv")]
mod fields;
mod format;
mod head;
mod header_row;
#[cfg(feature = "csv")]
mod message;
mod reader;
#[cfg(feature = "csv")]
mod record;
mod writer;

pub use format::{CsvFormat, CsvTable, Quotes, RowEnd};
pub use head::CsvFile;
#[cfg(feature = "csv")]
pub use message::{Csv, CsvError};
pub use reader::CsvReader;
pub use writer::{CsvWriter, write_row, write_row_as};

use format::Columns;
use perennial_types::CsvField;

/// Why a line is not a row.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CsvRowError {
    /// The line ends where a field is expected.
    #[error("field {index} is missing")]
    Missing {
        /// Number of the field, from 1.
        index: usize,
    },
    /// The line goes on behind the last field.
    #[error("the row has more than {count} fields")]
    TooMany {
        /// Number of fields expected.
        count: usize,
    },
    /// A field has a form its type does not have.
    #[error("field {index} `{text}`: {problem}")]
    Field {
        /// Number of the field, from 1.
        index: usize,
        /// Its text.
        text: String,
        /// What is wrong with it.
        problem: String,
    },
    /// A quoted field is not closed, or something follows its closing quote.
    #[error("field {index} is quoted badly")]
    Quote {
        /// Number of the field, from 1.
        index: usize,
    },
}

/// A record that is a row of a CSV file. Tuples of fields are; `#[derive(CsvRow)]` implements it for structs.
pub trait CsvRow: Sized {
    /// Names of the fields, in the order in which [`read_row`](Self::read_row) asks for them. Where a file has a header, each field is read from the
    /// column of its name; without names, fields are read in the order of the columns.
    const COLUMNS: &'static [&'static str] = &[];

    /// Writes the fields in order.
    fn write_row(&self, row: &mut CsvWriter<'_>);

    /// Reads the fields in order. What is left over is an error of the reader.
    fn read_row(row: &mut CsvReader<'_>) -> Result<Self, CsvRowError>;
}

macro_rules! rows {
    ($($field:ident),*) => {
        impl<$($field: CsvField),*> CsvRow for ($($field,)*) {
            fn write_row(&self, row: &mut CsvWriter<'_>) {
                #[allow(non_snake_case, reason = "fields are named after their types")]
                let ($($field,)*) = self;
                $(row.field($field);)*
            }

            fn read_row(row: &mut CsvReader<'_>) -> Result<Self, CsvRowError> {
                Ok(($(row.field::<$field>()?,)*))
            }
        }
    };
}
rows!(A);
rows!(A, B);
rows!(A, B, C);
rows!(A, B, C, D);
rows!(A, B, C, D, E);
rows!(A, B, C, D, E, F);
rows!(A, B, C, D, E, F, G);
rows!(A, B, C, D, E, F, G, H);
