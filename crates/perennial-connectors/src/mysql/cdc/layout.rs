//! Finds the captured columns in the row images of the log.
//!
//! The library's own iterator parses the table's metadata again for each row, so only its parser of single values is used.

use std::io;
use std::ops::Range;

use mysql_async::binlog::events::{OptionalMetaExtractor, OptionalMetadataField, RowsEventData, TableMapEvent};
use mysql_async::consts::ColumnType;
use mysql_common::io::ParseBuf;

use super::catalog::Catalog;
use super::state::{State, changed_type};
use super::value::{Charset, Encoding, has_bit};
use super::{CdcSource, unreadable};
use crate::cdc::CdcError;
use crate::mysql::table::is_same_name;

/// Where a value goes in a row of [`Images`].
#[derive(Clone, Copy)]
pub(super) struct Target {
    /// The index in the [`Catalog`].
    pub(super) column: usize,
    /// See [`State::original_scale`].
    pub(super) original_scale: Option<u8>,
}

/// Removes the zeros behind `scale` digits from the fraction of the last value, so that a retraction equals the row that was emitted
/// before the column was widened.
fn trim_fraction(text: &mut String, scale: u8) {
    let value = text.strip_suffix("+00").unwrap_or(text);
    let Some(point) = value.rfind('.') else { return };
    let kept = value.trim_end_matches('0').len().max(point + 1 + usize::from(scale)).min(value.len());
    let zeros = if kept == point + 1 { point } else { kept }..value.len();
    text.replace_range(zeros, "");
}

/// Rows as text, with the columns of the [`Catalog`].
pub(super) struct Images<'a> {
    source: &'a CdcSource,
    catalog: &'a Catalog,
    text: String,
    cells: Vec<Option<Range<usize>>>,
}

impl<'a> Images<'a> {
    pub(super) fn new(source: &'a CdcSource, catalog: &'a Catalog) -> Self {
        Self { source, catalog, text: String::new(), cells: Vec::new() }
    }

    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.cells.clear();
    }

    pub(super) fn len(&self) -> usize {
        self.cells.len() / self.catalog.columns.len()
    }

    /// Adds a row of nulls.
    pub(super) fn add_row(&mut self) {
        self.cells.resize(self.cells.len() + self.catalog.columns.len(), None);
    }

    /// Sets a column of the last row to what `write` appends.
    pub(super) fn set<R>(
        &mut self,
        Target { column, original_scale }: Target,
        write: impl FnOnce(&mut String) -> R,
    ) -> R {
        let (start, index) = (self.text.len(), self.cells.len() - self.catalog.columns.len() + column);
        let result = write(&mut self.text);
        if let Some(scale) = original_scale {
            trim_fraction(&mut self.text, scale);
        }
        if let Some(cell) = self.cells.get_mut(index) {
            *cell = Some(start..self.text.len());
        }
        result
    }

    fn get(&self, row: usize, column: usize) -> Option<&str> {
        self.text.get(self.cells.get(row * self.catalog.columns.len() + column)?.clone()?)
    }

    pub(super) fn key(&self, row: usize) -> impl Iterator<Item = &str> {
        self.catalog.key.iter().map(move |column| self.get(row, *column).unwrap_or_default())
    }

    pub(super) fn emitted(&self, row: usize) -> impl Iterator<Item = Option<&str>> {
        let table = &self.source.table;
        self.catalog.columns.iter().take(table.columns.len()).enumerate().map(move |(index, column)| {
            self.get(row, index).filter(|text| !(table.address.nulls_zero_dates && column.is_zero_date(text)))
        })
    }
}

/// The columns that the table had at a position of the log, each with its target if it is captured.
#[derive(Default)]
pub(super) struct Layout(Vec<(Encoding, Option<Target>)>);

impl Layout {
    pub(super) fn new(map: &TableMapEvent<'_>, catalog: &Catalog, state: &State) -> Result<Self, CdcError> {
        let (mut names, mut encodings) = columns(map, catalog).map_err(unreadable)?;
        if names.len() != encodings.len() {
            let definition = state.definition.as_ref().filter(|it| it.columns.len() == encodings.len());
            let defined = &definition.ok_or_else(|| without_metadata("the names of the table's columns"))?.columns;
            names = defined.iter().map(|column| column.name.clone()).collect();
            for (column, encoding) in defined.iter().zip(&mut encodings).filter(|(_, it)| it.has_labels()) {
                encoding.labels = column.labels.iter().map(|label| label.as_bytes().to_vec()).collect();
                encoding.charset = Some(Charset::Utf8);
            }
        }
        let mut layout = Vec::from_iter(encodings.into_iter().map(|encoding| (encoding, None)));
        for (index, column) in catalog.columns.iter().enumerate() {
            let found = names
                .iter()
                .zip(&mut layout)
                .find(|(name, (_, target))| target.is_none() && is_same_name(name, &column.name));
            let Some((_, (encoding, target))) = found else {
                return Err(CdcError::setup(
                    format!("a change was logged without the column `{}`", column.name),
                    "if the column is new, run the job without the column until the job has read the ALTER TABLE that \
                     added it",
                ));
            };
            if encoding.has_labels() && encoding.labels.is_empty() {
                return Err(without_metadata(&format!("the labels of the column `{}`", column.name)));
            }
            let (kind, scale) = encoding.column_type().ok_or_else(|| changed_type(&column.name))?;
            *target = Some(Target { column: index, original_scale: state.original_scale(&column.name, kind, scale)? });
        }
        Ok(Self(layout))
    }

