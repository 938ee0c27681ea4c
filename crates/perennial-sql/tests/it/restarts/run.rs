//! Plays a history against a job, and checks its output.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use fastrand::Rng;
use perennial::StreamExecutionEnvironment;
use perennial::testing::stepped::{self, Remembered, Stalls, SteppedRun};
use perennial_types::{SnapshotKind, VertexId, error_chain};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::Checked;
use super::history::{Act, Change, Disturbance, Event, Write};
use super::jobs::ACCOUNTS;
use super::scenario::{BAD_IDS, MONITOR_INTERVAL, NUMBERS, OUTPUT, REJECTS, SEEN, Scenario, Timing};

/// The default of `pipeline.auto-watermark-interval`.
const TICK_MS: i64 = 200;

/// How long a job may take to read its input, or to show rows that are due.
const TIMEOUT: Duration = Duration::from_secs(90);

/// How long a restored input that was idle is read for rows that came in the meantime, and may hold the watermark back.
const RESTORED_IDLENESS: Duration = Duration::from_secs(2);

/// The size of the windows in processing time.
const WINDOW_SIZE: Duration = Duration::from_secs(1);

/// For how many polls a stall lasts into a snapshot, so that barriers reach tasks that have a backlog.
const STALLED_POLLS: u64 = 80;

/// Rows as `a|b|c`, each with its count. A negative count is the retraction of an absent row.
pub(super) type Rows = BTreeMap<String, i64>;

pub(super) struct Run<'a> {
    scenario: &'a Scenario<'a>,
    /// None before the start and after the end.
    job: Option<SteppedRun>,
    dir: TempDir,
    /// Ends the names of the run's tables in a server.
    suffix: String,
    /// Chooses the stalled tasks. An undisturbed run has none.
    rng: Option<Rng>,
    /// The seed of the current choice.
    stalled: Option<u64>,
    /// The vertices that may stall while the sources run, so that their subtasks get different watermarks. Only late rows show that.
    keyed_vertices: Vec<VertexId>,
    parallelism: u32,
    now_ms: i64,
    files: usize,
    /// What `seen` has once the job has read everything.
    input: Rows,
    /// What the rejects table has then, besides late rows.
    bad_input: Rows,
}

impl<'a> Run<'a> {
    pub(super) fn undisturbed(scenario: &'a Scenario<'a>) -> Self {
        Self::new(scenario, "calm", None)
    }

    pub(super) fn disturbed(scenario: &'a Scenario<'a>) -> Self {
        Self::new(scenario, "disturbed", Some(Rng::with_seed(!scenario.history_seed)))
    }

    fn new(scenario: &'a Scenario<'a>, name: &str, rng: Option<Rng>) -> Self {
        let (dir, suffix) = (tempfile::tempdir().unwrap(), format!("_{}_{name}", scenario.seed));
        for table in scenario.job.inputs() {
            match scenario.server.filter(|server| server.has(table)) {
                Some(server) => server.create_source(&format!("{table}{suffix}")),
                None => {
                    fs::create_dir(dir.path().join(table)).unwrap();
                    // A bounded source refuses a directory without files.
                    fs::write(dir.path().join(table).join("0"), "").unwrap();
                }
            }
        }
        if let Some(server) = scenario.server {
            server.create_sink(&format!("{OUTPUT}{suffix}"), scenario);
        }
        let numbers = (1..=NUMBERS).filter(|_| scenario.job.mentions("numbers"));
        let input = numbers.map(|id| (format!("numbers|{id}|0"), 1)).collect();
        Self {
            scenario,
            job: None,
            dir,
            suffix,
            rng,
            stalled: None,
            keyed_vertices: Vec::new(),
            parallelism: 1,
            now_ms: 0,
            files: 0,
            input,
            bad_input: Rows::new(),
        }
    }

