//! Rollouts that rebuild a materialized table.

use perennial_types::config::options::PIPELINE_SQL_BACKFILL;

use super::*;

fn table(artifact: u8) -> DeploymentSpec {
    writing("files", spec(artifact, 2, LastState))
}

/// The old job has committed `chk-2` and ended, and the backfill job runs.
fn backfilling() -> World {
    let mut world = running_with(&table(1));
    world.rebuild(&table(2));
    world.play(&[Prepared, RequestCompletes, Ends, Runs]);
    assert_eq!(result(&world), (InProgress, "2 from nothing".to_owned()));
    world.submitted.clear();
    world
}

fn progress(world: &World) -> RequestState {
    rebuild_progress(world.deployment.history.last().unwrap().request, std::slice::from_ref(&world.deployment))
}

#[test]
fn dependents_start_only_after_the_final_commit_of_the_backfill() {
    let rows: [(&[Event], _, _, _); 10] = [
        (&[Seconds(7200), LeaderLost], InProgress, "", false),
        (&[Seconds(86_400), Ends], RolledBack, "1 from chk-2", false),
        (&[Fails, Ends], RolledBack, "1 from chk-2", false),
        (&[Checkpoints, RequestCompletes, Seconds(3000)], InProgress, "", false),
        (&[Checkpoints, LeaderLost, RequestCompletes, Ends], Deployed, "2 from chk-4", true),
        (&[Checkpoints, LosesMachine, RequestFails, Runs, RequestCompletes, Ends], Deployed, "2 from chk-4", true),
        (&[Checkpoints, Finishes], Deployed, "", true),
        (&[Checkpoints, Fails, Seconds(300), Ends], Deployed, "2 from chk-3", false),
        (&[Checkpoints, FailsForGood], Deployed, "", false),
        (&[Checkpoints, Cancelled, Ends], Deployed, "", false),
    ];
    for (events, outcome, submitted, is_committed) in rows {
        let mut world = backfilling();
        world.play(events);
        assert_eq!(result(&world), (outcome, submitted.to_owned()), "{events:?}");
        assert_eq!(progress(&world) == RequestState::Completed(None), is_committed, "{events:?}");
        assert_eq!(progress(&world) == RequestState::Pending, outcome == InProgress, "{events:?}");
        let current = &world.deployment.current.as_ref().unwrap().spec;
        assert_eq!(current.upgrade_mode, LastState, "a later RESUME keeps the state: {events:?}");
        assert!(!current.plan.config.contains_key(PIPELINE_SQL_BACKFILL.key) && world.deployment.previous.is_empty());
    }
}

#[test]
fn an_abort_restores_the_old_version_only_before_the_first_checkpoint() {
    for (event, outcome, submitted) in [(Runs, RolledBack, "1 from chk-2"), (Checkpoints, Deployed, "2 from chk-3")] {
        let mut world = backfilling();
        world.play(&[event]);
        world.abort();
        world.play(&[Ends]);
        assert_eq!(result(&world), (outcome, submitted.to_owned()));
        assert!(matches!(progress(&world), RequestState::Failed(_)));
    }
}

#[test]
fn a_suspended_table_is_rebuilt_and_stays_suspended() {
    let mut world = running_with(&table(1));
    world.apply(&suspended(table(1)));
    world.settle();
    world.rebuild(&table(2));
    world.settle();
    assert_eq!(result(&world), (Deployed, "2 from nothing".to_owned()));
    assert!(world.job.unwrap().has_final_commit);
    assert_eq!(world.deployment.current.unwrap().spec.state, DeploymentState::Suspended);
}

#[test]
fn a_dependent_keeps_its_old_job_until_its_inputs_are_rebuilt() {
    let failed = RequestState::Failed("disk full".to_owned());
    for (request, outcome) in [(failed, Failed), (RequestState::Completed(None), Deployed)] {
        let mut world = running_with(&table(1));
        world.rebuild(&table(2));
        world.deployment.rollout.as_mut().unwrap().rebuild.as_mut().unwrap().inputs.push("input".to_owned());
        world.play(&[Seconds(7200)]);
        assert_eq!(world.decide(), Step::Wait);
        let observed = Observed { request, ..world.observe() };
        world.perform(reconcile(&world.deployment, &observed));
        world.settle();
        assert_eq!((result(&world).0, world.submitted.is_empty()), (outcome, outcome == Failed));
    }
}

#[test]
fn a_suspension_right_after_a_rebuild_waits_for_the_job_to_start() {
    for (event, outcome) in [(Runs, Deployed), (Seconds(10), Failed)] {
        let mut world = backfilling();
        world.play(&[Checkpoints, RequestCompletes, Ends]);
        world.apply(&suspended(table(2)));
        world.play(&[event, RequestCompletes, Ends]);
        assert_eq!(result(&world).0, outcome);
    }
}
