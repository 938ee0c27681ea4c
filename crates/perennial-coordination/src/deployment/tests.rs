//! Tables of events, and random histories with leader losses.

mod rebuild;
mod world;

use perennial_test_seeds::seeded;
use perennial_types::deployment::DeploymentAction::{Rescale, Start, Suspend, Unchanged, Upgrade};
use perennial_types::deployment::RevisionOutcome::{Deployed, Failed, InProgress, RolledBack};
use perennial_types::deployment::UpgradeMode::{LastState, Savepoint, Stateless};
use perennial_types::deployment::{DeploymentSpec, DeploymentState, RevisionOutcome, UpgradeMode};
use perennial_types::layout::{Definition, StateLayout, TRANSACTIONS};
use perennial_types::{ArtifactDigest, OperatorInfo, PlanRequest};
use proptest::prelude::*;
use proptest::test_runner::TestRunner;

use self::world::Event::{self, *};
use self::world::World;
use super::*;
use crate::job::testing::graph;

fn spec(artifact: u8, parallelism: u32, mode: UpgradeMode) -> DeploymentSpec {
    let config = [("parallelism.default".to_owned(), parallelism.to_string())].into();
    let plan = PlanRequest { config, ..PlanRequest::default() };
    let mut spec =
        DeploymentSpec::new(ArtifactDigest::from_bytes([artifact; 32]), plan, graph(&[("a", parallelism, "default")]));
    spec.upgrade_mode = mode;
    spec
}

/// A version whose only operator is a sink with transactions.
fn writing(sink: &str, mut spec: DeploymentSpec) -> DeploymentSpec {
    let states = vec![StateLayout::opaque(TRANSACTIONS)];
    spec.graph.vertices[0].operators = vec![OperatorInfo { states, ..OperatorInfo::new(sink, sink) }];
    spec
}

/// The random tests give some artifacts one of two such sinks.
fn random_spec(artifact: u8, parallelism: u32, mode: UpgradeMode) -> DeploymentSpec {
    match artifact {
        1 | 2 => writing("files", spec(artifact, parallelism, mode)),
        4 => writing("topic", spec(artifact, parallelism, mode)),
        _ => spec(artifact, parallelism, mode),
    }
}

fn suspended(mut spec: DeploymentSpec) -> DeploymentSpec {
    spec.state = DeploymentState::Suspended;
    spec
}

/// Artifact 1 runs at parallelism 2, and has completed `chk-1`.
fn running() -> World {
    running_with(&spec(1, 2, LastState))
}

fn running_with(spec: &DeploymentSpec) -> World {
    let mut world = World::default();
    assert_eq!(world.apply(spec), Some(Start));
    world.play(&[Runs, Checkpoints]);
    assert_eq!(result(&world), (Deployed, "1 from nothing".to_owned()));
    world.submitted.clear();
    world
}

/// The outcome of the newest revision, and the jobs that were submitted.
fn result(world: &World) -> (RevisionOutcome, String) {
    let submitted = world.submitted.iter().map(|(artifact, restore)| {
        format!("{} from {}", artifact.as_bytes()[0], restore.as_deref().unwrap_or("nothing"))
    });
    (world.deployment.history.last().unwrap().outcome, submitted.collect::<Vec<_>>().join(", "))
}

