use std::sync::Mutex;
use std::time::Instant;

use perennial_types::{CheckpointId, OperatorId, SnapshotKind};

use super::*;
use crate::SnapshotWriter;
use crate::meters::TaskMeters;

/// Notes what reaches it.
#[derive(Clone, Default)]
struct Notes(Arc<Mutex<Vec<String>>>);

impl Notes {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl Output<i64> for Notes {
    fn push(&mut self, batch: &mut Vec<i64>) -> Result<(), TaskError> {
        self.0.lock().unwrap().push(format!("{batch:?}"));
        batch.clear();
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(i64::MAX) => self.0.lock().unwrap().push("end".to_owned()),
            ChainEvent::Watermark(time) => self.0.lock().unwrap().push(format!("watermark {time}")),
            ChainEvent::Idle => self.0.lock().unwrap().push("idle".to_owned()),
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        Ok(())
    }
}

/// The operator before a notebook, and what tells it the time as a task does.
fn operator(
    bound_ms: Option<u64>,
    idle_ms: Option<u64>,
) -> (AssignWatermarks<i64>, Notes, impl FnMut(&mut AssignWatermarks<i64>, i64)) {
    let (notes, clock) = (Notes::default(), TaskClock::standing(0));
    let settings = WatermarkSettings {
        out_of_orderness: bound_ms.map(Duration::from_millis),
        idleness: idle_ms.map(Duration::from_millis),
        interval: Duration::from_millis(200),
    };
    let timestamps = Arc::new(|time: &i64| *time);
    let operator = AssignWatermarks::new(timestamps, settings, clock.clone(), Box::new(notes.clone()));
    let tell = move |operator: &mut AssignWatermarks<i64>, to_ms: i64| {
        clock.set(to_ms);
        if let Some(now) = clock.take_due() {
            operator.control(&mut ChainEvent::Time(now)).unwrap();
        }
    };
    (operator, notes, tell)
}

#[test]
fn the_watermark_is_behind_the_latest_record_and_comes_periodically() {
    let (mut operator, notes, mut tell) = operator(Some(10), None);
    operator.push(&mut vec![100, 300, 200]).unwrap();
    tell(&mut operator, 199);
    assert_eq!(notes.take(), ["[100, 300, 200]"]);
    tell(&mut operator, 200);
    assert_eq!(notes.take(), ["watermark 289"]);
    operator.push(&mut vec![250]).unwrap();
    tell(&mut operator, 400);
    assert_eq!(notes.take(), ["[250]"], "nothing new to say");
    // Told earlier than it asked for, by somebody else's wish: it asks again.
    operator.control(&mut ChainEvent::Time(500)).unwrap();
    operator.push(&mut vec![400]).unwrap();
    tell(&mut operator, 599);
    assert_eq!(notes.take(), ["[400]"]);
    tell(&mut operator, 1000);
    assert_eq!(notes.take(), ["watermark 389"]);
    // What was said before this operator counts for nothing, but that the input has ended.
    operator.control(&mut ChainEvent::Watermark(5_000)).unwrap();
    operator.control(&mut ChainEvent::Idle).unwrap();
    operator.control(&mut ChainEvent::Watermark(i64::MAX)).unwrap();
    assert_eq!(notes.take(), ["end"]);
}

#[test]
fn a_source_without_records_becomes_idle_and_comes_back() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(500));
    operator.push(&mut vec![10]).unwrap();
    tell(&mut operator, 200);
    assert_eq!(notes.take(), ["[10]", "watermark 9"]);
    // The task could not run for long: that is no idleness.
    tell(&mut operator, 5_000);
    assert!(notes.take().is_empty());
    tell(&mut operator, 5_200);
    tell(&mut operator, 5_400);
    assert_eq!(notes.take(), ["idle"]);
    tell(&mut operator, 5_600);
    assert!(notes.take().is_empty(), "said once");
    operator.push(&mut vec![20]).unwrap();
    tell(&mut operator, 5_800);
    assert_eq!(notes.take(), ["[20]", "watermark 19"]);
    for at in 0..3 {
        tell(&mut operator, 6_000 + at * 200);
    }
    assert_eq!(notes.take(), ["idle"]);
}

#[test]
fn without_watermarks_nothing_is_waited_for() {
    let (mut operator, notes, _) = operator(None, None);
    assert_eq!(operator.clock.due(), None);
    operator.push(&mut vec![1]).unwrap();
    operator.control(&mut ChainEvent::Watermark(i64::MAX)).unwrap();
    assert_eq!(notes.take(), ["[1]", "end"]);
}

