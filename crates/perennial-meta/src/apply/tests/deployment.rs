//! Deployments: compare-and-swap, and what they protect.

use perennial_types::SnapshotKind;
use perennial_types::deployment::DeploymentSpec;
use perennial_types::deployment::record::{Deployment, RestorePoint, Version};

use super::checkpoint::{complete_kind, reserve_kind};
use super::*;

fn stored(map: &Map) -> Deployment {
    kv::deployment::get(map, "a").unwrap().unwrap()
}

fn store(deployment: Deployment, submit: Option<u8>) -> Command {
    let submit = submit.map(|number| Box::new(submit_command(job(number), request(number))));
    Command::StoreDeployment { deployment: Box::new(deployment), submit, retain_checkpoints: false }
}

/// Deployment `a` with job 1, which has a checkpoint.
fn deployed() -> Map {
    let Command::SubmitJob { plan, graph, .. } = submit_command(job(1), request(1)) else { unreachable!() };
    let current = Some(Version {
        revision: 1,
        spec: DeploymentSpec::new(DIGEST, plan, graph),
        parallelism: Vec::new(),
        savepoint: None,
    });
    let first =
        store(Deployment { name: "a".to_owned(), current, job: Some(job(1)), ..Deployment::default() }, Some(1));
    let mut map = Map::default();
    assert_eq!(map.run(first.clone()), Outcome::UnknownArtifact(DIGEST));
    map.run(add_artifact_command(DIGEST, &[1]));
    assert_eq!(map.run(first), Outcome::Done);
    map.run(reserve_kind(1, SnapshotKind::Checkpoint, "/c", &[]));
    map.run(complete_kind(1, SnapshotKind::Checkpoint, "/c/chk-1".to_owned(), 1));
    map
}

#[test]
fn the_checkpoint_of_an_unpinned_job_can_be_retained() {
    let mut map = deployed();
    map.run(end_command(job(1), JobStatus::Canceled));
    let deployment = Box::new(Deployment { job: None, ..stored(&map) });
    assert_eq!(map.run(Command::StoreDeployment { deployment, submit: None, retain_checkpoints: true }), Outcome::Done);
    assert_eq!(list::<kv::checkpoint::Checkpoints>(&map, job(1).as_bytes()).unwrap().len(), 1);
}

#[test]
fn a_stale_or_refused_change_has_no_effect() {
    let mut map = deployed();
    let stale = stored(&map);
    assert_eq!(map.run(store(stale.clone(), None)), Outcome::Done);
    let before = map.entries.clone();
    assert_eq!(map.run(Command::RemoveDeployment { name: "a".to_owned(), index: stale.index }), Outcome::Ignored);
    assert_eq!(map.run(store(stale, Some(2))), Outcome::Ignored);
    assert_eq!(map.run(store(stored(&map), Some(1))), Outcome::SameRequest(job(1)));
    assert_eq!(map.entries, before);
}

#[test]
fn a_restore_point_and_an_artifact_stay_while_they_are_pinned() {
    let checkpoints = |map: &Map| list::<kv::checkpoint::Checkpoints>(map, job(1).as_bytes()).unwrap().len();
    let forget = |map: &mut Map| map.run(Command::ForgetJobs { jobs: vec![job(1)] });
    let mut map = deployed();
    map.run(end_command(job(1), JobStatus::Canceled));
    let restore = Some(RestorePoint { location: "/c/chk-1".to_owned(), job: Some(job(1)) });
    map.run(store(Deployment { job: None, restore, ..stored(&map) }, None));
    assert_eq!(forget(&mut map), Outcome::Forgotten { jobs: Vec::new(), artifacts: Vec::new() });
    assert_eq!(checkpoints(&map), 1);

    map.run(store(Deployment { restore: None, ..stored(&map) }, None));
    assert_eq!(checkpoints(&map), 0);
    assert_eq!(forget(&mut map), Outcome::Forgotten { jobs: vec![job(1)], artifacts: Vec::new() });
    map.run(Command::RemoveDeployment { name: "a".to_owned(), index: stored(&map).index });
    assert!(map.entries.is_empty());
}
