//! Checks that the sources of a job can be aligned as their watermark strategies ask.

use std::collections::{BTreeMap, BTreeSet};

use super::{NodeKind, StreamGraph};
use crate::JobError;

/// `vertex_of` has the vertex of each node, and `heads` the first node of each vertex.
pub(super) fn check(graph: &StreamGraph, heads: &[usize], vertex_of: &[usize]) -> Result<(), JobError> {
    let (mut groups, mut vertices) = (BTreeMap::new(), BTreeSet::new());
    for (node, vertex) in graph.nodes.iter().zip(vertex_of) {
        let Some(settings) = &node.alignment else { continue };
        let refuse = |problem: &str, remedy: &str| {
            Err(JobError::operator(&node.name, format!("watermark group `{}` {problem}", settings.group), remedy))
        };
        let head = heads.get(*vertex).and_then(|head| graph.nodes.get(*head));
        // Any other task can only pause by leaving records in its channels, where they block barriers and other subtasks.
        if head.is_none_or(|head| head.kind != NodeKind::Source) {
            return refuse(
                "is set on an operator that is not chained to a source",
                "assign watermarks directly after the source, with the same parallelism and with chaining enabled",
            );
        }
        // One of them would pause the source that the other one waits for.
        if !vertices.insert(*vertex) {
            return refuse(
                "aligns a source that is already aligned",
                "configure watermark alignment only once per source",
            );
        }
        if *groups.entry(&settings.group).or_insert(settings) != settings {
            return refuse(
                "has different maximum drifts or update intervals in different sources",
                "give all sources of an alignment group the same values",
            );
        }
    }
    Ok(())
}