/// A generator that knows from the record how far event time is: numbers from 1000 on say so.
struct Markers;

impl WatermarkGenerator<i64> for Markers {
    fn on_event(&mut self, record: &i64, _timestamp: i64) -> Option<i64> {
        (*record >= 1000).then_some(*record - 1000)
    }
}

#[test]
fn a_split_that_is_behind_holds_back_the_watermark() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(1000));
    operator.control(&mut ChainEvent::Splits(&[7, 8])).unwrap();
    operator.control(&mut ChainEvent::From(7)).unwrap();
    operator.push(&mut vec![5000]).unwrap();
    tell(&mut operator, 200);
    assert_eq!(notes.take(), ["[5000]"], "split 8 has given nothing yet");
    operator.control(&mut ChainEvent::From(8)).unwrap();
    operator.push(&mut vec![10]).unwrap();
    tell(&mut operator, 400);
    assert_eq!(notes.take(), ["[10]", "watermark 9"]);
    operator.push(&mut vec![20]).unwrap();
    tell(&mut operator, 600);
    assert_eq!(notes.take(), ["[20]", "watermark 19"]);
    // Another reader has taken split 8 over.
    operator.control(&mut ChainEvent::Splits(&[7])).unwrap();
    tell(&mut operator, 800);
    assert_eq!(notes.take(), ["watermark 4999"]);
    operator.control(&mut ChainEvent::Splits(&[])).unwrap();
    tell(&mut operator, 1000);
    assert_eq!(notes.take(), ["idle"], "nobody waits for a subtask without splits");
    operator.control(&mut ChainEvent::Splits(&[9])).unwrap();
    operator.control(&mut ChainEvent::From(9)).unwrap();
    operator.push(&mut vec![6000]).unwrap();
    tell(&mut operator, 1200);
    assert_eq!(notes.take(), ["[6000]", "watermark 5999"]);
}

#[test]
fn a_split_without_records_is_waited_for_until_it_is_idle() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(500));
    operator.control(&mut ChainEvent::Splits(&[1, 2])).unwrap();
    for at in 1..=3 {
        operator.control(&mut ChainEvent::From(1)).unwrap();
        operator.push(&mut vec![at * 10]).unwrap();
        tell(&mut operator, at * 200);
    }
    assert_eq!(notes.take(), ["[10]", "[20]", "[30]", "watermark 29"]);
}

#[test]
fn a_watermark_comes_right_behind_the_record_that_brings_it() {
    let (notes, clock) = (Notes::default(), TaskClock::standing(0));
    let settings = WatermarkSettings { out_of_orderness: None, idleness: None, interval: Duration::from_millis(200) };
    let generator: GeneratorFactory<i64> = Arc::new(|| Box::new(Markers));
    let (timestamps, next) = (Arc::new(|time: &i64| *time), Box::new(notes.clone()));
    let mut operator = AssignWatermarks::with_generator(timestamps, settings, Some(generator), clock, next);
    operator.push(&mut vec![1, 2, 1005, 3, 1004, 1009, 4]).unwrap();
    assert_eq!(notes.take(), ["[1, 2, 1005]", "watermark 5", "[3, 1004, 1009]", "watermark 9", "[4]"]);
}

#[test]
fn a_split_that_is_silent_while_others_give_records_is_told_of() {
    let (operator, _, mut tell) = operator(Some(0), None);
    let task = TaskMeters::default();
    let mut operator = operator.measured_by(task.operator(OperatorId::of_uid("watermarks")));
    operator.control(&mut ChainEvent::Splits(&[1, 2, 3])).unwrap();
    for at in 1..=30 {
        operator.control(&mut ChainEvent::From(1)).unwrap();
        operator.push(&mut vec![at]).unwrap();
        tell(&mut operator, at * 200);
    }
    let told =
        || task.sample(Instant::now()).operators[0].own.iter().map(|one| one.value().as_f64()).collect::<Vec<_>>();
    assert_eq!(told(), [2.0]);
    // Nobody gives any: that is no fault of these two.
    (31..=60).for_each(|at| tell(&mut operator, at * 200));
    assert_eq!(told(), [0.0]);
}

