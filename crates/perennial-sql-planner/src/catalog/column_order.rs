//! Views are bound again when their tables change. One that takes columns by position would then silently read other columns.

use std::cell::Cell;

use perennial_sql_expr::Field;
use serde::{Deserialize, Serialize};

use super::{Catalog, Path};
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
    fn matters(&self) -> bool {
        self.expands.get() && self.has_positions.get()
    }
}

/// A table or view whose columns a view takes by position, with the columns that it had when the view was bound.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PositionalInput {
    path: Path,
    columns: Vec<String>,
}

/// The first column that both lists have, at different positions.
pub(crate) fn moved_column<'a>(old: impl IntoIterator<Item = &'a String>, new: &[Field]) -> Option<&'a String> {
    let mut changed =
        old.into_iter().enumerate().filter(|(index, it)| new.get(*index).is_none_or(|now| now.name != **it));
    changed.find(|(_, it)| new.iter().any(|now| now.name == **it)).map(|(_, it)| it)
}

impl Catalog {
    /// The inputs whose columns the current statement takes by position.
    pub(super) fn positional_inputs(&self) -> Vec<PositionalInput> {
        let input = |path: Path| {
            let columns = self.visible(&path)?.entry.columns().into_iter().map(|column| column.name).collect();
            Some(PositionalInput { path, columns })
        };
        self.named().into_iter().filter(|_| self.column_order.matters()).filter_map(input).collect()
    }

    /// The first column of these inputs that has another position in this catalog, and the name of its input.
    pub(super) fn moved_input<'a>(&self, inputs: &'a [PositionalInput]) -> Option<(&'a String, &'a String)> {
        inputs.iter().find_map(|input| {
            let column = moved_column(&input.columns, &self.visible(&input.path)?.entry.columns())?;
            Some((column, &input.path.name))
        })
    }

    /// Refuses a change to `changed` that moves a column below a view which takes columns by position.
    pub(crate) fn check_column_order(&self, changed: &Self, at: Span) -> Result<(), SqlError> {
        for ((view, _), definition) in &self.definitions {
            if let Some((column, input)) = changed.moved_input(&definition.positional_inputs) {
                let view = &view.name;
                let message = format!(
                    "this moves the column `{column}` of `{input}`, and the view `{view}` takes columns by position"
                );
                return Err(SqlError::new(at, message)
                    .hint(format!("first change `{view}` so that it selects its columns by name, without `*`")));
            }
        }
        Ok(())
    }
}
