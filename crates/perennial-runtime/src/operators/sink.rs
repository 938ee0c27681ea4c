//! Where records leave the job.

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::pacing::CallCost;
use crate::{
    ChainEvent, Counters, Flushing, Lease, Output, RuntimeContext, TaskClock, TaskError, UserError, WriteMode,
};

/// Writes records somewhere outside the job: one instance per subtask. Flink's `SinkWriter`.
///
/// The grammar of calls is `open (write | flush | begin_flush)* finish`. Each record is written at least once: a sink that keeps records back writes them
/// out in `flush`, which a checkpoint waits for.
///
/// A sink is called on the slot's thread, and while it works nothing else runs on that slot. One that waits for a server or a disk says so
/// with [`is_blocking`](Self::is_blocking).
///
/// After a pause of the process, calls wait up to 3 s for the leader to confirm that the task has not been replaced. With
/// `execution.sink.fencing: lease`, a replaced task's sink is not called once its successor's is.
pub trait Sink<T>: Send {
    /// Connects to what it writes to, and registers its metrics. Called once, first.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Takes all records of the batch; whatever is left in it is dropped by the caller.
    ///
    /// A batch is some thousand records, or fewer when the stream is slow or each record takes long to write. There may be no other call for a long time, unless there is a
    /// [`flush_interval`](Self::flush_interval).
    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError>;

    /// Takes records from the front of the batch for as long as that waits for nobody. What is left comes with [`write`](Self::write).
    ///
    /// A sink that [blocks](Self::is_blocking) is asked so on the slot's thread while its own has nothing to do, unless it has a
    /// [`flush_interval`](Self::flush_interval). One that fills a buffer saves the way from thread to thread.
    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        let _ = batch;
        Ok(())
    }

    /// Writes out what is kept back: when it returns, all records are safe. Called at each checkpoint, which counts only afterwards, at the end,
    /// and as often as `flush_interval` says.
    fn flush(&mut self) -> Result<(), UserError> {
        Ok(())
    }

    /// Begins the flush of a checkpoint. A sink that can take further records meanwhile returns a [`Flushing`], and wakes the task with
    /// [`RuntimeContext::waker`] when the flush has ended. The checkpoint counts only then.
    ///
    /// A later [`flush`](Self::flush) has to end this one too.
    fn begin_flush(&mut self) -> Result<Option<Flushing>, UserError> {
        self.flush().map(|()| None)
    }

    /// How long records may be kept back. Without, they may wait for the next checkpoint.
    fn flush_interval(&self) -> Option<Duration> {
        None
    }

    /// Whether calls may take long. Then they are made on a thread of the sink's own, and the sink says "full" by not returning: the job
    /// reads no faster than the sink writes, and nothing else waits.
    fn is_blocking(&self) -> bool {
        false
    }

    /// The stream has ended, or the job was stopped: closes what is open. Called once, after a last `flush`.
    fn finish(&mut self) -> Result<(), UserError> {
        Ok(())
    }
}

impl<T> Sink<T> for Box<dyn Sink<T>> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        (**self).open(context)
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        (**self).write(batch)
    }

    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        (**self).try_write(batch)
    }

    fn flush(&mut self) -> Result<(), UserError> {
        (**self).flush()
    }

    fn begin_flush(&mut self) -> Result<Option<Flushing>, UserError> {
        (**self).begin_flush()
    }

    fn flush_interval(&self) -> Option<Duration> {
        (**self).flush_interval()
    }

    fn is_blocking(&self) -> bool {
        (**self).is_blocking()
    }

    fn finish(&mut self) -> Result<(), UserError> {
        (**self).finish()
    }
}

/// The end of a chain: hands batches to a [`Sink`].
pub struct SinkOperator<T, S> {
    name: String,
    sink: S,
    /// Dropped after the sink, which may write until then.
    lease: Lease,
    write_cost: CallCost,
    counters: Arc<Counters>,
    clock: TaskClock,
    /// When what is kept back has to be written out.
    flush_at_ms: Option<i64>,
    is_finished: bool,
    input: PhantomData<fn(T)>,
}

impl<T, S: Sink<T>> SinkOperator<T, S> {
    /// Opens the sink of the operator `name`. What it writes is counted.
    pub fn open(
        name: &str,
        mut sink: S,
        context: &RuntimeContext,
        clock: TaskClock,
        counters: Arc<Counters>,
    ) -> Result<Self, TaskError> {
        let lease = context.lease(WriteMode::Append);
        sink.open(context).map_err(|error| TaskError::user(name, error))?;
        let (name, write_cost) = (name.to_owned(), CallCost::default());
        Ok(Self {
            name,
            sink,
            lease,
            write_cost,
            counters,
            clock,
            flush_at_ms: None,
            is_finished: false,
            input: PhantomData,
        })
    }

