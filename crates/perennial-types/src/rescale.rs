//! Running a job at another parallelism: what is wanted, what a job's plan allows, and how far it is.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{JobGraph, JobVertex, RequestId, ShipStrategy, VertexId};

/// Parallelism of some vertices of a job.
pub type VertexParallelism = Vec<(VertexId, u32)>;

/// What parallelism a user wants a job to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Parallelism {
    /// Of every vertex that can have more than one subtask.
    Job(u32),
    /// Of these; the others stay as they are.
    Vertices(BTreeMap<VertexId, u32>),
}

/// Why a job cannot have a parallelism.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParallelismError {
    /// There is no such thing.
    #[error("parallelism 0 is invalid; it must be 1 or more")]
    Zero,
    /// The job has no such vertex.
    #[error("the job has no vertex {0}")]
    UnknownVertex(VertexId),
    /// The key groups are fewer.
    #[error(
        "parallelism {parallelism} is above the max parallelism {max} of `{vertex}`, and the max parallelism \
         cannot be changed"
    )]
    AboveMax {
        /// Name of the vertex.
        vertex: String,
        /// What is wanted.
        parallelism: u32,
        /// Its number of key groups.
        max: u32,
    },
    /// Subtasks of equal number are connected.
    #[error("`{from}` forwards to `{to}`: they must have the same parallelism, not {producers} and {consumers}")]
    Forward {
        /// The producing vertex.
        from: String,
        /// The consuming vertex.
        to: String,
        /// What is wanted of the one.
        producers: u32,
        /// What is wanted of the other.
        consumers: u32,
    },
}

impl JobGraph {
    /// Parallelism of every vertex, in their order.
    pub fn parallelism(&self) -> VertexParallelism {
        self.vertices.iter().map(|vertex| (vertex.id, vertex.parallelism)).collect()
    }

    /// What every vertex gets when this is wanted, in their order; or why it cannot be had.
    ///
    /// As in Flink's reactive mode, what the user set with `set_parallelism` does not hold the job back: only max parallelism does.
    /// A vertex with max parallelism 1 keeps its one subtask, and with it all that forward edges connect with it.
    pub fn at_parallelism(&self, wanted: &Parallelism) -> Result<VertexParallelism, ParallelismError> {
        let plan = match wanted {
            Parallelism::Job(0) => return Err(ParallelismError::Zero),
            Parallelism::Job(parallelism) => {
                let fixed = self.fixed_vertices();
                let of = |(at, vertex): (usize, &JobVertex)| match fixed.contains(&at) {
                    true => (vertex.id, 1),
                    false => (vertex.id, *parallelism),
                };
                self.vertices.iter().enumerate().map(of).collect::<VertexParallelism>()
            }
            Parallelism::Vertices(wanted) => {
                let unknown = wanted.keys().find(|id| self.vertices.iter().all(|vertex| vertex.id != **id));
                if let Some(id) = unknown {
                    return Err(ParallelismError::UnknownVertex(*id));
                }
                let of =
                    |vertex: &JobVertex| (vertex.id, wanted.get(&vertex.id).copied().unwrap_or(vertex.parallelism));
                self.vertices.iter().map(of).collect()
            }
        };
        self.check_parallelism(&plan)?;
        Ok(plan)
    }

    /// Vertices that have one subtask for good.
    fn fixed_vertices(&self) -> BTreeSet<usize> {
        let single = self.vertices.iter().enumerate().filter(|(_, vertex)| vertex.max_parallelism.get() == 1);
        let mut fixed: BTreeSet<usize> = single.map(|(at, _)| at).collect();
        loop {
            let before = fixed.len();
            for edge in self.edges.iter().filter(|edge| edge.ship == ShipStrategy::Forward) {
                if fixed.contains(&edge.source) || fixed.contains(&edge.target) {
                    fixed.extend([edge.source, edge.target]);
                }
            }
            if fixed.len() == before {
                return fixed;
            }
        }
    }

    fn check_parallelism(&self, plan: &[(VertexId, u32)]) -> Result<(), ParallelismError> {
        for (vertex, (_, parallelism)) in self.vertices.iter().zip(plan) {
            let max = vertex.max_parallelism.get();
            if *parallelism == 0 {
                return Err(ParallelismError::Zero);
            }
            if *parallelism > max {
                let (vertex, parallelism) = (vertex.name.clone(), *parallelism);
                return Err(ParallelismError::AboveMax { vertex, parallelism, max });
            }
        }
        for edge in self.edges.iter().filter(|edge| edge.ship == ShipStrategy::Forward) {
            let ends = (self.vertices.get(edge.source), self.vertices.get(edge.target));
            let wanted = (plan.get(edge.source), plan.get(edge.target));
            let ((Some(from), Some(to)), (Some((_, producers)), Some((_, consumers)))) = (ends, wanted) else {
                continue;
            };
            if producers != consumers {
                let (from, to) = (from.name.clone(), to.name.clone());
                return Err(ParallelismError::Forward { from, to, producers: *producers, consumers: *consumers });
            }
        }
        Ok(())
    }

    /// Divides vertices like this. Others stay as they are.
    pub fn set_parallelism(&mut self, parallelism: &[(VertexId, u32)]) {
        for (id, parallelism) in parallelism {
            if let Some(vertex) = self.vertices.iter_mut().find(|vertex| vertex.id == *id) {
                vertex.parallelism = *parallelism;
            }
        }
    }
}

