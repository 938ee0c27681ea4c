//! Which vertices are scaled together, and how far their input can be divided.

use std::collections::BTreeMap;

use perennial_types::metrics::ASSIGNED_SPLITS;
use perennial_types::{JobGraph, ShipStrategy};

use crate::tasks::{Task, Vertex};

/// The constraints on a vertex's parallelism. They are equal for vertices that forward edges connect.
#[derive(Debug, Clone, Copy)]
pub(super) struct Constraints {
    /// Identifies the vertices that share slots or forward edges with it.
    pub(super) group: usize,
    /// Identifies the vertices that forward edges connect with it.
    pub(super) pipeline: usize,
    pub(super) max_parallelism: u32,
    /// The splits or key groups of its input, if their number is known.
    pub(super) partitions: Option<u32>,
}

impl Constraints {
    /// Those of each vertex, in the order of the graph.
    pub(super) fn all(graph: &JobGraph, vertices: &[Vertex<'_>]) -> Vec<Self> {
        let forward = graph.edges.iter().filter(|edge| edge.ship == ShipStrategy::Forward);
        let forward = forward.map(|edge| (edge.source, edge.target));
        let mut firsts = BTreeMap::new();
        let sharing = graph.vertices.iter().enumerate();
        let sharing = sharing.map(|(at, vertex)| (*firsts.entry(&vertex.slot_sharing_group).or_insert(at), at));
        let groups = components(vertices.len(), forward.clone().chain(sharing));
        let pipelines = components(vertices.len(), forward);
        let mut merged = BTreeMap::new();
        for (at, ((vertex, pipeline), group)) in vertices.iter().zip(&pipelines).zip(groups).enumerate() {
            let max_parallelism = vertex.about.max_parallelism.get();
            let is_keyed = graph.edges.iter().any(|edge| edge.target == at && edge.ship == ShipStrategy::Hash);
            let partitions =
                if vertex.inputs.is_empty() { splits(vertex) } else { is_keyed.then_some(max_parallelism) };
            let all =
                merged.entry(pipeline).or_insert(Self { group, pipeline: *pipeline, max_parallelism, partitions });
            all.max_parallelism = all.max_parallelism.min(max_parallelism);
            all.partitions = all.partitions.max(partitions);
        }
        pipelines.iter().filter_map(|pipeline| merged.get(pipeline).copied()).collect()
    }

    /// The highest parallelism at which every subtask has input.
    pub(super) fn limit(&self) -> u32 {
        self.max_parallelism.min(self.partitions.unwrap_or(u32::MAX))
    }

    /// The busiest subtask's share of the input. Of 12 splits it has 3, with 5 subtasks as with 4.
    pub(super) fn share(&self, parallelism: u32) -> f64 {
        let parallelism = parallelism.max(1);
        let partitions = self.partitions.unwrap_or(parallelism);
        f64::from(partitions.div_ceil(parallelism)) / f64::from(partitions)
    }
}

/// The splits of a source. If it does not report them, a subtask that has never read shows that there are no more.
fn splits(source: &Vertex<'_>) -> Option<u32> {
    let reported: Option<f64> = source.tasks.iter().map(|task| task.gauge(ASSIGNED_SPLITS)).sum();
    let has_read = |task: &&Task<'_>| task.metrics().total.records_in > 0;
    let readers = source.tasks.iter().filter(has_read).count() as u32;
    let inferred = (readers < source.about.parallelism).then_some(readers);
    reported.map(|splits| splits as u32).or(inferred).map(|splits| splits.max(1))
}

/// For each node, the lowest node that the links connect it with.
fn components(count: usize, links: impl Iterator<Item = (usize, usize)>) -> Vec<usize> {
    let mut labels: Vec<usize> = (0..count).collect();
    for (one, other) in links {
        if let (Some(&one), Some(&other)) = (labels.get(one), labels.get(other)) {
            labels.iter_mut().filter(|label| **label == one.max(other)).for_each(|label| *label = one.min(other));
        }
    }
    labels
}
