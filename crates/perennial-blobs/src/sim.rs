//! A deterministic simulation of the store: several members in one thread, from one seed.
//!
//! Real: the store with its files, replication, repair, scrubbing, garbage collection, the check before a membership change, and the
//! migration of artifacts.
//! Modelled: the log (`perennial-meta` simulates Raft), jobs, members of 0.1.5, the network, time, and the speed and errors of disks.
//!
//! A seed injects faults for a while, but never destroys the last good copy of a needed file. Then everything heals. It checks that:
//!
//! - every artifact, and every file of a retained checkpoint or savepoint, always has a good copy on a member;
//! - each such file has a majority of good copies, less those that faults took, so it survives the loss of any minority;
//! - a read returns the right bytes, and succeeds whenever a healthy member has a good copy in use;
//! - after healing, every such file is on all voters, all garbage and old copies are gone, and every member accepts writes.

mod artifacts;
mod checker;
mod disk;
mod faults;
mod jobs;
mod log;
mod network;
mod node;
mod operator;
mod tests;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_types::{FileDigest, JobManagerId, lock};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

pub(crate) use self::disk::Disk;
use self::log::State;
use self::node::Node;

const FAULT_PHASE: Duration = Duration::from_secs(40);

/// Enough for a scrub of every member and the repairs after it.
const HEALING_MAX: Duration = Duration::from_secs(2400);

/// What became of a seed.
#[derive(Default)]
struct Report {
    violations: Vec<String>,
    /// How often each kind of event happened.
    coverage: BTreeMap<&'static str, u64>,
    trace: Vec<String>,
}

#[derive(Debug)]
struct Random(Mutex<SmallRng>);

impl Random {
    fn within(&self, range: Range<u64>) -> u64 {
        lock(&self.0).random_range(range)
    }

    fn one_in(&self, count: u64) -> bool {
        self.within(0..count) == 0
    }

    fn pick<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items = Vec::from_iter(items);
        (!items.is_empty()).then(|| items.swap_remove(self.within(0..items.len() as u64) as usize))
    }

    async fn sleep_ms(&self, range: Range<u64>) {
        sleep(Duration::from_millis(self.within(range))).await;
    }
}

struct World {
    random: Arc<Random>,
    dir: tempfile::TempDir,
    began: Instant,
    committed: Mutex<Arc<State>>,
    /// The newest process of every machine, also of former members.
    nodes: Mutex<BTreeMap<JobManagerId, Arc<Node>>>,
    /// The member that the operator is removing.
    leaving: Mutex<Option<JobManagerId>>,
    /// A read that overlaps the start of a fault may fail.
    last_fault: Mutex<Instant>,
    /// How many copies of each needed file were destroyed. A promotion counts too, because it may raise the majority.
    losses: Mutex<BTreeMap<FileDigest, usize>>,
    report: Mutex<Report>,
}

impl World {
    fn is_healing(&self) -> bool {
        self.began.elapsed() >= FAULT_PHASE
    }

    fn note(&self, event: &'static str, detail: impl Display) {
        let mut report = lock(&self.report);
        *report.coverage.entry(event).or_default() += 1;
        report.trace.push(format!("{:>7} ms  {event}: {detail}", self.began.elapsed().as_millis()));
    }

    fn violation(&self, what: String) {
        if !lock(&self.report).violations.contains(&what) {
            self.note("VIOLATION", &what);
            lock(&self.report).violations.push(what);
        }
    }

    async fn run(self: &Arc<Self>) {
        let members = self.random.pick([2, 3, 3, 3, 5]).unwrap();
        if self.random.one_in(2) {
            self.commit(|state| state.is_upgraded = true);
        }
        self.store_old_artifact(members);
        for _ in 0..members {
            self.add_member(true);
        }
        let world = Arc::clone(self);
        let elections = perennial_base::spawn(async move { world.hold_elections().await });
        tokio::join!(
            self.run_jobs(),
            self.run_jobs(),
            self.inject_faults(),
            self.operate(),
            self.check_reads(),
            self.change_artifacts(),
            self.upgrade()
        );
        // All faults are over, so the next leader stays. Timers are most of a seed's cost.
        while self.leader().is_none() {
            sleep(Duration::from_secs(1)).await;
        }
        elections.abort();
        self.check_convergence().await;
    }
}

fn run(seed: u64) -> Report {
    simulate(seed, async |world| Box::pin(world.run()).await)
}

fn simulate(seed: u64, scenario: impl AsyncFnOnce(&Arc<World>)) -> Report {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let world = Arc::new(World {
            random: Arc::new(Random(Mutex::new(SmallRng::seed_from_u64(seed)))),
            // Syncs cost nothing in memory.
            dir: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap(),
            began: Instant::now(),
            committed: Mutex::default(),
            nodes: Mutex::default(),
            leaving: Mutex::default(),
            last_fault: Mutex::new(Instant::now()),
            losses: Mutex::default(),
            report: Mutex::default(),
        });
        if tokio::time::timeout(2 * HEALING_MAX, Box::pin(scenario(&world))).await.is_err() {
            world.violation("a call never returned".to_owned());
        }
        std::mem::take(&mut *lock(&world.report))
    })
}
