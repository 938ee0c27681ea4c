//! Who does all that, and judges what comes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use perennial::JobError;
use perennial::prelude::*;
use perennial::testing::stepped::{self, Moment, Remembered, SteppedRun};
use perennial_types::{SnapshotKind, error_chain};
use tempfile::TempDir;

use super::act::Act;
use super::input::Input;
use super::target::{Cause, Target};

/// The most that are between two checkpoints of a cluster. Here only the user takes any.
const INTERVAL: Duration = Duration::from_secs(600);

/// How often what happened: a run in which nothing happens proves nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Coverage(BTreeMap<&'static str, u64>);

impl Coverage {
    fn note(&mut self, what: &'static str) {
        *self.0.entry(what).or_default() += 1;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        other.0.iter().for_each(|(what, count)| *self.0.entry(what).or_default() += count);
    }

    /// Whether everything that can happen has.
    pub(crate) fn is_complete(&self) -> bool {
        const ALL: [&str; 17] = [
            "checkpoint",
            "savepoint",
            "stop",
            "cancel",
            "failure",
            "death",
            "death in a checkpoint",
            "death in a stop",
            "return",
            "return to an earlier time",
            "metadata lost",
            "rescale",
            "start from the newest",
            "start from an older",
            "refused: written since",
            "wait",
            "long wait",
        ];
        ALL.iter().all(|what| self.0.contains_key(what))
    }
}

/// A savepoint, or a checkpoint of which the files may still be there.
#[derive(Debug, Clone)]
struct Saved {
    location: String,
    /// The job had written all numbers below.
    position: u64,
    /// Some of these may never be committed: that took too long, or another job has gone on from an older snapshot.
    is_given_up: bool,
}

impl Saved {
    fn is_there(&self) -> bool {
        Path::new(&self.location).join("_metadata").exists()
    }
}

#[expect(clippy::large_enum_variant, reason = "there is one at a time")]
enum Job {
    None,
    Runs(SteppedRun),
    /// Its cluster has died.
    Dead(Box<Remembered>),
}

pub(crate) struct User<'a> {
    target: &'a mut dyn Target,
    /// Of checkpoints and savepoints.
    dir: TempDir,
    input: Input,
    job: Job,
    /// The metadata of the job when it had just begun or come back.
    earlier: Option<Remembered>,
    /// Oldest first.
    saved: Vec<Saved>,
    /// Whether the job that runs, or ran last, has the operator more.
    is_changed: bool,
    /// The input counted as ended here, and no job has gone on elsewhere.
    drained_at: Option<u64>,
    /// Numbers below this one were committed, be it that a reader does not see them yet, or only some of them.
    written: u64,
    /// Numbers that the user was told are lost.
    lost: BTreeSet<u64>,
    coverage: Coverage,
}

impl<'a> User<'a> {
    /// Starts the job for the first time.
    pub(crate) fn new(target: &'a mut dyn Target) -> Self {
        let (dir, input, lost) = (TempDir::new().unwrap(), Input::default(), BTreeSet::new());
        Self {
            target,
            dir,
            input,
            job: Job::None,
            earlier: None,
            saved: Vec::new(),
            is_changed: false,
            drained_at: None,
            written: 0,
            lost,
            coverage: Coverage::default(),
        }
    }

    pub(crate) fn act(&mut self, act: Act) -> Result<(), String> {
        self.do_it(act).map_err(|problem| format!("{problem}, at {act:?}"))
    }

