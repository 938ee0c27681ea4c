//! What a CSV file says of itself before its first record.

use super::reader::texts;
use super::{Columns, CsvFormat, CsvReader, CsvRow, CsvRowError};
use crate::Partition;
use crate::aliases::best_names;
use crate::names::{AmbiguousName, are_similar, match_columns};

/// Rows in which a header is looked for: spreadsheets have titles and notes above it.
const HEADER_ROWS_MAX: u32 = 20;

/// What fields are usually separated by. Where a header leaves no doubt, that counts and not what the job says.
pub(super) const DELIMITERS: [u8; 4] = *b";,\t|";

/// How one file is read.
pub struct CsvFile {
    /// As the job says, and the file itself.
    pub format: CsvFormat,
    pub(super) columns: Columns,
    partition: Partition,
    expected: Expected,
    /// Rows in which the header was looked for, and what the first of them lacks.
    no_header: (u32, String),
}

/// What the next row may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// The line `sep=;`, with which Excel names the delimiter, or what comes behind it.
    Delimiter,
    Header,
    Records,
}

impl CsvFile {
    /// A file whose first row is read next.
    pub fn new(format: CsvFormat) -> Self {
        Self {
            format,
            columns: Columns::default(),
            partition: Partition::default(),
            expected: Expected::Delimiter,
            no_header: Default::default(),
        }
    }

    /// The same with partition columns. Without a header they are the last fields of the record, as in Hive.
    pub fn in_partition(format: CsvFormat, partition: &Partition) -> Self {
        let mut file = Self { partition: partition.clone(), ..Self::new(format) };
        let fields = (file.format.group_names)(file.format.names);
        let value =
            |names: &[&str]| partition.0.iter().find(|column| column.names == names).map(|column| column.value.clone());
        file.columns.partition = fields.into_iter().map(value).collect();
        file
    }

    /// A message, in which nothing is but records unless the job says so.
    #[cfg(feature = "csv")]
    pub(super) fn of_message(format: CsvFormat) -> Self {
        let expected = if format.header { Expected::Header } else { Expected::Records };
        Self { expected, ..Self::new(format) }
    }

    /// Whether a row is to be read as a record. What is wrong with the header is wrong with the whole file.
    pub fn has_record(&mut self, row: &[u8]) -> Result<bool, String> {
        if self.format.is_comment(row) {
            return Ok(false);
        }
        if self.expected == Expected::Records {
            return Ok(true);
        }
        if self.expected == Expected::Delimiter {
            self.expected = Expected::Header;
            if let Some([delimiter]) = row.strip_prefix(b"sep=") {
                self.format.delimiter = *delimiter;
                return Ok(false);
            }
        }
        if self.format.is_blank(row) {
            return Ok(!self.format.header);
        }
        let text = String::from_utf8_lossy(row);
        let ambiguous = |error| format!("has an ambiguous header: {error}");
        let is_header = self.find_columns(&text).map_err(ambiguous)?
            || self.format.header && self.take_columns(&text).map_err(ambiguous)?;
        if is_header || !self.format.header {
            self.expected = Expected::Records;
            // A row with the names of all fields is a header, also where nobody has said so.
            return Ok(!self.format.header && self.columns.of_fields.is_empty());
        }
        self.no_header.0 += 1;
        if self.no_header.0 == 1 {
            let missing = self.format.names.join("`, `");
            self.no_header.1 =
                format!("has no header with `{missing}`: it begins with {:?}", String::from_utf8_lossy(row));
        }
        if self.no_header.0 == HEADER_ROWS_MAX { self.end().map(|()| false) } else { Ok(false) }
    }

    /// Whether the next row may be a header without names that the job knows.
    pub fn awaits_header(&self) -> bool {
        self.expected != Expected::Records && self.format.header && self.format.names.is_empty()
    }

    /// The file has ended: its header must have been found.
    pub fn end(&self) -> Result<(), String> {
        let (rows, problem) = &self.no_header;
        if self.expected == Expected::Header && *rows > 0 { Err(problem.clone()) } else { Ok(()) }
    }

    /// The names in the header, if the format has a header and no [`names`](CsvFormat::names).
    #[inline]
    pub fn header(&self) -> &[String] {
        &self.columns.names
    }

    /// Reads a record.
    pub fn read<T: CsvRow>(&self, row: &str) -> Result<T, CsvRowError> {
        CsvReader::row(row, &self.format, &self.columns, T::read_row)
    }

