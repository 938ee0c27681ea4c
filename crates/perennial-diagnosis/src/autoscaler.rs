//! Decides when a job is rescaled, and to which parallelism.
//!
//! `window` turns the counters of tasks into rates, `plan` turns rates into a parallelism, and this file decides when to apply it.
//!
//! A new leader starts with a new [`Autoscaler`], so intervals are measured by the age of the job's tasks, which a failover does not
//! reset. Earlier rescales are read from the log.

mod plan;
mod record;
mod settings;
#[cfg(test)]
mod tests;
mod topology;
mod window;

use std::collections::{BTreeMap, VecDeque};

use perennial_rpc::dispatcher::query::{Autoscaling, ScalingDecision};
use perennial_types::{ExecutionState, JobGraph, JobStatus, RequestId, Rescale, VertexId};

use self::plan::{Change, Planner};
use self::record::Record;
use self::window::Window;
use crate::tasks::{self, Task, Vertex};
use crate::{HUNG_MS, Symptoms, span};

pub use self::record::undoes_scale_up;
pub use self::settings::AutoscalerSettings;

/// Decisions without a rescale that are remembered.
const NOTES_MAX: usize = 32;

/// A new leader decides after measuring for this long, even if the metrics window is longer.
const TAKEOVER_WINDOW_MS: u64 = 20_000;

/// What the autoscaler decides from.
#[derive(Debug, Clone, Copy)]
pub struct Observation<'a> {
    /// The job.
    pub job: Symptoms<'a>,
    /// Its newest rescale, whoever requested it.
    pub rescale: Option<&'a Rescale>,
    /// The request that undid a scale-up of an earlier job of its deployment. It counts until this job is rescaled.
    pub undone_scale_up: Option<RequestId>,
    /// Slots that it can get in addition to its own.
    pub available_slots: u32,
    /// When the recent leaderships began, in milliseconds of the Unix epoch.
    pub elections_ms: &'a [u64],
}

/// A rescale that the leader is to request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalingRequest {
    /// The id to request it with, which encodes the decision.
    pub id: RequestId,
    /// The new parallelism of the vertices that change.
    pub parallelism: BTreeMap<VertexId, u32>,
    /// Why, for people.
    pub reason: String,
}

/// Why a job keeps its parallelism.
#[derive(Debug)]
struct Hold {
    kind: &'static str,
    reason: String,
}

impl Hold {
    fn new(kind: &'static str, reason: impl Into<String>) -> Self {
        Self { kind, reason: reason.into() }
    }
}

/// The autoscaler of one job under one leader.
#[derive(Debug)]
pub struct Autoscaler {
    settings: AutoscalerSettings,
    window: Window,
    /// The task age since which each group could be scaled down; `None` before the first evaluation.
    underused_since: Option<BTreeMap<usize, u64>>,
    current: Option<ScalingDecision>,
    /// Decisions without a rescale, newest first.
    notes: VecDeque<ScalingDecision>,
}

impl Autoscaler {
    /// An autoscaler that has measured nothing yet.
    pub fn new(settings: AutoscalerSettings) -> Self {
        Self { settings, window: Window::default(), underused_since: None, current: None, notes: VecDeque::new() }
    }

    /// Takes a sample and decides. To be called about once a second.
    pub fn observe(&mut self, observation: &Observation<'_>) -> Option<ScalingRequest> {
        match self.decide(observation) {
            Ok(request) => {
                // If the request fails, the next one waits for new measurements.
                self.window = Window::default();
                Some(request)
            }
            Err(hold) => {
                self.hold(observation.job.now_ms, hold);
                None
            }
        }
    }

    /// The leader could not carry out a request.
    pub fn request_failed(&mut self, now_ms: u64, error: &str) {
        self.hold(now_ms, Hold::new("failed", format!("The rescale could not be requested: {error}")));
    }

    /// The decisions so far. `requests` are the job's rescale requests in the log, oldest first.
    pub fn report(&self, graph: &JobGraph, requests: &[RequestId]) -> Autoscaling {
        let rescales = requests.iter().rev().filter_map(|id| Some(Record::decode(*id, graph)?.decision(graph)));
        let mut report = Autoscaling::default();
        report.current.clone_from(&self.current);
        report.decisions = self.notes.iter().cloned().chain(rescales).collect();
        report.decisions.sort_by_key(|decision| std::cmp::Reverse(decision.at_ms));
        report
    }

    fn hold(&mut self, now_ms: u64, Hold { kind, reason }: Hold) {
        let decision = ScalingDecision::new(now_ms, kind, reason);
        let is_repeated = self.current.as_ref().is_some_and(|current| current.kind == kind);
        if !is_repeated && !matches!(kind, "waiting" | "balanced") {
            self.notes.push_front(decision.clone());
            self.notes.truncate(NOTES_MAX);
        }
        self.current = Some(decision);
    }