    fn do_it(&mut self, act: Act) -> Result<(), String> {
        match (act, std::mem::replace(&mut self.job, Job::None)) {
            (Act::Write(count), job) => {
                self.input.add(count);
                self.go_on(job)
            }
            (Act::Checkpoint, Job::Runs(run)) => self.snapshot(run, SnapshotKind::Checkpoint),
            (Act::Savepoint, Job::Runs(run)) => self.snapshot(run, SnapshotKind::Savepoint),
            (Act::Stop { drain }, Job::Runs(run)) => self.snapshot(run, SnapshotKind::Suspend { drain }),
            (Act::Cancel, Job::Runs(run)) => {
                self.coverage.note("cancel");
                run.end().map_err(|error| format!("the job cannot be cancelled: {}", error_chain(&error)))
            }
            (Act::Fail, Job::Runs(run)) => {
                self.coverage.note("failure");
                self.input.fail_once();
                self.go_on(Job::Runs(run))
            }
            (Act::Die, Job::Runs(run)) => {
                self.coverage.note("death");
                self.die(run);
                Ok(())
            }
            (Act::DieInCheckpoint(moment), Job::Runs(run)) => {
                self.coverage.note("death in a checkpoint");
                self.die_in(run, SnapshotKind::Checkpoint, moment)
            }
            (Act::DieInStop(moment), Job::Runs(run)) => {
                self.coverage.note("death in a stop");
                self.die_in(run, SnapshotKind::Suspend { drain: false }, moment)
            }
            (Act::ComeBack, Job::Dead(remembered)) => {
                self.coverage.note("return");
                self.come_back(*remembered)
            }
            (Act::ComeBackInTime, Job::Dead(remembered)) => {
                let earlier = self.earlier.take().filter(|_| !remembered.is_stopped());
                self.coverage.note(if earlier.is_some() { "return to an earlier time" } else { "return" });
                self.come_back(match earlier {
                    Some(earlier) => remembered.going_back_to(earlier),
                    None => *remembered,
                })
            }
            (Act::Forget, Job::Dead(_)) => {
                self.coverage.note("metadata lost");
                Ok(())
            }
            (Act::Rescale(parallelism), Job::Runs(mut run)) => {
                self.coverage.note("rescale");
                if !run.rescale(parallelism) {
                    return Err("the job does not run at another parallelism".to_owned());
                }
                run.remembered().newest_checkpoint().into_iter().for_each(|newest| self.save(newest));
                self.written = self.input.count();
                self.go_on(Job::Runs(run))
            }
            (Act::Start { back, parallelism, changed }, Job::None) => {
                let mut there = self.saved.iter().rev().filter(|saved| saved.is_there()).cloned();
                let saved = there.nth(back);
                // Only a job that has left nothing begins anew.
                let has_left_something = !self.saved.is_empty() || self.drained_at.is_some();
                if saved.is_none() && (back > 0 || has_left_something) {
                    return Ok(());
                }
                self.coverage.note(if back == 0 { "start from the newest" } else { "start from an older" });
                self.start(saved.as_ref(), parallelism, changed).map(drop)
            }
            (Act::Wait, job) => {
                self.coverage.note("wait");
                self.wait(job)?;
                self.target.wait();
                Ok(())
            }
            (Act::WaitLong, job) => {
                self.coverage.note("long wait");
                self.wait(job)?;
                self.target.wait_long();
                Ok(())
            }
            (_, job) => {
                self.job = job;
                Ok(())
            }
        }
    }

    /// Has the job write all that there is.
    fn go_on(&mut self, job: Job) -> Result<(), String> {
        self.job = job;
        let Job::Runs(run) = &mut self.job else { return Ok(()) };
        if run.write_out() {
            return Ok(());
        }
        let Job::Runs(run) = std::mem::replace(&mut self.job, Job::None) else { return Ok(()) };
        Err(match run.end() {
            Ok(()) => "the job has ended by itself".to_owned(),
            Err(error) => format!("the job has failed: {}", error_chain(&error)),
        })
    }

    /// What a reader sees, in order.
    fn committed(&mut self) -> Vec<u64> {
        let mut numbers = self.target.committed();
        numbers.sort_unstable();
        numbers
    }

    fn savepoints(&self) -> String {
        self.dir.path().join("savepoints").display().to_string()
    }

    fn save(&mut self, location: &str) {
        if self.saved.iter().all(|saved| saved.location != location) {
            let (location, position) = (location.to_owned(), self.input.count());
            self.saved.push(Saved { location, position, is_given_up: false });
        }
    }

    fn snapshot(&mut self, mut run: SteppedRun, kind: SnapshotKind) -> Result<(), String> {
        let directory = kind.is_savepoint().then(|| self.savepoints());
        let taken = run.snapshot(kind, directory.as_deref());
        let taken = taken.map_err(|error| format!("no {kind:?} can be taken: {}", error_chain(&error)))?;
        self.written = self.input.count();
        if kind == (SnapshotKind::Suspend { drain: true }) {
            // Nobody goes on from there.
            self.drained_at = Some(self.input.count());
        } else {
            if kind == SnapshotKind::Savepoint {
                // It is a copy of a checkpoint.
                run.remembered().newest_checkpoint().into_iter().for_each(|newest| self.save(newest));
            }
            self.save(&taken.location);
        }
        self.coverage.note(match kind {
            SnapshotKind::Checkpoint | SnapshotKind::FullCheckpoint => "checkpoint",
            SnapshotKind::Savepoint => "savepoint",
            SnapshotKind::Suspend { .. } => "stop",
        });
        if kind.ends_job() {
            return run.end().map_err(|error| format!("the job cannot be stopped: {}", error_chain(&error)));
        }
        self.go_on(Job::Runs(run))
    }

