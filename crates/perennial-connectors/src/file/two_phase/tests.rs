//! A directory, and the attempts that write into it, live and die.

use std::collections::BTreeMap;
use std::io::Read;
use std::time::Duration;

use flate2::read::MultiGzDecoder;
use perennial::{JobOrigin, PreparedOutput, RuntimeContext, SinkInit, TwoPhaseSink};
use perennial_types::JobId;
use perennial_types::layout::encoded;

use super::*;
use crate::file::part::MARK;
use crate::resumable::Resumable;
use crate::{BucketAssigner, Compression, FileSink, RollingPolicy};

type Sink = TwoPhaseParts<u64>;

struct Parts {
    directory: tempfile::TempDir,
    make: fn(FileSink<u64>) -> FileSink<u64>,
}

/// Sinks whose parts go on over a checkpoint, and end with it.
const GOING_ON_AND_ROLLED: [fn(FileSink<u64>) -> FileSink<u64>; 2] =
    [|sink| sink, |sink| sink.with_rolling_policy(RollingPolicy::on_checkpoint())];

fn reopened(transactions: &[FileTransaction]) -> Option<Reopened<'_, FileTransaction>> {
    let newest = transactions.iter().map(|transaction| transaction.checkpoint).max();
    newest.map(|newest| Reopened { checkpoint: CheckpointId(newest), job_went_on: false, transactions })
}

impl Parts {
    /// Those of a sink that rolls with each checkpoint.
    fn new() -> Self {
        Self::of(|sink| sink.with_rolling_policy(RollingPolicy::on_checkpoint()))
    }

    fn of(make: fn(FileSink<u64>) -> FileSink<u64>) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), make }
    }

    fn out(&self) -> PathBuf {
        self.directory.path().join("out")
    }

    fn attempt(&self, subtask: u32, attempt: u32) -> Sink {
        let settings = (self.make)(FileSink::text(self.out())).build().unwrap();
        TwoPhaseParts::of(&settings, subtask, attempt)
    }

    /// An attempt of subtask 0 that was opened with what the newest of these is in; with nothing, if there are none.
    fn open(&self, attempt: u32, restored: &[FileTransaction]) -> Sink {
        let mut sink = self.attempt(0, attempt);
        sink.open(reopened(restored)).unwrap();
        for transaction in restored {
            sink.commit(transaction).unwrap();
        }
        sink
    }

    /// Paths and lines of all parts, in order of path.
    fn files(&self) -> Vec<String> {
        let (mut files, mut left) = (Vec::new(), vec![self.out()]);
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    left.push(path);
                    continue;
                }
                let text = fs::read_to_string(&path).unwrap();
                let name = path.strip_prefix(self.out()).unwrap().to_str().unwrap().to_owned();
                if name.starts_with(MARK) {
                    continue;
                }
                files.push(format!("{name}: {}", text.trim_end().replace('\n', " ")));
            }
        }
        files.sort();
        files
    }

    /// How often each number is in the files that are finished.
    fn finished(&self) -> BTreeMap<u64, u32> {
        let mut numbers = BTreeMap::new();
        for file in self.files().iter().filter(|file| !file.starts_with('.')) {
            for number in file.split_once(": ").unwrap().1.split(' ') {
                *numbers.entry(number.parse().unwrap()).or_default() += 1;
            }
        }
        numbers
    }
}

/// What an attempt that is opened with this is refused for, at once and for good.
fn refusal(sink: &mut Sink, restored: &[FileTransaction]) -> FileError {
    let error = sink.open(reopened(restored)).unwrap_err();
    *error.downcast::<perennial::SuppressRestarts>().unwrap().0.downcast().unwrap()
}

/// What a job says that is started from a savepoint, and does not go on because of its output.
fn problem(sink: &mut Sink, restored: &[FileTransaction]) -> String {
    let error = sink.open(reopened(restored)).unwrap_err();
    error.downcast::<perennial::SuppressRestarts>().unwrap().to_string()
}

/// A job that was started from a savepoint, of which this is known.
fn started(output: PreparedOutput) -> RuntimeContext {
    RuntimeContext::for_tests().starting_from(Some(JobOrigin { output, ..JobOrigin::default() }))
}

fn initialized(sink: Sink, init: SinkInit<'_, FileTransaction>) -> Result<Sink, UserError> {
    let mut sink = Resumable(sink);
    sink.initialize(init)?;
    Ok(sink.0)
}

fn prepare_for(sink: &mut Sink, checkpoint: u64, is_last: bool) -> FileTransaction {
    let prepared = sink.prepare(CheckpointId(checkpoint), is_last).unwrap().unwrap();
    (prepared.durable)().unwrap();
    prepared.transaction
}

fn prepare(sink: &mut Sink, checkpoint: u64) -> FileTransaction {
    prepare_for(sink, checkpoint, false)
}

fn prepared(sink: &mut Sink, checkpoint: u64) -> Option<Prepared<FileTransaction>> {
    sink.prepare(CheckpointId(checkpoint), false).unwrap()
}

const NONE: [&str; 0] = [];