    /// Replaces `images` with those of an event. Old and new rows of updates alternate.
    pub(super) fn decode(&self, event: &RowsEventData<'_>, images: &mut Images<'_>) -> Result<(), CdcError> {
        let mut present = [event.columns_before_image(), event.columns_after_image()].into_iter().flatten();
        if self.0.is_empty() || present.any(|columns| columns.count_ones() != self.0.len()) {
            return Err(CdcError::Gap(
                "a change was logged without binlog_row_image=FULL, which CDC requires; set it \
                on the MySQL server and in every session"
                    .to_owned(),
            ));
        }
        images.clear();
        let mut input = ParseBuf(event.rows_data());
        while !input.is_empty() {
            images.add_row();
            let nulls: &[u8] = input.parse(self.0.len().div_ceil(8)).map_err(unreadable)?;
            for (_, (encoding, target)) in self.0.iter().enumerate().filter(|(index, _)| !has_bit(nulls, *index)) {
                match *target {
                    Some(target) => {
                        images.set(target, |out| encoding.read_text(&mut input, out)).map_err(unreadable)?
                    }
                    None => _ = encoding.read(&mut input).map_err(unreadable)?,
                }
            }
        }
        Ok(())
    }
}

fn without_metadata(what: &str) -> CdcError {
    CdcError::Gap(format!(
        "a change was logged without binlog_row_metadata=FULL, and the job cannot tell {what} at that point of the log; \
         set it on the MySQL server"
    ))
}

/// The names of the columns, if the log has them, and their encodings. Each list of the metadata has entries only for the columns of certain types.
fn columns(map: &TableMapEvent<'_>, catalog: &Catalog) -> io::Result<(Vec<String>, Vec<Encoding>)> {
    let (mut enums, mut sets) = (Vec::new(), Vec::new());
    for field in map.iter_optional_meta() {
        match field? {
            OptionalMetadataField::EnumStrValue(lists) => {
                for list in lists.iter_values() {
                    enums.push(Vec::from_iter(list?.values().iter().map(|label| label.value_raw().to_vec())));
                }
            }
            OptionalMetadataField::SetStrValue(lists) => {
                for list in lists.iter_values() {
                    sets.push(Vec::from_iter(list?.values().iter().map(|label| label.value_raw().to_vec())));
                }
            }
            _ => {}
        }
    }
    let (mut enums, mut sets) = (enums.into_iter(), sets.into_iter());
    let lists = OptionalMetaExtractor::new(map.iter_optional_meta())?;
    let (mut signs, mut collations, mut label_collations) =
        (lists.iter_signedness(), lists.iter_charset(), lists.iter_enum_and_set_charset());
    let mut columns = Vec::new();
    for index in 0..map.columns_count() as usize {
        let ty = map.get_column_type(index).map_err(io::Error::other)?.ok_or(io::ErrorKind::InvalidData)?;
        let (collation, labels) = match ty {
            ColumnType::MYSQL_TYPE_ENUM => (label_collations.next(), enums.next()),
            ColumnType::MYSQL_TYPE_SET => (label_collations.next(), sets.next()),
            _ if ty.is_character_type() || ty == ColumnType::MYSQL_TYPE_VECTOR => (collations.next(), None),
            _ => (None, None),
        };
        let metadata = map.get_column_metadata(index).unwrap_or_default();
        let encoding = Encoding {
            ty,
            metadata: [0, 1].map(|byte| metadata.get(byte).copied().unwrap_or(0)),
            is_unsigned: ty.is_numeric_type() && signs.next() == Some(true),
            charset: collation.transpose()?.and_then(|id| catalog.charsets.get(&id).copied()),
            labels: labels.unwrap_or_default(),
        };
        columns.push(encoding);
    }
    let names = lists.iter_column_name().map(|name| Ok(name?.name().into_owned())).collect::<io::Result<_>>()?;
    Ok((names, columns))
}