    /// A leader takes a checkpoint as soon as the job runs. Once another one is complete, nothing is under way that the user has not asked for.
    fn first_checkpoint(&mut self, run: SteppedRun) -> Result<(), String> {
        self.snapshot(run, SnapshotKind::Checkpoint)?;
        self.earlier = if let Job::Runs(run) = &self.job { Some(run.remembered()) } else { None };
        Ok(())
    }

    fn die_in(&mut self, mut run: SteppedRun, kind: SnapshotKind, moment: Moment) -> Result<(), String> {
        let directory = kind.is_savepoint().then(|| self.savepoints());
        run.die_in_snapshot(kind, directory.as_deref(), moment);
        if moment == Moment::CommittedInPart {
            self.written = self.input.count();
        }
        self.die(run);
        Ok(())
    }

    fn die(&mut self, run: SteppedRun) {
        let remembered = run.remembered();
        if self.target.cut_off() {
            drop(run);
        } else {
            std::mem::forget(run);
        }
        if let Some(newest) = remembered.newest_checkpoint() {
            self.save(newest);
        }
        self.job = Job::Dead(Box::new(remembered));
    }

    fn come_back(&mut self, remembered: Remembered) -> Result<(), String> {
        let newest =
            remembered.newest_checkpoint().and_then(|newest| self.saved.iter().find(|saved| saved.location == newest));
        let (newest, is_stopped) = (newest.cloned(), remembered.is_stopped());
        let env = self.job_from(None, 1, self.is_changed, false);
        let mut run = self.run(&env, Some(remembered))?;
        if run.write_out() {
            return self.first_checkpoint(run);
        }
        match run.end() {
            Ok(()) if is_stopped => Ok(()),
            Ok(()) => Err("the job has ended by itself".to_owned()),
            Err(error) => {
                let (message, newest) = (error_chain(&error), newest.filter(|newest| newest.is_given_up));
                match newest {
                    Some(_) if Cause::GivenUp.is_in(&message) => Ok(()),
                    _ => Err(format!("the job does not come back: {message}")),
                }
            }
        }
    }

    /// Builds the job.
    fn job_from(
        &self,
        saved: Option<&Saved>,
        parallelism: u32,
        changed: bool,
        accepts_loss: bool,
    ) -> StreamExecutionEnvironment {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(parallelism);
        env.enable_checkpointing(INTERVAL);
        // No checkpoint follows a failure by itself: whether it is complete when the user does something else would be chance.
        env.set_option("execution.checkpointing.min-pause", &format!("{} s", INTERVAL.as_secs()));
        env.set_option("execution.checkpointing.dir", &self.dir.path().join("checkpoints").display().to_string());
        env.set_option("execution.checkpointing.num-retained", "2");
        env.set_option("execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION");
        env.set_option("restart-strategy.type", "fixed-delay");
        env.set_option("restart-strategy.fixed-delay.attempts", "20");
        env.set_option("restart-strategy.fixed-delay.delay", "0 ms");
        env.set_option("execution.state-recovery.accept-inexact-output", &accepts_loss.to_string());
        if let Some(saved) = saved {
            env.set_option("execution.state-recovery.path", &saved.location);
        }
        let numbers = self.input.read(&env);
        let numbers = if changed { numbers.map(|number| number).uid("more").rebalance() } else { numbers };
        self.target.write(&numbers, accepts_loss);
        env
    }

    fn run(&self, env: &StreamExecutionEnvironment, remembered: Option<Remembered>) -> Result<SteppedRun, String> {
        let told = |error: JobError| format!("the job cannot be run: {}", error_chain(&error));
        stepped::start(env, remembered).map_err(told)
    }