#[test]
fn the_action_follows_from_the_stored_spec_and_the_job() {
    let mut rechained = spec(1, 3, LastState);
    rechained.graph = graph(&[("a", 1, "default"), ("b", 3, "default")]);
    for (status, is_stopped, spec, expected) in [
        (JobStatus::Running, false, spec(1, 2, Savepoint), Unchanged),
        (JobStatus::Restarting, false, spec(1, 2, LastState), Unchanged),
        (JobStatus::Finished, false, spec(1, 2, LastState), Unchanged),
        (JobStatus::Finished, true, spec(1, 2, LastState), Start),
        (JobStatus::Failed, false, spec(1, 2, LastState), Start),
        (JobStatus::Canceled, false, spec(1, 3, LastState), Start),
        (JobStatus::Running, false, spec(1, 3, LastState), Rescale),
        (JobStatus::Running, false, rechained, Upgrade),
        (JobStatus::Running, false, spec(2, 3, LastState), Upgrade),
        (JobStatus::Running, false, suspended(spec(1, 2, LastState)), Suspend),
    ] {
        let mut world = running();
        world.job = world.job.map(|job| JobState { status, is_stopped, ..job });
        assert_eq!(world.apply(&spec), Some(expected), "{status}");
        assert_eq!(world.apply(&spec), Some(Unchanged));
        assert_eq!(world.apply(&self::spec(9, 2, LastState)).is_some(), expected == Unchanged);
    }
}

#[test]
fn a_job_file_is_unchanged_without_the_query_time_of_its_state() {
    let mut timed = spec(2, 2, LastState);
    timed.plan.config.insert("pipeline.sql.query-time".to_owned(), "7".to_owned());
    let mut world = running();
    assert_eq!(world.apply(&timed), Some(Upgrade));
    assert_eq!(world.apply(&spec(2, 2, LastState)), Some(Unchanged));
}

#[test]
fn a_batch_query_that_reads_the_clock_is_rescaled_and_keeps_its_time() {
    const KEY: &str = "pipeline.sql.query-time";
    let planned = |parallelism, time: i64, is_requested: bool| {
        let (mut spec, mut definition) = (spec(1, parallelism, LastState), Definition::default());
        definition.query_time_ms = Some(time);
        let states = vec![definition.to_state()];
        spec.graph.vertices[0].operators = vec![OperatorInfo { states, ..OperatorInfo::new("calc", "") }];
        spec.graph.config.insert(KEY.to_owned(), time.to_string());
        spec.plan.config.extend(is_requested.then(|| (KEY.to_owned(), time.to_string())));
        spec
    };
    for was_requested in [false, true] {
        for (new, expected) in [
            (planned(3, 8, false), Rescale),
            (planned(3, 7, true), Rescale),
            (planned(3, 8, true), Upgrade),
            (planned(2, 7, true), Unchanged),
        ] {
            let mut world = running_with(&planned(2, 7, was_requested));
            assert_eq!(world.apply(&new), Some(expected), "{was_requested} {:?}", new.plan.config);
            if expected == Rescale {
                assert_eq!(world.deployment.rollout.unwrap().target.spec.graph, planned(3, 7, false).graph);
            }
        }
    }
}

#[test]
fn the_old_job_stops_only_when_the_new_one_can_start() {
    let rows: [(_, &[Event], _, _); 13] = [
        (LastState, &[Prepared, LeaderLost, Seconds(300)], Failed, ""),
        (LastState, &[RequestCompletes], InProgress, ""),
        (LastState, &[Seconds(300)], Failed, ""),
        (LastState, &[Prepared], InProgress, ""),
        (LastState, &[Prepared, LeaderLost, RequestCompletes], InProgress, ""),
        (LastState, &[Prepared, Checkpoints, RequestCompletes], InProgress, "2 from chk-2"),
        (LastState, &[Prepared, RequestCompletes, Checkpoints], InProgress, "2 from chk-2"),
        (LastState, &[Fails, Prepared], InProgress, "2 from chk-1"),
        (LastState, &[Prepared, Seconds(300)], InProgress, "2 from chk-1"),
        (Savepoint, &[Prepared, RequestFails], Failed, ""),
        (Savepoint, &[Fails, Prepared, Seconds(300)], Failed, ""),
        (Savepoint, &[Prepared, RequestCompletes, Checkpoints, RequestCompletes], InProgress, "2 from chk-2"),
        (Stateless, &[Prepared], InProgress, "2 from nothing"),
    ];
    for (mode, events, outcome, submitted) in rows {
        let mut world = running();
        world.apply(&spec(2, 2, mode));
        world.play(events);
        world.play(&[Ends]);
        assert_eq!(result(&world), (outcome, submitted.to_owned()), "{mode} {events:?}");
        assert!(world.job.unwrap().is_live());
    }
}

