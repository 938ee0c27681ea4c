//! Deployments for executors of older releases.

use perennial_rpc::taskmanager::VertexShape;
use perennial_state::{
    EntryBuffer, EntryOrder, Frozen, KeyedState, LegacyFormat, LocalDirectory, Places, StateFileHeader,
    write_state_file,
};
use perennial_types::MaxParallelism;
use perennial_types::pages::{Page, PageId};

use super::*;
use crate::courier::downgrade::rewrite;

fn operator(deploy: &mut Deploy) -> &mut OperatorRestore {
    &mut deploy.tasks[0].restore.as_mut().unwrap().operators[0]
}

/// A deployment whose state file has version 4, because its operator has a state with pages.
fn paged_deployment(directory: &Path) -> Deploy {
    let (vertex, max_parallelism) = (ATTEMPT.vertex, MaxParallelism::default_for(1));
    let header = StateFileHeader {
        job: JOB,
        checkpoint: CheckpointId(2),
        vertex,
        subtask: 0,
        max_parallelism,
        key_groups: KeyGroupRange::of_subtask(0, max_parallelism, 1),
        states: Vec::new(),
    };
    let states = ["state", "pages of 1"].map(|name| KeyedState {
        operator: OperatorId::of_uid("a"),
        uid: "a".to_owned(),
        name: name.to_owned(),
        version: 0,
        layout: None,
        frozen: Frozen::whole(EntryBuffer::new::<PageId, Page>()),
    });
    let storage = LocalDirectory::new(directory);
    let bytes = write_state_file(&storage, "paged", header, states.into(), EntryOrder::AsSwept).unwrap().bytes;
    let mut deploy = deployment(&report(2, &[]));
    deploy.vertices = vec![VertexShape { vertex, parallelism: 1, max_parallelism }];
    operator(&mut deploy).keyed = vec![(directory.join("paged").display().to_string(), StateFile { bytes, ..file(2) })];
    deploy
}

#[test]
fn only_unreadable_state_is_rewritten_and_a_restart_replaces_the_copy() {
    let directory = tempfile::tempdir().unwrap();
    let original = paged_deployment(directory.path());
    let cancel = CancellationToken::new();
    let location = |format, attempt| {
        let mut deploy = original.clone();
        deploy.tasks[0].attempt.attempt = attempt;
        let mut deploy = rewrite(deploy, format, &Places::default(), directory.path(), &cancel).ok()?;
        assert!(!format.needs_downgrade(&Places::default(), operator(&mut deploy)).unwrap());
        Some(PathBuf::from(&operator(&mut deploy).keyed[0].0))
    };
    let unchanged = location(LegacyFormat::WithoutRecordPages, 0).unwrap();
    assert_eq!(unchanged, directory.path().join("paged"));
    let [first, second] = [0, 1].map(|attempt| location(LegacyFormat::Plain, attempt).unwrap());
    assert_eq!([unchanged, first, second].map(|path| path.exists()), [true, false, true]);
    cancel.cancel();
    assert_eq!(location(LegacyFormat::Plain, 2), None);
}