    /// Starts the job, and returns whether it runs. If it is refused then there has to be a reason, and nothing may have changed.
    fn start(&mut self, saved: Option<&Saved>, parallelism: u32, changed: bool) -> Result<bool, String> {
        let before = self.committed();
        self.is_changed = changed;
        let env = self.job_from(saved, parallelism, changed, false);
        let mut run = self.run(&env, None)?;
        if run.write_out() {
            return self.first_checkpoint_from(saved, run).map(|()| true);
        }
        let message = match run.end() {
            Ok(()) => return Err("the job has ended by itself".to_owned()),
            Err(error) => error_chain(&error),
        };
        let position = saved.map_or(0, |saved| saved.position);
        let is_given_up = saved.is_some_and(|saved| saved.is_given_up);
        let later = self.written > position || before.iter().any(|number| *number >= position);
        let written_since = !self.target.replaces() && (is_given_up || later);
        let causes = [(Cause::WrittenSince, written_since), (Cause::GivenUp, is_given_up)];
        let Some((cause, _)) = causes.into_iter().find(|(cause, holds)| *holds && cause.is_in(&message)) else {
            return Err(format!("the start is refused without need ({causes:?}): {message}"));
        };
        if self.committed() != before {
            return Err(format!("the start was refused after something was written: {message}"));
        }
        if cause == Cause::WrittenSince {
            self.coverage.note("refused: written since");
            return Ok(false);
        }
        self.coverage.note("refused: given up");
        let committed: BTreeSet<u64> = before.into_iter().collect();
        self.lost.extend((0..position).filter(|number| !committed.contains(number)));
        let env = self.job_from(saved, parallelism, changed, true);
        let run = self.run(&env, None)?;
        self.first_checkpoint_from(saved, run).map(|()| true)
    }

    /// The same for a job that was started from a snapshot. What was taken after that may have output that nobody will commit.
    fn first_checkpoint_from(&mut self, saved: Option<&Saved>, run: SteppedRun) -> Result<(), String> {
        self.drained_at = None;
        let later =
            self.saved.iter_mut().rev().take_while(|later| saved.is_some_and(|saved| later.location != saved.location));
        later.for_each(|later| later.is_given_up = true);
        self.first_checkpoint(run)
    }

    /// Nothing happens for a long time, but that a job that runs takes checkpoints.
    fn wait(&mut self, job: Job) -> Result<(), String> {
        match job {
            Job::Runs(run) => self.snapshot(run, SnapshotKind::Checkpoint)?,
            job => self.job = job,
        }
        let committed: BTreeSet<u64> = self.target.committed().into_iter().collect();
        for saved in &mut self.saved {
            saved.is_given_up |= (0..saved.position).any(|number| !committed.contains(&number));
        }
        Ok(())
    }

    /// Has the job write everything, and looks at it.
    pub(crate) fn finish(mut self) -> Result<Coverage, String> {
        self.act(Act::ComeBack)?;
        if matches!(self.job, Job::None) && self.drained_at.is_none() {
            let there: Vec<Saved> = self.saved.iter().rev().filter(|saved| saved.is_there()).cloned().collect();
            let first = self.saved.is_empty().then_some(None);
            for saved in first.into_iter().chain(there.iter().map(Some)) {
                if self.start(saved, 2, false).map_err(|problem| format!("{problem}, at the last start"))? {
                    break;
                }
            }
        }
        let is_whole = matches!(self.job, Job::Runs(_)) || self.drained_at.is_some();
        self.act(Act::Stop { drain: true })?;
        // Readers may have to wait until what the dead have left times out.
        self.target.wait();
        self.judge(is_whole)?;
        Ok(self.coverage)
    }

    fn judge(&mut self, is_whole: bool) -> Result<(), String> {
        let mut seen = BTreeMap::<u64, u64>::new();
        self.target.committed().into_iter().for_each(|number| *seen.entry(number).or_default() += 1);
        let double: Vec<u64> = seen.iter().filter(|(_, times)| **times > 1).map(|(number, _)| *number).collect();
        let is_missing = |number: &u64| is_whole && !seen.contains_key(number) && !self.lost.contains(number);
        let missing: Vec<u64> = (0..self.drained_at.unwrap_or_default()).filter(is_missing).collect();
        match (double.is_empty(), missing.is_empty()) {
            (true, true) => Ok(()),
            (false, _) => Err(format!("there twice: {double:?}; missing: {missing:?}")),
            (true, false) => Err(format!("missing: {missing:?}")),
        }
    }
}