#[test]
fn a_version_is_rolled_back_only_before_its_first_checkpoint() {
    let rows: [(&[Event], _, _); 9] = [
        (&[Runs, Checkpoints, Fails], Deployed, ""),
        (&[Checkpoints, Finishes], Deployed, ""),
        (&[LosesMachine, Runs, Checkpoints], Deployed, ""),
        (&[Runs, Seconds(309)], InProgress, ""),
        (&[Seconds(300), LeaderLost, Seconds(10), Ends], RolledBack, "1 from chk-1"),
        (&[Fails], InProgress, ""),
        (&[Fails, Ends], RolledBack, "1 from chk-1"),
        (&[LosesMachine, LosesMachine, LosesMachine, Ends], RolledBack, "1 from chk-1"),
        (&[Fails, Checkpoints, Ends], Deployed, "2 from chk-2"),
    ];
    for (events, outcome, submitted) in rows {
        for mode in [LastState, Stateless] {
            let mut world = running();
            world.apply(&spec(2, 2, mode));
            world.play(&[Prepared, RequestCompletes, Ends]);
            world.submitted.clear();
            world.play(events);
            assert_eq!(result(&world), (outcome, submitted.to_owned()), "{mode} {events:?}");
        }
    }
}

#[test]
fn a_rescaled_job_keeps_its_parallelism_unless_the_spec_changes_it() {
    let parallelism = |world: &World| world.job.as_ref().unwrap().parallelism[0].1;
    for (in_spec, upgraded) in [(2, 7), (3, 3)] {
        let mut world = running();
        world.job.as_mut().unwrap().parallelism[0].1 = 7;
        assert_eq!(world.apply(&spec(1, 2, LastState)), Some(Unchanged));
        world.apply(&spec(2, in_spec, LastState));
        world.play(&[Prepared, RequestCompletes, Ends]);
        assert_eq!(parallelism(&world), upgraded);
        world.play(&[Fails, Ends]);
        assert_eq!(parallelism(&world), 7);
    }
}

#[test]
fn the_initial_savepoint_is_used_until_a_version_has_run() {
    let mut world = World::default();
    let mut spec = spec(1, 2, LastState);
    spec.initial_savepoint = Some("initial".to_owned());
    let rows: [(_, &[Event], _, _); 5] = [
        (spec.clone(), &[Fails, Ends], Failed, "1 from initial"),
        (spec.clone(), &[Runs, Checkpoints], Deployed, "1 from initial"),
        (suspended(spec.clone()), &[RequestCompletes, Ends], Deployed, ""),
        (spec.clone(), &[Fails, Ends], Failed, "1 from chk-1"),
        (spec, &[Runs, Checkpoints], Deployed, "1 from chk-1"),
    ];
    for (spec, events, outcome, submitted) in rows {
        world.submitted.clear();
        world.apply(&spec);
        world.play(events);
        assert_eq!(result(&world), (outcome, submitted.to_owned()));
    }
}

#[test]
fn a_version_without_checkpoints_is_verified_by_running_and_has_no_last_state() {
    let mut world = World::default();
    world.apply(&spec(1, 2, Stateless));
    world.deployment.rollout.as_mut().unwrap().checkpoint_interval = None;
    world.play(&[Seconds(10), Runs]);
    world.job.as_mut().unwrap().running_since_ms = Some(10_000);
    for outcome in [InProgress, Deployed] {
        world.play(&[Seconds(2)]);
        assert_eq!(result(&world).0, outcome);
    }
    world.apply(&spec(2, 2, LastState));
    world.play(&[Prepared, RequestFails, Ends]);
    assert_eq!(result(&world), (Failed, "1 from nothing".to_owned()));
}