#[test]
fn time_in_which_the_input_is_not_read_is_no_idleness() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(400));
    operator.push(&mut vec![10]).unwrap();
    for at in 1..=10 {
        operator.control(&mut ChainEvent::InputPaused).unwrap();
        tell(&mut operator, at * 200);
    }
    assert_eq!(notes.take(), ["[10]", "watermark 9"]);
    (11..=12).for_each(|at| tell(&mut operator, at * 200));
    assert_eq!(notes.take(), ["idle"]);
}

#[test]
fn a_split_with_a_backlog_is_never_idle() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(400));
    operator.control(&mut ChainEvent::Splits(&[1, 2])).unwrap();
    operator.control(&mut ChainEvent::From(1)).unwrap();
    let mut now = 0;
    let mut watermarks_with = |backlog: &[u64], intervals| {
        operator.control(&mut ChainEvent::Backlog(backlog)).unwrap();
        for _ in 0..intervals {
            now += 200;
            operator.push(&mut vec![now]).unwrap();
            tell(&mut operator, now);
        }
        notes.take().into_iter().filter(|note| !note.starts_with('[')).collect::<Vec<_>>()
    };
    assert_eq!(watermarks_with(&[2], 10), [""; 0]);
    assert_eq!(watermarks_with(&[], 2), ["watermark 2399"]);
    assert_eq!(watermarks_with(&[2], 10), [""; 0], "a backlog ends the idleness before its first record is read");
}

#[test]
fn a_busy_split_whose_records_are_filtered_out_becomes_idle() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(600));
    operator.control(&mut ChainEvent::Splits(&[1])).unwrap();
    for at in 1..=6 {
        let backlog: &[u64] = if at % 2 == 0 { &[] } else { &[1] };
        operator.control(&mut ChainEvent::Backlog(backlog)).unwrap();
        tell(&mut operator, at * 200);
    }
    assert_eq!(notes.take(), ["idle"]);
}

#[test]
fn an_empty_split_that_becomes_idle_last_releases_the_watermark() {
    let (mut operator, notes, mut tell) = operator(Some(0), Some(400));
    operator.control(&mut ChainEvent::Splits(&[1, 2])).unwrap();
    operator.control(&mut ChainEvent::Backlog(&[2])).unwrap();
    operator.control(&mut ChainEvent::From(1)).unwrap();
    operator.push(&mut vec![10]).unwrap();
    (1..=5).for_each(|at| tell(&mut operator, at * 200));
    assert_eq!(notes.take(), ["[10]"]);
    operator.control(&mut ChainEvent::Backlog(&[])).unwrap();
    (6..=9).for_each(|at| tell(&mut operator, at * 200));
    assert_eq!(notes.take(), ["watermark 9", "idle"]);
}

/// The snapshot of a subtask whose splits had one record each, at these times, and then none for `quiet_ms`.
fn snapshot(subtask: (u32, u32), is_stable: bool, splits: &[(u64, i64)], quiet_ms: i64) -> SnapshotWriter {
    let (operator, _, mut tell) = operator(Some(0), Some(40_000));
    let mut operator = operator.checkpointed(StateContext::restored_from([]), subtask).unwrap();
    if is_stable {
        operator.control(&mut ChainEvent::StableSplits).unwrap();
    }
    operator.control(&mut ChainEvent::Splits(&Vec::from_iter(splits.iter().map(|(id, _)| *id)))).unwrap();
    for (id, time) in splits {
        operator.control(&mut ChainEvent::From(*id)).unwrap();
        operator.push(&mut vec![*time]).unwrap();
    }
    (1..=quiet_ms / 200).for_each(|step| tell(&mut operator, step * 200));
    let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
    operator.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
    writer
}

/// What a restored subtask that gets no records emits in 3 s, with the time of each event.
fn resumed(
    snapshots: impl IntoIterator<Item = SnapshotWriter>,
    subtask: (u32, u32),
    splits: &[u64],
    backlog: &[u64],
) -> Vec<String> {
    let (operator, notes, mut tell) = operator(Some(0), Some(40_000));
    let mut operator = operator.checkpointed(StateContext::restored_from(snapshots), subtask).unwrap();
    let mut emitted = Vec::new();
    for now_ms in (0..=3_000).step_by(200) {
        tell(&mut operator, now_ms);
        emitted.extend(notes.take().iter().map(|note| format!("{now_ms}: {note}")));
        if now_ms == 0 {
            for mut event in [ChainEvent::StableSplits, ChainEvent::Splits(splits), ChainEvent::Backlog(backlog)] {
                operator.control(&mut event).unwrap();
            }
        }
    }
    emitted
}

