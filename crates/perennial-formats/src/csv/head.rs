//! What a CSV file says of itself before its first record.

use super::header_row::HeaderRow;
use super::reader::texts;
use super::{Columns, CsvFormat, CsvReader, CsvRow, CsvRowError};
use crate::Partition;
use crate::aliases::best_names;
use crate::names::{AmbiguousName, are_similar, match_columns};

/// Rows in which a header is looked for: spreadsheets have titles and notes above it.
const HEADER_ROWS_MAX: usize = 20;

/// What fields are usually separated by. Where a header leaves no doubt, that counts and not what the job says.
pub(super) const DELIMITERS: [u8; 4] = *b";,\t|";

/// How one file is read.
pub struct CsvFile {
    /// As the job says, and the file itself.
    pub format: CsvFormat,
    pub(super) columns: Columns,
    partition: Partition,
    expected: Expected,
    /// The rows that were searched for the header in vain.
    above: Vec<String>,
    /// Records so far.
    records: usize,
    /// Whether the last row is both a valid record and a copy of the header.
    repeats_header: bool,
}

/// A row, taken apart as a header.
struct Candidate {
    delimiter: u8,
    columns: Vec<String>,
    /// The number of fields that have a column.
    named: usize,
    /// The fields that have neither a column nor a partition column.
    missing: Vec<String>,
}

