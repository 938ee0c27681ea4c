//! The names that a `FROM` clause makes visible.

use std::rc::Rc;

use perennial_sql_expr::{DataType, Expr, ExprKind, Field};
use sqlparser::ast::Ident;

use super::{Binder, Result, build};
use crate::SqlError;
use crate::parse::query::{hints, span};

/// The visible columns, in the order of `*`.
#[derive(Default)]
pub(super) struct Scope {
    pub(super) columns: Vec<Visible>,
}

pub(super) struct Visible {
    /// The alias, or the parts of the table's name. Empty if it has neither.
    pub(super) table: Rc<[String]>,
    pub(super) name: String,
    pub(super) expr: Expr,
    /// Merged by `USING`, so it needs its table's name.
    pub(super) is_merged: bool,
}

impl Visible {
    fn is_in(&self, qualifier: &[Ident]) -> bool {
        if qualifier.is_empty() {
            return !self.is_merged;
        }
        self.table.iter().rev().take(qualifier.len()).eq(qualifier.iter().rev().map(|part| &part.value))
    }
}

impl Scope {
    pub(super) fn of(columns: &[Field]) -> Self {
        let visible = |(column, expr): (&Field, Expr)| Visible {
            table: Rc::default(),
            name: column.name.clone(),
            expr,
            is_merged: false,
        };
        Self { columns: columns.iter().zip(build::references(columns)).map(visible).collect() }
    }

    pub(super) fn qualified(mut self, table: &[Ident]) -> Self {
        let table: Rc<[String]> = table.iter().map(|part| part.value.clone()).collect();
        self.columns.iter_mut().for_each(|column| column.table = table.clone());
        self
    }

    /// The same names for columns that now follow `offset` others.
    pub(super) fn shifted(mut self, offset: usize) -> Self {
        self.columns.iter_mut().for_each(|column| column.expr = column.expr.remap(&|index| index + offset));
        self
    }

    /// The columns of `qualifier.*`, or of `*`.
    pub(super) fn within(&self, qualifier: &[Ident]) -> Vec<&Visible> {
        self.columns.iter().filter(|column| column.is_in(qualifier)).collect()
    }

    pub(super) fn tables(&self) -> Vec<&[String]> {
        let mut tables: Vec<_> =
            self.columns.iter().map(|column| &*column.table).filter(|table| !table.is_empty()).collect();
        tables.dedup();
        tables
    }

    /// The column that a path starts with, and the names of fields after it. A table's name wins over a column's.
    pub(super) fn find<'p>(&self, path: &'p [Ident]) -> Result<Option<(&Expr, &'p [Ident])>> {
        for (qualifier, name, fields) in splits(path) {
            let found: Vec<_> =
                self.columns.iter().filter(|column| column.name == name.value && column.is_in(qualifier)).collect();
            match found.as_slice() {
                [] => {}
                [column] => return Ok(Some((&column.expr, fields))),
                [first, second, ..] => return Err(ambiguous(name, first, second)),
            }
        }
        Ok(None)
    }

    /// Whether the path starts with the name of one of the tables.
    pub(super) fn has_table_of(&self, path: &[Ident]) -> bool {
        splits(path).any(|(qualifier, ..)| !qualifier.is_empty() && !self.within(qualifier).is_empty())
    }

    /// Why [`find`](Self::find) found nothing.
    pub(super) fn unknown(&self, path: &[Ident]) -> SqlError {
        let known = splits(path).find(|(qualifier, ..)| qualifier.is_empty() || !self.within(qualifier).is_empty());
        let Some((qualifier, name, fields)) = known else {
            return SqlError::new(crate::Span::default(), "expected a name");
        };
        let columns = self.within(qualifier);
        let mut tables: Vec<&String> = columns.iter().filter_map(|column| column.table.last()).collect();
        tables.dedup();
        if qualifier.is_empty() && !fields.is_empty() {
            tables.extend(
                columns.iter().filter(|column| matches!(column.expr.ty, DataType::Row(_))).map(|column| &column.name),
            );
            let message = format!("there is no table or column `{}` here", name.value);
            return SqlError::new(span(name.span), message).suggest(&name.value, tables);
        }
        let tables: Vec<String> = tables.iter().map(|table| format!("`{table}`")).collect();
        let place = if tables.is_empty() { "here".to_owned() } else { format!("in {}", tables.join(" or ")) };
        let mut error = SqlError::new(span(name.span), format!("there is no column `{}` {place}", name.value));
        error.missing_column = Some(name.value.as_str().into());
        error.suggest(&name.value, columns.iter().map(|column| &column.name))
    }
}

/// The ways to read a path as `catalog.database.table.column.fields`, longest qualifier first.
fn splits(path: &[Ident]) -> impl Iterator<Item = (&[Ident], &Ident, &[Ident])> {
    (0..=3).rev().filter_map(|length| {
        let (qualifier, rest) = path.split_at_checked(length)?;
        let (name, fields) = rest.split_first()?;
        Some((qualifier, name, fields))
    })
}

fn ambiguous(name: &Ident, first: &Visible, second: &Visible) -> SqlError {
    let error = SqlError::new(span(name.span), format!("the column `{}` is ambiguous", name.value));
    match (first.table.last(), second.table.last()) {
        (Some(a), Some(b)) if a != b => error.hint(format!("write `{a}.{0}` or `{b}.{0}`", name.value)),
        _ => error.hint("rename one of the columns with AS, or give their tables aliases"),
    }
}

impl Binder<'_> {
    pub(super) fn field(self, row: Expr, name: &Ident) -> Result<Expr> {
        let binder = self.at_name(name);
        if hints::options(name)?.is_some() {
            return Err(hints::misplaced(binder.span));
        }
        let error = || binder.error(format!("there is no field `{}` in {}", name.value, row.ty));
        let DataType::Row(fields) = &row.ty else {
            return Err(error().hint("only a ROW has fields; write map['key'] or array[1] for an element"));
        };
        match fields.iter().enumerate().find(|(_, field)| field.name == name.value) {
            Some((index, field)) => Ok(Expr { ty: field.ty.clone(), kind: ExprKind::Field(Box::new(row), index) }),
            None => Err(error().suggest(&name.value, fields.iter().map(|field| &field.name))),
        }
    }
}
