//! Compares the [definitions](Definition) of a job's operators with those in a checkpoint.
//!
//! If they are equal, the restored job gives what it would have given over all input. Anything else is a difference, which the user has
//! to accept. Operators without a definition are not compared.

use std::collections::{BTreeMap, BTreeSet};

use perennial_types::layout::{Definition, DefinitionPart, REQUESTS};
use perennial_types::{CheckpointMetadata, JobGraph, OperatorId, OperatorInfo};

use super::fit::Taken;
use super::{declarations, migrate, skipped_rows};

/// The operators that have another uid than in the checkpoint, such as those of swapped branches.
#[derive(Debug, Default)]
pub(super) struct Moves {
    /// For an operator of the job, the operator of the checkpoint that has the same definition.
    origins: BTreeMap<OperatorId, OperatorId>,
    /// Operators of the job whose uid had state that now belongs to another one.
    displaced: BTreeSet<OperatorId>,
}

pub(super) fn stored(metadata: &CheckpointMetadata) -> BTreeMap<OperatorId, &OperatorInfo> {
    metadata.vertices.iter().flat_map(|vertex| &vertex.operators).map(|operator| (operator.id, operator)).collect()
}

pub(super) fn defined(graph: &JobGraph) -> impl Iterator<Item = &OperatorInfo> {
    graph.vertices.iter().flat_map(|vertex| &vertex.operators).filter(|operator| operator.definition_text().is_some())
}

fn is_keyed(operator: &OperatorInfo) -> bool {
    operator.states.iter().any(|state| state.key.is_some())
}

pub(super) fn compute_the_same(one: &OperatorInfo, other: &OperatorInfo) -> bool {
    one.definition_text() == other.definition_text()
        || one.definition().zip(other.definition()).is_some_and(|(one, other)| one.computes_the_same(&other))
}

/// The producer of an updating stream knows its consumers by their uids. The uid of a lookup has a hash of its input, which a guard
/// changes; a restore refuses such a move while records wait there.
fn can_move(operator: &OperatorInfo) -> bool {
    operator.states.iter().any(|state| state.name == REQUESTS)
        || (is_keyed(operator) && operator.definition().is_some_and(|it| it.retracting_sources.is_empty()))
}

impl Moves {
    pub(super) fn new(metadata: &CheckpointMetadata, graph: &JobGraph) -> Self {
        let mut moves = Self::default();
        let mut unclaimed = stored(metadata);
        let mut changed = Vec::new();
        for operator in defined(graph) {
            match unclaimed.get(&operator.id) {
                Some(before) if compute_the_same(before, operator) => _ = unclaimed.remove(&operator.id),
                _ => changed.push(operator),
            }
        }
        for operator in changed.iter().filter(|operator| can_move(operator)) {
            if let Some(origin) = unclaimed.values().find(|before| compute_the_same(before, operator)).map(|it| it.id) {
                unclaimed.remove(&origin);
                moves.origins.insert(operator.id, origin);
            }
        }
        moves.displaced = moves.origins.values().copied().filter(|id| !moves.origins.contains_key(id)).collect();
        moves
    }

    /// The id under which the checkpoint has the state of an operator, whose own id there is `own`. `None` if it starts empty.
    pub(super) fn origin(&self, own: OperatorId) -> Option<OperatorId> {
        self.origins.get(&own).copied().or_else(|| (!self.displaced.contains(&own)).then_some(own))
    }
}

/// A way in which the results of a restored job differ from those of the same job over all input.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// Names the operator and the consequence.
    pub text: String,
    /// What follows from it.
    pub severity: Severity,
}

/// What a [`Difference`] does to a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Severity {
    /// The user has asked for it, and no rows are missing.
    Note,
    /// The user has to accept it.
    NeedsFlag,
    /// Later results would be wrong too.
    Unsound,
}

