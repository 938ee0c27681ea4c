//! Finds the rows that the types of a table's columns would refuse or change, without writing them.

use std::collections::BTreeMap;

use perennial::{RuntimeContext, UserError};
use perennial_formats::FormatError;
use tokio_postgres::Config;
use tokio_postgres::types::Type;

use super::address::parse;
use super::error::PostgresError;
use super::precision::{NarrowColumn, elements};
use super::session::{Session, Transaction};
use crate::limits::{ColumnLimits, Limit};
use crate::recheck::Rechecked;
use crate::rounding::Rounded;

/// Name, type, whether null is refused, and then the labels of an enum. A rule, or a trigger before each row, may replace a null.
const COLUMNS: &str = "SELECT ARRAY[attname::text, format_type(base, greatest(atttypmod, typtypmod)), \
                       (typnotnull OR attnotnull AND relkind IN ('r', 'p') AND NOT relhasrules AND NOT EXISTS ( \
                       SELECT FROM pg_trigger WHERE tgtype & 3 = 3 AND (tgrelid = attrelid \
                       OR tgrelid IN (SELECT inhrelid FROM pg_inherits WHERE inhparent = attrelid))))::text] \
                       || ARRAY(SELECT enumlabel::text FROM pg_enum WHERE enumtypid = base) \
                       FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid JOIN pg_class ON pg_class.oid = attrelid, \
                       LATERAL (SELECT coalesce(nullif(typbasetype, 0), atttypid) AS base) AS resolved \
                       WHERE attrelid = $1::regclass AND attname::text = ANY ($2)";

/// Checks the rows for one table. For `perennial sql`: not a stable API.
#[doc(hidden)]
pub struct PostgresRowCheck {
    table: StoredTable,
    /// With the index of each column in a row.
    limits: Rechecked<Vec<(usize, ColumnLimits)>>,
    /// They stay as the sink has read them when it opened.
    narrow: Vec<NarrowColumn>,
    types: BTreeMap<usize, String>,
}

struct StoredTable {
    config: Config,
    name: String,
    columns: Vec<String>,
    key: Vec<usize>,
    task: RuntimeContext,
}

impl PostgresRowCheck {
    /// Asks the server for the columns. `key` has indexes into `columns`.
    pub fn open(
        address: &str,
        table: &str,
        columns: Vec<String>,
        key: Vec<usize>,
        task: &RuntimeContext,
    ) -> Result<Self, UserError> {
        let table = StoredTable { config: parse(address)?, name: table.to_owned(), columns, key, task: task.clone() };
        let limits = table.limits()?;
        let narrow =
            limits.iter().filter_map(|(index, it)| NarrowColumn::new(*index, table.key.contains(index), &it.ty));
        let types = limits.iter().map(|(index, column)| (*index, column.ty.clone())).collect();
        Ok(Self { narrow: narrow.collect(), types, limits: Rechecked::new(limits), table })
    }

    /// The type that a column had when the check opened, as `format_type` spells it.
    pub fn column_type(&self, index: usize) -> Option<&str> {
        self.types.get(&index).map(String::as_str)
    }

    /// Takes the input syntax of each value, or `None` for null, ordered by the index of its column. The caller omits values
    /// that it knows to fit. A deletion needs no more than its key.
    pub fn check(&mut self, texts: &[(usize, Option<impl AsRef<str>>)], is_delete: bool) -> Result<(), FormatError> {
        let text = |index: usize| {
            let (_, text) = texts.get(texts.binary_search_by_key(&index, |(index, _)| *index).ok()?)?;
            Some(text.as_ref().map(AsRef::as_ref))
        };
        let test = |limits: &mut Vec<(usize, ColumnLimits)>| {
            for (index, column) in limits.iter() {
                let Some(text) = text(*index) else { continue };
                match text {
                    None if is_delete && !self.table.key.contains(index) => {}
                    Some(text) if column.ty.ends_with("[]") => {
                        elements(text).iter().try_for_each(|element| column.check(Some(element)))?;
                    }
                    text => column.check(text)?,
                }
            }
            Ok(())
        };
        self.limits.check(test, |limits| self.table.limits().map(|reloaded| *limits = reloaded))?;
        for narrow in self.narrow.iter().filter(|narrow| narrow.is_key || !is_delete) {
            if let Some((column, text)) = self.table.columns.get(narrow.index).zip(text(narrow.index).flatten())
                && !narrow.keeps_text(text)
            {
                return Err(Rounded::new(column, text, narrow.is_key).into());
            }
        }
        Ok(())
    }
}

impl StoredTable {
    fn limits(&self) -> Result<Vec<(usize, ColumnLimits)>, UserError> {
        let mut session = Session::new(&self.config)?;
        session.end_with(&self.task);
        let rows = session.request(async |request: &Transaction<'_>| {
            request.query::<Vec<String>>(COLUMNS, &[(&self.name, Type::TEXT), (&self.columns, Type::TEXT_ARRAY)]).await
        });
        let column = |row: Vec<String>| {
            let ([name, ty, is_required], labels) = row.split_first_chunk()?;
            let (limits, is_required) = (limits(ty, labels), is_required == "true");
            let index = self.columns.iter().position(|column| column == name)?;
            Some((index, ColumnLimits { name: name.clone(), ty: ty.clone(), is_required, limits }))
        };
        Ok(rows.map_err(PostgresError::for_task)?.into_iter().filter_map(column).collect())
    }
}

/// For a type as `format_type` spells it. Those of an array apply to its elements.
fn limits(ty: &str, labels: &[String]) -> Vec<Limit> {
    let mut modifiers = ty.split(['(', ')']).nth(1).into_iter().flat_map(|list| list.split(','));
    let [length, scale] = [(); 2].map(|()| modifiers.next().and_then(|number| number.parse::<i32>().ok()));
    let count = |number: Option<i32>| usize::try_from(number?).ok();
    let no_nul = Limit::Characters('\u{1}'..=char::MAX);
    match ty.split(['(', '[']).next().unwrap_or_default() {
        "smallint" => vec![Limit::Whole, Limit::integer(16, true)],
        "integer" => vec![Limit::Whole, Limit::integer(32, true)],
        "bigint" => vec![Limit::Whole, Limit::integer(64, true)],
        "numeric" => {
            vec![
                count(length.zip(scale).map(|(length, scale)| length - scale))
                    .map_or(Limit::Number, Limit::WholeDigits),
            ]
        }
        "real" | "double precision" => vec![Limit::Number],
        "character" | "character varying" => count(length).map(Limit::Chars).into_iter().chain([no_nul]).collect(),
        "uuid" => vec![Limit::Uuid],
        // It keeps a NUL as an escape, unlike `jsonb`.
        "json" => Vec::new(),
        _ if !labels.is_empty() => vec![Limit::Labels(labels.to_vec())],
        _ => vec![no_nul],
    }
}
