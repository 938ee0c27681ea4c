//! `OVER`: results are final in the order of time, and updated in any other.

use perennial_sql_expr::{DataType, SortField};

use super::stream::Stream;
use crate::SqlError;
use crate::calls::{AggregateCall, AggregateFunction, Frame};
use crate::logical::{Ranking, Relation};
use crate::physical::{Operator, Over, Time, UpdatingOver};
use crate::table::Changes;

pub(super) fn aggregates(
    input: Stream,
    over: UpdatingOver,
    mixes_null_orders: bool,
    relation: &Relation,
) -> Result<Stream, SqlError> {
    if mixes_null_orders && final_order(&input, &over).is_none() {
        return Err(SqlError::unsupported(
            relation.span,
            "using OVER windows that differ only in NULLS FIRST and NULLS \
            LAST",
        )
        .hint("compute one of the windows in a subquery"));
    }
    Ok(lower(input, over, relation))
}

/// Ranks all rows, or those up to `last_rank`.
pub(super) fn ranks(
    input: Stream,
    ranking: Ranking,
    partition: &[usize],
    order: &[SortField],
    last_rank: Option<u64>,
    relation: &Relation,
) -> Stream {
    let columns = order.iter().map(|field| field.column).collect();
    let (function, arguments) = match ranking {
        Ranking::RowNumber => (AggregateFunction::Count, Vec::new()),
        Ranking::Rank => (AggregateFunction::Rank, columns),
        Ranking::DenseRank => (AggregateFunction::DenseRank, columns),
    };
    let identity = format!("{}()", ranking.name());
    let calls =
        vec![AggregateCall { function, arguments, distinct: false, filter: None, ty: DataType::BigInt, identity }];
    let (partition, order) = (partition.to_vec(), order.to_vec());
    lower(input, UpdatingOver { partition, order, frame: Frame::Rows(None), calls, last_rank }, relation)
}

/// The clock, if no later change can alter the results of a row.
fn final_order(input: &Stream, over: &UpdatingOver) -> Option<Time> {
    let [SortField { column, descending: false, .. }] = over.order.as_slice() else { return None };
    input.time(*column).filter(|_| !input.tree.is_updating() && over.frame != Frame::Whole && over.last_rank.is_none())
}

fn lower(input: Stream, over: UpdatingOver, relation: &Relation) -> Stream {
    if let Some(time) = final_order(&input, &over) {
        let over = Over { partition: over.partition, time, frame: over.frame, calls: over.calls };
        return input.ordered_by(time).extend(Operator::Over(over), relation.columns.clone(), relation.span);
    }
    // The operator deletes old rows before it emits new ones, so keys stay unique.
    let keys = input.keys_after_exchange(&over.partition);
    Stream { keys, ..Stream::plain(relation.tree(Operator::UpdatingOver(over), vec![input.tree], Changes::Retract)) }
}