/// At every point where an attempt can die: what it left, what the checkpoint that is restored has of it, and what is there
/// once the next attempt is open.
#[test]
fn whatever_the_crash_each_record_of_a_complete_checkpoint_is_finished_once() {
    type Life = fn(&mut Sink) -> Vec<FileTransaction>;
    let table: [(&str, Life, &[&str], &[&str]); 7] = [
        ("before a write", |_| vec![], &NONE, &NONE),
        (
            "after a write",
            |sink| {
                sink.write(&mut vec![1, 2]).unwrap();
                vec![]
            },
            &[".part-0-0-0.inprogress: 1 2"],
            &NONE,
        ),
        (
            "after the rename to pending, before the sync: checkpoint 1 is not complete",
            |sink| {
                sink.write(&mut vec![1, 2]).unwrap();
                let _ = prepared(sink, 1).unwrap();
                sink.write(&mut vec![3]).unwrap();
                vec![]
            },
            &[".part-0-0-1.inprogress: 3", ".part-0-0000000001-0.0.pending: 1 2"],
            &NONE,
        ),
        (
            "after checkpoint 1 was complete, before the commit",
            |sink| {
                sink.write(&mut vec![1, 2]).unwrap();
                let transaction = prepare(sink, 1);
                sink.write(&mut vec![3]).unwrap();
                vec![transaction]
            },
            &[".part-0-0-1.inprogress: 3", ".part-0-0000000001-0.0.pending: 1 2"],
            &["part-0-0000000001-0: 1 2"],
        ),
        (
            "after the commit",
            |sink| {
                sink.write(&mut vec![1, 2]).unwrap();
                let transaction = prepare(sink, 1);
                sink.commit(&transaction).unwrap();
                vec![transaction]
            },
            &["part-0-0000000001-0: 1 2"],
            &["part-0-0000000001-0: 1 2"],
        ),
        (
            "after checkpoint 1 was aborted and 2 complete with both",
            |sink| {
                sink.write(&mut vec![1, 2]).unwrap();
                // Aborted: what makes it durable is dropped.
                let first = prepared(sink, 1).unwrap().transaction;
                sink.write(&mut vec![3]).unwrap();
                vec![first, prepare(sink, 2)]
            },
            &[".part-0-0000000001-0.0.pending: 1 2", ".part-0-0000000002-0.0.pending: 3"],
            &["part-0-0000000001-0: 1 2", "part-0-0000000002-0: 3"],
        ),
        (
            "after the commit of 1, with 2 pending and not complete",
            |sink| {
                sink.write(&mut vec![1, 2]).unwrap();
                let first = prepare(sink, 1);
                sink.commit(&first).unwrap();
                sink.write(&mut vec![3]).unwrap();
                prepare(sink, 2);
                vec![first]
            },
            &[".part-0-0000000002-0.0.pending: 3", "part-0-0000000001-0: 1 2"],
            &["part-0-0000000001-0: 1 2"],
        ),
    ];
    for (crash, life, left, expect) in table {
        let parts = Parts::new();
        let restored = life(&mut parts.open(0, &[]));
        assert_eq!(parts.files(), left, "{crash}");
        // The attempt that follows may die right after it was open: again and again the same.
        for attempt in 1..4 {
            parts.open(attempt, &restored);
            assert_eq!(parts.files(), expect, "{crash}, attempt {attempt}");
        }
    }
}

#[test]
fn a_commit_can_be_repeated_by_anyone() {
    let parts = Parts::new();
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![7]).unwrap();
    let transaction = prepare(&mut sink, 3);
    for _ in 0..3 {
        sink.commit(&transaction).unwrap();
        assert_eq!(parts.files(), ["part-0-0000000003-0: 7"]);
    }
    // Any other subtask can do it, as after a rescale.
    parts.attempt(5, 0).commit(&transaction).unwrap();
    assert_eq!(parts.files(), ["part-0-0000000003-0: 7"]);
}

/// Whoever reads the output takes what is finished, with the directories of buckets. Neither the job nor one that goes on from it minds.
#[test]
fn finished_parts_can_be_taken_away_at_any_time() {
    let bucketed = |sink: FileSink<u64>| {
        let sink = sink.with_bucket_assigner(BucketAssigner::by(|n| format!("b{n}")));
        sink.with_rolling_policy(RollingPolicy::on_checkpoint())
    };
    for make in [bucketed as fn(FileSink<u64>) -> _, |sink| sink] {
        let parts = Parts::of(make);
        let take = || {
            assert!(parts.finished().contains_key(&2), "{:?}", parts.files());
            for entry in fs::read_dir(parts.out()).unwrap() {
                let path = entry.unwrap().path();
                match path.is_dir() {
                    true => fs::remove_dir_all(path).unwrap(),
                    false if path.file_name().unwrap().to_str().unwrap().starts_with('.') => {}
                    false => fs::remove_file(path).unwrap(),
                }
            }
        };
        let mut sink = parts.open(0, &[]);
        sink.write(&mut vec![1]).unwrap();
        let first = prepare(&mut sink, 1);
        sink.write(&mut vec![2]).unwrap();
        let second = prepare(&mut sink, 2);
        sink.commit(&first).unwrap();
        let restored = [first, second];
        for attempt in 1..4 {
            let mut next = parts.open(attempt, &restored);
            if attempt == 1 {
                take();
            }
            assert!(parts.finished().is_empty(), "attempt {attempt}: {:?}", parts.files());
            // What would be synced with the next checkpoint is gone.
            prepared(&mut next, 3).map(|prepared| (prepared.durable)()).transpose().unwrap();
        }
        // A job that is stopped, its output taken, and started again.
        parts.open(0, &restored);
        assert!(parts.finished().is_empty(), "{:?}", parts.files());
    }
}

