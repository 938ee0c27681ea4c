//! Fills in what the user left open, and refuses what cannot be.

use std::collections::BTreeMap;

use perennial_types::layout::Migration;
use perennial_types::{DEFAULT_SLOT_SHARING_GROUP, MaxParallelism, OperatorInfo, ShipStrategy};

use super::identity::{Uid, uids};
use super::{NodeKind, StreamGraph, StreamNode};
use crate::JobError;

/// A node with nothing left open.
#[derive(Debug, Clone)]
pub(crate) struct Resolved {
    /// Its uid is unique in the job, and its name has the prefix of sources and sinks.
    pub(crate) operator: OperatorInfo,
    pub(crate) max_parallelism: MaxParallelism,
    /// Whether the user chose it.
    pub(crate) max_parallelism_is_set: bool,
    pub(crate) slot_sharing_group: String,
}

/// The nodes, and the strategy of each edge.
pub(crate) struct Resolution {
    pub(crate) nodes: Vec<Resolved>,
    pub(crate) ships: Vec<ShipStrategy>,
}

/// Resolves a whole graph.
pub(crate) fn resolve(graph: &StreamGraph) -> Result<Resolution, JobError> {
    if graph.nodes.is_empty() {
        return Err(JobError::NoOperators);
    }
    if !graph.nodes.iter().any(|node| node.kind == NodeKind::Sink) {
        return Err(JobError::NoSink);
    }
    let uids = uids(graph)?;
    let groups = slot_sharing_groups(graph);
    let mut nodes = Vec::new();
    for ((node, uid), slot_sharing_group) in graph.nodes.iter().zip(uids).zip(groups) {
        let max_parallelism = max_parallelism(node, graph.max_parallelism)?;
        check_migrations(node)?;
        let max_parallelism_is_set = node.parallel && node.max_parallelism.or(graph.max_parallelism).is_some();
        let Uid { uid, numbered } = uid;
        let operator = OperatorInfo {
            state_version: node.state_version,
            states: node.states.clone(),
            migrations: node.migrations.clone(),
            numbered_uid: numbered,
            ..OperatorInfo::new(&uid, &full_name(node))
        };
        nodes.push(Resolved { operator, max_parallelism, max_parallelism_is_set, slot_sharing_group });
    }
    let ships = ships(graph)?;
    Ok(Resolution { nodes, ships })
}

fn full_name(node: &StreamNode) -> String {
    match node.kind {
        NodeKind::Source => format!("Source: {}", node.name),
        NodeKind::Operator => node.name.clone(),
        NodeKind::Sink => format!("Sink: {}", node.name),
    }
}

/// Migrations make what the operator keeps.
fn check_migrations(node: &StreamNode) -> Result<(), JobError> {
    let other = |migration: &&Migration| !node.states.iter().any(|state| migration.applies_to(state));
    let Some(Migration { version, to, .. }) = node.migrations.iter().find(other) else { return Ok(()) };
    let kept: Vec<String> = node.states.iter().map(|state| format!("`{}`", state.value)).collect();
    let kept = if kept.is_empty() { "no state".to_owned() } else { kept.join(" and ") };
    let problem = format!("`migrate_state_from({version}, …)` returns `{to}`, but the operator keeps {kept}");
    Err(JobError::operator(&node.name, problem, "return the state type that the operator keeps"))
}

/// Flink's `determineSlotSharingGroup`: the user's, else that of the inputs if they agree, else `default`.
fn slot_sharing_groups(graph: &StreamGraph) -> Vec<String> {
    let mut inputs = BTreeMap::<usize, Vec<usize>>::new();
    for edge in &graph.edges {
        inputs.entry(edge.target).or_default().push(edge.source);
    }
    let mut groups: Vec<String> = Vec::new();
    for (id, node) in graph.nodes.iter().enumerate() {
        let inherited = || {
            let mut of_inputs = inputs.get(&id).into_iter().flatten().filter_map(|input| groups.get(*input));
            let first = of_inputs.next()?;
            of_inputs.all(|group| group == first).then(|| first.clone())
        };
        let group = node.slot_sharing_group.clone().or_else(inherited);
        groups.push(group.unwrap_or_else(|| DEFAULT_SLOT_SHARING_GROUP.to_owned()));
    }
    groups
}

fn max_parallelism(node: &StreamNode, of_job: Option<u32>) -> Result<MaxParallelism, JobError> {
    let name = &node.name;
    if node.parallelism == 0 {
        return Err(JobError::operator(name, "parallelism 0 is not valid", "`set_parallelism` takes 1 or more"));
    }
    if !node.parallel && node.parallelism != 1 {
        let problem = format!("parallelism {} is set for a source that only one subtask can read", node.parallelism);
        return Err(JobError::operator(
            name,
            problem,
            "set the source's parallelism to 1, and distribute the records \
            with `rebalance` after the source",
        ));
    }
    if node.parallelism > MaxParallelism::UPPER_BOUND {
        let problem = format!("parallelism {} is above the limit of {}", node.parallelism, MaxParallelism::UPPER_BOUND);
        return Err(JobError::operator(name, problem, "lower the parallelism with `set_parallelism`"));
    }
    if !node.parallel {
        // As in Flink: so it stays one subtask, however far the job is rescaled.
        return Ok(MaxParallelism::MIN);
    }
    let max_parallelism = match node.max_parallelism.or(of_job) {
        None => MaxParallelism::default_for(node.parallelism),
        Some(count) => MaxParallelism::new(count).ok_or_else(|| {
            let problem = format!("max parallelism {count} is outside 1..={}", MaxParallelism::UPPER_BOUND);
            JobError::operator(name, problem, "choose another max parallelism with `set_max_parallelism`")
        })?,
    };
    if node.parallelism > max_parallelism.get() {
        let problem = format!("parallelism {} is above its max parallelism {max_parallelism}", node.parallelism);
        return Err(JobError::operator(name, problem, "lower the parallelism or raise the max parallelism"));
    }
    Ok(max_parallelism)
}

fn ships(graph: &StreamGraph) -> Result<Vec<ShipStrategy>, JobError> {
    let mut ships = Vec::new();
    for edge in &graph.edges {
        let (Some(source), Some(target)) = (graph.nodes.get(edge.source), graph.nodes.get(edge.target)) else {
            return Err(JobError::job(
                "internal error: an edge of the job graph has no target operator",
                "report this as a bug in Perennial",
            ));
        };
        let same = source.parallelism == target.parallelism;
        let ship = edge.ship.unwrap_or(if same { ShipStrategy::Forward } else { ShipStrategy::Rebalance });
        if ship == ShipStrategy::Forward && !same {
            let problem = format!(
                "records cannot be sent with `forward` from `{}` with parallelism {} to parallelism {}",
                source.name, source.parallelism, target.parallelism
            );
            let remedy = "use `rebalance` or `rescale`, or give both the same parallelism";
            return Err(JobError::operator(&target.name, problem, remedy));
        }
        ships.push(ship);
    }
    Ok(ships)
}
