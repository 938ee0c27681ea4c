//! What the updates of a plan mean for a sink that has a primary key.

mod volatile;

use perennial_sql_expr::Expr;
use perennial_sql_expr::functions::can_fail_or_overflow;

pub use self::volatile::varying_columns;
use crate::physical::{Join, JoinStrategy, Operator, Step};
use crate::table::{Changes, ColumnKind, Connectors};

impl Operator {
    /// Whether it passes changes on, one by one and without state.
    pub fn is_stateless(&self) -> bool {
        matches!(self, Self::Calc(_) | Self::Union | Self::Unnest(_) | Self::AssignWindows(_) | Self::DropUpdateBefore)
    }
}

fn updating_inputs<'a>(steps: &'a [Step], step: &'a Step) -> impl Iterator<Item = &'a Step> {
    step.inputs.iter().filter_map(|input| steps.get(*input)).filter(|input| input.changes != Changes::InsertOnly)
}

/// The steps that read a step, each with the number of that input.
pub(crate) fn consumers<'a>(steps: &'a [Step], step: &Step) -> impl Iterator<Item = (&'a Step, usize)> {
    let index = steps.iter().position(|other| other.uid == step.uid);
    steps.iter().flat_map(move |consumer| {
        let sides = consumer.inputs.iter().enumerate().filter(move |(_, input)| Some(**input) == index);
        sides.map(move |(side, _)| (consumer, side))
    })
}

/// Whether all consumers replace and delete the rows of a source by their key, so that they need no old rows and tolerate repeats.
pub fn is_applied_by_key(steps: &[Step], step: &Step) -> bool {
    consumers(steps, step).all(|(consumer, side)| match &consumer.operator {
        Operator::DropUpdateBefore => true,
        Operator::Join(Join { strategy: JoinStrategy::Temporal(..), .. }) => side == 1,
        Operator::Calc(_) => is_applied_by_key(steps, consumer),
        _ => false,
    })
}

/// Whether a `Calc` can pass on a retraction on which it fails, as a deletion of its key.
pub fn deletes_by_key(steps: &[Step], step: &Step, connectors: &dyn Connectors) -> bool {
    let Operator::Calc(calc) = &step.operator else { return false };
    let is_known = |column: &usize| calc.projection.get(*column).is_some_and(|expr| !can_fail_or_overflow(expr));
    // Such a sink also gets each `-U` if a filter may drop its `+U`.
    let feeds_upserts = |(consumer, _): (&Step, usize)| match &consumer.operator {
        Operator::DropUpdateBefore => true,
        Operator::Sink(table) => {
            table.primary_key.iter().all(is_known) && matches!(connectors.sink(table), Ok(Changes::Upsert))
        }
        _ => false,
    };
    step.changes == Changes::Upsert
        || is_applied_by_key(steps, step)
        || (step.changes == Changes::Retract && consumers(steps, step).all(feeds_upserts))
}

/// For a step whose retractions are deletions by key: whether a column only reaches sinks, outside their keys and metadata.
pub fn is_ignored_in_deletions(steps: &[Step], step: &Step, column: usize) -> bool {
    let reads = |expr: &Expr| {
        let mut is_read = false;
        expr.visit(&mut |part| is_read |= part.as_column() == Some(column));
        is_read
    };
    consumers(steps, step).all(|(consumer, _)| match &consumer.operator {
        Operator::DropUpdateBefore => is_ignored_in_deletions(steps, consumer, column),
        Operator::Calc(calc) => {
            let mut outputs = calc.projection.iter().enumerate().filter(|(_, expr)| reads(expr));
            !calc.filter.iter().any(reads)
                && outputs.all(|(output, _)| is_ignored_in_deletions(steps, consumer, output))
        }
        Operator::Sink(table) => {
            !table.primary_key.contains(&column)
                && table.columns.get(column).is_some_and(|it| it.kind == ColumnKind::Physical)
        }
        _ => false,
    })
}

/// Whether the step is the `Normalize` of a source that [the planner has keyed](crate::physical::Source::is_keyed_by_planner).
pub fn is_added_by_planner(steps: &[Step], step: &Step) -> bool {
    let input = |step: &Step| steps.get(*step.inputs.first()?);
    let mut path = std::iter::successors(input(step), |step| input(step));
    let origin = path.find(|step| !matches!(step.operator, Operator::Calc(_))).map(|step| &step.operator);
    matches!((&step.operator, origin), (Operator::Normalize(_), Some(Operator::Source(it))) if it.is_keyed_by_planner)
}

/// Whether the step is such a `Normalize` with no state between it and its sink, which may have rows that the job has not read.
///
/// A rejected row becomes a deletion of its key, which a sink without a key would take for a row to subtract.
pub fn retracts_unknown_rows(steps: &[Step], step: &Step, rejects_rows: bool) -> bool {
    fn only_copies(steps: &[Step], step: &Step, needs_key: bool) -> bool {
        consumers(steps, step).all(|(consumer, _)| match &consumer.operator {
            Operator::Sink(table) => !needs_key || !table.primary_key.is_empty(),
            operator => operator.is_stateless() && only_copies(steps, consumer, needs_key),
        })
    }
    is_added_by_planner(steps, step) && only_copies(steps, step, rejects_rows)
}

