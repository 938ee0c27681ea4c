//! What happens to a job, drawn from a seed.

use std::fmt;

use fastrand::Rng;
use perennial::testing::stepped::Moment;

use super::jobs::ACCOUNTS;
use super::scenario::{Scenario, Timing};

/// How far watermarks trail the latest row.
pub(super) const DELAY_SECONDS: i64 = 10;

/// The start of the year 2099, in seconds.
const FUTURE_SECOND: i64 = 4_070_908_800;

/// A row of any input table.
#[derive(Clone, Copy)]
pub(super) struct Event {
    pub(super) id: i64,
    pub(super) k: i64,
    pub(super) v: i64,
    pub(super) ms: i64,
}

/// An insertion, an update or a deletion.
#[derive(Clone, Copy)]
pub(super) struct Change {
    pub(super) id: i64,
    pub(super) old: Option<Event>,
    pub(super) new: Option<Event>,
}

/// Changes of one table. In a directory, each part is a file.
pub(super) struct Write {
    pub(super) table: &'static str,
    pub(super) parts: Vec<Vec<Change>>,
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let times = || self.parts.iter().flatten().filter_map(|change| Some(change.new?.ms));
        let (future, times): (Vec<_>, Vec<_>) = times().partition(|ms| *ms >= FUTURE_SECOND * 1000);
        let (first, last) = (times.iter().min().unwrap_or(&0), times.iter().max().unwrap_or(&0));
        write!(
            f,
            "{} parts of {} from {first} to {last} ms with {} future rows",
            self.parts.len(),
            self.table,
            future.len()
        )
    }
}

#[derive(Debug)]
pub(super) enum Act {
    /// With this parallelism. Earlier input is the job's first backlog.
    Start(u32),
    Write(Write),
    /// One watermark interval passes.
    Tick,
    /// More than the idle timeout passes.
    Pause,
    /// The job reads all input and commits its output.
    CatchUp,
    Disturb(Disturbance),
}

/// The numbers are parallelisms.
#[derive(Clone, Copy, Debug)]
pub(super) enum Disturbance {
    /// Some tasks stand still until the next snapshot has begun, or until the next disturbance of this kind.
    Stall,
    Checkpoint,
    /// All processes die, perhaps during a checkpoint, and the job recovers.
    Crash(Option<Moment>),
    Rescale(u32),
    /// A new job starts from a checkpoint of the old one, which has died.
    Restore(u32),
    /// A new job starts from the savepoint with which the old one is stopped.
    Resume(u32),
}

pub(super) fn random(scenario: &Scenario<'_>) -> Vec<Act> {
    let (mut rng, timing) = (Rng::with_seed(scenario.history_seed), scenario.timing);
    let clocks = scenario.job.inputs().into_iter().map(|table| (table, 100)).collect();
    let future = Rng::with_seed(scenario.history_seed.rotate_left(1));
    let mut input =
        Input { rng: rng.fork(), future, timing, clocks, rows: 0, accounts: Vec::new(), written: Vec::new() };
    let backlog = if timing.is_bounded() { 5 } else { rng.u32(..2) };
    let mut acts = Vec::new();
    for _ in 0..backlog {
        acts.extend(input.write());
        if timing.is_bounded() {
            input.end_round(false);
        }
    }
    acts.push(Act::Start(rng.u32(1..=3)));
    if timing.is_bounded() {
        acts.extend((0..4).map(|_| Act::Disturb(disturbance(&mut rng, scenario))));
        return acts;
    }
    for _ in 0..if timing == Timing::LateRows { 16 } else { rng.u32(2..=4) } {
        for _ in 0..rng.u32(2..=7) {
            match rng.u32(..8) {
                0..4 => acts.extend(input.write()),
                4 | 5 => acts.push(Act::Disturb(Disturbance::Stall)),
                _ => acts.push(Act::Disturb(disturbance(&mut rng, scenario))),
            }
            acts.extend((timing == Timing::LateRows).then_some(Act::Tick));
        }
        let pauses = timing != Timing::OwnClocks && rng.bool();
        // Without a checkpoint after the pause, a crash would make idle inputs active again.
        acts.extend((timing != Timing::LateRows).then_some(Act::CatchUp));
        acts.extend(pauses.then_some(Act::Pause));
        acts.extend((pauses && timing != Timing::LateRows).then_some(Act::CatchUp));
        input.end_round(pauses);
    }
    acts.extend([Act::CatchUp, Act::Pause]);
    acts
}