    /// Returns the output each time that the job has caught up, and at its end. `expected` has the same of another run, or nothing.
    pub(super) fn play(mut self, acts: &[Act], expected: &[Rows]) -> Checked<Vec<Rows>> {
        let mut outputs = Vec::new();
        for (number, act) in acts.iter().enumerate() {
            let done = match act {
                Act::Start(parallelism) => self.start(*parallelism, None, None),
                Act::Write(write) => self.write(write),
                Act::Tick => self.tick(),
                Act::Pause => self.pass(self.scenario.timing.idle_timeout().unwrap_or(WINDOW_SIZE)),
                Act::CatchUp => self.catch_up(expected.get(outputs.len())).map(|rows| outputs.push(rows)),
                Act::Disturb(disturbance) if self.rng.is_some() => self.disturb(*disturbance),
                Act::Disturb(_) => Ok(()),
            };
            done.map_err(|problem| format!("{problem}\nat act {number}, {act:?}"))?;
        }
        self.finish()?;
        let (rows, mut keys) = (self.output(), BTreeSet::new());
        compare("the copy of the input", &self.seen(), &self.input)?;
        compare("the rejects table", &self.rejects(), &self.bad_input)?;
        expected.last().map_or(Ok(()), |expected| compare("the result", &rows, expected))?;
        if let Some((row, _)) =
            rows.iter().find(|(row, n)| **n != 1 || !keys.insert(row.rsplit_once('|').map(|it| it.0)))
        {
            return Err(format!("the result does not have exactly one row with the key of {row}"));
        }
        outputs.push(rows);
        Ok(outputs)
    }