/// The differences between a job and the checkpoint that it is to start from, in the order of its operators.
pub fn differences(taken: &Taken<'_>, graph: &JobGraph) -> Vec<Difference> {
    let (stored, moves) = (stored(taken.metadata), Moves::new(taken.metadata, graph));
    let is_restored = |uid: &&String| moves.origin(OperatorId::of_uid(uid)).is_some_and(|id| stored.contains_key(&id));
    let mut found = Vec::new();
    for (operator, now) in defined(graph).filter_map(|operator| Some((operator, operator.definition()?))) {
        let mut add = |text: String, severity| {
            found.push(Difference { text: format!("the operator `{}` {text}", operator.uid), severity });
        };
        let before = moves.origin(operator.id).and_then(|id| stored.get(&id));
        if let Some(old) = before.and_then(|before| before.definition()) {
            skipped_rows::change(old.fallible, now.fallible)
                .into_iter()
                .for_each(|text| add(text.to_owned(), Severity::NeedsFlag));
            let is_consumer = |other: Definition| other.retracting_sources.contains(&operator.uid);
            let has_consumer = || defined(graph).filter_map(OperatorInfo::definition).any(is_consumer);
            declarations::changes(&old, &now, has_consumer)
                .into_iter()
                .for_each(|(text, severity)| add(text, severity));
        }
        if before.is_some_and(|before| compute_the_same(before, operator)) || is_swapped_sink(operator, &stored, graph)
        {
            continue;
        }
        let before = before.filter(|before| !has_left(before, &stored, graph));
        match (before, now.retracting_sources.iter().find(is_restored), now.sources.iter().find(is_restored)) {
            (Some(before), ..) => {
                // A producer with the state of another one would retract that one's rows.
                let has_moved = |uid: &String| moves.origins.contains_key(&OperatorId::of_uid(uid));
                let severity =
                    if now.retracting_sources.iter().any(has_moved) { Severity::Unsound } else { Severity::NeedsFlag };
                changes(taken, before, operator, &now).into_iter().for_each(|text| add(text, severity));
            }
            (None, Some(source), _) => {
                add(
                    format!("is new, and would get retractions of rows that `{source}` emitted earlier"),
                    Severity::Unsound,
                );
            }
            (None, None, Some(source)) => {
                add(format!("is new, and misses the rows that `{source}` has already read"), Severity::NeedsFlag)
            }
            (None, None, None) => {}
        }
    }
    found
}

/// Several `INSERT`s into one table are numbered. They may change places if the job has no more of their kind than the checkpoint.
fn is_swapped_sink(operator: &OperatorInfo, stored: &BTreeMap<OperatorId, &OperatorInfo>, graph: &JobGraph) -> bool {
    let (now, before) = count_equal(operator, stored, graph);
    is_sink(operator) && now <= before
}

/// Whether the `INSERT` that had this number in the checkpoint has another one now.
fn has_left(operator: &OperatorInfo, stored: &BTreeMap<OperatorId, &OperatorInfo>, graph: &JobGraph) -> bool {
    let (now, before) = count_equal(operator, stored, graph);
    is_sink(operator) && now >= before
}

fn is_sink(operator: &OperatorInfo) -> bool {
    operator.definition().is_some_and(|it| it.scope.ends_with("/sink"))
}

/// How many operators with this definition the job has, and how many the checkpoint.
fn count_equal(
    operator: &OperatorInfo,
    stored: &BTreeMap<OperatorId, &OperatorInfo>,
    graph: &JobGraph,
) -> (usize, usize) {
    let is_equal = |other: &&OperatorInfo| compute_the_same(other, operator);
    (defined(graph).filter(is_equal).count(), stored.values().copied().filter(is_equal).count())
}

/// What has changed in an operator that keeps its state.
fn changes(taken: &Taken<'_>, before: &OperatorInfo, operator: &OperatorInfo, now: &Definition) -> Vec<String> {
    if let Some(old) = before.definition() {
        return describe_changes(&old.parts, &now.parts);
    }
    migrate::aggregates(taken, before, operator).map_or_else(Vec::new, |[old, new]| describe_changes(&old, &new))
}

fn describe_changes(old: &BTreeMap<String, String>, new: &BTreeMap<String, String>) -> Vec<String> {
    // A table may gain and lose columns, but none may be read from elsewhere.
    let is_optional = |name: &str| {
        matches!(DefinitionPart::decode(name), DefinitionPart::ColumnOrigin(_) | DefinitionPart::PlannerVersion)
    };
    let dropped = old.keys().filter(|name| !new.contains_key(*name) && !is_optional(name));
    let dropped = dropped.map(|name| format!("drops its {name}"));
    let others = new.iter().filter_map(|(name, now)| match old.get(name) {
        None if is_optional(name) => None,
        None => Some(format!("has the new {name}, which applies only to input read from now on")),
        Some(before) if before != now => {
            Some(format!("changes its {name} from `{before}` to `{now}`, but only for later input"))
        }
        Some(_) => None,
    });
    dropped.chain(others).collect()
}