/// The same path on a machine with a disk of its own.
#[test]
fn parts_that_lie_elsewhere_are_missed() {
    for make in GOING_ON_AND_ROLLED {
        let parts = Parts::of(make);
        let mut sink = parts.open(0, &[]);
        sink.write(&mut vec![1]).unwrap();
        let transaction = [prepare(&mut sink, 1)];
        fs::rename(parts.out(), parts.directory.path().join("the other machine's")).unwrap();
        let problem = problem(&mut parts.attempt(0, 0), &transaction);
        assert!(problem.starts_with("the records of a part would be missing: "), "{problem}");
        let mut next = parts.attempt(0, 1);
        let error = next.open(reopened(&transaction)).and_then(|()| next.commit(&transaction[0])).unwrap_err();
        assert!(matches!(error.downcast_ref(), Some(FileError::PartLost { .. })), "{error}");
    }
}

/// A job fails after a savepoint that was taken beside its checkpoints, and goes on from the one before it: what the savepoint has of its parts is
/// dropped, and not taken away by anyone.
#[test]
fn a_savepoint_behind_which_its_job_went_back_is_refused() {
    for make in GOING_ON_AND_ROLLED {
        let parts = Parts::of(make);
        let mut sink = parts.open(0, &[]);
        sink.write(&mut vec![1]).unwrap();
        let checkpoint = prepare(&mut sink, 1);
        sink.write(&mut vec![2]).unwrap();
        let savepoint = [checkpoint.clone(), prepare(&mut sink, 2)];
        let compare = |output| {
            let mut other = parts.attempt(1, 0);
            other.parts.start = Start::new(&started(output), None);
            other.parts.compare(&reopened(&savepoint).unwrap())
        };
        // While the job lives or has just died it is all there.
        compare(PreparedOutput::Doubtful).unwrap();
        parts.open(1, &[checkpoint]);
        let problem = compare(PreparedOutput::Doubtful).unwrap_err().to_string();
        assert!(problem.starts_with("the records of a part would be missing: "), "{problem}");
        assert!(problem.contains("a checkpoint older than this savepoint"), "{problem}");
    }
}

/// A command to deploy that comes late must not cost the attempt that runs its files; nor are other subtasks' files touched.
#[test]
fn files_of_living_attempts_and_of_others_are_kept() {
    let parts = Parts::new();
    let mut living = parts.open(2, &[]);
    living.write(&mut vec![1]).unwrap();
    prepare(&mut living, 4);
    living.write(&mut vec![2]).unwrap();
    let mut other = parts.attempt(1, 0);
    other.open(None).unwrap();
    other.write(&mut vec![9]).unwrap();
    fs::write(parts.out().join(".part-0-note"), "somebody's").unwrap();
    let before = parts.files();
    assert_eq!(before.len(), 4);
    parts.open(1, &[]);
    assert_eq!(parts.files(), before);
    parts.open(3, &[]);
    assert_eq!(parts.files(), [".part-0-note: somebody's", ".part-1-0-0.inprogress: 9"]);
}

/// After a change of the parallelism another subtask may have to commit what this one prepared, and open later.
#[test]
fn parts_that_the_checkpoint_has_are_kept_for_whoever_commits_them() {
    for make in GOING_ON_AND_ROLLED {
        let parts = Parts::of(make);
        let mut before = parts.open(0, &[]);
        before.write(&mut vec![1]).unwrap();
        let in_it = prepare(&mut before, 3);
        before.write(&mut vec![2]).unwrap();
        prepare(&mut before, 4);
        let nothing = Reopened { checkpoint: CheckpointId(3), job_went_on: false, transactions: &[] };
        parts.attempt(0, 1).open(Some(nothing)).unwrap();
        let mut other = parts.attempt(1, 1);
        other.open(reopened(std::slice::from_ref(&in_it))).unwrap();
        other.commit(&in_it).unwrap();
        assert_eq!(parts.files(), ["part-0-0000000003-0: 1"]);
    }
}

/// Until a commit is durable it must be in the state of some checkpoint, and the next one must wait for its sync.
#[test]
fn a_commit_is_synced_with_the_next_checkpoint_also_when_nothing_was_written() {
    let parts = Parts::new();
    let mut sink = parts.open(0, &[]);
    assert!(prepared(&mut sink, 1).is_none(), "nothing was ever written");
    sink.write(&mut vec![1]).unwrap();
    let first = prepare(&mut sink, 2);
    sink.commit(&first).unwrap();
    // Aborted before its sync: the one after it owes the same.
    assert!(prepared(&mut sink, 3).is_some());
    let nothing = prepare(&mut sink, 4);
    sink.commit(&nothing).unwrap();
    assert!(prepared(&mut sink, 5).is_none());
    assert_eq!(parts.files(), ["part-0-0000000002-0: 1"]);
}