#[test]
fn a_job_is_suspended_only_after_a_final_checkpoint() {
    for (event, outcome) in
        [(RequestCompletes, Deployed), (RequestFails, Failed), (Fails, Failed), (Seconds(300), Failed)]
    {
        let mut world = running();
        world.apply(&suspended(spec(1, 2, LastState)));
        world.play(&[event, Ends]);
        assert_eq!((result(&world).0, world.job.unwrap().is_live()), (outcome, outcome == Failed));
    }
}

#[test]
fn a_sink_that_no_successor_restores_commits_before_its_job_ends() {
    let files = || writing("files", spec(1, 2, LastState));
    let (other, stateless) = (writing("topic", spec(2, 2, LastState)), writing("files", spec(2, 2, Stateless)));
    // The last column says whether the revision warns of uncommitted output.
    let rows: [(_, &[Event], _, _, _); 15] = [
        (
            writing("files", spec(2, 2, LastState)),
            &[Prepared, RequestCompletes, Ends],
            InProgress,
            "2 from chk-1",
            false,
        ),
        (other.clone(), &[Prepared, RequestCompletes], InProgress, "", false),
        (other.clone(), &[Prepared, RequestCompletes, Ends], InProgress, "2 from chk-2", false),
        (other.clone(), &[Prepared, RequestCompletes, Fails, Ends], InProgress, "2 from chk-2", false),
        (other.clone(), &[Prepared, RequestCompletes, Seconds(300), Ends], RolledBack, "1 from chk-2", false),
        (other.clone(), &[Prepared, RequestCompletes, FailsForGood], RolledBack, "1 from chk-2", false),
        (other.clone(), &[Fails, Prepared, Seconds(300), Ends], RolledBack, "1 from chk-1", false),
        (other.clone(), &[Prepared, RequestFails], Failed, "", false),
        (other, &[Prepared, Cancelled, Ends], Failed, "", false),
        (stateless.clone(), &[Prepared, RequestCompletes, Ends], InProgress, "2 from nothing", false),
        (stateless, &[Fails, Prepared, Ends], InProgress, "2 from nothing", true),
        (suspended(files()), &[RequestCompletes], InProgress, "", false),
        (suspended(files()), &[Cancelled, Seconds(300), Ends], Deployed, "", true),
        (suspended(files()), &[RequestCompletes, Ends], Deployed, "", false),
        (suspended(files()), &[RequestCompletes, Seconds(300), Ends], RolledBack, "1 from chk-2", false),
    ];
    for (spec, events, outcome, submitted, warns) in rows {
        let mut world = running_with(&files());
        world.apply(&spec);
        world.play(events);
        assert_eq!(result(&world), (outcome, submitted.to_owned()), "{events:?}");
        assert_eq!(world.deployment.history.last().unwrap().uncommitted_output.is_some(), warns, "{events:?}");
    }
}

#[test]
fn a_job_that_has_committed_is_restarted_if_the_change_ends_there() {
    for end in [World::abort, |world: &mut World| world.fail_step(false)] {
        let mut world = running_with(&writing("files", spec(1, 2, LastState)));
        world.apply(&spec(2, 2, LastState));
        world.play(&[Prepared, RequestCompletes]);
        world.happen(Ends);
        end(&mut world);
        world.play(&[]);
        assert_eq!(result(&world), (RolledBack, "1 from chk-2".to_owned()));
    }
}

#[test]
fn the_checkpoint_of_a_removed_sink_that_could_not_commit_is_retained() {
    let mut world = running_with(&writing("files", spec(1, 2, LastState)));
    let old = world.deployment.job;
    world.play(&[Cancelled, Ends]);
    world.apply(&spec(2, 2, LastState));
    world.settle();
    let warning = world.deployment.history.last().unwrap().uncommitted_output.clone().unwrap();
    assert!(warning.contains("`files`") && warning.contains("chk-1"), "{warning}");
    assert_eq!(world.deployment.superseded, old);
}

