//! Sources that know their splits.

use perennial_types::SnapshotKind;

use super::*;
use crate::Waker;

/// Two ranges of numbers, with the position in each.
#[derive(Default)]
struct Ranges {
    splits: Vec<(u64, u64)>,
    turn: usize,
    completed: Arc<Mutex<Vec<CheckpointId>>>,
}

impl Source<u64> for Ranges {
    type Split = (u64, u64);

    fn open(&mut self, _context: &RuntimeContext, restored: Option<Vec<(u64, u64)>>) -> Result<(), UserError> {
        self.splits = restored.unwrap_or_else(|| vec![(0, 5), (100, 103)]);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        self.turn += 1;
        if self.turn == 1 {
            out.set_splits([0, 1]);
        }
        let split = self.turn % 2;
        let (next, end) = &mut self.splits[split];
        out.from_split(split as u64);
        if next < end {
            out.collect(*next);
            *next += 1;
        }
        let is_done = self.splits.iter().all(|(next, end)| next == end);
        Ok(if is_done { SourceStatus::Finished } else { SourceStatus::More })
    }

    fn snapshot(&mut self, _checkpoint: CheckpointId) -> Result<Vec<(u64, u64)>, UserError> {
        Ok(self.splits.clone())
    }

    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        self.completed.lock().unwrap().push(checkpoint);
        Ok(())
    }
}

/// Notes batches and what is said of splits.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<Vec<String>>>);

impl Output<u64> for Seen {
    fn push(&mut self, batch: &mut Vec<u64>) -> Result<(), TaskError> {
        self.0.lock().unwrap().push(format!("{batch:?}"));
        batch.clear();
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Splits(splits) => self.0.lock().unwrap().push(format!("splits {splits:?}")),
            ChainEvent::From(split) => self.0.lock().unwrap().push(format!("from {split}")),
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        Ok(())
    }
}

#[test]
fn a_source_says_which_split_a_batch_is_from_and_hears_of_checkpoints() {
    let (seen, source) = (Seen::default(), Ranges::default());
    let completed = Arc::clone(&source.completed);
    let of = StateContext::fresh(OperatorId::of_uid("ranges"), "ranges");
    let (context, first) = (RuntimeContext::for_tests(), Box::new(seen.clone()));
    let mut head = SourceHead::new(of, source, &context, Arc::default(), first).unwrap();
    for _ in 0..3 {
        assert_eq!(head.poll_source(10).unwrap(), SourceStatus::More);
    }
    assert_eq!(*seen.0.lock().unwrap(), ["splits [0, 1]", "from 1", "[100]", "from 0", "[0]", "from 1", "[101]"]);
    let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
    head.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
    let part = writer.parts.into_values().next().unwrap();
    let splits: Vec<_> = part.list.iter().map(|bytes| <(u64, u64)>::decode(&mut bytes.as_slice()).unwrap()).collect();
    assert_eq!(splits, [(1, 5), (102, 103)]);
    head.control(&mut ChainEvent::Completed(CheckpointId(1))).unwrap();
    assert_eq!(*completed.lock().unwrap(), [CheckpointId(1)]);
}

/// Waits for a gate to be opened, and asks to be polled in an hour.
struct Waiting {
    gate: Arc<AtomicBool>,
    wakers: Arc<Mutex<Vec<Waker>>>,
}

impl Source<u64> for Waiting {
    type Split = u64;

    fn open(&mut self, context: &RuntimeContext, _restored: Option<Vec<u64>>) -> Result<(), UserError> {
        self.wakers.lock().unwrap().push(context.waker());
        Ok(())
    }

    fn poll(&mut self, _out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        let is_open = self.gate.load(Ordering::SeqCst);
        Ok(if is_open { SourceStatus::Finished } else { SourceStatus::Wait(Duration::from_secs(3600)) })
    }

    fn snapshot(&mut self, _checkpoint: CheckpointId) -> Result<Vec<u64>, UserError> {
        Ok(Vec::new())
    }
}

#[test]
fn another_thread_wakes_a_source_that_waits() {
    let (gate, wakers) = (Arc::<AtomicBool>::default(), Arc::<Mutex<Vec<Waker>>>::default());
    let (of_source, for_source) = (Arc::clone(&gate), Arc::clone(&wakers));
    let mut job = job(1, &Arc::default());
    job.vertices[0] = Arc::new(Factory(move |builder: &mut TaskBuilder| {
        let of = builder.state_of(&operator("waiting"), "waiting")?;
        let edge = builder.exchange::<u64>(0, Route::Hash(Box::new(HashBy(ByOwned::new(|n: &u64| n % KEYS)))))?;
        let context = builder.runtime_context(of.info.id);
        let source = Waiting { gate: Arc::clone(&of_source), wakers: Arc::clone(&for_source) };
        Ok(Box::new(SourceHead::new(of, source, &context, builder.counters(), edge)?) as Box<dyn Head>)
    }));
    let running = start(&job, &BTreeMap::new());
    let deadline = Instant::now() + PATIENCE;
    while wakers.lock().unwrap().len() < PARALLELISM as usize {
        assert!(Instant::now() < deadline, "every source is opened");
        std::thread::yield_now();
    }
    // Whether they wait already or not: a wake-up is never lost.
    gate.store(true, Ordering::SeqCst);
    wakers.lock().unwrap().iter().for_each(Waker::wake);
    running.end(ExecutionState::Finished);
}