#[test]
fn a_restored_subtask_emits_its_watermark_without_a_record() {
    let after = |quiet_ms| resumed([snapshot((0, 1), false, &[(0, 100)], quiet_ms)], (0, 1), &[0], &[]);
    assert_eq!(after(200), ["0: watermark 99"]);
    assert_eq!(after(0), ["200: watermark 99"], "it was not due yet");
}

#[test]
fn an_idle_split_is_soon_idle_again_unless_it_has_records() {
    let idle = || [snapshot((0, 1), true, &[(1, 100), (2, 500)], 41_000)];
    assert_eq!(resumed(idle(), (0, 1), &[1, 2], &[]), ["0: watermark 499", "2000: idle"]);
    assert_eq!(resumed(idle(), (0, 1), &[1, 2], &[1]), ["0: watermark 499"]);
}

#[test]
fn a_split_with_a_stable_number_takes_its_watermark_to_another_subtask() {
    let before = |is_stable| {
        [snapshot((0, 2), is_stable, &[(1, 100), (2, 500)], 200), snapshot((1, 2), is_stable, &[(3, 300)], 200)]
    };
    assert_eq!(resumed(before(true), (1, 3), &[2, 3], &[]), ["0: watermark 99", "200: watermark 299"]);
    assert_eq!(resumed(before(false), (1, 3), &[2, 3], &[]), ["0: watermark 99"]);
    assert_eq!(resumed(before(false), (1, 2), &[3], &[]), ["0: watermark 299"]);
}

#[test]
fn idle_subtasks_reach_the_highest_watermark_again_after_a_rescale() {
    let before = [snapshot((0, 2), false, &[(0, 100)], 41_000), snapshot((1, 2), false, &[(0, 300)], 41_000)];
    assert_eq!(resumed(before, (0, 1), &[0], &[]), ["0: watermark 99", "2000: watermark 299", "2000: idle"]);
}

/// Later than any clock.
const FUTURE: i64 = i64::MAX / 2;

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn future_timestamps_are_counted_and_neither_advance_the_watermark_nor_prevent_idleness() {
    let ((operator, notes, mut tell), metrics) = (operator(Some(0), Some(400)), crate::MetricGroup::default());
    let mut operator = operator.with_max_future_skew(DAY, metrics.counter("future"));
    // A real date, on a clock that stands in 1970.
    operator.push(&mut vec![FUTURE, 1_700_000_000_000, i64::MAX]).unwrap();
    for at in 1..=3 {
        operator.push(&mut vec![FUTURE]).unwrap();
        tell(&mut operator, at * 200);
    }
    let (records, events): (Vec<_>, Vec<_>) = notes.take().into_iter().partition(|note| note.starts_with('['));
    assert_eq!(events, ["watermark 1699999999999", "idle"]);
    assert_eq!((records.len(), metrics.sample()[0].bits), (4, 5));
}

/// Emits twice the highest time so far.
struct Doubling(i64);

impl WatermarkGenerator<i64> for Doubling {
    fn on_event(&mut self, _: &i64, timestamp: i64) -> Option<i64> {
        self.0 = self.0.max(timestamp * 2);
        Some(self.0)
    }
}

#[test]
fn a_generator_that_has_made_a_future_watermark_is_replaced() {
    let (notes, clock, metrics) = (Notes::default(), TaskClock::standing(0), crate::MetricGroup::default());
    let settings = WatermarkSettings { out_of_orderness: None, idleness: None, interval: Duration::from_millis(200) };
    let generator: GeneratorFactory<i64> = Arc::new(|| Box::new(Doubling(0)));
    let (timestamps, next) = (Arc::new(|time: &i64| *time), Box::new(notes.clone()));
    let operator = AssignWatermarks::with_generator(timestamps, settings, Some(generator), clock, next);
    let mut operator = operator.with_max_future_skew(DAY, metrics.counter("future"));
    operator.push(&mut vec![1, i64::MAX, 1_700_000_000_000, 2]).unwrap();
    let events = Vec::from_iter(notes.take().into_iter().filter(|note| !note.starts_with('[')));
    assert_eq!(events, ["watermark 2", "watermark 4"]);
    assert_eq!(metrics.sample()[0].bits, 2);
}
