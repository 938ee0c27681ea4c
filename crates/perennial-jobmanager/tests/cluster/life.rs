//! A model-based test of a cluster's life: random sequences of operator actions, mixed with failovers and lost machines.
//!
//! ```text
//!   seed ─> action.rs ─> operator.rs ─> cluster.rs: real JobManagers, fake TaskManagers ─> output.rs: what the job commits
//!                                           └─> convergence.rs: what has to hold once the cluster has had its time
//! ```
//! The invariants:
//!
//! - One job writes to the output at a time, and it starts from the last committed state unless a command has said otherwise.
//! - A failover restarts no task.
//! - Within [`LIMIT`], the actual state equals the desired one, or the verdict names a cause that the test has created.
//! - TaskManagers, subtasks and retained checkpoints stay bounded.
//! - The SQL catalog has every accepted change once, and defines a materialized table as the version that its job runs.
//! - Whatever has happened, one `deploy` brings the job back with its state.
//!
//! The JobManagers run in real time, so a seed repeats the actions but not their races.

mod action;
mod catalog;
mod cluster;
mod convergence;
mod operator;
mod output;
mod version;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use action::{Action, Change, Life, Step};
use operator::Operator;
use perennial_test_seeds::seeds;
use perennial_types::deployment::UpgradeMode;

/// Longest wait for anything. The slowest step, a takeover, takes less than ten seconds on an idle machine.
const LIMIT: Duration = Duration::from_secs(60);

/// The clusters are unoptimized and run in real time. With more of them, two cores miss their deadlines.
const PARALLEL_CLUSTERS: usize = 2;

/// An error describes a violated invariant.
type Checked<T = ()> = Result<T, String>;

async fn play(life: &Life) -> Checked {
    let mut operator = Operator::start(life).await?;
    let played = operator.play(&life.steps).await;
    let log = operator.stop().await;
    played.map_err(|violation| format!("{violation}\n{log}"))
}

#[test]
#[ignore = "slow: runs in real time"]
fn no_sequence_of_operator_actions_violates_an_invariant() {
    play_seeds(Life::generate, 8);
}

#[test]
#[ignore = "slow: runs in real time"]
fn no_sequence_of_catalog_statements_violates_an_invariant() {
    play_seeds(Life::generate_with_catalog, 4);
}

fn play_seeds(generate: fn(u64) -> Life, count: u64) {
    let seeds = seeds(count);
    let next = AtomicU64::new(seeds.start);
    let failed = Mutex::new(Vec::new());
    let work = || {
        for seed in std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed)).take_while(|seed| *seed < seeds.end)
        {
            let life = generate(seed);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            match runtime.block_on(Box::pin(play(&life))) {
                Ok(()) => println!("seed {seed}: passed"),
                Err(violation) => {
                    println!("seed {seed}: {violation}\n{life:?}\n");
                    failed.lock().unwrap().push(seed);
                }
            }
        }
    };
    std::thread::scope(|scope| (0..PARALLEL_CLUSTERS).for_each(|_| _ = scope.spawn(work)));
    assert_eq!(failed.into_inner().unwrap(), [0_u64; 0], "seeds that have failed");
}

#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn a_copy_that_waits_for_the_takeover_lists_the_newer_checkpoints_of_its_original() {
    let actions = [Action::StartCopy, Action::Restore { declares_it_lost: false }];
    let steps = actions.map(|action| Step { action, pause: None }).into();
    Box::pin(play(&Life {
        members: 1,
        has_external_checkpoints: true,
        has_transactions: false,
        uses_catalog: false,
        steps,
    }))
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn a_backup_from_before_the_first_checkpoint_of_a_deployment_gets_its_newest_state() {
    let step = |action| Step { action, pause: None };
    for later in [Change::Nothing, Change::Program(UpgradeMode::LastState)] {
        let steps = vec![
            step(Action::Delete),
            Step { action: Action::Deploy(Change::Nothing), pause: Some(Duration::ZERO) },
            step(Action::BackUp),
            step(Action::Deploy(later)),
            step(Action::Restore { declares_it_lost: true }),
        ];
        Box::pin(play(&Life {
            members: 1,
            has_external_checkpoints: true,
            has_transactions: false,
            uses_catalog: false,
            steps,
        }))
        .await
        .unwrap();
    }
}

#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn a_job_that_is_cancelled_before_it_resumes_leaves_its_newest_checkpoint_to_the_deployment() {
    // A rescale takes a checkpoint, so that the one in the backup is deleted.
    let actions = [Action::BackUp, Action::Rescale(2), Action::Rescale(1)];
    let mut steps = Vec::from(actions.map(|action| Step { action, pause: None }));
    let at_once = [Action::Restore { declares_it_lost: false }, Action::Cancel];
    steps.extend(at_once.map(|action| Step { action, pause: Some(Duration::ZERO) }));
    Box::pin(play(&Life {
        members: 1,
        has_external_checkpoints: true,
        has_transactions: false,
        uses_catalog: false,
        steps,
    }))
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn an_artifact_survives_the_replacement_of_each_member() {
    let actions = [Action::ReplaceMember; 4].into_iter().chain([Action::BackUp]);
    let steps = actions.map(|action| Step { action, pause: Some(Duration::ZERO) }).collect();
    Box::pin(play(&Life {
        members: 3,
        has_external_checkpoints: true,
        has_transactions: false,
        uses_catalog: false,
        steps,
    }))
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn a_deployment_that_has_state_but_no_job_in_the_backup_waits_for_the_takeover() {
    let upgrade = Action::Deploy(Change::Program(UpgradeMode::LastState));
    let restore = |declares_it_lost| [Action::StartCopy, upgrade, Action::Restore { declares_it_lost }];
    let actions = restore(true).into_iter().chain(restore(false)).chain([upgrade]);
    let steps = actions.map(|action| Step { action, pause: None }).collect();
    Box::pin(play(&Life {
        members: 1,
        has_external_checkpoints: true,
        has_transactions: false,
        uses_catalog: false,
        steps,
    }))
    .await
    .unwrap();
}

/// The outage keeps the new job from completing a checkpoint before the backup.
#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn a_job_that_cannot_be_recovered_frees_its_slots() {
    let step = |action, pause_ms: Option<u64>| Step { action, pause: pause_ms.map(Duration::from_millis) };
    let steps = vec![
        step(Action::Rescale(4), None),
        step(Action::Outage(true), Some(0)),
        step(Action::Deploy(Change::Program(UpgradeMode::Stateless)), Some(150)),
        step(Action::Restore { declares_it_lost: true }, Some(0)),
    ];
    Box::pin(play(&Life {
        members: 1,
        has_external_checkpoints: false,
        has_transactions: false,
        uses_catalog: false,
        steps,
    }))
    .await
    .unwrap();
}

#[tokio::test]
#[ignore = "slow: runs in real time"]
async fn a_restore_finds_the_savepoint_of_a_version_that_was_stopped_before_its_first_checkpoint() {
    let step = |action, pause| Step { action, pause };
    let steps = vec![
        step(Action::Deploy(Change::Suspend), None),
        step(Action::BackUp, None),
        step(Action::Deploy(Change::Program(UpgradeMode::LastState)), Some(Duration::from_millis(20))),
        step(Action::Stop, None),
        step(Action::Restore { declares_it_lost: true }, None),
    ];
    Box::pin(play(&Life {
        members: 1,
        has_external_checkpoints: true,
        has_transactions: false,
        uses_catalog: false,
        steps,
    }))
    .await
    .unwrap();
}
