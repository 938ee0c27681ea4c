//! Jobs that are stopped with a savepoint.

use perennial_types::Location;

use super::*;

fn stop(checkpoint: u64, drain: bool) -> Barrier {
    Barrier { kind: SnapshotKind::Suspend { drain }, ..barrier(checkpoint) }
}

/// Records that the sources have read, by their positions in a snapshot.
fn read(taken: Vec<Taken>, directory: &str) -> u64 {
    let sources = taken.into_iter().filter(|one| one.of.attempt.vertex == SOURCES);
    let positions = sources
        .flat_map(|one| upload(&Default::default(), one, &Location::new(directory)).unwrap().operators)
        .flat_map(|one| one.list);
    positions.map(|position| u64::decode(&mut position.as_slice()).unwrap()).sum()
}

/// Nothing is emitted behind the savepoint, until it turns out that there will be none, and not at all when there is one.
#[test]
fn a_stopped_task_emits_what_is_in_the_savepoint_and_goes_on_only_if_that_is_given_up() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().to_str().unwrap();
    let counts = Arc::default();
    let running = start_with(&job(u64::MAX, &counts), &BTreeMap::new(), true);
    let emitted = || counts.lock().unwrap().values().sum::<u64>();
    let first = read(running.take(stop(1, false)), directory);
    // Word of another one is none of this.
    running.post(TaskCommand::Aborted(CheckpointId(7)));
    assert_eq!(emitted(), first);
    running.post(TaskCommand::Aborted(CheckpointId(1)));
    // The next try says so, too, whichever comes first.
    let second = read(running.take(stop(2, false)), directory);
    let third = read(running.take(stop(3, false)), directory);
    assert!(first <= second && second <= third, "{first} {second} {third}");
    assert_eq!(emitted(), third);
    running.post(TaskCommand::Completed(CheckpointId(2)));
    assert!(running.heard.try_recv().is_err(), "nobody has ended");
    running.post(TaskCommand::Completed(CheckpointId(3)));
    running.end(ExecutionState::Finished);
    assert_eq!(emitted(), third);
}

#[test]
fn a_drained_task_is_at_its_end_before_the_savepoint() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().to_str().unwrap();
    let running = start_with(&job(u64::MAX, &Arc::default()), &BTreeMap::new(), true);
    for checkpoint in [1, 2] {
        // Given up, it is taken again of what has ended.
        for one in running.take(stop(checkpoint, true)) {
            let snapshot = upload(&Default::default(), one, &Location::new(directory)).unwrap();
            assert!(snapshot.finished && snapshot.operators.is_empty(), "{snapshot:?}");
        }
        running.post(TaskCommand::Aborted(CheckpointId(checkpoint)));
    }
    running.take(stop(3, true));
    running.post(TaskCommand::Completed(CheckpointId(3)));
    running.end(ExecutionState::Finished);
}
