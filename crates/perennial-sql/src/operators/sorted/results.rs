//! Stores what each row of a changelog was joined with `FOR SYSTEM_TIME AS OF`, for its retraction: the right table has changed by then.

use perennial::{DataStream, KeyState, UserError};
use perennial_sql_expr::{Row, SortKey, Value};

use super::Sorted;
use crate::operators::keyed::{Call, Keyed, RowFunction};
use crate::operators::rows::StoredRow;
use crate::operators::{Context, key_by};

/// A left row with the list of its matches as a further value: the input of [`build`]. Those of a retraction do not matter.
pub(crate) fn with_matches(mut left: Row, matches: impl IntoIterator<Item = Vec<Value>>) -> Row {
    left.values.push(Value::List(matches.into_iter().map(Value::List).collect()));
    left
}

/// Emits the joined rows of the step. `is_outer` pads a row without a match.
pub(crate) fn build(rows: &DataStream<Row>, is_outer: bool, context: &Context<'_>) -> DataStream<Row> {
    let keys = Vec::from_iter(0..context.input_columns(0).len());
    let right = context.step.columns.get(keys.len()..).unwrap_or_default();
    let columns = Vec::from_iter(right.iter().map(|column| format!("{} {}", column.name, column.ty))).join(", ");
    let kind = if is_outer { "left" } else { "inner" };
    let setup = context.keyed_setup(&keys, &format!("{kind} matches ({columns}) of {}", context.describe_rows(0)));
    let function = Results { padding: is_outer.then(|| vec![Value::Null; right.len()]) };
    context.identify_part(&key_by(rows, &keys, context.ttl()).transform(setup, Keyed::new(function)), "results")
}

/// The key is the whole left row. Each of its copies has an entry in `rows`.
struct Results {
    padding: Option<Vec<Value>>,
}

impl RowFunction<Sorted> for Results {
    fn on_row(&self, mut left: Row, state: &mut KeyState<'_, Sorted>, call: Call<'_, '_>) -> Result<(), UserError> {
        let found = left.values.pop();
        let matches = if left.kind.is_retraction() {
            state.rows.pop_first().map(|(_, stored)| stored.row()).transpose()?
        } else {
            let matches = Row::insert(if let Some(Value::List(matches)) = found { matches } else { Vec::new() });
            state.sequence += 1;
            let position = (SortKey::default(), state.sequence);
            state.rows.insert(position, StoredRow::new(&matches));
            Some(matches)
        };
        if let Some(Row { values: matches, .. }) = matches {
            let padding = self.padding.clone().filter(|_| matches.is_empty());
            let rights =
                matches.into_iter().filter_map(|it| if let Value::List(right) = it { Some(right) } else { None });
            call.out
                .extend(rights.chain(padding).map(|right| Row::new(left.kind, [left.values.clone(), right].concat())));
        }
        if state.rows.is_empty() {
            state.clear();
        }
        Ok(())
    }
}