    /// Looks where the fields are that the record names. `false` if one is missing.
    fn find_columns(&mut self, header: &str) -> Result<bool, AmbiguousName> {
        for delimiter in [self.format.delimiter].into_iter().chain(DELIMITERS) {
            let format = CsvFormat { delimiter, ..self.format.clone() };
            let found = texts(header, &format).unwrap_or_default();
            // A title or a record may repeat a name. Only in a header is that an error.
            let has_column = |name: &str| found.iter().any(|column| column == name || are_similar(column, name));
            if !self.names(&found).iter().all(|name| has_column(name) || self.is_in_partition(name)) {
                continue;
            }
            if let Some(columns) = self
                .map_columns(&found)?
                .filter(|columns| columns.absent.iter().all(|name| !format.needs_all && self.is_in_partition(name)))
            {
                self.format = format;
                self.columns = columns;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Takes a row for the header that has not all the names. `false` if it needs them.
    fn take_columns(&mut self, header: &str) -> Result<bool, AmbiguousName> {
        let found = texts(header, &self.format).unwrap_or_default();
        if self.format.names.is_empty() {
            self.columns = Columns { count: found.len(), names: found, ..Columns::default() };
        } else if !self.format.needs_all
            && let Some(columns) = self.map_columns(&found)?
        {
            self.columns = columns;
        }
        Ok(!self.columns.names.is_empty())
    }

    /// The fields that have a column or a partition column. `None` if the row names no field.
    fn map_columns(&self, header: &[String]) -> Result<Option<Columns>, AmbiguousName> {
        let names = self.names(header);
        let matches = match_columns(&names, header)?;
        let mut columns = Columns { count: header.len(), ..Columns::default() };
        for (&name, column) in names.iter().zip(&matches) {
            let partition = self.partition.0.iter().find(|partition| partition.field == name && column.is_none());
            let partition = partition.filter(|partition| !header.iter().any(|own| partition.is_hidden_by(own)));
            // serde gives an absent field its default.
            let value = partition
                .map(|partition| partition.value.clone())
                .filter(|value| self.format.needs_all || !value.is_empty());
            if column.is_none() && value.is_none() {
                columns.absent.push(name);
                continue;
            }
            // Partition columns are numbered after those of the file.
            columns.of_fields.push(column.unwrap_or_else(|| header.len() + columns.partition.iter().flatten().count()));
            columns.names.push(name.to_owned());
            columns.partition.push(value);
        }
        Ok(matches.iter().any(Option::is_some).then_some(columns))
    }

    fn names(&self, header: &[String]) -> Vec<&'static str> {
        best_names(&(self.format.group_names)(self.format.names), header)
    }

    pub(super) fn is_in_partition(&self, name: &str) -> bool {
        self.partition.has(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(header: bool, names: &'static [&'static str]) -> CsvFile {
        CsvFile::new(CsvFormat { header, names, comment: Some(b'#'), ..CsvFormat::RFC_4180 })
    }

    #[test]
    fn a_header_says_where_fields_are() {
        let mut file = file(true, &["unit_price", "id"]);
        for line in ["# a comment", "", "ID,Name,\"Unit Price\""] {
            assert_eq!(file.has_record(line.as_bytes()), Ok(false), "{line}");
        }
        assert_eq!(file.has_record(b"7,pear,1.5"), Ok(true));
        assert_eq!(file.read::<(f64, u8)>("7,pear,1.5"), Ok((1.5, 7)));
        assert_eq!(file.read::<(f64, u8)>("7,pear,1.5,,"), Ok((1.5, 7)));
        // A comma that is not quoted makes another field, and all behind it are not what they seem.
        assert_eq!(file.read::<(f64, u8)>("7,pear, red,1.5"), Err(CsvRowError::TooMany { count: 3 }));
    }

    /// Spreadsheets put titles above it, and separate fields as the country has it.
    #[test]
    fn a_header_is_found_by_its_names() {
        let mut file = file(true, &["unit_price", "id"]);
        for line in ["Prices,,", "2026;;", "Unit price;Id;Note"] {
            assert_eq!(file.has_record(line.as_bytes()), Ok(false), "{line}");
        }
        assert_eq!(file.has_record(b"1.5;7;a,b"), Ok(true));
        assert_eq!(file.read::<(f64, u8)>("1.5;7;a,b"), Ok((1.5, 7)));
        assert_eq!(file.end(), Ok(()));
    }

    #[test]
    fn a_file_without_a_column_is_refused() {
        for header in ["id,price", "id,unit_prices"] {
            let problem = Err(format!("has no header with `unit_price`: it begins with {header:?}"));
            let mut file = file(true, &["unit_price"]);
            assert_eq!(file.has_record(header.as_bytes()), Ok(false));
            assert_eq!(file.end(), problem, "it ends soon");
            let rest: Result<Vec<bool>, String> = (1..HEADER_ROWS_MAX).map(|_| file.has_record(b"7,1.5")).collect();
            assert_eq!(rest.map(drop), problem, "or goes on");
        }
    }

    #[test]
    fn an_ambiguous_header_is_refused_with_both_names() {
        let error = file(true, &["unit_price"]).has_record(b"id,UnitPrice,Unit price").unwrap_err();
        assert!(error.contains("the columns `UnitPrice` and `Unit price` both match"), "{error}");
    }

    #[test]
    fn names_of_all_fields_are_a_header_unsaid() {
        let mut named = file(false, &["name", "id"]);
        assert_eq!(named.has_record(b"id,name"), Ok(false));
        assert_eq!(named.has_record(b"id,name"), Ok(true), "only the first row is one");
        assert_eq!(named.read::<(String, u8)>("7,pear"), Ok(("pear".to_owned(), 7)));
        assert_eq!(file(false, &["name", "id"]).has_record(b"pear,7"), Ok(true));
        assert_eq!(file(false, &[]).has_record(b"id,name"), Ok(true));
    }

    #[test]
    fn excel_names_the_delimiter() {
        let mut file = file(false, &[]);
        assert_eq!(file.has_record(b"sep=;"), Ok(false));
        assert_eq!(file.read::<(u8, u8)>("1;2"), Ok((1, 2)));
        assert_eq!(file.has_record(b"sep=,"), Ok(true), "only the first line does");
    }
}