#[test]
fn after_a_sync_that_failed_no_checkpoint_is_believed() {
    let parts = Parts::new();
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1]).unwrap();
    let first = prepared(&mut sink, 1).unwrap().durable;
    let away = parts.directory.path().join("away");
    fs::rename(parts.out(), &away).unwrap();
    first().unwrap_err();
    fs::rename(&away, parts.out()).unwrap();
    sink.write(&mut vec![2]).unwrap();
    let second = prepared(&mut sink, 2).unwrap().durable;
    second().unwrap_err();
}

#[test]
fn a_fresh_job_refuses_parts_that_are_there() {
    let by_parity = |sink: FileSink<u64>| sink.with_bucket_assigner(BucketAssigner::by(|n| format!("{}/x", n % 2)));
    for make in [(|sink| sink) as fn(FileSink<u64>) -> _, by_parity] {
        let parts = Parts::of(make);
        let mut sink = parts.open(0, &[]);
        sink.write(&mut vec![1]).unwrap();
        let transaction = prepare_for(&mut sink, 1, true);
        sink.commit(&transaction).unwrap();
        let error = refusal(&mut parts.attempt(0, 0), &[]);
        assert!(matches!(error, FileError::Exists { .. }), "{error}");
        // Restored from a savepoint, or restarted, it is the same job.
        let nothing = Reopened { checkpoint: CheckpointId(1), job_went_on: false, transactions: &[] };
        for restored in [reopened(&[transaction]), Some(nothing)] {
            parts.attempt(0, 0).open(restored).unwrap();
        }
        parts.attempt(0, 1).open(None).unwrap();
    }
}

/// The first attempt of the second job is lost before it opens its sink.
#[test]
fn a_later_attempt_replaces_the_output_of_its_own_job_and_of_no_other() {
    for is_in_sight in [false, true] {
        let parts = Parts::new();
        let run = |job: u8, attempt: u32, record: u64| -> Result<(), UserError> {
            let any = RuntimeContext::for_tests();
            let mut task = any.task().clone();
            task.job = JobId::from_bytes([job; 16]);
            let mut sink = parts.attempt(0, attempt);
            sink.in_sight = is_in_sight.then(|| PartInSight::new(0, 1));
            let context = RuntimeContext::new(task, any.operator(), any.metrics().clone(), any.waker());
            let mut sink = initialized(sink, SinkInit::new(&context, None, Vec::new()))?;
            sink.write(&mut vec![record])?;
            sink.prepare(END, true)?.iter().try_for_each(|all| sink.commit(&all.transaction))
        };
        run(1, 0, 10).unwrap();
        run(1, 1, 11).unwrap();
        let output = parts.files();
        assert!(matches!(&output[..], [part] if part.ends_with(": 11")), "{output:?}");
        for attempt in [1, 2] {
            run(2, attempt, 20).unwrap_err();
            assert_eq!(parts.files(), output);
        }
    }
}

/// Without checkpoints the end of the stream finishes all; an attempt that starts over writes over what the one before finished.
#[test]
fn the_end_of_a_stream_without_checkpoints_finishes_its_parts() {
    let parts = Parts::of(|sink| sink.with_rolling_policy(RollingPolicy::default().with_max_part_bytes(4)));
    for (attempt, numbers) in [(0, 10..15), (1, 20..22)] {
        let mut sink = parts.open(attempt, &[]);
        sink.write(&mut numbers.clone().collect()).unwrap();
        let all = prepare_for(&mut sink, END.0, true);
        sink.commit(&all).unwrap();
        assert!(sink.prepare(END, true).unwrap().is_some_and(|last| last.transaction.finished.is_empty()));
        assert_eq!(parts.finished(), numbers.map(|number| (number, 1)).collect());
    }
}

#[test]
fn parts_roll_by_size_time_and_quiet() {
    let parts = Parts::of(|sink| {
        let policy = RollingPolicy::on_checkpoint().with_max_part_bytes(6);
        sink.with_rolling_policy(policy).with_part_prefix("n").with_part_suffix(".txt")
    });
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![10, 11, 12, 13]).unwrap();
    sink.write(&mut vec![14]).unwrap();
    let transaction = prepare(&mut sink, 1);
    sink.commit(&transaction).unwrap();
    let expect = ["n-0-0000000001-0.txt: 10 11", "n-0-0000000001-1.txt: 12 13", "n-0-0000000001-2.txt: 14"];
    assert_eq!(parts.files(), expect);

    let parts = Parts::of(|sink| {
        let policy = RollingPolicy::default().with_rollover_interval(Duration::from_millis(100));
        sink.with_rolling_policy(policy.with_inactivity_interval(Duration::from_millis(30)))
    });
    let mut sink = parts.open(0, &[]);
    let at = |sink: &mut Sink, number: u64, now: i64| {
        sink.write_at(&mut vec![number], now).unwrap();
        let transaction = sink.parts.prepare_at(now as u64 + 1, false, now).unwrap();
        sink.commit(&transaction).unwrap();
        (transaction.finished.len(), transaction.going_on.len())
    };
    // It goes on over checkpoints until its time is over.
    assert_eq!([at(&mut sink, 1, 0), at(&mut sink, 2, 20), at(&mut sink, 3, 45)], [(0, 1); 3]);
    assert_eq!([at(&mut sink, 4, 70), at(&mut sink, 5, 95), at(&mut sink, 6, 100)], [(0, 1), (0, 1), (1, 1)]);
    assert_eq!(parts.files(), [".part-0-0000000101-0.0.pending: 6", "part-0-0000000001-0: 1 2 3 4 5"]);
    // Nothing more comes: the next checkpoint finishes it all the same.
    let quiet = sink.parts.prepare_at(200, false, 130).unwrap();
    sink.commit(&quiet).unwrap();
    assert_eq!(parts.files(), ["part-0-0000000001-0: 1 2 3 4 5", "part-0-0000000101-0: 6"]);
}