#[test]
fn a_deletion_waits_for_the_sinks_but_always_ends() {
    let rows: [(&[Event], _); 5] = [
        (&[RequestCompletes, Seconds(29), Ends], true),
        (&[RequestCompletes, Fails, Ends], true),
        (&[RequestCompletes, Seconds(30), Ends], false),
        (&[RequestFails, Ends], false),
        (&[Fails, Ends], false),
    ];
    for (events, commits) in rows {
        let mut world = running_with(&writing("files", spec(1, 2, LastState)));
        world.deployment.is_deleting = true;
        world.play(events);
        assert_eq!((world.decide(), world.job.unwrap().has_final_commit), (Step::Remove, commits), "{events:?}");
    }
}

#[test]
fn a_finished_job_keeps_its_state_across_changes() {
    let mut world = running();
    world.play(&[Finishes]);
    for artifact in [2, 3] {
        world.submitted.clear();
        world.apply(&spec(artifact, 2, LastState));
        world.play(&[Finishes]);
        assert_eq!(result(&world), (Deployed, format!("{artifact} from chk-1")));
    }
}

#[test]
fn a_stopped_job_does_not_return_to_an_earlier_rescale() {
    let mut world = running();
    world.job.as_mut().unwrap().parallelism[0].1 = 7;
    world.apply(&spec(2, 2, LastState));
    world.settle();
    world.job.as_mut().unwrap().parallelism[0].1 = 3;
    world.play(&[Stopped]);
    world.apply(&spec(2, 2, LastState));
    world.settle();
    assert_eq!(world.job.unwrap().parallelism[0].1, 2);
}

#[test]
fn a_rollback_outlasts_a_storage_outage() {
    let mut world = running();
    world.apply(&spec(2, 2, LastState));
    world.play(&[Prepared, RequestCompletes, Ends, Fails, Seconds(1000)]);
    world.happen(Ends);
    world.fail_step(true);
    world.play(&[]);
    assert_eq!(result(&world).0, RolledBack);
}

#[test]
fn a_deployment_is_removed_after_its_job_has_ended() {
    let mut world = running();
    world.apply(&spec(2, 2, LastState));
    world.deployment.is_deleting = true;
    assert!(matches!(world.decide(), Step::Cancel { successor: None, .. }));
    world.play(&[Ends]);
    assert_eq!((world.decide(), world.deployment.pinned_jobs().count()), (Step::Remove, 0));
}

#[test]
fn a_job_that_a_user_ends_during_an_upgrade_stays_ended() {
    let rows: [&[Event]; 4] =
        [&[Stopped], &[Cancelled, Prepared, Ends], &[Prepared, Stopped, RequestFails], &[Prepared, Cancelled, Ends]];
    for events in rows {
        let mut world = running();
        world.apply(&spec(2, 2, LastState));
        world.play(events);
        world.play(&[Seconds(1000)]);
        assert_eq!(result(&world), (Failed, String::new()), "{events:?}");
    }
}

#[test]
fn a_rescale_fails_if_the_job_does_not_run_afterwards() {
    let mut world = running();
    world.apply(&spec(1, 3, LastState));
    world.play(&[Fails, Reshaped, Seconds(300)]);
    assert_eq!(result(&world).0, Failed);
}

#[test]
fn a_rollback_lets_a_failing_job_end_as_failed() {
    let mut world = running();
    world.apply(&spec(2, 2, LastState));
    world.play(&[Prepared, RequestCompletes, Ends, Runs]);
    let job = world.job.as_mut().unwrap();
    (job.status, job.failure) = (JobStatus::Failing, Some("bad input".to_owned()));
    world.play(&[]);
    assert_eq!(world.job.as_ref().unwrap().status, JobStatus::Failing);
    world.play(&[FailsForGood]);
    assert_eq!(result(&world), (RolledBack, "2 from chk-1, 1 from chk-1".to_owned()));
}

