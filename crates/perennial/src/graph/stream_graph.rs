//! The StreamGraph: one node per transformation, as the user wrote them.

use perennial_runtime::AlignmentSettings;
use perennial_types::ShipStrategy;
use perennial_types::layout::{Migration, StateLayout};

/// Index of a node in [`StreamGraph::nodes`].
pub(crate) type NodeId = usize;

/// What the builder made, without its code.
#[derive(Debug, Clone, Default)]
pub(crate) struct StreamGraph {
    /// Name of the job.
    pub(crate) job_name: String,
    /// Whether operators may be chained at all.
    pub(crate) chaining: bool,
    /// Number of key groups of nodes that name none.
    pub(crate) max_parallelism: Option<u32>,
    /// In the order they were made: inputs before their consumers.
    pub(crate) nodes: Vec<StreamNode>,
    /// In the order their consumers were made, then of the consumer's inputs.
    pub(crate) edges: Vec<StreamEdge>,
}

impl StreamGraph {
    /// Whether all its sources are declared to end. An enumerator ends before its readers do.
    pub(crate) fn is_bounded(&self) -> bool {
        let mut sources = self.nodes.iter().filter(|node| node.kind == NodeKind::Source && node.enumerates.is_none());
        sources.all(|source| source.is_bounded)
    }
}

/// One transformation.
#[derive(Debug, Clone)]
pub(crate) struct StreamNode {
    pub(crate) kind: NodeKind,
    /// What Flink calls such an operator.
    pub(crate) operator: String,
    /// What the user called it, else the same.
    pub(crate) name: String,
    /// What the user gave.
    pub(crate) uid: Option<String>,
    /// The operator whose splits it enumerates: without a uid of its own it has one that follows from that one's.
    pub(crate) enumerates: Option<NodeId>,
    /// Whether it is a source that is declared to end.
    pub(crate) is_bounded: bool,
    /// Whether it makes watermarks, in place of those of its input.
    pub(crate) assigns_watermarks: bool,
    /// The watermark group of an operator that assigns aligned watermarks.
    pub(crate) alignment: Option<AlignmentSettings>,
    /// Version of the schema of its state.
    pub(crate) state_version: u32,
    /// What it keeps.
    pub(crate) states: Vec<StateLayout>,
    /// How it reads state of other versions.
    pub(crate) migrations: Vec<Migration>,
    pub(crate) parallelism: u32,
    /// `false` for what reads one thing from one place and so has one subtask.
    pub(crate) parallel: bool,
    /// What the user gave.
    pub(crate) max_parallelism: Option<u32>,
    /// What the user gave.
    pub(crate) slot_sharing_group: Option<String>,
    pub(crate) chaining: Chaining,
    /// Type of the records it takes; `()` for sources.
    pub(crate) input_type: &'static str,
    /// Its main output, if it has one, then its side outputs.
    pub(crate) outputs: Vec<OutputType>,
}

/// One output of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OutputType {
    /// Name of a side output.
    pub(crate) tag: Option<String>,
    /// Type of its records.
    pub(crate) record_type: &'static str,
}

/// What prefix a node's name gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeKind {
    Source,
    Operator,
    Sink,
}

/// Flink's `ChainingStrategy`: whether a node may be chained to what is before it, and what is after it to the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Chaining {
    /// Both.
    Always,
    /// Not to what is before: `start_new_chain`.
    Head,
    /// Neither: `disable_chaining`.
    Never,
    /// Like `Always`, and to what is before even if the job has disabled chaining.
    Required,
}

/// One stream between two nodes.
#[derive(Debug, Clone)]
pub(crate) struct StreamEdge {
    pub(crate) source: NodeId,
    /// Which output of the source, an index into [`StreamNode::outputs`].
    pub(crate) output: usize,
    pub(crate) target: NodeId,
    /// What the user gave; by default forward at equal parallelism, else rebalance.
    pub(crate) ship: Option<ShipStrategy>,
}