/// A part that goes on is in each checkpoint with its length: whatever was written to it later, and whatever became of it in a
/// checkpoint that was never complete, a restore finishes those bytes.
#[test]
fn what_a_checkpoint_has_of_a_part_that_goes_on_is_finished_by_who_restores_it() {
    let parts = Parts::of(|sink| sink);
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1]).unwrap();
    let first = prepare(&mut sink, 1);
    assert_eq!((first.finished.len(), first.going_on.len()), (0, 1));
    sink.write(&mut vec![2]).unwrap();
    let second = prepare(&mut sink, 2);
    sink.write(&mut vec![3]).unwrap();
    // The end, in a checkpoint that is not complete.
    prepare_for(&mut sink, 3, true);
    sink.write(&mut vec![4]).unwrap();
    // The state of 2 may still have the transaction of 1, whose bytes are also in it.
    let restored = [first, second];
    let mut next = parts.open(1, &restored);
    assert_eq!(parts.files(), ["part-0-0000000001-0: 1 2"]);
    // What is only believed dead goes on with its own files.
    sink.write(&mut vec![5]).unwrap();
    next.write(&mut vec![3]).unwrap();
    prepare(&mut next, 4);
    for attempt in 2..4 {
        parts.open(attempt, &restored);
        assert_eq!(parts.finished(), BTreeMap::from([(1, 1), (2, 1)]), "attempt {attempt}");
    }
    assert!(parts.files().iter().all(|file| !file.contains(".1.pending")), "{:?}", parts.files());
}

/// A savepoint has bytes of a part that the job has finished since: to restore it would write them a second time.
#[test]
fn bytes_that_the_job_has_finished_since_are_not_finished_again() {
    let parts = Parts::of(|sink| sink);
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1]).unwrap();
    let savepoint = prepare(&mut sink, 1);
    sink.write(&mut vec![2]).unwrap();
    let end = prepare_for(&mut sink, 2, true);
    sink.commit(&end).unwrap();
    let problem = problem(&mut parts.attempt(0, 0), &[savepoint]);
    assert!(problem.contains("has a part with records from after checkpoint 1"), "{problem}");
}

/// Whoever accepts it gets the records twice, and nothing that is there is changed, whatever fails after that.
#[test]
fn a_job_goes_on_beside_later_parts_if_it_accepts_them() {
    for make in GOING_ON_AND_ROLLED {
        let parts = Parts::of(make);
        let mut old = parts.open(0, &[]);
        old.write(&mut vec![1]).unwrap();
        let savepoint = [prepare(&mut old, 1)];
        old.write(&mut vec![2]).unwrap();
        let end = prepare_for(&mut old, 2, true);
        savepoint.iter().chain([&end]).for_each(|of| old.commit(of).unwrap());
        let before = parts.files();
        let (mut restored, option) = (savepoint.to_vec(), "execution.state-recovery.accept-inexact-output");
        for attempt in 0..3 {
            let context = if attempt == 0 { started(PreparedOutput::Promised) } else { RuntimeContext::for_tests() };
            let context = context.with_option(option, "true");
            let init = SinkInit::new(&context, reopened(&restored), Vec::new());
            let mut new = initialized(parts.attempt(0, attempt), init).unwrap();
            restored.iter().for_each(|of| new.commit(of).unwrap());
            new.write(&mut vec![2]).unwrap();
            restored = vec![prepare_for(&mut new, u64::from(attempt) + 2, true)];
        }
        let after = parts.files();
        assert!(before.iter().all(|part| after.contains(part)), "{before:?} {after:?}");
        assert_eq!(parts.finished(), BTreeMap::from([(1, 1), (2, 3)]));
    }
}

#[test]
fn a_job_goes_on_without_lost_parts_if_it_accepts_that() {
    for make in GOING_ON_AND_ROLLED {
        let (old, new) = (Parts::of(make), Parts::of(make));
        let mut sink = old.open(0, &[]);
        sink.write(&mut vec![1]).unwrap();
        let savepoint = [prepare(&mut sink, 1)];
        fs::remove_dir_all(old.out()).unwrap();
        let accepts =
            started(PreparedOutput::Promised).with_option("execution.state-recovery.accept-inexact-output", "true");
        let mut sink =
            initialized(new.attempt(0, 0), SinkInit::new(&accepts, reopened(&savepoint), Vec::new())).unwrap();
        savepoint.iter().for_each(|of| sink.commit(of).unwrap());
        assert!(new.finished().is_empty());
    }
}