#[test]
fn an_aborted_upgrade_leaves_the_previous_version_running() {
    let rows: [(&[Event], _, _); 4] = [
        (&[], Failed, ""),
        (&[Prepared], Failed, ""),
        (&[Prepared, RequestCompletes], RolledBack, "1 from chk-1"),
        (&[Prepared, RequestCompletes, Ends, Runs], RolledBack, "2 from chk-1, 1 from chk-1"),
    ];
    for (events, outcome, submitted) in rows {
        let mut world = running();
        world.apply(&spec(2, 2, LastState));
        world.play(events);
        world.abort();
        world.play(&[Ends]);
        assert_eq!(result(&world), (outcome, submitted.to_owned()), "{events:?}");
        assert!(world.job.unwrap().is_live());
    }
}

#[test]
fn a_savepoint_is_restored_as_a_revision_that_can_be_rolled_back() {
    for (event, outcome, submitted) in
        [(Checkpoints, Deployed, "1 from saved"), (Fails, RolledBack, "1 from saved, 1 from chk-1")]
    {
        let mut world = running();
        let old = world.deployment.job;
        assert_eq!(world.apply_from(&spec(1, 2, LastState), Some("saved")), Some(Upgrade));
        world.play(&[Prepared, RequestCompletes, Ends, event, Ends]);
        assert_eq!(result(&world), (outcome, submitted.to_owned()));
        assert!(world.deployment.pinned_jobs().any(|job| Some(job) == old), "the newer state is not retained");
        assert_eq!(world.apply(&spec(1, 2, LastState)), Some(Unchanged));
    }
}

#[test]
fn only_the_last_superseded_state_and_the_last_versions_are_pinned() {
    let mut world = running();
    for artifact in [2, 3, 4, 5, 3] {
        let old = world.deployment.job;
        world.apply(&spec(artifact, 2, Stateless));
        world.settle();
        assert_eq!(world.deployment.superseded, old);
    }
    let artifact = |revision| Some(earlier_version(&world.deployment, revision)?.spec.artifact.as_bytes()[0]);
    let revisions = [None, Some(1), Some(2), Some(3), Some(4), Some(6)];
    assert_eq!(revisions.map(artifact), [Some(5), None, Some(2), None, Some(4), Some(3)]);
}

#[test]
fn state_that_no_job_continues_outlives_its_pin() {
    let mut world = running();
    world.apply(&spec(2, 2, Stateless));
    world.settle();
    let mut deployment = world.deployment;
    let (superseded, latest) = ([deployment.superseded.unwrap()], [deployment.job.unwrap()]);
    assert_eq!([false, true].map(|prunes| retains_state(&deployment, &superseded, prunes)), [true, false]);
    assert!(!retains_state(&deployment, &latest, false));
    deployment.is_deleting = true;
    assert!(retains_state(&deployment, &latest, true));
}

#[test]
fn a_rescale_is_kept_only_within_the_limit() {
    let mut world = running();
    world.job.as_mut().unwrap().parallelism[0].1 = 7;
    for (kept_max, expected) in [(Some(9), 7), (Some(3), 3), (Some(1), 2), (None, 2)] {
        let next = version(&world.deployment, world.job.as_ref(), spec(2, 2, LastState), kept_max);
        assert_eq!(next.parallelism[0].1, expected, "{kept_max:?}");
    }
}

#[test]
fn the_history_is_bounded_and_keeps_the_deployed_revision() {
    let mut world = running();
    for _ in 0..100 {
        world.apply(&spec(2, 2, LastState));
        world.fail_step(false);
    }
    let numbers: Vec<u64> = world.deployment.history.iter().map(|revision| revision.number).collect();
    assert_eq!((numbers.len(), numbers.first(), numbers.last()), (plan::HISTORY_MAX, Some(&1), Some(&101)));
}

