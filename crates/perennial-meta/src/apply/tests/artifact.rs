//! Split artifacts, and how long their parts are kept.

use std::collections::BTreeSet;

use perennial_test_seeds::seeded;
use perennial_types::deployment::DeploymentSpec;
use perennial_types::deployment::record::{Deployment, Version};
use perennial_types::{SplitArtifact, Upload};
use proptest::prelude::*;

use super::*;

/// Artifact 0 is a program. Artifacts 1 and 2 consist of that program and of the attachments 11 and 12.
fn digest(number: u8) -> ArtifactDigest {
    ArtifactDigest::from_bytes([number; 32])
}

fn split(number: u8) -> SplitArtifact {
    SplitArtifact { digest: digest(number), size: 6, program: digest(0), attachments: digest(number + 10) }
}

/// The artifacts that jobs, deployments and uploads need, with their parts.
fn needed(map: &Map) -> BTreeSet<ArtifactDigest> {
    let mut needed = BTreeSet::from_iter(list::<kv::job::Job>(map, &[]).unwrap().iter().map(|job| job.artifact));
    needed.extend(list::<kv::upload::Uploads>(map, &[]).unwrap().iter().map(|upload| upload.artifact));
    needed.extend(kv::deployment::all(map).unwrap().iter().flat_map(Deployment::pinned_artifacts));
    for split in [split(1), split(2)] {
        if needed.contains(&split.digest) {
            needed.extend(split.parts());
        }
    }
    needed
}

fn recorded(map: &Map) -> BTreeSet<ArtifactDigest> {
    let whole = list::<kv::artifact::Artifact>(map, &[]).unwrap().into_iter().map(|record| record.digest);
    let splits = list::<kv::split_artifact::SplitArtifacts>(map, &[]).unwrap();
    whole.chain(splits.into_iter().map(|split| split.digest)).collect()
}

/// Records an artifact as a client does.
fn upload(map: &mut Map, number: u8) {
    if number == 0 {
        map.run(add_artifact_command(digest(0), &[1]));
    } else {
        while let Outcome::UnknownArtifact(part) = map.run(Command::AddSplitArtifact(split(number))) {
            map.run(add_artifact_command(part, &[1]));
        }
    }
}

/// Gives a job, an upload or a deployment another artifact, or removes it.
fn set_reference(map: &mut Map, user: u8, number: Option<u8>) {
    let Command::SubmitJob { plan, graph, .. } = submit_command(job(user), request(user)) else { unreachable!() };
    let name = user.to_string();
    let stored = kv::deployment::get(map, &name).unwrap().unwrap_or_default();
    map.run(end_command(job(user), JobStatus::Canceled));
    map.run(Command::ForgetJobs { jobs: vec![job(user)] });
    map.run(Command::RemoveUpload { upload: request(user) });
    let Some(number) = number else {
        map.run(Command::RemoveDeployment { name, index: stored.index });
        return;
    };
    upload(map, number);
    let artifact = digest(number);
    let outcome = map.run(match user % 3 {
        0 => Command::SubmitJob {
            request: request(user),
            job: job(user),
            artifact,
            plan,
            graph,
            restored: None,
            at_ms: 1,
        },
        1 => Command::AddUpload(Upload { id: request(user), name, artifact, jobs: Vec::new(), at_ms: 1 }),
        _ => {
            let spec = DeploymentSpec::new(artifact, plan, graph);
            let current = Some(Version { revision: 1, spec, parallelism: Vec::new(), savepoint: None });
            let previous = stored.current.into_iter().collect();
            let deployment = Box::new(Deployment { name, current, previous, ..stored });
            Command::StoreDeployment { deployment, submit: None, retain_checkpoints: false }
        }
    });
    assert!(matches!(outcome, Outcome::Done | Outcome::Accepted(_)), "{outcome:?}");
}

proptest! {
    #![proptest_config(seeded(128))]

    #[test]
    fn exactly_the_needed_artifacts_and_their_parts_are_kept(
        steps in proptest::collection::vec((0..6_u8, proptest::option::of(0..3_u8)), 1..30),
    ) {
        let mut map = Map::default();
        for (user, number) in steps {
            set_reference(&mut map, user, number);
            prop_assert_eq!(recorded(&map), needed(&map));
        }
    }
}

#[test]
fn an_artifact_that_is_also_stored_whole_leaves_no_record() {
    let mut map = Map::default();
    set_reference(&mut map, 0, Some(1));
    map.run(add_artifact_command(digest(1), &[1]));
    set_reference(&mut map, 0, None);
    assert_eq!(recorded(&map), BTreeSet::new());
}
