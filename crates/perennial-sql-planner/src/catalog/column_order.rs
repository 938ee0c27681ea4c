//! Views are bound again when their tables change. One that takes columns by position would then silently read other columns.

use std::cell::Cell;

use perennial_sql_expr::Field;

use super::Catalog;
use crate::{Span, SqlError};

/// What the binder has seen in the current statement. Only both together make a query depend on the order of a table's columns.
#[derive(Clone, Default)]
pub(crate) struct ColumnOrderUse {
    /// All columns of an input, in their order: `*`, or a table with an alias that has column names.
    pub(crate) expands: Cell<bool>,
    /// A list of column names, a set operation, or a number in `ORDER BY`.
    pub(crate) has_positions: Cell<bool>,
}

impl ColumnOrderUse {
    pub(super) fn matters(&self) -> bool {
        self.expands.get() && self.has_positions.get()
    }
}

/// The first column that both lists have, at different positions.
pub(crate) fn moved_column<'a>(old: &'a [Field], new: &[Field]) -> Option<&'a str> {
    let mut changed =
        old.iter().enumerate().filter(|(index, it)| new.get(*index).is_none_or(|now| now.name != it.name));
    changed.find(|(_, it)| new.iter().any(|now| now.name == it.name)).map(|(_, it)| it.name.as_str())
}

impl Catalog {
    /// Refuses a change to `changed` that moves a column below a view which takes columns by position.
    pub(crate) fn check_column_order(&self, changed: &Self, at: Span) -> Result<(), SqlError> {
        for ((view, _), definition) in &self.definitions {
            for input in &definition.positional_inputs {
                let [old, new] = [self, changed].map(|it| it.visible(input).map(|it| it.entry.columns()));
                if let Some(column) = old.as_deref().zip(new.as_deref()).and_then(|(old, new)| moved_column(old, new)) {
                    let (view, input) = (&view.name, &input.name);
                    let message = format!(
                        "this moves the column `{column}` of `{input}`, and the view `{view}` takes columns by position"
                    );
                    return Err(SqlError::new(at, message)
                        .hint(format!("first change `{view}` so that it selects its columns by name, without `*`")));
                }
            }
        }
        Ok(())
    }
}
