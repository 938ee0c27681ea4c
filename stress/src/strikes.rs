//! Kills processes of a cluster at random with SIGKILL and starts them again.

use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use perennial_tests::{Cluster, ClusterBuilder, Report, Submission, send_signal};
use rustix::process::Signal;

use crate::interrupt;
use perennial_chaos::{Random, fresh_seed};

/// Starts a cluster that is to be struck, with six slots, and lets `run` do so by the choices of an earlier run or new ones. The directory with all
/// logs stays if that is wished, or when something does not hold.
pub(crate) fn on_cluster(
    binary: &Path,
    seed: Option<u64>,
    keep: bool,
    run: impl FnOnce(&mut Cluster, u64) -> Result<Report>,
) -> Result<Report> {
    interrupt::listen()?;
    let seed = seed.unwrap_or_else(fresh_seed);
    println!("seed {seed}");
    let mut cluster = ClusterBuilder::new(binary).jobmanagers(3).taskmanagers(3, 2).start()?;
    let outcome = run(&mut cluster, seed);
    if keep || !outcome.as_ref().is_ok_and(Report::holds) {
        cluster.keep();
    }
    outcome
}

/// Time from one strike to the next, in milliseconds.
const BETWEEN_MS: std::ops::Range<u64> = 2000..5000;

/// Time a process is away, in milliseconds.
const AWAY_MS: std::ops::Range<u64> = 0..1500;

/// Time from a strike to another that hits its recovery, in milliseconds; a third of the strikes have one.
const SECOND_MS: std::ops::Range<u64> = 0..1000;

/// What is killed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Victim {
    /// The JobManager that leads.
    Leader,
    /// Any JobManager.
    JobManager,
    /// A TaskManager's process; its executors live on.
    TaskManager,
    /// A TaskManager's process with its executors.
    Machine,
    /// An executor of the job.
    Executor,
}

/// What is killed.
const KILLED: [Victim; 5] =
    [Victim::Leader, Victim::JobManager, Victim::TaskManager, Victim::Machine, Victim::Executor];

impl fmt::Display for Victim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leader => "leaders",
            Self::JobManager => "JobManagers",
            Self::TaskManager => "TaskManagers without their executors",
            Self::Machine => "TaskManagers with their executors",
            Self::Executor => "executors",
        })
    }
}

/// What is done when somebody comes back.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Back {
    JobManager(usize),
    TaskManager(usize),
}

/// Strikes of one run. The choices follow from the seed; what they hit depends on who leads and which executors there are.
pub(crate) struct Strikes {
    random: Random,
    victims: Vec<Victim>,
    started: Instant,
    next: Instant,
    /// Whether the next strike hits the recovery from the one before.
    second: bool,
    /// What is away, and when it comes back.
    away: Vec<(Instant, Back)>,
    /// What was killed, in order.
    killed: Vec<Victim>,
}

impl Strikes {
    /// The strikes of a seed.
    pub(crate) fn new(seed: u64) -> Self {
        let (random, started) = (Random::new(seed), Instant::now());
        let next = started + Duration::from_millis(BETWEEN_MS.start);
        let victims = KILLED.to_vec();
        let (away, killed) = (Vec::new(), Vec::new());
        Self { random, victims, started, next, second: false, away, killed }
    }

    /// Strikes that hit JobManagers alone.
    pub(crate) fn on_jobmanagers(seed: u64) -> Self {
        Self { victims: vec![Victim::Leader, Victim::JobManager], ..Self::new(seed) }
    }

    /// Kills and starts what is due. Has to be called often.
    pub(crate) fn strike_if_due(&mut self, cluster: &mut Cluster, job: &Submission) -> Result<()> {
        let now = Instant::now();
        let (due, away) = std::mem::take(&mut self.away).into_iter().partition(|(back, _)| *back <= now);
        self.away = away;
        Self::bring_back(cluster, due)?;
        // A process that ended by itself is a find of its own.
        cluster.check_alive()?;
        if now >= self.next {
            self.strike(cluster, job)?;
        }
        Ok(())
    }

    /// Brings back everything that is away.
    pub(crate) fn end(&mut self, cluster: &mut Cluster) -> Result<()> {
        Self::bring_back(cluster, std::mem::take(&mut self.away))
    }

    /// How many of each were hit.
    pub(crate) fn killed(&self) -> Vec<(Victim, usize)> {
        let hit = |victim: &Victim| self.killed.iter().filter(|killed| *killed == victim).count();
        self.victims.iter().map(|victim| (*victim, hit(victim))).collect()
    }

    fn bring_back(cluster: &mut Cluster, due: Vec<(Instant, Back)>) -> Result<()> {
        due.into_iter().try_for_each(|(_, back)| match back {
            Back::JobManager(index) => cluster.start_jobmanager(index),
            Back::TaskManager(index) => cluster.start_taskmanager(index),
        })
    }

    fn strike(&mut self, cluster: &mut Cluster, job: &Submission) -> Result<()> {
        let drawn = self.random.within(0..self.victims.len() as u64) as usize;
        let victim = *self.victims.get(drawn).context("one of them was drawn")?;
        let chosen = self.random.within(0..1 << 32) as usize;
        let away = self.random.within(AWAY_MS);
        let second = !self.second && self.random.within(0..3) == 0;
        let wait = self.random.within(if second { SECOND_MS } else { BETWEEN_MS });
        self.second = second;
        self.next = Instant::now() + Duration::from_millis(wait);
        let taskmanager = chosen % cluster.taskmanager_count();
        let hit = match victim {
            // The group needs its majority.
            Victim::Leader | Victim::JobManager if self.is_group_short() => None,
            Victim::Leader => match cluster.leader(Duration::from_millis(300)) {
                Ok((leader, _)) => Some(kill_jobmanager(cluster, leader)?),
                Err(_) => None,
            },
            Victim::JobManager => Some(kill_jobmanager(cluster, chosen % cluster.jobmanager_count())?),
            Victim::TaskManager | Victim::Machine if cluster.taskmanager(taskmanager).is_err() => None,
            Victim::TaskManager => {
                cluster.take_taskmanager(taskmanager)?.kill().map(|_| Some(vec![Back::TaskManager(taskmanager)]))?
            }
            Victim::Machine => {
                cluster.kill_whole_taskmanager(taskmanager).map(|()| Some(vec![Back::TaskManager(taskmanager)]))?
            }
            Victim::Executor => {
                let executors = cluster.executors_of(job);
                executors.get(chosen % executors.len().max(1)).map(|pid| {
                    // It may just have ended.
                    _ = send_signal(*pid, Signal::KILL);
                    Vec::new()
                })
            }
        };
        let Some(backs) = hit else { return Ok(()) };
        self.killed.push(victim);
        let at = self.started.elapsed().as_secs_f64();
        eprintln!("{at:8.3} s: {victim}: {backs:?} for {away} ms");
        let back_at = Instant::now() + Duration::from_millis(away);
        self.away.extend(backs.into_iter().map(|back| (back_at, back)));
        Ok(())
    }

    /// Whether a JobManager is away.
    fn is_group_short(&self) -> bool {
        self.away.iter().any(|(_, back)| matches!(back, Back::JobManager(_)))
    }
}

fn kill_jobmanager(cluster: &mut Cluster, index: usize) -> Result<Vec<Back>> {
    cluster.take_jobmanager(index)?.kill()?;
    Ok(vec![Back::JobManager(index)])
}