/// Whether a `Normalize` of this source may [retract unknown rows](retracts_unknown_rows), and so use the old rows of updates.
pub fn uses_old_rows(steps: &[Step], step: &Step) -> bool {
    consumers(steps, step).any(|(consumer, _)| match consumer.operator {
        Operator::Calc(_) => uses_old_rows(steps, consumer),
        _ => retracts_unknown_rows(steps, consumer, false),
    })
}

/// The steps before this one that compute updates of their own, as opposed to passing on those of a table.
fn revising_steps<'a>(steps: &'a [Step], step: &'a Step) -> Vec<&'a Step> {
    let mut found = Vec::new();
    let mut open = Vec::from_iter(updating_inputs(steps, step));
    while let Some(step) = open.pop() {
        let passes_on =
            matches!(step.operator, Operator::Source(_) | Operator::Normalize(_) | Operator::Materialize(_));
        found.extend((!passes_on && !step.operator.is_stateless()).then_some(step));
        open.extend(updating_inputs(steps, step));
    }
    found
}

/// Whether the planner has proved that each `-U` for this sink has a `+U` with the same key.
fn drops_update_before(steps: &[Step], sink: &Step) -> bool {
    updating_inputs(steps, sink).any(|input| match input.operator {
        Operator::DropUpdateBefore => true,
        Operator::Calc(_) => drops_update_before(steps, input),
        _ => false,
    })
}

/// Whether a retraction that reaches this sink may be the first half of an update.
pub fn splits_updates(steps: &[Step], sink: &Step) -> bool {
    // A group whose only row is updated is deleted and inserted again, for example.
    let takes_updates = |step: &&Step| updating_inputs(steps, step).next().is_some();
    takes_updates(&sink) && (!drops_update_before(steps, sink) || revising_steps(steps, sink).iter().any(takes_updates))
}

/// Whether a replay may not delete a row that was written before a failure: which rows ever exist depends on the order of arrival,
/// or on the moment of the replay.
pub fn needs_transactions(steps: &[Step], sink: &Step) -> bool {
    (splits_updates(steps, sink) && !revising_steps(steps, sink).is_empty())
        || reads_snapshot(steps, sink)
        || volatile::has_volatile_key(steps, sink)
}

/// A resumed snapshot sees a later state of its table, and never retracts the rows that were deleted in between.
fn reads_snapshot(steps: &[Step], step: &Step) -> bool {
    let Operator::Source(source) = &step.operator else {
        return updating_inputs(steps, step).any(|input| reads_snapshot(steps, input));
    };
    source.table.is_captured_in_full()
}

/// What a `Normalize` or `Materialize` does under a TTL, so that a keyed sink gets the deletions of old rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Its consumers have state that expires too.
    IgnoresDeletions,
    /// The sink needs only the key, which each deletion has.
    ForwardsDeletions,
    /// It takes the old row to tell whether the sink has it.
    Never,
}

/// The expiry of such a step. It is not shared, so one path leads from it to a sink.
pub fn expiry(steps: &[Step], step: &Step) -> Expiry {
    // Behind operators whose state expires, some rows are never retracted and would pile up. Rows that they still have must stay.
    let before_materialize = |last: &Step| {
        let revising = revising_steps(steps, last);
        let mut ttls = revising.iter().flat_map(|step| step.ttls.iter().take(step.inputs.len()));
        let expires = !revising.is_empty() && ttls.all(|ttl| ttl.is_some() && *ttl <= last.ttl());
        if expires { Expiry::IgnoresDeletions } else { Expiry::Never }
    };
    if matches!(step.operator, Operator::Materialize(_)) {
        return before_materialize(step);
    }
    let consumer = |step: &Step| {
        let index = steps.iter().position(|other| other.uid == step.uid)?;
        steps.iter().find(|other| other.inputs.contains(&index))
    };
    let mut path = std::iter::successors(consumer(step), |step| consumer(step));
    let Some(end) = path.find(|step| !step.operator.is_stateless()) else { return Expiry::IgnoresDeletions };
    let follows_materialize = updating_inputs(steps, step).any(|it| matches!(it.operator, Operator::Materialize(_)));
    match &end.operator {
        Operator::Sink(table) if table.primary_key.is_empty() => Expiry::IgnoresDeletions,
        Operator::Sink(_) if follows_materialize || drops_update_before(steps, end) => Expiry::ForwardsDeletions,
        Operator::Sink(_) => Expiry::Never,
        Operator::Materialize(_) => before_materialize(end),
        _ => Expiry::IgnoresDeletions,
    }
}