/// A user's wish to run a job at another parallelism, and what has become of it.
///
/// ```text
/// Wanted ── slots and a checkpoint are there ──> Stopping ── all tasks have ended ──> Reshaped ── all run ──> Done
///   │                                               ▲                                    │                    ▲
///   │                                               └──── no slots: back to `before` ────┘                    │
///   └────────────────────────────────── no slots in time: given up ──────────────────────────────────────────-┘
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescale {
    /// The client's name for the wish.
    pub request: RequestId,
    /// What every vertex is to have.
    pub wanted: VertexParallelism,
    /// What every vertex had.
    pub before: VertexParallelism,
    /// How far it is.
    pub step: RescaleStep,
    /// Why it was given up; `None` when it was not. With [`RescaleStep::Stopping`] or [`RescaleStep::Reshaped`] the job is on its
    /// way back.
    pub given_up: Option<String>,
    /// When it was wanted, in milliseconds of the Unix epoch.
    pub at_ms: u64,
}

/// How far a [`Rescale`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RescaleStep {
    /// The job runs as before, while slots and a checkpoint are waited for.
    Wanted,
    /// Its tasks are cancelled.
    Stopping,
    /// The graph has the other parallelism; its tasks are placed and deployed.
    Reshaped,
    /// It runs at the other parallelism, or at the old one when it was given up.
    Done,
}

impl Rescale {
    /// Whether something is still to come of it.
    pub fn is_under_way(&self) -> bool {
        self.step != RescaleStep::Done
    }
}

/// A step of a wish for another parallelism; see [`Rescale`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RescaleMove {
    /// The job's tasks are about to be cancelled: RESTARTING, but not counted as a restart.
    Stop {
        /// Why it goes back to the parallelism before, if it does.
        back: Option<String>,
    },
    /// All tasks have ended: the graph gets the other parallelism, and placements of the old one are forgotten.
    Reshape {
        /// Attempt number that every subtask begins with, higher than any before.
        first_attempt: u32,
    },
    /// It comes to nothing, and no task has noticed.
    GiveUp {
        /// Why.
        reason: String,
    },
    /// Every task runs: RUNNING.
    Finish,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{JobEdge, MaxParallelism};

    /// Vertices of these parallelisms and max parallelisms, numbered from 1.
    fn graph(vertices: &[(u32, u32)], edges: &[(usize, usize, ShipStrategy)]) -> JobGraph {
        let vertex = |(at, (parallelism, max)): (usize, &(u32, u32))| JobVertex {
            id: id(at as u8 + 1),
            name: format!("v{}", at + 1),
            parallelism: *parallelism,
            max_parallelism: MaxParallelism::new(*max).expect("it is in range"),
            max_parallelism_is_set: false,
            slot_sharing_group: "default".to_owned(),
            operators: Vec::new(),
        };
        JobGraph {
            name: "job".to_owned(),
            vertices: vertices.iter().enumerate().map(vertex).collect(),
            edges: edges
                .iter()
                .map(|(source, target, ship)| JobEdge { source: *source, target: *target, ship: *ship })
                .collect(),
            structural_hash: 1,
            config: BTreeMap::new(),
            run_version_max: None,
        }
    }

    fn id(number: u8) -> VertexId {
        VertexId::from_bytes([number; 16])
    }

    fn counts(plan: Result<VertexParallelism, ParallelismError>) -> Result<Vec<u32>, String> {
        plan.map(|plan| plan.into_iter().map(|(_, count)| count).collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_whole_job_is_rescaled_but_for_what_has_one_subtask_for_good() {
        use ShipStrategy::{Forward, Hash, Rebalance};
        let job = graph(&[(1, 1), (1, 128), (2, 128), (3, 64)], &[(0, 1, Forward), (1, 2, Rebalance), (2, 3, Hash)]);
        assert_eq!(counts(job.at_parallelism(&Parallelism::Job(4))), Ok(vec![1, 1, 4, 4]));
        assert_eq!(counts(job.at_parallelism(&Parallelism::Job(1))), Ok(vec![1, 1, 1, 1]));
        assert_eq!(
            counts(job.at_parallelism(&Parallelism::Job(0))).unwrap_err(),
            "parallelism 0 is invalid; it must be 1 or more"
        );
        assert_eq!(
            counts(job.at_parallelism(&Parallelism::Job(65))).unwrap_err(),
            "parallelism 65 is above the max parallelism 64 of `v4`, and the max parallelism cannot be changed"
        );
    }

    #[test]
    fn vertices_are_rescaled_by_themselves_where_no_forward_edge_forbids() {
        let job = graph(&[(2, 128), (2, 128), (2, 128)], &[(0, 1, ShipStrategy::Forward), (1, 2, ShipStrategy::Hash)]);
        let at = |wanted: &[(u8, u32)]| {
            let wanted = wanted.iter().map(|(number, count)| (id(*number), *count)).collect();
            counts(job.at_parallelism(&Parallelism::Vertices(wanted)))
        };
        assert_eq!(at(&[(3, 5)]), Ok(vec![2, 2, 5]));
        assert_eq!(at(&[(1, 3), (2, 3)]), Ok(vec![3, 3, 2]));
        assert_eq!(
            at(&[(1, 3)]).unwrap_err(),
            "`v1` forwards to `v2`: they must have the same parallelism, not 3 and 2"
        );
        assert_eq!(at(&[(3, 0)]).unwrap_err(), "parallelism 0 is invalid; it must be 1 or more");
        assert_eq!(at(&[(9, 1)]).unwrap_err(), format!("the job has no vertex {}", id(9)));
    }

    #[test]
    fn a_graph_takes_what_was_planned() {
        let mut job = graph(&[(2, 128), (3, 128)], &[]);
        let plan = job.at_parallelism(&Parallelism::Job(7)).expect("it is possible");
        job.set_parallelism(&plan);
        assert_eq!(job.parallelism(), plan);
        assert_eq!(job.task_count(), 14);
    }
}