/// A job of its own that begins anew or with a savepoint and what that has of all subtasks.
fn job(parts: &Parts, job: u8, savepoint: Option<&(FileTransaction, Vec<u8>)>) -> Result<Sink, UserError> {
    subtask(parts, job, 0, savepoint)
}

/// The same for any subtask. The first one has all parts of the savepoint.
fn subtask(
    parts: &Parts,
    job: u8,
    subtask: u32,
    savepoint: Option<&(FileTransaction, Vec<u8>)>,
) -> Result<Sink, UserError> {
    let any = RuntimeContext::for_tests();
    let mut task = any.task().clone();
    task.job = JobId::from_bytes([job; 16]);
    let context = RuntimeContext::new(task, any.operator(), any.metrics().clone(), any.waker());
    let context = context.starting_from(savepoint.map(|_| JobOrigin::default()));
    let notes = savepoint.iter().map(|(_, note)| note.clone()).collect();
    let transactions: Vec<_> = savepoint.iter().map(|(transaction, _)| transaction.clone()).collect();
    let own = if subtask == 0 { &transactions[..] } else { &[] };
    let checkpoint = |of: &FileTransaction| CheckpointId(of.checkpoint);
    let reopened = transactions.first().map(checkpoint);
    let reopened = reopened.map(|checkpoint| Reopened { checkpoint, job_went_on: false, transactions: own });
    let mut sink = initialized(parts.attempt(subtask, 0), SinkInit::new(&context, reopened, notes))?;
    own.iter().try_for_each(|of| sink.commit(of))?;
    Ok(sink)
}

#[test]
fn a_savepoint_whose_note_cannot_be_read_is_refused() {
    let parts = Parts::new();
    let mut first = job(&parts, 1, None).unwrap();
    first.write(&mut vec![1]).unwrap();
    let transaction = prepare(&mut first, 1);
    let state = encoded(&first.state());
    let before = parts.files();
    for (note, reason) in [
        ([&state[..], &[0]].concat(), "a format that this job cannot read"),
        (vec![0xff; 9], "a format that this job cannot read"),
        ([&[0xff; 8][..], &[2, 0, 0, 0], &state].concat(), "has version 2, and this job reads up to version 1"),
    ] {
        let refused = job(&parts, 2, Some(&(transaction.clone(), note))).err().unwrap();
        assert!(refused.is::<perennial::SuppressRestarts>() && refused.to_string().contains(reason), "{refused}");
        assert_eq!(parts.files(), before);
    }
}

/// The name of a part that went on over a checkpoint says nothing of its later records.
#[test]
fn a_part_that_has_grown_since_refuses_its_savepoint_in_every_subtask() {
    let parts = Parts::of(|sink| sink);
    let mut sink = job(&parts, 1, None).unwrap();
    sink.write(&mut vec![1]).unwrap();
    let savepoint = (prepare(&mut sink, 1), encoded(&sink.state()));
    let same = (prepare(&mut sink, 2), encoded(&sink.state()));
    sink.write(&mut vec![2]).unwrap();
    let end = prepare_for(&mut sink, 3, true);
    sink.commit(&end).unwrap();
    let before = parts.files();
    for (at, older) in [(0, &savepoint), (1, &savepoint), (1, &same)] {
        let problem = subtask(&parts, 2, at, Some(older)).err().unwrap().to_string();
        assert!(problem.contains("with records from after checkpoint"), "{problem}");
    }
    assert_eq!(parts.files(), before);
    let end = (end, encoded(&sink.state()));
    subtask(&parts, 2, 1, Some(&end)).unwrap();
}

/// Their checkpoints have the same numbers, and a reader takes away what is finished.
#[test]
fn of_jobs_that_start_from_one_savepoint_only_the_first_writes() {
    let parts = Parts::new();
    let take = |sink: &mut Sink, checkpoint| {
        sink.write(&mut vec![checkpoint]).unwrap();
        (prepare(sink, checkpoint), encoded(&sink.state()))
    };
    let savepoint = take(&mut job(&parts, 1, None).unwrap(), 1);
    let mut jobs = [2, 3].map(|number| job(&parts, number, Some(&savepoint)).unwrap());
    let taken = jobs.each_mut().map(|sink| take(sink, 2));
    assert_eq!(parts.files().iter().filter(|file| file.ends_with(".pending: 2")).count(), 2, "{:?}", parts.files());
    jobs[0].commit(&taken[0].0).unwrap();
    assert_eq!(parts.finished(), BTreeMap::from([(1, 1), (2, 1)]));
    let problem = job(&parts, 4, Some(&savepoint)).err().unwrap().to_string();
    assert!(problem.contains("the directory has a part from later checkpoints"), "{problem}");
    for file in parts.files().iter().filter(|file| !file.starts_with('.')) {
        fs::remove_file(parts.out().join(file.split_once(": ").unwrap().0)).unwrap();
    }
    for other in [&savepoint, &taken[1]] {
        let problem = job(&parts, 4, Some(other)).err().unwrap().to_string();
        assert!(
            problem.contains(&format!("has parts of job {} with records from after", JobId::from_bytes([2; 16]))),
            "{problem}"
        );
    }
    let mut next = job(&parts, 4, Some(&taken[0])).unwrap();
    let last = take(&mut next, 3);
    next.commit(&last.0).unwrap();
    job(&parts, 5, Some(&taken[0])).err().unwrap();
    job(&parts, 5, Some(&last)).unwrap();
    assert_eq!(parts.finished(), BTreeMap::from([(3, 1)]));
}