/// What the next row may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expected {
    /// The line `sep=;`, with which Excel names the delimiter, or what comes behind it.
    Delimiter,
    Header,
    /// A record, or the real header: the row that was taken for it names only one field, as a title may.
    FullerHeader,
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
            above: Vec::new(),
            records: 0,
            repeats_header: false,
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
        self.repeats_header = false;
        if self.format.is_comment(row)
            || self.expected != Expected::Records && !self.is_below_header(row)?
            || self.format.is_skipped(row)
        {
            return Ok(false);
        }
        // Concatenated files repeat their header.
        if let Some(header) = &self.columns.header
            && header.is_repeated_by(row, &self.format)?
        {
            if !self.fits(&String::from_utf8_lossy(row)) {
                return Ok(false);
            }
            self.repeats_header = true;
        }
        self.records = self.records.saturating_add(1);
        Ok(true)
    }

    /// Searches one of the first rows for the header.
    #[cold]
    fn is_below_header(&mut self, row: &[u8]) -> Result<bool, String> {
        if self.expected == Expected::Delimiter {
            self.expected = Expected::Header;
            if let Some([delimiter]) = row.strip_prefix(b"sep=") {
                self.format.delimiter = *delimiter;
                return Ok(false);
            }
        }
        let has_header = self.expected == Expected::FullerHeader;
        if self.format.is_blank(row) {
            return Ok(has_header || !self.format.header);
        }
        let row = String::from_utf8_lossy(row).into_owned();
        let candidate = self.candidate(&row);
        if has_header && candidate.named < 2 {
            if self.records >= HEADER_ROWS_MAX {
                self.expected = Expected::Records;
            }
            return Ok(true);
        }
        if has_header && self.records > 0 {
            return Err(format!(
                "has two possible headers: {row:?}, and an earlier row with the name of a field; remove the rows above \
                 the header"
            ));
        }
        self.records = 0;
        match self.columns_of(&candidate).map_err(|error| format!("has an ambiguous header: {error}"))? {
            Some(columns) => self.take_header(row, &candidate, columns).map(|()| false),
            None if self.format.header => {
                self.above.push(row);
                if self.above.len() < HEADER_ROWS_MAX { Ok(false) } else { self.end().map(|()| false) }
            }
            None => {
                self.expected = Expected::Records;
                Ok(true)
            }
        }
    }

    fn take_header(&mut self, row: String, candidate: &Candidate, columns: Columns) -> Result<(), String> {
        // A row with the names of all fields is a header, also where nobody has said so.
        if !self.format.header {
            self.format.expect_header();
        }
        self.format.delimiter = candidate.delimiter;
        let header = if candidate.named > 0 { HeaderRow::new(row, &candidate.columns) } else { None };
        self.columns = Columns { header, ..columns };
        let may_be_title = candidate.named == 1 && !candidate.missing.is_empty();
        self.expected = if may_be_title { Expected::FullerHeader } else { Expected::Records };
        // A title or a note fills few columns, or has other types than a record.
        let is_record = |row: &&String| {
            let filled = texts(row, &self.format).unwrap_or_default().iter().filter(|text| !text.is_empty()).count();
            filled > 1 && 2 * filled > self.columns.count && self.fits(row)
        };
        match self.above.iter().find(is_record) {
            Some(row) => Err(format!(
                "has a row above its header that could be a title or a record: {row:?}; remove it, or move it below \
                 the header"
            )),
            None => Ok(()),
        }
    }

    fn fits(&self, row: &str) -> bool {
        self.format.table.as_ref().map_or_else(|| (self.format.fits)(row, self), |table| table.fits(row, self))
    }

    /// Whether the last row is the file's first record.
    #[inline]
    pub fn is_first_record(&self) -> bool {
        self.records == 1
    }

    /// Whether the rows so far decide how all others are read, so that a reader may seek to a later row.
    pub fn is_settled(&self) -> bool {
        self.expected == Expected::Records && self.records > 0
    }

    /// Fails if the last row may be either a record or a repeated header.
    #[inline]
    pub fn check_row(&self) -> Result<(), CsvRowError> {
        if !self.repeats_header {
            return Ok(());
        }
        let text = self.columns.names.first().cloned().unwrap_or_default();
        Err(CsvRowError::Field { index: 1, text, problem: "the row repeats the header; remove it".to_owned() })
    }

    /// Whether the next row may be a header without names that the job knows.
    pub fn awaits_header(&self) -> bool {
        self.expected != Expected::Records && self.format.header && self.format.names.is_empty()
    }

    /// Whether there were rows, but no header among them.
    pub fn lacks_header(&self) -> bool {
        self.expected == Expected::Header && !self.above.is_empty()
    }

    /// The file has ended: its header must have been found.
    pub fn end(&self) -> Result<(), String> {
        let Some(first) = self.above.first().filter(|_| self.lacks_header()) else { return Ok(()) };
        let candidates = self.above.iter().map(|row| (row, self.candidate(row)));
        // Of equals, the first counts.
        let best = candidates.rev().max_by_key(|(_, candidate)| candidate.named);
        if let Some((row, Candidate { missing, .. })) = best.filter(|(_, it)| it.named > 0 && !it.missing.is_empty()) {
            return Err(format!("has no column `{}` in its header {row:?}", missing.join("`, `")));
        }
        let names = self.field_names(&[]).join("`, `");
        let hint = self.format.table.as_ref().map(|table| format!("; {}", table.hint())).unwrap_or_default();
        Err(format!("has no header with `{names}`: it begins with {first:?}{hint}"))
    }

    /// The names in the header, if the format has a header and no [`names`](CsvFormat::names).
    #[inline]
    pub fn header(&self) -> &[String] {
        &self.columns.names
    }

    /// Reads a record.
    pub fn read<T: CsvRow>(&self, row: &str) -> Result<T, CsvRowError> {
        self.check_row()?;
        CsvReader::row(row, &self.format, &self.columns, T::read_row)
    }

    /// Splits a row at the job's delimiter, or at a usual one that yields more names of fields.
    fn candidate(&self, row: &str) -> Candidate {
        let mut best = self.split(row, self.format.delimiter);
        for delimiter in DELIMITERS {
            if best.missing.is_empty() {
                break;
            }
            let other = self.split(row, delimiter);
            if other.missing.is_empty() || other.named > best.named.max(1) {
                best = other;
            }
        }
        best
    }

    fn split(&self, row: &str, delimiter: u8) -> Candidate {
        let columns = texts(row, &CsvFormat { delimiter, ..self.format.clone() }).unwrap_or_default();
        let names = self.field_names(&columns);
        // A title or a record may repeat a name. Only in a header is that an error.
        let has_column = |name: &&str| columns.iter().any(|column| column == *name || are_similar(column, name));
        let (found, absent): (Vec<&str>, Vec<&str>) = names.into_iter().partition(has_column);
        let missing = absent.into_iter().filter(|name| !self.is_in_partition(name)).map(str::to_owned).collect();
        Candidate { delimiter, named: found.len(), missing, columns }
    }

    /// Where the fields are, if the candidate is the header.
    fn columns_of(&self, candidate: &Candidate) -> Result<Option<Columns>, AmbiguousName> {
        let (CsvFormat { header, needs_all, names, table, .. }, found) = (&self.format, &candidate.columns);
        let may_lack_fields = *header && !needs_all;
        if found.is_empty() || !candidate.missing.is_empty() && !may_lack_fields {
            return Ok(None);
        }
        if names.is_empty() {
            let matches = table.as_ref().map(|table| match_columns(&table.names(), found)).transpose()?;
            let is_header = *header && matches.iter().flatten().all(Option::is_some);
            return Ok(is_header.then(|| Columns { count: found.len(), names: found.clone(), ..Columns::default() }));
        }
        let may_be_absent = |name: &&str| may_lack_fields || !needs_all && self.is_in_partition(name);
        Ok(self.map_columns(found)?.filter(|columns| columns.absent.iter().all(may_be_absent)))
    }

    fn field_names(&self, header: &[String]) -> Vec<&str> {
        match &self.format.table {
            Some(table) => table.names(),
            None => self.names(header),
        }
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
    fn a_missing_column_is_named_with_the_row_that_is_most_like_a_header() {
        let mut file = file(true, &["id", "name", "price"]);
        for line in ["Price", "id;price", "7;1.5"] {
            assert_eq!(file.has_record(line.as_bytes()), Ok(false), "{line}");
        }
        assert_eq!(file.end(), Err("has no column `name` in its header \"id;price\"".to_owned()));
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
        assert!(named.read::<(String, String)>("id,name").is_err(), "but it may be a repeated header");
        assert_eq!(named.has_record(b"7,pear"), Ok(true));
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
