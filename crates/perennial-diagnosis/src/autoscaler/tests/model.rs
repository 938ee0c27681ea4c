//! A job and its leader, simulated in steps of a second: a source with 12 splits, and a keyed operator.

use perennial_types::metrics::{ASSIGNED_SPLITS, MetricKind, PENDING_RECORDS, SLOT_BUSY_TIME, UserMetric};
use perennial_types::{Configuration, Parallelism, RescaleStep, TaskCounts};

use super::super::*;
use crate::tests::{Job, NOW_MS};

/// Seconds without processing in a rescale.
const RESCALE_SECONDS: u32 = 2;

pub(super) struct Model {
    pub(super) settings: AutoscalerSettings,
    pub(super) job: Job,
    /// Records that arrive per second.
    pub(super) rate: f64,
    pub(super) backlog: f64,
    /// Thread time per record of each vertex.
    pub(super) cost_ms: [f64; 2],
    pub(super) splits: u32,
    /// Share of the records that have one key.
    pub(super) hot_key: f64,
    /// Whether the operator waits for a server that is no faster with more than two subtasks.
    pub(super) has_slow_server: bool,
    /// The gauges that the job reports.
    pub(super) gauges: Vec<&'static str>,
    pub(super) slots: u32,
    pub(super) gives_up: bool,
    /// Largest relative deviation of rate and cost in a second.
    pub(super) noise: f64,
    pub(super) seed: u64,
    pub(super) failover_period: u64,
    pub(super) requests: Vec<RequestId>,
    elections_ms: Vec<u64>,
    second: u64,
    autoscaler: Option<Autoscaler>,
    rescale: Option<Rescale>,
    undone_scale_up: Option<RequestId>,
    downtime: u32,
}

impl Model {
    /// At parallelism 2, its threads are 60 % busy.
    pub(super) fn new() -> Self {
        Self {
            settings: AutoscalerSettings::new(&Configuration::new()),
            job: Job::new(),
            rate: 1200.0,
            backlog: 0.0,
            cost_ms: [0.1, 0.9],
            splits: 12,
            hot_key: 0.0,
            has_slow_server: false,
            gauges: vec![ASSIGNED_SPLITS, PENDING_RECORDS, SLOT_BUSY_TIME],
            slots: 64,
            gives_up: false,
            noise: 0.0,
            seed: 0,
            failover_period: u64::MAX,
            requests: Vec::new(),
            elections_ms: Vec::new(),
            second: 0,
            autoscaler: None,
            rescale: None,
            undone_scale_up: None,
            downtime: 1,
        }
    }

    pub(super) fn parallelism(&self) -> [u32; 2] {
        [0, 1].map(|at| self.job.graph.vertices[at].parallelism)
    }

    pub(super) fn set_parallelism(&mut self, parallelism: u32) {
        self.job.graph.vertices.iter_mut().for_each(|vertex| vertex.parallelism = parallelism);
    }

    pub(super) fn report(&self) -> Autoscaling {
        self.autoscaler.as_ref().unwrap().report(&self.job.graph, &self.requests)
    }

