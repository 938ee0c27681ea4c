//! `MATCH_RECOGNIZE` takes inserts in the order of a time attribute, and gives inserts.

use super::stream::{Attribute, Stream};
use super::{Context, batch};
use crate::SqlError;
use crate::logical::Relation;
use crate::pattern::{MatchRecognize, Operand, OperandKind};
use crate::physical::{Operator, Time};
use crate::table::Changes;

pub(super) fn lower(
    input: Stream,
    spec: &MatchRecognize,
    relation: &Relation,
    context: Context<'_>,
) -> Result<Stream, SqlError> {
    let span = relation.span;
    input.require_inserts("MATCH_RECOGNIZE", span, "match the rows before they are aggregated or joined")?;
    let first = spec.order.first().map_or(0, |field| field.column);
    let input = batch::with_event_time(input, first, context);
    let mut spec = spec.clone();
    let is_match_time = |result: &Operand| result.kind == OperandKind::MatchTime;
    if input.require_time(first, "ORDER BY of MATCH_RECOGNIZE", span)? == Time::Processing {
        if spec.operands().any(is_match_time) {
            let error = SqlError::new(span, "MATCH_ROWTIME needs ORDER BY an event-time attribute");
            return Err(error.hint("use MATCH_PROCTIME()"));
        }
        // Rows arrive one after another, so further columns have no ties to break.
        spec.order.clear();
    }
    let mut attributes = vec![Attribute::Plain; spec.partition.len()];
    for result in &spec.results {
        attributes.push(if is_match_time(result) { Attribute::EventTime } else { Attribute::Plain });
    }
    let tree = relation.tree(Operator::Match(spec), vec![input.tree], Changes::InsertOnly);
    Ok(Stream { attributes, ..Stream::plain(tree) })
}
