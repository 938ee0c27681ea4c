//! Waiting for the cluster.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial::testing::wire::End;
use perennial_examples::verified_graph::LONG_BURST;
use perennial_types::config::options;
use perennial_types::{JobStatus, parse_duration};

use super::Play;
use crate::backend::{Backend, Kind, Node};
use crate::evidence::{Stop, What};
use crate::journal::{Now, Seen};
use crate::wording::counted;
use crate::{check, console};

/// Time for the cluster to do what a step waits for.
const LIMIT: Duration = Duration::from_secs(30);

/// The same where others start the processes. The kubelet waits longer each time a container ends.
const DRIVER_LIMIT: Duration = Duration::from_secs(330);

/// Time for a job to process its backlog.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(120);

/// A source has no backlog if its records have waited for less.
const LAG_MAX_US: u64 = 1_000_000;

/// Time between two notes of the memory.
const SAMPLE_EVERY: Duration = Duration::from_millis(500);

impl Play<'_> {
    /// Lets a moment pass.
    pub(super) fn tick(&mut self) -> Result<(), Stop> {
        std::thread::sleep(self.plan.scenario.file.poll_interval() / 4);
        if console::is_interrupted() {
            return Err(Stop::Inconclusive("interrupted".to_owned()));
        } else if Instant::now() > self.deadline {
            let stop = if self.has_generated_job() { Stop::Failed } else { Stop::Inconclusive };
            return Err(stop("the run exceeded the scenario's `timeout`".to_owned()));
        } else if let Some(broken) = self.journal.now().broken.clone() {
            return Err(Stop::Harness(broken));
        }
        self.claims.observe(&mut self.journal.now());
        self.mend_due()?;
        self.check_containers()?;
        let Backend::Processes(processes) = &mut self.backend else { return Ok(()) };
        processes.tick()?;
        if self.armed.is_none() {
            processes.check_alive().map_err(|error| Stop::Failed(format!("{error:#}")))?;
        }
        if self.plan.scenario.file.expect.bounds_usage() && self.sampled.elapsed() >= SAMPLE_EVERY {
            self.sampled = Instant::now();
            for sample in processes.usage() {
                let excess = check::excess(&sample, &self.plan.scenario.file.expect);
                self.journal.record(sample);
                // The run ends at once, before it exhausts this machine.
                excess.map_or(Ok(()), |excess| Err(Stop::Failed(excess)))?;
            }
        }
        Ok(())
    }

    pub(super) fn sleep(&mut self, time: Duration) -> Result<(), Stop> {
        let start = Instant::now();
        while start.elapsed() < time {
            self.tick()?;
        }
        Ok(())
    }

    /// Waits until a condition gives a value. Its error is the reason why it does not hold yet.
    pub(super) fn wait_unlocked<T>(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<T, Stop> {
        let limit = if matches!(self.backend, Backend::Processes(_)) { LIMIT } else { DRIVER_LIMIT };
        // The user's failure detector may need longer than the limit.
        let detection = self.plan.user_options.get(options::HEARTBEAT_TIMEOUT.key);
        let limit = limit + detection.and_then(|time| parse_duration(time).ok()).unwrap_or_default();
        let (start, limit) = (Instant::now(), if self.turns_slow() { limit + LONG_BURST } else { limit });
        loop {
            let why = match condition(self) {
                Ok(value) => return Ok(value),
                Err(why) => why,
            };
            let seen = self.journal.now().seen.clone();
            if let Some(seen) =
                seen.as_ref().filter(|seen| matches!(seen.status, JobStatus::Failed | JobStatus::Canceled))
            {
                return Err(Stop::Failed(format!("the job is {}: {}", seen.status, seen.failure)));
            } else if start.elapsed() > limit {
                if seen.as_ref().is_some_and(|seen| seen.status == JobStatus::Finished) {
                    let text = "the job's input ended before all faults were injected; use more input or a \
                        lower --rate";
                    return Err(Stop::Inconclusive(text.to_owned()));
                }
                let job =
                    seen.map_or_else(String::new, |seen| format!(". The job is {} {}", seen.status, seen.failure));
                return Err(Stop::Failed(format!(
                    "waited {} s for {what}: {why:#}{}",
                    limit.as_secs(),
                    job.trim_end()
                )));
            }
            self.tick()?;
        }
    }

    /// Whether the job has a burst of slow records, which a restart may replay.
    pub(super) fn turns_slow(&self) -> bool {
        matches!(self.plan.scenario.file.load.parse_graph(), Ok(Some(graph)) if graph.turns_slow())
    }

    /// The same for a condition on how things stand.
    pub(super) fn wait<T>(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&Self, &Now) -> Result<T>,
    ) -> Result<T, Stop> {
        self.wait_unlocked(what, |play| condition(play, &play.journal.now()))
    }

    /// Waits for the commits of so many checkpoints that no sink has prepared yet.
    pub(super) fn wait_checkpoints(&mut self, count: u64) -> Result<(), Stop> {
        let first = self.journal.now().transactions.len();
        (1..=count).try_for_each(|wanted| {
            self.wait("a checkpoint to be committed", |_, now| {
                let new = now.transactions.len() - first;
                let committed = now.checkpoints_committed_from(first) as u64;
                ensure!(
                    committed >= wanted,
                    "the sink has pre-committed {}, but has committed only {committed} of the {count} expected \
                     checkpoints",
                    counted(new, "transaction")
                );
                Ok(())
            })
        })
    }

    /// Waits until every source task reads fresh records. The limit counts from the preceding change of the rate.
    pub(super) fn wait_caught_up(&mut self) -> Result<(), Stop> {
        let start = self.rate_changed.take().unwrap_or_else(Instant::now);
        let has_caught_up = |now: &Now| {
            let tasks = now.tasks.iter().enumerate();
            let sources = tasks.filter(|(_, task)| task.as_ref().is_some_and(|task| task.end == End::Source));
            let lags = sources.map(|(number, _)| now.lags_us.get(&number).copied().unwrap_or(u64::MAX));
            lags.max().is_some_and(|lag_us| lag_us < LAG_MAX_US)
        };
        self.journal.now().lags_us.clear();
        // Even after a long `sleep`, the sources need time to report.
        let deadline = (start + CATCH_UP_LIMIT).max(Instant::now() + Duration::from_micros(LAG_MAX_US));
        while !has_caught_up(&self.journal.now()) {
            if Instant::now() > deadline {
                return Err(Stop::Failed(format!("the job still has a backlog after {} s", start.elapsed().as_secs())));
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Waits until every JobManager that is not down has applied the entries that the leader has applied by now.
    pub(super) fn wait_replicated(&mut self) -> Result<(), Stop> {
        let start = Instant::now();
        let applied = |now: &Now, name: &str| {
            let view = now.views.values().find(|view| view.member == name && view.asked > start);
            view.map(|view| view.applied).with_context(|| format!("{name} does not answer"))
        };
        let wanted = self.wait("a leader", |play, now| applied(now, &play.leader(now, &[])?))?;
        self.wait("every JobManager to catch up with the Raft log", |play, now| {
            let is_up = |name: &&String| !play.is_away(&Node { kind: Kind::JobManager, name: (*name).clone() });
            play.jobmanagers.iter().filter(is_up).try_for_each(|name| {
                let index = applied(now, name)?;
                ensure!(index >= wanted, "{name} has applied {index} of {wanted} entries");
                Ok(())
            })
        })
    }

    /// The job as it was seen after the last change.
    pub(super) fn running(&self, now: &Now) -> Result<Seen> {
        let seen =
            now.seen.clone().filter(|seen| seen.asked > self.changed).context("no leading JobManager responds")?;
        ensure!(seen.status == JobStatus::Running, "the job is not running");
        Ok(seen)
    }

    pub(super) fn wait_running(&mut self) -> Result<Seen, Stop> {
        self.wait("the job to run", Self::running)
    }

    /// The leader of the highest epoch. It has to say so itself, unless it is a member that the command was not given.
    pub(super) fn leader(&self, now: &Now, except: &[Node]) -> Result<String> {
        let named = now
            .views
            .values()
            .filter(|view| view.asked > self.changed)
            .filter_map(|view| Some((view, view.leader.as_ref()?)));
        let claims = named.filter(|(view, leader)| {
            view.member == **leader || (self.is_given() && !self.jobmanagers.contains(*leader))
        });
        let (_, leader) = claims.max_by_key(|(view, _)| view.epoch).context("no JobManager is the leader")?;
        ensure!(except.iter().all(|node| node.name != *leader), "{leader} is still the leader");
        Ok(leader.clone())
    }

    /// Waits until all members agree on a leader, all TaskManagers are there, each subtask runs once, and a checkpoint is committed.
    pub(super) fn wait_whole(&mut self) -> Result<(), Stop> {
        self.wait("the cluster to recover", |play, now| {
            let view = |name: &String| {
                let view = now.views.values().find(|view| view.member == *name && view.asked > play.changed);
                let view = view.with_context(|| format!("{name} does not answer"))?;
                Ok((view.epoch, view.leader.clone().with_context(|| format!("{name} does not know of a leader"))?))
            };
            let views = play.jobmanagers.iter().map(view).collect::<Result<BTreeSet<_>>>()?;
            ensure!(views.len() == 1, "the JobManagers report different leaders: {views:?}");
            let registered = play.running(now)?.registered.len();
            ensure!(registered >= play.registered, "{registered} of {} TaskManagers are registered", play.registered);
            let mut subtasks = BTreeSet::new();
            let twice = now.tasks.iter().flatten().find(|task| !subtasks.insert((&task.operator, task.subtask)));
            twice.map_or(Ok(()), |task| {
                anyhow::bail!(
                    "an old attempt of subtask {} was replaced, but is \
                still running",
                    task.subtask
                )
            })
        })?;
        // A task that was hit may have had its part in the first checkpoint before.
        let count = 1 + u64::from(std::mem::take(&mut self.may_restart));
        self.rollout.is_disturbed = false;
        self.wait_checkpoints(count)?;
        self.changed = Instant::now();
        self.wait_running()?;
        self.claims.close(&mut self.journal.now());
        if let Backend::Processes(processes) = &mut self.backend {
            processes.recovered();
        }
        if !self.has_damaged_state {
            self.journal.record(What::Whole);
        }
        Ok(())
    }
}