    /// From 0 to 1.
    pub(super) fn random(&mut self) -> f64 {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 32) as f64 / f64::from(u32::MAX)
    }

    fn jitter(&mut self) -> f64 {
        1.0 + self.noise * (2.0 * self.random() - 1.0)
    }

    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.second += 1;
            self.backlog += self.rate * self.jitter();
            match self.downtime {
                0 => self.process(),
                1 => self.restart(),
                _ => {}
            }
            self.downtime = self.downtime.saturating_sub(1);
            if self.second.is_multiple_of(self.failover_period) {
                self.autoscaler = None;
                self.elections_ms.push(NOW_MS + self.second * 1000);
            } else {
                self.lead();
            }
        }
    }

    /// A new version replaces the job, at the same parallelism.
    pub(super) fn deploy(&mut self) {
        self.undone_scale_up = self.rescale.take().map(|rescale| rescale.request).filter(|id| undoes_scale_up(*id));
        self.autoscaler = None;
        self.restart();
    }

    pub(super) fn restart(&mut self) {
        if let Some(rescale) = self.rescale.as_mut().filter(|rescale| rescale.is_under_way()) {
            rescale.step = RescaleStep::Done;
            if self.gives_up {
                rescale.given_up = Some("no slots".to_owned());
                return;
            }
            self.job.graph.set_parallelism(&rescale.wanted);
        }
        let mut execution = std::mem::take(&mut self.job.executions).remove(0);
        execution.attempt += 1;
        execution.metrics.total = TaskCounts::default();
        for vertex in &self.job.graph.vertices {
            for subtask in 0..vertex.parallelism {
                execution.vertex = vertex.id;
                execution.subtask = subtask;
                self.job.executions.push(execution.clone());
            }
        }
    }

    /// A subtask's share of the records.
    fn share(&self, vertex: usize, subtask: u32) -> f64 {
        let parallelism = self.parallelism()[vertex];
        let partitions = [self.splits, 128][vertex];
        let own = if subtask < parallelism { partitions.saturating_sub(subtask).div_ceil(parallelism) } else { 0 };
        let hot = [0.0, self.hot_key][vertex];
        f64::from(own) / f64::from(partitions) * (1.0 - hot) + if subtask == 0 { hot } else { 0.0 }
    }

    fn work_ms(&self, vertex: usize, subtask: u32) -> f64 {
        let slowdown = if self.has_slow_server { f64::from(self.parallelism()[1]) / 2.0 } else { 1.0 };
        self.share(vertex, subtask) * self.cost_ms[vertex] * slowdown
    }

    /// The work of the other task on the same thread.
    fn shared_ms(&self, vertex: usize, subtask: u32) -> f64 {
        let vertices = &self.job.graph.vertices;
        let is_shared = vertices[0].slot_sharing_group == vertices[1].slot_sharing_group;
        if is_shared { self.work_ms(1 - vertex, subtask) } else { 0.0 }
    }

    fn process(&mut self) {
        let jitter = self.jitter();
        let slowest_ms = (0..2).map(|at| self.work_ms(at, 0) + self.shared_ms(at, 0)).fold(0.0, f64::max);
        let processed = self.backlog.min(1000.0 / (slowest_ms * jitter));
        self.backlog -= processed;
        let mut executions = std::mem::take(&mut self.job.executions);
        for execution in &mut executions {
            let vertex = usize::from(execution.vertex != self.job.graph.vertices[0].id);
            let share = self.share(vertex, execution.subtask);
            let own_ms = self.work_ms(vertex, execution.subtask);
            let shared_ms = self.shared_ms(vertex, execution.subtask);
            let is_charged = own_ms >= shared_ms;
            let busy_ms = ((own_ms + if is_charged { shared_ms } else { 0.0 }) * jitter * processed) as u64;
            let records = (processed * share).round() as u64;
            let metrics = &mut execution.metrics;
            metrics.recent_ms = 1000;
            metrics.recent = TaskCounts {
                records_in: records,
                records_out: records,
                busy_ms,
                idle_ms: 1000 - busy_ms,
                ..TaskCounts::default()
            };
            metrics.total = metrics.total.plus(&metrics.recent);
            let splits = (share * f64::from(self.splits)).round();
            let gauges = [(PENDING_RECORDS, self.backlog * share), (ASSIGNED_SPLITS, splits), (SLOT_BUSY_TIME, 0.0)];
            std::sync::Arc::make_mut(&mut metrics.operators)[0].own = gauges
                .into_iter()
                .filter(|(name, _)| vertex == 0 && self.gauges.contains(name))
                .map(|(name, value)| UserMetric {
                    name: name.to_owned(),
                    kind: MetricKind::Gauge,
                    bits: value.to_bits(),
                })
                .collect();
        }
        self.job.executions = executions;
    }

    fn lead(&mut self) {
        let now_ms = NOW_MS + self.second * 1000;
        let graph = &self.job.graph;
        let observation = Observation {
            job: Symptoms { now_ms, ..self.job.symptoms() },
            rescale: self.rescale.as_ref(),
            undone_scale_up: self.undone_scale_up,
            elections_ms: &self.elections_ms,
            available_slots: self.slots - graph.slots_needed(),
        };
        let autoscaler = self.autoscaler.get_or_insert_with(|| Autoscaler::new(self.settings.clone()));
        let Some(request) = autoscaler.observe(&observation) else { return };
        self.rescale = Some(Rescale {
            request: request.id,
            wanted: graph.at_parallelism(&Parallelism::Vertices(request.parallelism)).unwrap(),
            before: graph.parallelism(),
            step: RescaleStep::Wanted,
            given_up: None,
            at_ms: now_ms,
        });
        self.requests.push(request.id);
        self.downtime = RESCALE_SECONDS;
    }
}
