//! Functions by themselves.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use perennial_runtime::local::{ClientError, LocalRun, SteppedRun};
use perennial_runtime::{RuntimeContext, Source, SourceOutput, SourceStatus, UserError};
use perennial_types::{CheckpointId, Record};

use super::records::{self, TestEvent};
use super::{Savepoint, refused};
use crate::{DataStream, JobError, StreamExecutionEnvironment};

/// Gives a function single records, watermarks and times, and lets it do at once all that follows. Flink's
/// `KeyedOneInputStreamOperatorTestHarness`, for any function and any piece of a job.
///
/// Everything runs in the thread of the test with parallelism 1, but for what has threads of its own: blocking sinks and functions that ask
/// others. Processing time begins at 0 and stands still until it is set.
///
/// ```
/// use perennial::prelude::*;
/// use perennial::testing::Harness;
///
/// /// Counts the visits of each name in an hour of event time.
/// #[derive(Clone)]
/// struct Visits;
///
/// impl KeyedProcessFunction<String, String, u64, (String, u64)> for Visits {
///     fn process_element(
///         &mut self,
///         ctx: &mut KeyContext<'_, String>,
///         _name: String,
///         visits: &mut KeyState<'_, u64>,
///         _out: &mut Collector<'_, (String, u64)>,
///     ) -> Result<(), UserError> {
///         if **visits == 0 {
///             ctx.register_event_time_timer(ctx.timestamp().unwrap_or_default() + 3_600_000);
///         }
///         **visits += 1;
///         Ok(())
///     }
///
///     fn on_timer(
///         &mut self,
///         _timer: Timer,
///         ctx: &mut KeyContext<'_, String>,
///         visits: &mut KeyState<'_, u64>,
///         out: &mut Collector<'_, (String, u64)>,
///     ) -> Result<(), UserError> {
///         out.collect((ctx.key().clone(), **visits));
///         visits.clear();
///         Ok(())
///     }
/// }
///
/// # fn main() -> Result<(), JobError> {
/// let build = |names: &DataStream<String>| names.key_by(String::clone).process_with(Visits).collect();
/// let (mut harness, counts) = Harness::new(build)?;
/// harness.process_element("ann".to_owned(), 1_000)?;
/// harness.process_element("ann".to_owned(), 2_000)?;
/// harness.process_watermark(3_600_999)?;
/// assert_eq!(counts.take(), []);
///
/// // What it goes on from after a failure.
/// let snapshot = harness.snapshot()?;
/// let (mut harness, counts) = Harness::restore(&snapshot, build)?;
/// harness.process_watermark(3_601_000)?;
/// assert_eq!(counts.take(), [("ann".to_owned(), 2)]);
/// # Ok(())
/// # }
/// ```
pub struct Harness<T> {
    /// None once it has ended.
    run: Option<SteppedRun>,
    /// It may have to begin anew.
    _from: Option<Savepoint>,
    input: Input<T>,
}

/// What the function is yet to be given.
struct Input<T> {
    events: Given<T>,
    /// Of the record at hand.
    timestamp: Arc<AtomicI64>,
}

impl<T: Record> Harness<T> {
    /// Tests what `build` makes of a stream, and returns what it returns: mostly outputs and side outputs, each
    /// [collected](DataStream::collect).
    pub fn new<R>(build: impl FnOnce(&DataStream<T>) -> R) -> Result<(Self, R), JobError> {
        Self::start(&StreamExecutionEnvironment::local(), None, build)
    }

    /// As [`new`](Self::new), and goes on from a snapshot.
    pub fn restore<R>(snapshot: &Savepoint, build: impl FnOnce(&DataStream<T>) -> R) -> Result<(Self, R), JobError> {
        let env = StreamExecutionEnvironment::local();
        snapshot.restore_into(&env);
        Self::start(&env, Some(snapshot.clone()), build)
    }

    fn start<R>(
        env: &StreamExecutionEnvironment,
        from: Option<Savepoint>,
        build: impl FnOnce(&DataStream<T>) -> R,
    ) -> Result<(Self, R), JobError> {
        env.set_parallelism(1);
        let input = Input { events: Given(Arc::default()), timestamp: Arc::default() };
        let (events, timestamp) = (input.events.clone(), Arc::clone(&input.timestamp));
        let events = env.add_single_source("Test", move |_| Ok::<_, UserError>(events.clone()));
        // Each record is through before the next one comes.
        let records = records::play(&events).with_timestamps(move |_| timestamp.load(Ordering::Relaxed));
        let outputs = build(&records);
        let run = LocalRun::new(env.effective_options()).ending_with_first_failure();
        let run = SteppedRun::start(run, &env.executable()?, 0)?;
        let mut this = Self { run: Some(run), _from: from, input };
        this.go_on(|run| run.settle())?;
        Ok((this, outputs))
    }

    /// Gives it a record with this event time, in ms since 1970.
    pub fn process_element(&mut self, record: T, timestamp: i64) -> Result<(), JobError> {
        self.input.timestamp.store(timestamp, Ordering::Relaxed);
        self.process((Some(record), timestamp))
    }

    /// Tells it that event time has come so far: timers fire, windows close.
    pub fn process_watermark(&mut self, time_ms: i64) -> Result<(), JobError> {
        self.process((None, time_ms))
    }

    fn process(&mut self, event: TestEvent<T>) -> Result<(), JobError> {
        self.input.events.0.lock().unwrap_or_else(PoisonError::into_inner).push(event);
        self.go_on(|run| run.settle())
    }

    /// Sets the processing time, in ms since 1970: timers that are due fire.
    pub fn set_processing_time(&mut self, time_ms: i64) -> Result<(), JobError> {
        self.go_on(|run| run.set_time(time_ms))
    }

    /// Takes what a checkpoint would have of it.
    pub fn snapshot(&mut self) -> Result<Savepoint, JobError> {
        let run = self.run.as_mut().ok_or_else(has_ended)?;
        Savepoint::take(|directory| run.savepoint(directory)).map_err(refused)
    }

    /// Does something; if the job ends by that, it has failed.
    fn go_on(&mut self, go_on: impl FnOnce(&mut SteppedRun) -> bool) -> Result<(), JobError> {
        if go_on(self.run.as_mut().ok_or_else(has_ended)?) {
            return Ok(());
        }
        self.run.take().map_or(Ok(()), SteppedRun::end)?;
        Err(has_ended())
    }
}

fn has_ended() -> JobError {
    refused(ClientError::Ended)
}

impl<T> Drop for Harness<T> {
    fn drop(&mut self) {
        // A failure was returned when it came.
        let _ = self.run.take().map(SteppedRun::end);
    }
}

impl<T> Clone for Given<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// Reads what a test gives, and waits for more.
struct Given<T>(Arc<Mutex<Vec<TestEvent<T>>>>);

impl<T: Record> Source<TestEvent<T>> for Given<T> {
    type Split = ();

    fn open(&mut self, _: &RuntimeContext, _: Option<Vec<()>>) -> Result<(), UserError> {
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<TestEvent<T>>) -> Result<SourceStatus, UserError> {
        let mut given = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let status = if given.is_empty() { SourceStatus::Wait(Duration::ZERO) } else { SourceStatus::More };
        out.records().append(&mut given);
        Ok(status)
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<()>, UserError> {
        Ok(Vec::new())
    }
}