/// As above with parts of their own: what a job has finished after its savepoint is refused before anything is written beside it, whichever
/// subtask asks.
#[test]
fn parts_that_the_job_has_finished_since_refuse_its_savepoint() {
    let parts = Parts::of(|sink| {
        let sink = sink.with_bucket_assigner(BucketAssigner::by(|n| format!("b{n}")));
        sink.with_rolling_policy(RollingPolicy::on_checkpoint())
    });
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1]).unwrap();
    let savepoint = prepare(&mut sink, 1);
    sink.write(&mut vec![2]).unwrap();
    let next = prepare(&mut sink, 2);
    [&savepoint, &next].into_iter().for_each(|of| sink.commit(of).unwrap());
    let before = parts.files();
    for subtask in [0, 1] {
        let problem = problem(&mut parts.attempt(subtask, 0), std::slice::from_ref(&savepoint));
        assert!(problem.contains("has a part with records from after checkpoint 1"), "{problem}");
    }
    assert_eq!(parts.files(), before);
    // From the newest one it goes on, with nothing to do for what is finished.
    parts.attempt(0, 0).open(reopened(&[savepoint, next])).unwrap();
}

/// A savepoint is restored by a job that writes elsewhere, or under other names, while its own job is dead or goes on.
#[test]
fn a_savepoint_is_gone_on_from_in_another_directory() {
    let named: fn(FileSink<u64>) -> FileSink<u64> =
        |sink| sink.with_rolling_policy(RollingPolicy::default().with_max_part_bytes(2)).with_part_suffix(".txt");
    for goes_on in [false, true] {
        let (old, new) = (Parts::of(named), Parts::of(|sink| sink));
        let mut sink = old.open(0, &[]);
        // One part that waits for its commit, and one that is being written.
        sink.write(&mut vec![1]).unwrap();
        sink.write(&mut vec![2, 3]).unwrap();
        sink.parts.place = FileSink::<u64>::text(old.out()).with_part_suffix(".txt").build().unwrap().place;
        sink.write(&mut vec![4]).unwrap();
        let savepoint = prepare(&mut sink, 1);
        assert_eq!((savepoint.finished.len(), savepoint.going_on.len()), (3, 1));
        if goes_on {
            sink.write(&mut vec![5]).unwrap();
        }
        for attempt in 0..2 {
            new.open(attempt, std::slice::from_ref(&savepoint));
            assert_eq!(old.finished(), BTreeMap::from([(1, 1), (2, 1), (3, 1)]), "attempt {attempt}");
            assert_eq!(new.finished(), BTreeMap::from([(4, 1)]), "attempt {attempt}");
        }
        if goes_on {
            let end = prepare_for(&mut sink, 2, true);
            [&savepoint, &end].into_iter().for_each(|of| sink.commit(of).unwrap());
            assert_eq!(old.finished(), (1..6).map(|number| (number, 1)).collect());
            // Now the records before the savepoint are all there, and only those after it are left to write.
            let late = Parts::of(|sink| sink);
            late.open(0, std::slice::from_ref(&savepoint));
            assert!(late.finished().is_empty(), "{:?}", late.files());
        }
        // Without the old directory what it held is missed at once.
        fs::remove_dir_all(old.out()).unwrap();
        let problem = problem(&mut Parts::of(|sink| sink).attempt(0, 0), &[savepoint]);
        assert!(problem.starts_with("the records of 4 parts would be missing: "), "{problem}");
    }
}

#[test]
fn each_bucket_has_one_part_and_only_so_many_files_are_open() {
    let parts = Parts::of(|sink| sink.with_bucket_assigner(BucketAssigner::by(|n| format!("tens/{}", n / 10))));
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1, 11, 2, 12]).unwrap();
    assert_eq!(parts.files(), [".part-0-0-0.inprogress: 1 2", ".part-0-0-1.inprogress: 11 12"]);
    let all = 3 * DESCRIPTORS_MAX as u64;
    let round = |digit| (0..all).map(move |ten| ten * 10 + digit);
    sink.write(&mut round(3).chain(round(4)).collect()).unwrap();
    let descriptors = fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| entry.ok()?.path().read_link().ok());
    let out = parts.out().canonicalize().unwrap();
    assert_eq!(descriptors.filter(|path| path.starts_with(&out)).count(), DESCRIPTORS_MAX);
    prepare(&mut sink, 1);
    sink.write(&mut round(5).collect()).unwrap();
    let restored = prepare(&mut sink, 2);
    sink.write(&mut round(6).collect()).unwrap();
    prepare(&mut sink, 3);
    parts.open(1, &[restored]);
    assert_eq!(parts.files().len() as u64, all);
    assert!(parts.files().contains(&"tens/1/part-0-0000000001-1: 11 12 13 14 15".to_owned()), "{:?}", parts.files());
    let expect = (3..=5).flat_map(round).chain([1, 2, 11, 12]);
    assert_eq!(parts.finished(), expect.map(|number| (number, 1)).collect());
}