    fn decide(&mut self, observation: &Observation<'_>) -> Result<ScalingRequest, Hold> {
        let Symptoms { graph, executions, .. } = observation.job;
        let vertices = Vertex::all(graph, executions);
        let age_ms = self.stable_age(observation, &vertices).inspect_err(|_| self.window = Window::default())?;
        if self.window.push(age_ms, &vertices, self.settings.window_ms) {
            // Earlier measurements were discarded, so nothing shows that the load has stayed low.
            self.underused_since.iter_mut().for_each(BTreeMap::clear);
        }
        let collecting = || Hold::new("waiting", "Collecting metrics.");
        if age_ms < self.settings.first_decision_ms()
            || self.window.span_ms() < self.settings.window_ms.min(TAKEOVER_WINDOW_MS)
        {
            return Err(collecting());
        }
        let loads = self.window.loads(&vertices, self.settings.catch_up_ms).ok_or_else(collecting)?;
        let plan = Planner::new(&self.settings, observation, &vertices, loads).plan();
        let (due, delay) = self.delay_scale_downs(observation, age_ms, plan.down);
        let changes: Vec<Change> = plan.up.into_iter().chain(due).collect();
        let Some(record) = changes.first().map(|change| change.record) else {
            let balanced = format!(
                "No rescale is planned: the busiest vertex is busy {:.0} % of the time.",
                plan.utilization * 100.0
            );
            return Err(plan.blocked.or(delay).unwrap_or_else(|| Hold::new("balanced", balanced)));
        };
        let reason = record.decision(graph).reason;
        if !self.settings.is_scaling {
            return Err(Hold::new("recommendation", reason));
        }
        let parallelism = changes.into_iter().flat_map(|change| change.parallelism).collect();
        Ok(ScalingRequest { id: record.encode(), parallelism, reason })
    }

    /// The age of the youngest task, if the job's rates are meaningful.
    fn stable_age(&self, observation: &Observation<'_>, vertices: &[Vertex<'_>]) -> Result<u64, Hold> {
        let job = &observation.job;
        if observation.rescale.is_some_and(Rescale::is_under_way) {
            return Err(Hold::new("waiting", "A rescale is in progress."));
        }
        let is_up = |state| matches!(state, ExecutionState::Running | ExecutionState::Finished);
        if job.summary.status != JobStatus::Running || !job.executions.iter().all(|one| is_up(one.state)) {
            return Err(Hold::new("waiting", "Not all tasks are running."));
        }
        let age_ms = vertices.iter().flat_map(|vertex| &vertex.tasks).map(Task::age_ms).min().unwrap_or_default();
        if age_ms <= self.settings.stabilization_ms {
            return Err(Hold::new(
                "waiting",
                "The autoscaler is waiting for the job to stabilize after its tasks started.",
            ));
        }
        if self.settings.is_scaling && !job.takes_checkpoints {
            return Err(Hold::new(
                "no-checkpoints",
                "Rescaling needs checkpoints: set \
                `execution.checkpointing.interval`.",
            ));
        }
        let stall = tasks::hung(vertices, HUNG_MS).or_else(|| tasks::server(vertices));
        stall.map_or(Ok(age_ms), |stall| Err(Hold::new("stalled", stall.cause)))
    }

    /// Returns the scale-downs that have been possible for the whole interval, and why another one has to wait.
    fn delay_scale_downs(
        &mut self,
        observation: &Observation<'_>,
        age_ms: u64,
        down: BTreeMap<usize, Change>,
    ) -> (Vec<Change>, Option<Hold>) {
        // A new leader cannot know when the load fell. It starts the interval again, unless failovers have been recurring
        // and could prevent every scale-down. Then it assumes the earliest time, which still keeps scale-downs an interval apart.
        let needed_ms = self.settings.scale_down_interval_ms.saturating_add(TAKEOVER_WINDOW_MS);
        let mut elapsed = observation.elections_ms.iter().map(|at_ms| observation.job.now_ms.saturating_sub(*at_ms));
        let failovers_recur = elapsed.any(|ms| (needed_ms..=needed_ms.saturating_mul(2)).contains(&ms));
        let since = |group: &usize| match &self.underused_since {
            Some(known) => known.get(group).copied().unwrap_or(age_ms),
            None if failovers_recur => self.settings.first_decision_ms(),
            None => age_ms,
        };
        let underused_since = down.keys().map(|group| (*group, since(group))).collect();
        let mut due = Vec::new();
        let mut delay = None;
        for (group, change) in down {
            let left_ms = self.settings.scale_down_interval_ms.saturating_sub(age_ms.saturating_sub(since(&group)));
            if left_ms == 0 {
                due.push(change);
            } else {
                delay = Some(Hold::new("waiting", format!("Scaling down in {} if the load stays low.", span(left_ms))));
            }
        }
        self.underused_since = Some(underused_since);
        (due, delay)
    }
}
