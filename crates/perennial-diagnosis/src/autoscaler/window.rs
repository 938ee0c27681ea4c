//! The metrics window: samples of the tasks' counters, and the load of each vertex that follows from them.

use std::collections::VecDeque;

use perennial_types::TaskCounts;
use perennial_types::metrics::PENDING_RECORDS;

use crate::tasks::{Task, Vertex};

/// A full window holds about this many samples, however long it is.
const SAMPLES: u64 = 30;

/// The newest part of a window is a quarter of it, but at least this long.
const RECENT_MIN_MS: u64 = 3_000;

/// What a vertex does and has to do. Rates are records per second over all subtasks.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    /// The rate that it processes.
    pub(super) rate: f64,
    /// The rate that it would get if the sources kept up with their input.
    pub(super) arrival: f64,
    /// The additional rate that clears the sources' backlog in time.
    pub(super) catch_up: f64,
    /// Share of the time that its busiest subtask is busy.
    pub(super) busy: f64,
    /// The rate that it emits.
    pub(super) output: f64,
}

impl Load {
    /// How busy it would be at another rate.
    pub(super) fn busy_at(&self, rate: f64) -> f64 {
        if self.rate > 0.0 { self.busy * rate / self.rate } else { self.busy }
    }

    /// The multiple of its capacity that it needs to run at this utilization and also catch up.
    pub(super) fn scale_factor(&self, utilization: f64) -> f64 {
        self.busy_at(self.arrival + self.catch_up * utilization) / utilization
    }

    /// Flink's true processing rate: the rate at which it would be busy all the time.
    pub(super) fn capacity(&self) -> f64 {
        self.rate / self.busy.max(0.001)
    }
}

/// The load of a vertex over the whole window, and over its newest part.
#[derive(Debug, Clone, Copy)]
pub(super) struct Loads {
    pub(super) average: Load,
    pub(super) recent: Load,
}

#[derive(Debug)]
struct Reading {
    attempt: u32,
    age_ms: u64,
    counts: TaskCounts,
    backlog: f64,
}

#[derive(Debug)]
struct Sample {
    age_ms: u64,
    /// By vertex and running subtask.
    readings: Vec<Vec<Reading>>,
}

impl Sample {
    fn attempts(&self) -> impl Iterator<Item = u32> {
        self.readings.iter().flatten().map(|reading| reading.attempt)
    }
}

/// Samples of the same tasks, oldest first.
#[derive(Debug, Default)]
pub(super) struct Window(VecDeque<Sample>);

impl Window {
    /// Adds a sample, unless the last one is too recent. Returns whether it is the first one of these tasks.
    pub(super) fn push(&mut self, age_ms: u64, vertices: &[Vertex<'_>], length_ms: u64) -> bool {
        let read = |task: &Task<'_>| Reading {
            attempt: task.attempt(),
            age_ms: task.age_ms(),
            counts: task.metrics().total,
            backlog: task.gauge(PENDING_RECORDS).filter(|records| records.is_finite()).unwrap_or_default().max(0.0),
        };
        let readings = vertices.iter().map(|vertex| vertex.tasks.iter().map(read).collect()).collect();
        let sample = Sample { age_ms, readings };
        if self.0.back().is_some_and(|last| last.attempts().ne(sample.attempts())) {
            self.0.clear();
        }
        let is_first = self.0.is_empty();
        // The spacing grows with the window, because a new leader needs its first samples quickly.
        let spacing_ms = self.span_ms().max(RECENT_MIN_MS) / SAMPLES;
        if self.0.back().is_none_or(|last| age_ms.saturating_sub(last.age_ms) >= spacing_ms) {
            self.0.push_back(sample);
        }
        let newest_ms = self.0.back().map_or(age_ms, |last| last.age_ms);
        while self.0.get(1).is_some_and(|second| newest_ms - second.age_ms >= length_ms) {
            self.0.pop_front();
        }
        is_first
    }

    pub(super) fn span_ms(&self) -> u64 {
        self.0.front().zip(self.0.back()).map_or(0, |(first, last)| last.age_ms - first.age_ms)
    }

    /// The loads in the order of the graph; `None` if a task has not reported.
    pub(super) fn loads(&self, vertices: &[Vertex<'_>], catch_up_ms: u64) -> Option<Vec<Loads>> {
        let last = self.0.back()?;
        let recent_ms = (self.span_ms() / 4).max(RECENT_MIN_MS);
        let recent = self.0.iter().rfind(|sample| last.age_ms - sample.age_ms >= recent_ms)?;
        let recent = between(recent, last, vertices, catch_up_ms)?;
        let average = between(self.0.front()?, last, vertices, catch_up_ms)?;
        Some(average.into_iter().zip(recent).map(|(average, recent)| Loads { average, recent }).collect())
    }
}

fn between(first: &Sample, last: &Sample, vertices: &[Vertex<'_>], catch_up_ms: u64) -> Option<Vec<Load>> {
    let mut loads: Vec<Load> = Vec::new();
    for (vertex, (before, after)) in vertices.iter().zip(first.readings.iter().zip(&last.readings)) {
        let mut load = Load::default();
        for (before, after) in before.iter().zip(after) {
            let seconds = after.age_ms.checked_sub(before.age_ms).filter(|ms| *ms > 0)? as f64 / 1000.0;
            let counts = after.counts.since(&before.counts);
            load.rate += counts.records_in as f64 / seconds;
            load.output += counts.records_out as f64 / seconds;
            load.busy = load.busy.max(counts.busy_ms as f64 / 1000.0 / seconds);
            load.arrival += (counts.records_in as f64 + after.backlog - before.backlog).max(0.0) / seconds;
            if catch_up_ms > 0 {
                load.catch_up += after.backlog * 1000.0 / catch_up_ms as f64;
            }
        }
        // The graph is in topological order. Each input contributes in proportion to its output.
        let inputs = || vertex.inputs.iter().filter_map(|at| loads.get(*at)).filter(|input| input.rate > 0.0);
        let received: f64 = inputs().map(|input| input.output).sum();
        if received > 0.0 {
            let weight = |input: &Load| input.output / input.rate * load.rate / received;
            load.arrival = inputs().map(|input| input.arrival * weight(input)).sum();
            load.catch_up = inputs().map(|input| input.catch_up * weight(input)).sum();
        }
        loads.push(load);
    }
    Some(loads)
}
