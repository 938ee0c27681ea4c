use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use perennial_rpc::artifact::PutScope;
use perennial_rpc::blob::BlobGateway;
use perennial_test_seeds::{runs_or, seeds};
use tokio::time::{Instant, sleep};

use super::node::Health;
use super::{lock, run, simulate};

/// Seeds of the slow tier.
const SEEDS: u64 = 150;

/// A run in which one of these never happens proves too little.
const EVENTS: &str = "completed, aborted, upgraded, disposed, read, unavailable, elected, promoted, removed, replaced, refused, \
    slow disk, full disk, I/O errors, partitioned, crashed, wiped, deleted, truncated, flipped, uploaded, \
    uploaded before the gate, upload failed, artifact removed, member upgraded, rolled back, gate opened";

#[test]
fn the_first_seeds_violate_nothing() {
    for seed in seeds(SEEDS / 10) {
        assert_eq!(run(seed).violations, Vec::<String>::new(), "seed {seed}");
    }
}

#[test]
#[ignore = "slow: all seeds"]
fn retained_snapshots_restore_while_one_good_copy_exists() {
    let mut coverage = BTreeMap::<&str, u64>::new();
    let mut failed = Vec::new();
    for seed in seeds(SEEDS) {
        let report = run(seed);
        if let Some(violation) = report.violations.first() {
            if failed.is_empty() {
                println!("{}", report.trace.join("\n"));
            }
            println!("seed {seed}: {violation}");
            failed.push(seed);
        }
        report.coverage.into_iter().for_each(|(event, times)| *coverage.entry(event).or_default() += times);
    }
    println!("{coverage:?}");
    assert!(failed.is_empty(), "repeat one of {failed:?} with PERENNIAL_SEED=SEED PERENNIAL_RUNS=1");
    for event in EVENTS.split(", ").filter(|_| runs_or(SEEDS) >= SEEDS) {
        assert!(coverage.contains_key(event), "no seed has the event `{event}`");
    }
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn a_seed_always_gives_the_same_trace() {
    for seed in seeds(10) {
        assert_eq!(run(seed).trace, run(seed).trace, "seed {seed}");
    }
}

#[test]
fn seeds_that_found_rare_bugs_pass() {
    for seed in [35, 214, 1459, 1644, 1847, 2422, 6117, 7549, 7712] {
        assert_eq!(run(seed).violations, Vec::<String>::new(), "seed {seed}");
    }
}

/// Simulated time makes the bound exact: it allows for a few calls, and for no timeout.
#[test]
fn no_checkpoint_waits_for_a_minority() {
    for (seed, health) in (0..).zip([Health::SlowDisk, Health::Partitioned, Health::FullDisk]) {
        for size in [3, 5] {
            let report = simulate(seed, async |world| {
                world.commit(|state| state.is_upgraded = true);
                let ids = Vec::from_iter((0..size).map(|_| world.add_member(true)));
                world.commit(|state| state.leader = ids.last().copied());
                sleep(Duration::from_secs(3)).await;
                ids[..size / 2].iter().for_each(|id| *lock(&world.node(*id).health) = health);
                for via in world.members().iter().filter(|node| node.is_reachable()) {
                    let (file, began) = (world.new_file(), Instant::now());
                    via.handle.put(file.blob, Duration::ZERO, PutScope::Replicated, file.stream()).await.unwrap();
                    via.handle.secure(&[file.blob], &HashSet::new()).await.unwrap();
                    assert!(
                        began.elapsed() < Duration::from_millis(200),
                        "{health:?} of {size}: {:?}",
                        began.elapsed()
                    );
                }
            });
            assert_eq!(report.violations, Vec::<String>::new());
        }
    }
}