/// Users deploy, rebuild, abort, roll back, restore savepoints, stop and cancel in any order. [`World::perform`] checks the invariants.
#[test]
fn no_sequence_of_user_actions_loses_state_or_restarts_a_stopped_job() {
    let events = vec![
        Runs,
        Runs,
        Checkpoints,
        Checkpoints,
        Ends,
        Ends,
        Prepared,
        Prepared,
        RequestCompletes,
        RequestCompletes,
        RequestFails,
        Fails,
        LosesMachine,
        Stopped,
        Cancelled,
        LeaderLost,
        Seconds(200),
    ];
    let modes = prop::sample::select(vec![LastState, LastState, Savepoint, Stateless]);
    let round = (0..24, 1u8..7, 1u32..3, modes, prop::sample::select(events));
    let check = |rounds: Vec<(i32, u8, u32, UpgradeMode, Event)>| {
        let mut world = World::default();
        for (action, artifact, parallelism, mode, event) in rounds {
            let spec = random_spec(artifact, parallelism, mode);
            let earlier = earlier_version(&world.deployment, None).map(|version| version.spec.clone());
            match (action, earlier) {
                (0..=2, _) => _ = world.apply(&spec),
                (3, _) => _ = world.apply(&suspended(spec)),
                (4, _) if world.deployment.has_run => _ = world.apply_from(&spec, Some("saved")),
                (5, Some(earlier)) => _ = world.apply(&earlier),
                (6, _) => world.abort(),
                (7, _) => world.rebuild(&spec),
                _ => {}
            }
            world.happen(event);
            let step = world.decide();
            world.perform(step);
        }
        world.settle();
        prop_assert!(world.deployment.history.iter().all(|revision| revision.outcome != InProgress));
        Ok(())
    };
    TestRunner::new(seeded(256)).run(&prop::collection::vec(round, 1..300), check).unwrap();
}

/// An event falls between each decision and its step, and the leader may be lost before or after the step.
#[test]
fn every_change_is_applied_once_or_undone_whenever_leaders_are_lost() {
    let events = vec![
        Runs,
        Checkpoints,
        Fails,
        LosesMachine,
        Ends,
        Ends,
        RequestCompletes,
        RequestFails,
        Prepared,
        Prepared,
        Seconds(100),
    ];
    let modes = prop::sample::select(vec![LastState, Savepoint, Stateless]);
    let round = (1u8..4, 1u32..3, modes, prop::bool::weighted(0.15), prop::sample::select(events), 0..16);
    let check = |rounds: Vec<(u8, u32, UpgradeMode, bool, Event, i32)>| {
        let mut world = World::default();
        for (artifact, parallelism, mode, suspends, event, fate) in rounds {
            let spec = random_spec(artifact, parallelism, mode);
            world.apply(&if suspends { suspended(spec) } else { spec });
            let step = world.decide();
            world.happen(event);
            match fate {
                0 | 1 => {}
                4 | 5 => world.fail_step(fate == 4),
                _ => world.perform(step),
            }
            if fate < 4 {
                world.happen(LeaderLost);
            }
        }
        world.settle();
        let Deployment { history, current, .. } = &world.deployment;
        prop_assert!(history.iter().all(|revision| revision.outcome != InProgress));
        let deployed = history.iter().rfind(|revision| revision.outcome == Deployed);
        prop_assert_eq!(deployed.map(|revision| revision.number), current.as_ref().map(|current| current.revision));
        if world.job.as_ref().is_some_and(JobState::is_live) {
            let spec = &current.as_ref().unwrap().spec;
            prop_assert_eq!((spec.artifact, spec.state), (world.submitted.last().unwrap().0, DeploymentState::Running));
        } else if history.last().unwrap().outcome != Failed {
            prop_assert_eq!(current.as_ref().unwrap().spec.state, DeploymentState::Suspended);
        }
        Ok(())
    };
    TestRunner::new(seeded(256)).run(&prop::collection::vec(round, 1..300), check).unwrap();
}
