//! The plan with its code: builds the chains of the subtasks.

use std::sync::Arc;

use perennial_runtime::{ExecutableJob, Head, TaskBuilder, TaskError, VertexFactory, WatermarkOrigins};
use perennial_types::OperatorInfo;

use super::code::{AnyOutput, AnyRoute, NodeCode, NodeOutputs, OperatorContext, OutputCode};
use super::plan::{LinkTarget, chained_after};
use super::{Link, NodeId, Plan};

/// The code of a whole StreamGraph, under the same indexes.
#[derive(Clone, Default)]
pub(crate) struct GraphCode {
    pub(crate) nodes: Vec<NodeCode>,
    /// Outputs of each node.
    pub(crate) outputs: Vec<Vec<OutputCode>>,
    /// Key selector or partitioner of each edge that needs one.
    pub(crate) routes: Vec<Option<AnyRoute>>,
}

/// A job that can run.
pub(crate) fn executable(plan: Plan, code: GraphCode) -> ExecutableJob {
    let shared = Arc::new(Shared { links: plan.links, operators: plan.operators, code });
    let factory = |(head, origins)| -> Arc<dyn VertexFactory> {
        Arc::new(ChainFactory { shared: shared.clone(), head, origins })
    };
    ExecutableJob {
        vertices: plan.heads.into_iter().zip(plan.origins).map(factory).collect(),
        graph: Arc::new(plan.graph),
    }
}

/// What all vertices of a job need.
struct Shared {
    links: Vec<Vec<Link>>,
    /// Every operator, under the index of its node.
    operators: Vec<OperatorInfo>,
    code: GraphCode,
}

/// Builds the chain of one vertex, tail to head: an operator owns what comes after it.
struct ChainFactory {
    shared: Arc<Shared>,
    head: NodeId,
    origins: Vec<WatermarkOrigins>,
}

impl VertexFactory for ChainFactory {
    fn build(&self, builder: &mut TaskBuilder) -> Result<Box<dyn Head>, TaskError> {
        let outputs = self.shared.outputs(self.head, builder)?;
        let context = self.shared.context(self.head, builder)?;
        match self.shared.code(self.head)? {
            NodeCode::Head(build) => build(&context, outputs),
            NodeCode::Operator { build, input } => input.head(build(&context, outputs)?),
        }
    }

    fn watermark_origins(&self) -> &[WatermarkOrigins] {
        &self.origins
    }
}

impl Shared {
    fn context<'a>(&'a self, node: NodeId, task: &'a TaskBuilder) -> Result<OperatorContext<'a>, TaskError> {
        let operator = self.operator(node)?;
        Ok(OperatorContext {
            name: &operator.name,
            operator,
            chained: chained_after(node, &self.links).map(|node| self.operator(node)).collect::<Result<_, _>>()?,
            task: &task.context,
            builder: task,
            counters: task.counters(),
        })
    }

    fn operator(&self, node: NodeId) -> Result<&OperatorInfo, TaskError> {
        self.operators
            .get(node)
            .ok_or_else(|| TaskError::WrongJob { reason: format!("the job graph has no operator {node}") })
    }

    fn code(&self, node: NodeId) -> Result<&NodeCode, TaskError> {
        self.code
            .nodes
            .get(node)
            .ok_or_else(|| TaskError::WrongJob { reason: format!("the job's program has no code for operator {node}") })
    }

    /// Builds everything after a node.
    fn outputs(&self, node: NodeId, builder: &mut TaskBuilder) -> Result<NodeOutputs, TaskError> {
        let links = self.links.get(node).map_or(&[][..], Vec::as_slice);
        let mut outputs = Vec::new();
        let meters = builder.operator(self.operator(node)?.id);
        for (index, code) in self.code.outputs.get(node).into_iter().flatten().enumerate() {
            let links = || links.iter().filter(|link| link.output == index);
            let leaves = |link: &Link| !matches!(link.to, LinkTarget::Chained(_));
            let leaves = links().next().is_none() || links().any(leaves);
            let edge = meters.output(leaves);
            let mut consumers = Vec::new();
            for link in links() {
                if let LinkTarget::Chained(node) = link.to {
                    builder.operator(self.operator(node)?.id).reads(&edge);
                }
                consumers.push(self.consumer(&link.to, code, builder)?);
            }
            outputs.push((code.clone(), code.records.metered(code.records.join(consumers)?, edge)?));
        }
        Ok(NodeOutputs { outputs })
    }

    fn consumer(&self, to: &LinkTarget, code: &OutputCode, builder: &mut TaskBuilder) -> Result<AnyOutput, TaskError> {
        match to {
            LinkTarget::Exchange { edge, stream_edge, ship } => {
                let route = self.code.routes.get(*stream_edge).and_then(Option::as_ref);
                code.records.exchange(builder, *edge, *ship, route)
            }
            LinkTarget::Chained(node) => {
                let outputs = self.outputs(*node, builder)?;
                let context = self.context(*node, builder)?;
                match self.code(*node)? {
                    NodeCode::Operator { build, .. } => build(&context, outputs),
                    NodeCode::Head(_) => Err(TaskError::WrongJob {
                        reason: format!(
                            "internal error: `{}` must be the first operator of its chain, but is in the middle of a \
                             chain",
                            context.name
                        ),
                    }),
                }
            }
        }
    }
}