    /// Has the clock ask for a flush, unless one is asked for.
    fn keep_back(&mut self) {
        if self.flush_at_ms.is_none()
            && let Some(interval) = self.sink.flush_interval()
        {
            let interval = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
            let at = self.clock.now_ms().saturating_add(interval);
            self.clock.wake_at(at);
            self.flush_at_ms = Some(at);
        }
    }

    fn wait_for_lease(&self) -> Result<(), TaskError> {
        self.lease.wait().map_err(|error| TaskError::user(&self.name, error))
    }

    fn flush(&mut self) -> Result<(), TaskError> {
        self.wait_for_lease()?;
        self.flush_at_ms = None;
        self.sink.flush().map_err(|error| TaskError::user(&self.name, error))
    }
}

impl<T: Send, S: Sink<T>> Output<T> for SinkOperator<T, S> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        self.wait_for_lease()?;
        let count = batch.len() as u64;
        let written = self.write_cost.write(batch, &mut |batch| self.sink.write(batch));
        self.counters.records_out.fetch_add(count, Ordering::Relaxed);
        self.keep_back();
        written.map_err(|error| TaskError::user(&self.name, error))
    }

    fn try_push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if self.sink.flush_interval().is_some() {
            return Ok(()); // The clock of its own thread has to be told.
        }
        if !self.lease.is_held() {
            return Ok(()); // Its own thread waits for the lease.
        }
        let before = batch.len();
        let written = self.sink.try_write(batch);
        self.counters.records_out.fetch_add((before - batch.len()) as u64, Ordering::Relaxed);
        written.map_err(|error| TaskError::user(&self.name, error))
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match (event, self.flush_at_ms) {
            (ChainEvent::Snapshot(writer), _) if !self.is_finished => {
                self.wait_for_lease()?;
                self.flush_at_ms = None;
                if let Some(flush) = self.sink.begin_flush().map_err(|error| TaskError::user(&self.name, error))? {
                    writer.add_flush(&self.name, flush);
                }
                Ok(())
            }
            (ChainEvent::Time(now_ms), Some(at)) if *now_ms >= at => self.flush(),
            (ChainEvent::Time(_), Some(at)) => {
                self.clock.wake_at(at);
                Ok(())
            }
            // The job was stopped, and its input has not ended.
            (ChainEvent::End, _) if !self.is_finished => self.finish(),
            _ => Ok(()),
        }
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.is_finished = true;
        self.flush()?;
        self.sink.finish().map_err(|error| TaskError::user(&self.name, error))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use perennial_types::{CheckpointId, SnapshotKind};

    use super::*;
    use crate::SnapshotWriter;

    /// Notes what it is asked for.
    #[derive(Clone, Default)]
    struct Notes(Arc<Mutex<Vec<&'static str>>>);

    impl Sink<u64> for Notes {
        fn open(&mut self, _context: &RuntimeContext) -> Result<(), UserError> {
            self.0.lock().unwrap().push("open");
            Ok(())
        }

        fn write(&mut self, _batch: &mut Vec<u64>) -> Result<(), UserError> {
            self.0.lock().unwrap().push("write");
            Ok(())
        }

        fn flush(&mut self) -> Result<(), UserError> {
            self.0.lock().unwrap().push("flush");
            Ok(())
        }

        fn flush_interval(&self) -> Option<Duration> {
            Some(Duration::from_millis(100))
        }

        fn finish(&mut self) -> Result<(), UserError> {
            self.0.lock().unwrap().push("finish");
            Ok(())
        }
    }

    #[test]
    fn a_sink_is_flushed_at_checkpoints_in_time_and_at_the_end() {
        let (notes, clock) = (Notes::default(), TaskClock::standing(1000));
        let sink =
            SinkOperator::open("sink", notes.clone(), &RuntimeContext::for_tests(), clock.clone(), Arc::default());
        let mut sink = sink.unwrap();
        let seen = || std::mem::take(&mut *notes.0.lock().unwrap());
        sink.push(&mut vec![1]).unwrap();
        sink.push(&mut vec![2]).unwrap();
        assert_eq!(seen(), ["open", "write", "write"]);
        sink.control(&mut ChainEvent::Time(1050)).unwrap();
        assert_eq!((seen().len(), clock.due()), (0, Some(1100)), "somebody else had asked for that time");
        sink.control(&mut ChainEvent::Time(1100)).unwrap();
        sink.control(&mut ChainEvent::Time(1300)).unwrap();
        assert_eq!(seen(), ["flush"], "nothing was kept back since");
        let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
        sink.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
        assert_eq!(seen(), ["flush"]);
        sink.finish().unwrap();
        sink.control(&mut ChainEvent::End).unwrap();
        assert_eq!(seen(), ["flush", "finish"]);
    }
}
