use std::sync::{Arc, Mutex};

use perennial_types::{CheckpointId, OperatorId, SnapshotKind};

use super::*;
use crate::{SnapshotWriter, UserError};

/// Notes what reaches it.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl Output<u64> for Notes {
    fn push(&mut self, batch: &mut Vec<u64>) -> Result<(), TaskError> {
        self.0.lock().unwrap().extend(batch.drain(..).map(|result| result.to_string()));
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if let ChainEvent::Watermark(time) = event {
            self.0.lock().unwrap().push(format!("watermark {time}"));
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        Ok(())
    }
}

/// Keeps the calls for the test to answer, in their order.
#[derive(Clone, Default)]
struct Asked(Arc<Mutex<Vec<Request>>>);

/// From here on, a record is its own result without a call.
const CACHED_MIN: u64 = 1_000_000;

type Request = (u64, ResultFuture<u64>);

impl Asked {
    fn records(&self) -> Vec<u64> {
        self.0.lock().unwrap().iter().map(|(record, _)| *record).collect()
    }

    /// Takes the call for this record.
    fn call(&self, record: u64) -> ResultFuture<u64> {
        let mut calls = self.0.lock().unwrap();
        let at = calls.iter().position(|(asked, _)| *asked == record).expect("it was asked for");
        calls.remove(at).1
    }
}

impl AsyncFunction<u64, u64> for Asked {
    fn async_invoke(&mut self, record: u64, result: ResultFuture<u64>) -> Result<(), UserError> {
        self.0.lock().unwrap().push((record, result));
        Ok(())
    }

    fn try_complete(&mut self, record: u64, results: &mut Vec<u64>) -> Result<Option<u64>, UserError> {
        results.extend((record >= CACHED_MIN).then_some(record));
        Ok((record < CACHED_MIN).then_some(record))
    }
}

struct Bench {
    operator: AsyncWait<u64, u64, Asked>,
    asked: Asked,
    notes: Notes,
    clock: TaskClock,
}

impl Bench {
    fn new(settings: AsyncSettings, order: ResultOrder) -> Self {
        Self::with_state(StateContext::fresh(OperatorId::of_uid("ask"), "ask"), settings, order)
    }

    fn with_state(of: StateContext, settings: AsyncSettings, order: ResultOrder) -> Self {
        let (asked, notes, clock) = (Asked::default(), Notes::default(), TaskClock::standing(0));
        let (context, next) = (RuntimeContext::for_tests(), Box::new(notes.clone()));
        let surroundings = (&context, clock.clone(), Hold::default());
        let operator = AsyncWait::new(of, asked.clone(), (settings, order), surroundings, next).unwrap();
        Self { operator, asked, notes, clock }
    }

    /// What the task does when it is woken.
    fn at(&mut self, now_ms: i64) -> Result<(), TaskError> {
        self.clock.set(now_ms);
        self.operator.control(&mut ChainEvent::Time(now_ms))
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
        self.operator.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
        writer
    }

