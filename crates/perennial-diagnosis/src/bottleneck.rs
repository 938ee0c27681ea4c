//! Which vertex of a job holds the others back.

use perennial_rpc::dispatcher::query::Load;
use perennial_types::JobGraph;

/// Share of its time that a vertex may wait for room downstream and be well: Flink's.
pub const BACK_PRESSURED_MIN: f64 = 0.1;

/// Share of its time that a vertex works when it may be what the others wait for. Jobs built with older releases report only a
/// task's own part of the thread of its slot, so it need not be near 1.
const BUSY_MIN: f64 = 0.3;

/// The vertex that others wait for: the first that works and has room downstream, while a vertex before it has none. The loads are in the
/// order of the graph.
pub fn bottleneck<'a>(graph: &JobGraph, loads: impl IntoIterator<Item = &'a Load>) -> Option<usize> {
    let loads: Vec<&Load> = loads.into_iter().collect();
    let is_pressured = |at: usize| loads.get(at).is_some_and(|load| load.back_pressured > BACK_PRESSURED_MIN);
    let is_fed_by_pressured = |at: usize| graph.edges.iter().any(|edge| edge.target == at && is_pressured(edge.source));
    let mut works = loads.iter().enumerate().filter(|(_, load)| load.busy >= BUSY_MIN);
    works.find(|(at, _)| !is_pressured(*at) && is_fed_by_pressured(*at)).map(|(at, _)| at)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use perennial_types::{JobEdge, ShipStrategy};

    use super::*;

    #[test]
    fn the_bottleneck_works_while_those_before_it_wait() {
        let edge = |source| JobEdge { source, target: source + 1, ship: ShipStrategy::Hash };
        let graph = JobGraph {
            name: String::new(),
            vertices: Vec::new(),
            edges: (0..3).map(edge).collect(),
            structural_hash: 0,
            config: BTreeMap::new(),
            run_version_max: None,
        };
        let find = |loads: [(f64, f64); 4]| {
            let loads = loads.map(|(busy, back_pressured)| Load { busy, back_pressured, ..Load::default() });
            bottleneck(&graph, &loads)
        };
        assert_eq!(find([(0.2, 0.8), (0.4, 0.6), (1.0, 0.0), (0.5, 0.0)]), Some(2));
        assert_eq!(find([(0.2, 0.8), (0.9, 0.0), (1.0, 0.0), (0.5, 0.0)]), Some(1), "the first one");
        assert_eq!(find([(1.0, 0.0), (1.0, 0.0), (1.0, 0.0), (1.0, 0.0)]), None, "nobody waits");
        assert_eq!(find([(0.0, 1.0), (0.0, 1.0), (0.0, 1.0), (0.1, 0.0)]), None, "a sink that waits");
    }
}
