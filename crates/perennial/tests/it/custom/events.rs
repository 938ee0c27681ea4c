//! When each `transform` calls the methods of `Operator`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use perennial::CheckpointId;
use perennial::operator::{Operator, OperatorSetup};
use perennial::prelude::*;
use perennial::testing::{Harness, TestJob};

/// Emits what it is told. Each record is the watermark that it asks for from then on.
#[derive(Clone, Default)]
struct Probe {
    watermark: i64,
    prepared: Arc<AtomicU32>,
    completed: Arc<AtomicU32>,
}

impl Operator<String> for Probe {
    fn on_watermark(&mut self, watermark: i64, out: &mut Collector<'_, String>) -> Result<i64, UserError> {
        out.collect(format!("in {watermark}"));
        Ok(self.watermark)
    }

    fn on_tick(&mut self, now_ms: i64, out: &mut Collector<'_, String>) -> Result<(), UserError> {
        out.output(&OutputTag::new("ticks"), now_ms);
        Ok(())
    }

    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Collector<'_, String>) -> Result<(), UserError> {
        self.prepared.fetch_add(1, Ordering::SeqCst);
        out.collect("snapshot".to_owned());
        Ok(())
    }

    fn notify_checkpoint_complete(&mut self, _: CheckpointId) -> Result<(), UserError> {
        self.completed.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn finish(&mut self, out: &mut Collector<'_, String>) -> Result<(), UserError> {
        out.collect("finish".to_owned());
        Ok(())
    }
}

impl ProcessFunction<i64, String> for Probe {
    fn process_element(&mut self, time: i64, _: &mut Collector<'_, String>) -> Result<(), UserError> {
        self.watermark = time;
        Ok(())
    }
}

impl KeyedProcessFunction<u64, i64, u64, String> for Probe {
    fn process_element(
        &mut self,
        _: &mut KeyContext<'_, u64>,
        time: i64,
        _: &mut KeyState<'_, u64>,
        out: &mut Collector<'_, String>,
    ) -> Result<(), UserError> {
        ProcessFunction::process_element(self, time, out)
    }
}

impl KeyedCoProcessFunction<u64, i64, i64, u64, String> for Probe {
    fn process_element1(
        &mut self,
        _: &mut KeyContext<'_, u64>,
        time: i64,
        _: &mut KeyState<'_, u64>,
        out: &mut Collector<'_, String>,
    ) -> Result<(), UserError> {
        ProcessFunction::process_element(self, time, out)
    }

    fn process_element2(
        &mut self,
        _: &mut KeyContext<'_, u64>,
        _: i64,
        _: &mut KeyState<'_, u64>,
        _: &mut Collector<'_, String>,
    ) -> Result<(), UserError> {
        Ok(())
    }
}

/// Puts the watermarks among the records.
#[derive(Clone)]
struct Watermarks;

impl ProcessFunction<String, String> for Watermarks {
    fn process_element(&mut self, record: String, out: &mut Collector<'_, String>) -> Result<(), UserError> {
        out.collect(record);
        Ok(())
    }
}

impl Operator<String> for Watermarks {
    fn on_watermark(&mut self, watermark: i64, out: &mut Collector<'_, String>) -> Result<i64, UserError> {
        out.collect(format!("out {watermark}"));
        Ok(watermark)
    }
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Plain,
    Keyed,
    Connected,
}

const KINDS: [Kind; 3] = [Kind::Plain, Kind::Keyed, Kind::Connected];

fn probed(input: &DataStream<i64>, kind: Kind, probe: Probe) -> DataStream<String> {
    let setup = OperatorSetup::new("Probe").with_tick_interval(Duration::from_millis(100));
    let keyed = input.key_by(|_| 0_u64);
    match kind {
        Kind::Plain => input.transform(setup, probe),
        Kind::Keyed => keyed.transform(setup, probe),
        Kind::Connected => keyed.connect(&keyed).transform(setup, probe),
    }
}

fn with_watermarks(input: &DataStream<i64>, kind: Kind) -> DataStream<String> {
    probed(input, kind, Probe::default()).transform(OperatorSetup::new("Watermarks"), Watermarks)
}

#[test]
fn a_held_watermark_never_falls_and_never_runs_ahead() {
    for kind in KINDS {
        let (mut harness, seen) = Harness::new(|input| with_watermarks(input, kind).collect()).unwrap();
        for (wanted, watermark) in [(i64::MIN, 1), (5, 10), (2, 20), (99, 30)] {
            harness.process_element(wanted, 0).unwrap();
            harness.process_watermark(watermark).unwrap();
        }
        assert_eq!(seen.take(), ["in 1", "in 10", "out 5", "in 20", "out 5", "in 30", "out 30"], "{kind:?}");
    }
}

#[test]
fn the_last_watermark_is_not_held_and_nothing_follows_finish() {
    for kind in KINDS {
        let env = crate::local_env(1);
        env.enable_checkpointing(Duration::from_secs(3600));
        let seen = with_watermarks(&env.from_collection([5]), kind).execute_and_collect().unwrap();
        let end = [format!("in {}", i64::MAX), format!("out {}", i64::MAX), "finish".to_owned()];
        assert!(seen.ends_with(&end), "{kind:?}: {seen:?}");
    }
}

#[test]
fn missed_ticks_are_skipped() {
    for kind in KINDS {
        let tag = OutputTag::<i64>::new("ticks");
        let build = |input: &_| probed(input, kind, Probe::default()).get_side_output(&tag).collect();
        let (mut harness, ticks) = Harness::new(build).unwrap();
        for time in [99, 100, 150, 1000, 1099, 1100] {
            harness.set_processing_time(time).unwrap();
        }
        assert_eq!(ticks.take(), [100, 1000, 1100], "{kind:?}");
    }
}

#[test]
fn what_is_emitted_for_a_snapshot_is_committed_with_it() {
    for kind in KINDS {
        let env = crate::local_env(1);
        env.enable_checkpointing(Duration::from_secs(3600));
        let probe = Probe::default();
        let seen = probed(&env.generate(|_| 0).rate(10.0), kind, probe.clone()).collect();
        let job = TestJob::start(&env).unwrap();
        job.checkpoint().unwrap();
        let mut committed = seen.take();
        assert!(!committed.is_empty(), "{kind:?}");
        job.stop().unwrap();
        committed.extend(seen.take());
        // The job also takes a periodic checkpoint when it starts.
        assert_eq!(committed, vec!["snapshot"; probe.prepared.load(Ordering::SeqCst) as usize], "{kind:?}");
        assert!(probe.completed.load(Ordering::SeqCst) >= 2, "{kind:?}");
    }
}
