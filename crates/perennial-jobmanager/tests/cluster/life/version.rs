//! The deployment's file. The job's only argument tells the [output](super::output) what the version does and may do.

use std::time::Duration;

use perennial_types::deployment::{DeploymentSpec, DeploymentState, UpgradeMode};
use perennial_types::layout::{StateLayout, TRANSACTIONS};
use perennial_types::{ArtifactDigest, OperatorInfo, PlanRequest};
use serde::{Deserialize, Serialize};

use super::action::Change;
use crate::support::job;

/// Name of the deployment, and uid of its operator.
pub(super) const NAME: &str = "orders";

/// The autoscaler's upper limit.
pub(super) const AUTOSCALER_LIMIT: u32 = 2;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Program {
    /// Tells programs apart.
    number: u32,
    /// A deployment that is created after a deletion has a new output.
    pub(super) output: u32,
    pub(super) mode: UpgradeMode,
    pub(super) is_broken: bool,
    pub(super) is_from_savepoint: bool,
}

impl Program {
    /// Every other program has an attached file of its own.
    pub(super) fn attached_file(&self) -> Option<String> {
        (self.number % 2 == 1).then(|| self.number.to_string())
    }

    pub(super) fn of(plan: &PlanRequest) -> Self {
        serde_json::from_str(plan.args.first().unwrap()).unwrap()
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    pub(super) program: Program,
    pub(super) parallelism: u32,
    pub(super) has_autoscaler: bool,
    is_suspended: bool,
    /// Whether its sink declares transactions, so that a deployment stops the job instead of cancelling it.
    pub(super) has_transactions: bool,
}

impl Version {
    pub(super) fn first(has_transactions: bool) -> Self {
        Self {
            program: Program::default(),
            parallelism: 1,
            has_autoscaler: false,
            is_suspended: false,
            has_transactions,
        }
    }

    pub(super) fn apply(&mut self, change: Change) {
        let next = Program { number: self.program.number + 1, output: self.program.output, ..Program::default() };
        self.is_suspended = false;
        match change {
            Change::Nothing => {}
            Change::Program(mode) => self.program = Program { mode, ..next },
            Change::BrokenProgram => self.program = Program { is_broken: true, ..next },
            Change::FromSavepoint => self.program = Program { is_from_savepoint: true, ..next },
            Change::Parallelism(parallelism) => self.parallelism = parallelism,
            Change::Autoscaler(is_on) => self.has_autoscaler = is_on,
            Change::Suspend => self.is_suspended = true,
        }
    }

    pub(super) fn spec(&self, artifact: ArtifactDigest, timeout: Duration) -> DeploymentSpec {
        let mut job = job(artifact, self.parallelism);
        job.graph.vertices.truncate(1);
        let states = Vec::from_iter(self.has_transactions.then(|| StateLayout::opaque(TRANSACTIONS)));
        let sink = OperatorInfo { states, ..OperatorInfo::new(NAME, NAME) };
        job.graph.vertices.iter_mut().for_each(|vertex| vertex.operators = vec![sink.clone()]);
        job.plan.args = vec![serde_json::to_string(&self.program).unwrap()];
        let options = [
            ("parallelism.default", self.parallelism.to_string()),
            ("execution.checkpointing.interval", "100 ms".to_owned()),
            ("restart-strategy.type", "fixed-delay".to_owned()),
            ("restart-strategy.fixed-delay.attempts", "1000000".to_owned()),
            ("restart-strategy.fixed-delay.delay", "100 ms".to_owned()),
            ("job.autoscaler.enabled", self.has_autoscaler.to_string()),
            ("job.autoscaler.vertex.max-parallelism", AUTOSCALER_LIMIT.to_string()),
        ];
        job.plan.config = options.map(|(key, value)| (key.to_owned(), value)).into();
        let mut spec = DeploymentSpec::new(artifact, job.plan, job.graph);
        spec.state = if self.is_suspended { DeploymentState::Suspended } else { DeploymentState::Running };
        (spec.upgrade_mode, spec.timeout) = (self.program.mode, timeout);
        spec
    }
}