fn disturbance(rng: &mut Rng, scenario: &Scenario<'_>) -> Disturbance {
    let parallelism = rng.u32(1..=3);
    match rng.u32(..10) {
        0 => Disturbance::Checkpoint,
        1 => Disturbance::Crash(None),
        2 => Disturbance::Crash(Some(Moment::Taken)),
        3 => Disturbance::Crash(Some(Moment::Complete)),
        4 => Disturbance::Crash(Some(Moment::CommittedInPart)),
        // A rescale overrides `scan.parallelism`.
        5..=7 if !scenario.has_one_reader => Disturbance::Rescale(parallelism),
        5..=8 => Disturbance::Restore(parallelism),
        _ => Disturbance::Resume(parallelism),
    }
}

struct Input {
    rng: Rng,
    /// Decides where rows with a future timestamp are.
    future: Rng,
    timing: Timing,
    /// The event time of each table, in seconds.
    clocks: Vec<(&'static str, i64)>,
    rows: i64,
    /// The current rows, and whether each is of an earlier round.
    accounts: Vec<(Event, bool)>,
    /// The tables that have got rows in this round.
    written: Vec<&'static str>,
}

impl Input {
    /// No two rows have the same `v`, and fewer than 1,000 never have the same time, so that no result depends on a tie.
    fn event(&mut self, second: i64) -> Event {
        self.rows += 1;
        let v = self.rng.i64(0..10) * 10_000 + self.rows;
        Event { id: self.rows, k: self.rng.i64(0..6), v, ms: second * 1000 + 1 + self.rows % 999 }
    }

    fn write(&mut self) -> Option<Act> {
        let index = self.rng.usize(..self.clocks.len());
        let (table, mut clock) = *self.clocks.get(index)?;
        let has_one_clock = self.timing == Timing::IdleInputs && table != ACCOUNTS;
        if has_one_clock && self.written.contains(&table) {
            return None;
        }
        self.written.push(table);
        let mut parts = Vec::new();
        for _ in 0..self.rng.u32(1..=9) {
            let mut part = Vec::new();
            for _ in 0..self.rng.u32(1..=3) {
                clock += if has_one_clock { 0 } else { self.rng.i64(0..=4) };
                let disorder = self.rng.i64(1..DELAY_SECONDS - 2);
                let new = self.event(clock - disorder);
                part.push(if table == ACCOUNTS { self.change_account(new) } else { insertion(new) });
            }
            if table != ACCOUNTS && self.future.u32(..12) == 0 {
                let (id, k) = (1_000_000 + self.rows, self.future.i64(0..6));
                let row = Event { id, k, v: id, ms: (FUTURE_SECOND + self.rows) * 1000 };
                part.insert(self.future.usize(..=part.len()), insertion(row));
            }
            parts.push(part);
        }
        // All tables of a round end at the same time, so the order in which they turn active does not decide the watermark.
        if has_one_clock {
            let last = Event { ms: clock * 1000, ..self.event(clock) };
            parts.last_mut()?.push(insertion(last));
        }
        *self.clocks.get_mut(index)? = (table, clock);
        Some(Act::Write(Write { table, parts }))
    }

    /// Deletes no row of this round: the table's content would not show whether a job has read both changes.
    fn change_account(&mut self, new: Event) -> Change {
        if self.accounts.is_empty() || self.rng.u32(..3) == 0 {
            self.accounts.push((new, false));
            return insertion(new);
        }
        let (old, is_earlier) = self.accounts.swap_remove(self.rng.usize(..self.accounts.len()));
        let new = (!is_earlier || self.rng.u32(..3) > 0).then_some(Event { id: old.id, ..new });
        self.accounts.extend(new.map(|new| (new, is_earlier)));
        Change { id: old.id, old: Some(old), new }
    }

    fn end_round(&mut self, has_paused: bool) {
        self.written.clear();
        self.accounts.iter_mut().for_each(|(_, is_earlier)| *is_earlier = true);
        let latest = self.clocks.iter().map(|(_, clock)| *clock).max().unwrap();
        for (_, clock) in &mut self.clocks {
            match self.timing {
                Timing::IdleInputs => *clock = latest + DELAY_SECONDS,
                // When all inputs are idle, the watermark is that of the latest.
                Timing::OwnClocks if has_paused => *clock = latest,
                _ => {}
            }
        }
    }
}

fn insertion(new: Event) -> Change {
    Change { id: new.id, old: None, new: Some(new) }
}