    fn unfinished(&mut self) -> Vec<u64> {
        let part = self.snapshot().parts.into_values().next().unwrap();
        part.list.iter().map(|bytes| u64::decode(&mut bytes.as_slice()).unwrap()).collect()
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn ordered_results_wait_for_those_before_them() {
    let mut bench = Bench::new(AsyncSettings::new(SECOND).with_capacity(3), ResultOrder::Ordered);
    bench.operator.push(&mut vec![1, 2, 3, 4]).unwrap();
    assert_eq!(bench.asked.records(), [1, 2, 3], "there is room for three");
    assert_eq!(bench.unfinished(), [1, 2, 3, 4]);
    bench.asked.call(2).complete([20, 21]);
    bench.at(1).unwrap();
    assert!(bench.notes.take().is_empty());
    bench.asked.call(1).complete([10]);
    bench.at(2).unwrap();
    assert_eq!((bench.notes.take(), bench.asked.records()), (vec!["10".into(), "20".into(), "21".into()], vec![3, 4]));
    assert_eq!(bench.unfinished(), [3, 4]);
}

#[test]
fn cached_results_skip_the_queue_only_while_it_is_empty() {
    let mut bench = Bench::new(AsyncSettings::new(SECOND), ResultOrder::Ordered);
    bench.operator.push(&mut vec![1_000_001, 1_000_002, 1, 1_000_003]).unwrap();
    assert_eq!(bench.notes.take(), ["1000001", "1000002"]);
    bench.operator.push(&mut vec![1_000_004]).unwrap();
    assert!(bench.notes.take().is_empty());
    assert_eq!(bench.unfinished(), [1, 1_000_003, 1_000_004]);
}

#[test]
fn unordered_results_overtake_each_other_and_no_watermark() {
    let mut bench = Bench::new(AsyncSettings::new(SECOND), ResultOrder::Unordered);
    bench.operator.push(&mut vec![1, 2]).unwrap();
    bench.operator.control(&mut ChainEvent::Watermark(7)).unwrap();
    bench.operator.push(&mut vec![3]).unwrap();
    bench.asked.call(3).complete([30]);
    bench.asked.call(2).complete([20]);
    bench.at(1).unwrap();
    assert_eq!(bench.notes.take(), ["20"]);
    assert_eq!(bench.unfinished(), [1, 3]);
    bench.asked.call(1).complete([]);
    bench.at(2).unwrap();
    assert_eq!(bench.notes.take(), ["watermark 7", "30"]);
    assert!(bench.unfinished().is_empty());
}

#[test]
fn a_failed_call_is_made_again_after_its_delay_and_then_fails_the_task() {
    let settings = AsyncSettings::new(SECOND).with_retries(1, Duration::from_millis(100));
    let mut bench = Bench::new(settings, ResultOrder::Ordered);
    bench.operator.push(&mut vec![1]).unwrap();
    bench.asked.call(1).complete_exceptionally("busy");
    bench.at(10).unwrap();
    bench.at(109).unwrap();
    assert!(bench.asked.records().is_empty());
    assert_eq!(bench.clock.due(), Some(110));
    bench.at(110).unwrap();
    drop(bench.asked.call(1));
    let error = bench.at(120).unwrap_err();
    assert!(matches!(error, TaskError::User { source, .. } if source.to_string().contains("without a result")));
}

#[test]
fn a_record_without_a_result_in_time_fails_the_task() {
    let mut bench = Bench::new(AsyncSettings::new(SECOND), ResultOrder::Unordered);
    bench.operator.push(&mut vec![1]).unwrap();
    bench.at(999).unwrap();
    assert!(matches!(bench.at(1000), Err(TaskError::User { .. })));
}

#[test]
fn the_end_of_the_input_waits_for_all_results() {
    let mut bench = Bench::new(AsyncSettings::new(SECOND).with_capacity(1), ResultOrder::Ordered);
    bench.operator.push(&mut vec![1, 2, 3]).unwrap();
    let asked = bench.asked.clone();
    let answers = std::thread::spawn(move || {
        for record in 1..=3 {
            while asked.records().is_empty() {
                std::thread::yield_now();
            }
            asked.call(record).complete([record * 10]);
        }
    });
    bench.operator.finish().unwrap();
    answers.join().unwrap();
    assert_eq!(bench.notes.take(), ["10", "20", "30"]);
}

#[test]
fn a_stop_that_drains_stores_no_record() {
    let mut bench = Bench::new(AsyncSettings::new(SECOND).with_drain_on_stop(), ResultOrder::Ordered);
    bench.operator.push(&mut vec![1]).unwrap();
    assert_eq!(bench.unfinished(), [1]);
    bench.asked.call(1).complete([10]);
    let mut writer = SnapshotWriter::new(CheckpointId(2), SnapshotKind::Suspend { drain: false });
    bench.operator.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
    assert!(writer.parts.values().all(|part| part.list.is_empty()));
    assert!(bench.notes.take().contains(&"10".to_owned()));
}

#[test]
fn a_watermark_without_records_in_front_goes_on_at_once() {
    for order in [ResultOrder::Ordered, ResultOrder::Unordered] {
        let mut bench = Bench::new(AsyncSettings::new(SECOND), order);
        bench.operator.control(&mut ChainEvent::Watermark(7)).unwrap();
        assert_eq!(bench.notes.take(), ["watermark 7"]);
        bench.operator.control(&mut ChainEvent::Watermark(i64::MAX)).unwrap();
        bench.operator.finish().unwrap();
    }
}

#[test]
fn the_splits_of_waiting_records_keep_their_bytes() {
    let settings = AsyncSettings::new(SECOND).with_capacity(2);
    let mut bench = Bench::new(settings, ResultOrder::Ordered);
    for (split, mut records) in [(7, vec![1, 2]), (9, vec![3])] {
        bench.operator.control(&mut ChainEvent::From(split)).unwrap();
        bench.operator.push(&mut records).unwrap();
    }
    bench.asked.call(1).complete([10]);
    bench.at(1).unwrap();
    let mut restored =
        Bench::with_state(StateContext::restored_from([bench.snapshot()]), settings, ResultOrder::Ordered);
    assert_eq!(restored.unfinished(), [2, 3]);
    let splits = restored.snapshot().parts.into_values().next().unwrap().broadcast.unwrap();
    assert_eq!(splits, [2, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0, 0, 1, 9, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn a_checkpoint_that_drains_follows_the_results_and_has_no_record() {
    let mut bench = Bench::new(AsyncSettings::new(3600 * SECOND), ResultOrder::OrderedWithoutKeys);
    bench.operator.push(&mut vec![1, 2]).unwrap();
    [2, 1].into_iter().for_each(|record| bench.asked.call(record).complete(vec![record * 10]));
    assert_eq!(bench.unfinished(), [0; 0]);
    assert_eq!(bench.notes.take(), ["10", "20"]);
}

#[test]
fn a_record_without_a_key_is_stored_only_if_it_can_move_with_its_split() {
    for (is_by_number, split, is_stored) in [(true, Some(3), true), (true, None, false), (false, Some(3), false)] {
        let mut bench = Bench::new(AsyncSettings::new(3600 * SECOND), ResultOrder::OrderedWithoutKeys);
        let events = is_by_number.then_some(ChainEvent::SplitsAssignedByNumber).into_iter();
        events.chain(split.map(ChainEvent::From)).for_each(|mut event| bench.operator.control(&mut event).unwrap());
        bench.operator.push(&mut vec![1]).unwrap();
        bench.asked.call(1).complete([10]);
        assert_eq!(bench.unfinished() == [1], is_stored, "{is_by_number} {split:?}");
        assert_eq!(bench.notes.take().is_empty(), is_stored);
    }
}
