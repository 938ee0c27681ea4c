//! What can happen to a cluster, and the generator of sequences.

use std::time::Duration;

use perennial_types::deployment::{DeploymentState, UpgradeMode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// An action of the operator, or a fault.
#[derive(Debug, Clone, Copy)]
pub(super) enum Action {
    /// Deploys the file after this change.
    Deploy(Change),
    RollBack,
    Abort,
    /// Rescales the job, not the deployment.
    Rescale(u32),
    /// Requests the first parallelism, and at once the second.
    ReplaceRescale(u32, u32),
    Stop,
    Cancel,
    Delete,
    Savepoint,
    BackUp,
    /// Restores the last backup beside the running cluster.
    StartCopy,
    /// The cluster is lost, and its copy or a new restore of the last backup replaces it.
    Restore {
        declares_it_lost: bool,
    },
    /// A JobManager of the lost cluster boots again.
    OldJobManagerReturns,
    Failover,
    ReplaceMember,
    ReplaceTaskManager {
        drains: bool,
    },
    Provider(bool),
    ScheduleBackups {
        is_writable: bool,
    },
    /// While a service that the job needs is down, no task starts.
    Outage(bool),
    /// `CREATE OR ALTER TABLE`, of one of a few tables.
    CreateTable(u8),
    DropTable(u8),
    /// `ALTER MATERIALIZED TABLE … SUSPEND` or `RESUME`.
    SetState(DeploymentState),
}

/// A change of the deployment's file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Change {
    Nothing,
    Program(UpgradeMode),
    /// A program whose tasks fail when they start.
    BrokenProgram,
    FromSavepoint,
    Parallelism(u32),
    Autoscaler(bool),
    Suspend,
}

/// An action, and what the operator waits for before the next one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) action: Action,
    /// `None` waits until the cluster has converged.
    pub(super) pause: Option<Duration>,
}

/// A cluster, and what happens to it after its first deployment.
#[derive(Debug)]
pub(super) struct Life {
    pub(super) members: usize,
    pub(super) has_external_checkpoints: bool,
    pub(super) has_transactions: bool,
    /// Whether the deployment is a materialized table, which the catalog's requests change and drop.
    pub(super) uses_catalog: bool,
    pub(super) steps: Vec<Step>,
}

impl Life {
    /// Each life uses a random subset of the kinds of actions, which makes long runs of a few kinds likely (swarm testing).
    pub(super) fn generate(seed: u64) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        let kinds: Vec<_> = KINDS.iter().filter(|_| random.random_bool(0.5)).chain(KINDS.first()).collect();
        let mut step = || {
            let action = kinds.get(random.random_range(0..kinds.len())).unwrap()(random);
            let pause = random.random_bool(0.4).then(|| Duration::from_millis(random.random_range(0..15_u64).pow(2)));
            Step { action, pause }
        };
        let steps = (0..16).map(|_| step()).collect();
        Self {
            members: if random.random_bool(0.3) { 3 } else { 1 },
            has_external_checkpoints: random.random(),
            has_transactions: random.random(),
            uses_catalog: false,
            steps,
        }
    }

    /// The same for a materialized table, with statements between the other actions.
    pub(super) fn generate_with_catalog(seed: u64) -> Self {
        let (mut life, random) = (Self::generate(!seed), &mut StdRng::seed_from_u64(seed));
        for _ in 0..10 {
            let action = match random.random_range(0..5) {
                0 | 1 => Action::CreateTable(random.random_range(0..3)),
                2 => Action::DropTable(random.random_range(0..3)),
                3 => Action::SetState(DeploymentState::Suspended),
                _ => Action::SetState(DeploymentState::Running),
            };
            let pause = random.random_bool(0.5).then_some(Duration::ZERO);
            life.steps.insert(random.random_range(0..=life.steps.len()), Step { action, pause });
        }
        Self { uses_catalog: true, ..life }
    }
}

/// Generators of actions. One that is listed twice is twice as likely.
const KINDS: [fn(&mut StdRng) -> Action; 29] = [
    |_| Action::Deploy(Change::Program(UpgradeMode::LastState)),
    |_| Action::Deploy(Change::Program(UpgradeMode::Savepoint)),
    |_| Action::Deploy(Change::Program(UpgradeMode::Stateless)),
    |_| Action::Deploy(Change::BrokenProgram),
    |_| Action::Deploy(Change::Nothing),
    |_| Action::Deploy(Change::FromSavepoint),
    |_| Action::Deploy(Change::Suspend),
    |random| Action::Deploy(Change::Parallelism(random.random_range(1..=3))),
    |random| Action::Deploy(Change::Autoscaler(random.random())),
    |_| Action::RollBack,
    |_| Action::Abort,
    |random| Action::Rescale(random.random_range(1..=4)),
    |random| Action::ReplaceRescale(random.random_range(1..=4), random.random_range(1..=4)),
    |_| Action::Stop,
    |random| if random.random() { Action::Cancel } else { Action::Delete },
    |_| Action::Savepoint,
    |_| Action::BackUp,
    |_| Action::BackUp,
    |_| Action::StartCopy,
    |_| Action::Restore { declares_it_lost: true },
    |_| Action::Restore { declares_it_lost: false },
    |_| Action::OldJobManagerReturns,
    |_| Action::Failover,
    |_| Action::Failover,
    |_| Action::ReplaceMember,
    |random| Action::ReplaceTaskManager { drains: random.random() },
    |random| Action::Provider(random.random()),
    |random| Action::ScheduleBackups { is_writable: random.random() },
    |random| Action::Outage(random.random()),
];