    fn start(&mut self, parallelism: u32, from: Option<&str>, remembered: Option<Remembered>) -> Checked {
        let env = StreamExecutionEnvironment::local();
        // Only the history and each start trigger checkpoints. A longer interval would exceed Kafka's transaction timeout.
        env.set_parallelism(parallelism).enable_checkpointing(Duration::from_secs(600));
        env.set_option("execution.checkpointing.min-pause", "10 min")
            .set_option("execution.checkpointing.dir", &self.path("checkpoints"))
            .set_option("restart-strategy.type", "fixed-delay")
            .set_option("restart-strategy.fixed-delay.attempts", "20")
            .set_option("restart-strategy.fixed-delay.delay", "0 ms");
        if let Some(location) = from {
            env.set_option("execution.state-recovery.path", location);
        }
        self.scenario.build(&env, self.dir.path(), &self.suffix);
        if self.scenario.timing == Timing::LateRows {
            self.keyed_vertices = stepped::keyed_vertices(&env).map_err(|error| error_chain(&error))?;
        }
        // Without a stall, a bounded job would end before its next disturbance.
        let is_bounded = self.scenario.timing.is_bounded();
        self.stalled = self.rng.as_mut().and_then(|rng| (is_bounded || rng.bool()).then(|| rng.u64(..)));
        let started =
            stepped::start_stalled(&env, remembered, self.now_ms, stalls(self.stalled, &self.keyed_vertices, u64::MAX));
        (self.job, self.parallelism) = (Some(started.map_err(|error| error_chain(&error))?), parallelism);
        self.settle()
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    /// Lets the tasks work that are not stalled.
    fn settle(&mut self) -> Checked {
        let Some(job) = self.job.take_if(|job| !job.settle()) else { return Ok(()) };
        job.end().map_err(|error| format!("the job has failed: {}", error_chain(&error)))?;
        if self.scenario.timing.is_bounded() { Ok(()) } else { Err("the job has ended by itself".to_owned()) }
    }

    fn tick(&mut self) -> Checked {
        self.now_ms += TICK_MS;
        self.job.iter_mut().for_each(|job| _ = job.set_time(self.now_ms));
        self.settle()
    }

    /// Lets a little more than this time pass. Idle time counts only in whole intervals.
    fn pass(&mut self, time: Duration) -> Checked {
        (0..time.as_millis() as i64 / TICK_MS + 2).try_for_each(|_| self.tick())
    }

    fn write(&mut self, Write { table, parts }: &Write) -> Checked {
        let has_bad_rows = self.scenario.has_rejects && *table != ACCOUNTS;
        for Change { old, new, .. } in parts.iter().flatten() {
            let seen = |event: &Event| format!("{table}|{}|{}", event.id, event.v);
            old.iter().for_each(|old| _ = self.input.remove(&seen(old)));
            self.input.extend(new.iter().map(|new| (seen(new), 1)));
            let bad = new.filter(|new| has_bad_rows && new.id % BAD_IDS == 0);
            self.bad_input.extend(bad.map(|new| (format!("expression|{table}|{}", new.id), 1)));
        }
        if let Some(server) = self.scenario.server.filter(|server| server.has(table)) {
            server.write(&format!("{table}{}", self.suffix), &parts.concat());
        } else {
            let line = |Change { old, new, .. }: &Change| match new {
                Some(Event { id, k, v, ms }) if *table != ACCOUNTS => format!("{id},{k},{v},{ms}\n"),
                _ => {
                    let op = new.map_or("d", |_| old.map_or("c", |_| "u"));
                    format!("{}\n", json!({ "before": old.map(to_json), "after": new.map(to_json), "op": op }))
                }
            };
            for part in parts {
                self.files += 1;
                let path = self.dir.path().join(table).join(format!("{:04}", self.files));
                let mut text = String::from_iter(part.iter().map(line));
                if has_bad_rows {
                    let bad = format!("{}x,0,0,0", self.files);
                    text += &format!("{bad}\n");
                    self.bad_input.insert(format!("decoding|{table}|{bad}"), 1);
                }
                // No task runs meanwhile, so none sees a part of the file.
                fs::write(path, text).unwrap();
            }
        }
        thread::sleep(MONITOR_INTERVAL);
        self.settle()
    }

    /// The job, after its stall has been given an end.
    fn releasing(&mut self) -> Option<&mut SteppedRun> {
        let job = self.job.as_mut()?;
        job.stall(stalls(self.stalled.take(), &self.keyed_vertices, STALLED_POLLS));
        Some(job)
    }

    /// Returns the location, unless the job has ended first.
    fn snapshot(&mut self, kind: SnapshotKind) -> Checked<Option<String>> {
        let directory = kind.is_savepoint().then(|| self.path("savepoints"));
        let Some(job) = self.releasing() else { return Ok(None) };
        match job.snapshot(kind, directory.as_deref()) {
            Ok(snapshot) => Ok(Some(snapshot.location)),
            Err(error) => self.expect_end(&format!("no {kind:?} is taken: {error}")).map(|()| None),
        }
    }

    /// The only excuse for a request that has failed is that the input has ended.
    fn expect_end(&mut self, problem: &str) -> Checked {
        self.settle()?;
        if self.job.is_none() { Ok(()) } else { Err(problem.to_owned()) }
    }

    fn stop(&mut self, drain: bool) -> Checked<Option<String>> {
        let location = self.snapshot(SnapshotKind::Suspend { drain })?;
        self.job.take().map_or(Ok(()), SteppedRun::end).map_err(|error| error_chain(&error))?;
        Ok(location)
    }

    fn kill(&mut self) -> Option<Remembered> {
        self.job.take().map(|job| job.remembered())
    }

    fn disturb(&mut self, disturbance: Disturbance) -> Checked {
        match disturbance {
            Disturbance::Stall => {
                self.stalled = self.rng.as_mut().map(|rng| rng.u64(..));
                self.job.iter_mut().for_each(|job| job.stall(stalls(self.stalled, &self.keyed_vertices, u64::MAX)));
            }
            Disturbance::Checkpoint => _ = self.snapshot(SnapshotKind::Checkpoint)?,
            Disturbance::Crash(moment) => {
                if let Some((job, moment)) = self.releasing().zip(moment) {
                    job.die_in_snapshot(SnapshotKind::Checkpoint, None, moment);
                }
                if let Some(remembered) = self.kill() {
                    self.start(self.parallelism, None, Some(remembered))?;
                }
            }
            Disturbance::Rescale(parallelism) => {
                if self.releasing().is_some_and(|job| !job.rescale(parallelism)) {
                    self.expect_end("the job is not rescaled")?;
                }
            }
            Disturbance::Restore(parallelism) => {
                self.snapshot(SnapshotKind::Checkpoint)?;
                self.settle()?;
                if let Some(remembered) = self.kill() {
                    self.start(parallelism, remembered.newest_checkpoint(), None)?;
                }
            }
            Disturbance::Resume(parallelism) => {
                if let Some(savepoint) = self.stop(false)? {
                    self.start(parallelism, Some(&savepoint), None)?;
                }
            }
        }
        self.settle()
    }

    /// Takes checkpoints until `check` passes.
    fn commit_until<T>(&mut self, check: impl Fn(&Self) -> Checked<T>) -> Checked<T> {
        let deadline = Instant::now() + TIMEOUT;
        self.stalled = None;
        self.releasing();
        loop {
            self.settle()?;
            self.snapshot(SnapshotKind::Checkpoint)?;
            self.job.iter_mut().for_each(|job| _ = job.write_out());
            self.settle()?;
            match check(self) {
                Err(_) if Instant::now() < deadline => thread::sleep(MONITOR_INTERVAL),
                checked => return checked,
            }
        }
    }

    fn catch_up(&mut self, expected: Option<&Rows>) -> Checked<Rows> {
        self.commit_until(|run| compare("the copy of the input", &run.seen(), &run.input))?;
        self.pass(if self.scenario.timing == Timing::IdleInputs { RESTORED_IDLENESS } else { Duration::ZERO })?;
        let due = expected.filter(|_| self.scenario.has_fixed_watermarks() && !self.scenario.is_updating);
        self.commit_until(|run| {
            let rows = run.output();
            let missing = Vec::from_iter(due.into_iter().flat_map(Rows::keys).filter(|row| !rows.contains_key(*row)));
            if missing.is_empty() { Ok(rows) } else { Err(format!("these rows are overdue: {missing:?}")) }
        })
    }

    fn finish(&mut self) -> Checked {
        if !self.scenario.timing.is_bounded() {
            return self.stop(true).map(drop);
        }
        self.commit_until(|run| run.job.as_ref().map_or(Ok(()), |_| Err("the job does not end".to_owned())))
    }

    fn seen(&self) -> Rows {
        read_directory(&self.dir.path().join(SEEN))
    }

    fn rejects(&self) -> Rows {
        let mut rows = Vec::new();
        for line in committed_lines(&self.dir.path().join(REJECTS)) {
            let row: Value = serde_json::from_str(&line).unwrap();
            let [stage, table, raw] =
                ["stage", "table_name", "raw_row"].map(|column| row.get(column).unwrap().as_str().unwrap());
            let id = serde_json::from_str::<Value>(raw)
                .map_or_else(|_| raw.to_owned(), |raw| raw.get("id").unwrap_or(&Value::Null).to_string());
            rows.extend((stage != "late").then(|| (format!("{stage}|{table}|{id}"), 1)));
        }
        count(rows)
    }

    fn output(&self) -> Rows {
        match self.scenario.server {
            Some(server) => {
                count(server.rows(&format!("{OUTPUT}{}", self.suffix), self.scenario).into_iter().map(|row| (row, 1)))
            }
            None => read_directory(&self.dir.path().join(OUTPUT)),
        }
    }
}

/// Stalls all tasks of a slot, only its keyed tasks, or a third of all tasks, for so many polls.
fn stalls(seed: Option<u64>, keyed_vertices: &[VertexId], polls: u64) -> Stalls {
    let polls = Cell::new(polls);
    let keyed_vertices = keyed_vertices.to_vec();
    Box::new(move |task| {
        let Some(seed) = seed.filter(|_| polls.replace(polls.get().saturating_sub(1)) > 0) else { return false };
        if !keyed_vertices.is_empty() && (3..7).contains(&(seed % 9)) {
            return u64::from(task.subtask) == seed % 2 && keyed_vertices.contains(&task.vertex);
        }
        let mut hasher = DefaultHasher::new();
        (seed, task.vertex, task.subtask).hash(&mut hasher);
        match seed % 5 {
            slot @ 0..3 => u64::from(task.subtask) == slot,
            _ => hasher.finish().is_multiple_of(3),
        }
    })
}

pub(super) fn to_json(Event { id, k, v, ms }: Event) -> Value {
    json!({ "id": id, "k": k, "v": v, "ms": ms })
}

/// The columns `a`, `b` and `c` of an object.
pub(super) fn from_json(row: &Value) -> Option<String> {
    let values = ["a", "b", "c"].map(|column| row.get(column)?.as_str());
    Some(values.into_iter().collect::<Option<Vec<_>>>()?.join("|"))
}

fn count(changes: impl IntoIterator<Item = (String, i64)>) -> Rows {
    let mut rows = Rows::new();
    changes.into_iter().for_each(|(row, change)| *rows.entry(row).or_default() += change);
    rows.retain(|_, count| *count != 0);
    rows
}

/// What the committed files add up to. Their lines are rows, or changes in `debezium-json`.
fn read_directory(directory: &Path) -> Rows {
    let mut changes = Vec::new();
    for line in committed_lines(directory) {
        let Ok(message) = serde_json::from_str::<Value>(&line) else {
            changes.push((line, 1));
            continue;
        };
        let images = [("before", -1), ("after", 1)].into_iter();
        changes.extend(images.filter_map(|(image, change)| Some((from_json(message.get(image)?)?, change))));
    }
    count(changes)
}

fn committed_lines(directory: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    for file in directory.read_dir().into_iter().flatten().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with("part-") {
            lines.extend(fs::read_to_string(file.path()).unwrap().lines().map(str::to_owned));
        }
    }
    lines
}

fn compare(what: &str, actual: &Rows, expected: &Rows) -> Checked {
    let lacking = expected.iter().map(|(row, count)| (row.clone(), -count));
    let surplus = count(actual.clone().into_iter().chain(lacking));
    if surplus.is_empty() { Ok(()) } else { Err(format!("{what} has so many rows too many: {surplus:?}")) }
}