#[test]
fn a_closed_part_that_has_lost_bytes_fails_the_checkpoint() {
    for keeps_length in [false, true] {
        let parts = Parts::of(|sink| sink.with_bucket_assigner(BucketAssigner::by(u64::to_string)));
        let mut sink = parts.open(0, &[]);
        sink.write(&mut (0..=DESCRIPTORS_MAX as u64).collect()).unwrap();
        let Prepared { transaction, durable } = sink.prepare(CheckpointId(1), true).unwrap().unwrap();
        let path = transaction.pending(transaction.finished.last().unwrap());
        let length = if keeps_length { fs::read(&path).unwrap().len() } else { 0 };
        fs::write(path, vec![0; length]).unwrap();
        durable().unwrap_err();
    }
}

#[test]
fn parts_of_an_aborted_checkpoint_are_synced_by_the_next_also_without_new_records() {
    for buckets in [1, DESCRIPTORS_MAX as u64 + 1] {
        let parts = Parts::of(|sink| sink.with_bucket_assigner(BucketAssigner::by(u64::to_string)));
        let mut sink = parts.open(0, &[]);
        sink.write(&mut (0..buckets).collect()).unwrap();
        let aborted = sink.prepare(CheckpointId(1), true).unwrap().unwrap().transaction;
        prepare(&mut sink, 2);
        sink.commit(&aborted).unwrap();
        prepare(&mut sink, 3);
        assert!(prepared(&mut sink, 4).is_none());
    }
}

#[test]
fn buffers_stay_within_their_budget_without_more_files() {
    use perennial_formats::{AvroFile, Text};

    use crate::file::buffer::MEMORY_BYTES_MAX;
    use crate::{FileSource, FileSources};

    let directory = tempfile::tempdir().unwrap();
    let out = |name| directory.path().join(name);
    let avro = || AvroFile::new().with_schema("\"string\"").unwrap();
    let records: Vec<String> = (0..4 * MEMORY_BYTES_MAX / 1000).map(|number| format!("{number:01000}")).collect();
    for (sink, source) in [
        (FileSink::new(out("rows"), Text), FileSource::text(out("rows"))),
        (FileSink::new(out("gzip"), Text).with_compression(Compression::Gzip), FileSource::text(out("gzip"))),
        (FileSink::new(out("bulk"), avro()), FileSource::new(out("bulk"), avro())),
    ] {
        let sink = sink.with_bucket_assigner(BucketAssigner::by(|record: &String| record[998..].to_owned()));
        let mut sink = TwoPhaseParts::of(&sink.build().unwrap(), 0, 0);
        sink.open(None).unwrap();
        for batch in records.chunks(70) {
            sink.write_at(&mut batch.to_vec(), 0).unwrap();
            assert!(!sink.parts.buffers.is_full());
        }
        let transaction = sink.parts.prepare_at(1, true, 0).unwrap();
        assert_eq!(transaction.finished.len(), 100);
        sink.commit(&transaction).unwrap();
        let mut read = perennial::StreamExecutionEnvironment::local().read_files(source).execute_and_collect().unwrap();
        read.sort();
        assert!(read == records);
    }
}

#[test]
fn a_bucket_that_cannot_be_created_fails_before_the_checkpoint() {
    let parts = Parts::of(|sink| sink.with_bucket_assigner(BucketAssigner::by(|_| "README".to_owned())));
    let mut sink = parts.open(0, &[]);
    fs::write(parts.out().join("README"), "").unwrap();
    sink.write(&mut vec![1]).unwrap_err();
}

#[test]
fn an_older_checkpoint_with_too_long_a_bucket_is_restored() {
    let parts = Parts::new();
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1]).unwrap();
    let mut transaction = prepare(&mut sink, 1);
    transaction.finished[0].bucket = "商".repeat(90) + "/day=1";
    prepare(&mut parts.open(1, &[transaction]), 2);
    assert_eq!(parts.finished(), BTreeMap::from([(1, 1)]));
}

/// A part that is packed goes on over checkpoints, too, and what each has of it can be unpacked.
#[test]
fn a_packed_part_is_cut_behind_a_whole_piece() {
    let parts = Parts::of(|sink| sink.with_compression(Compression::Gzip).with_part_suffix(".txt"));
    let mut sink = parts.open(0, &[]);
    sink.write(&mut vec![1, 2]).unwrap();
    let first = prepare(&mut sink, 1);
    assert_eq!((first.finished.len(), first.going_on.len()), (0, 1));
    sink.write(&mut vec![3]).unwrap();
    prepare(&mut sink, 2);
    let mut sink = parts.open(1, &[first]);
    sink.write(&mut vec![4]).unwrap();
    let last = prepare_for(&mut sink, 3, true);
    sink.commit(&last).unwrap();
    let mut texts = Vec::new();
    for entry in fs::read_dir(parts.out()).unwrap() {
        let path = entry.unwrap().path();
        if path.to_str().unwrap().ends_with(".txt.gz") {
            let mut text = String::new();
            MultiGzDecoder::new(File::open(path).unwrap()).read_to_string(&mut text).unwrap();
            texts.push(text);
        }
    }
    texts.sort();
    assert_eq!(texts, ["1\n2\n", "4\n"]);
}
