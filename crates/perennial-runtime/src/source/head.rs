//! Runs a source at the head of a chain.

use std::sync::Arc;
use std::time::Instant;

use perennial_exchange::{Counters, Payload};
use perennial_types::config::options::{
    ALLOW_UNALIGNED_SOURCE_SPLITS, PIPELINE_SQL_BACKFILL, PIPELINE_SQL_BACKFILL_DELAY,
};
use perennial_types::layout::encoded;
use perennial_types::planted::Bug;
use perennial_types::{CheckpointId, Record};

use super::backfill::Backfill;
use super::{SPLITS, Source, SourceOutput, SourceStatus};
use crate::batch::batch_records;
use crate::event_time::PausedSplits;
use crate::head::records;
use crate::pacing::CallCost;
use crate::settings::configuration;
use crate::{ChainEvent, Delivered, Head, Output, Restored, RuntimeContext, StateContext, SuppressRestarts, TaskError};

/// Decodes a batch from the enumerator and adds its splits to the source.
type AddSplits<S> = Box<dyn FnMut(&mut S, usize, &mut Payload) -> Result<Delivered, TaskError> + Send>;

/// The input of a source that has an enumerator.
struct SplitInput<S> {
    add: AddSplits<S>,
    /// The source has not returned `Finished` since its last split arrived.
    has_more: bool,
    /// After a restore, a reader must not become idle before the enumerator has sent the splits that appeared meanwhile.
    awaits_enumerator: bool,
}

/// The operators that store the splits of a source with several outputs.
struct SplitOwners<P> {
    operators: Vec<StateContext>,
    /// Gives the index of a split's operator, and the bytes that it stores.
    encode: fn(&P) -> (usize, Vec<u8>),
}

/// Begins a chain that reads from a [`Source`].
pub struct SourceHead<T, S: Source<T>> {
    of: StateContext,
    /// `None` if the source's own operator stores its splits.
    owners: Option<SplitOwners<S::Split>>,
    source: S,
    input: Option<SplitInput<S>>,
    /// The source is an enumerator, and has not yet sent all splits that existed at its start.
    is_listing: bool,
    /// The newest checkpoint that this attempt has a part in.
    taken: CheckpointId,
    output: SourceOutput<T>,
    poll_cost: CallCost,
    backfill: Backfill,
    /// The split of the last records.
    from: Option<u64>,
    /// The splits with a backlog, as the chain last heard of them.
    backlog: Vec<u64>,
    paused: Arc<PausedSplits>,
    allows_unaligned_splits: bool,
    counters: Arc<Counters>,
    first: Box<dyn Output<T>>,
}

impl<T: Send + 'static, S: Source<T>> SourceHead<T, S> {
    /// Feeds `first` from `source`, which goes on from where the checkpoint is that `of` is restored from.
    pub fn new(
        mut of: StateContext,
        mut source: S,
        context: &RuntimeContext,
        counters: Arc<Counters>,
        first: Box<dyn Output<T>>,
    ) -> Result<Self, TaskError> {
        let list = if source.divides_all() { of.take_union_list() } else { of.take_list() };
        if let Some(orders) = of.take_union_list().filter(|orders| !orders.is_empty()) {
            source.restore_split_order(orders).map_err(|error| of.error(error))?;
        }
        let decode = |list: Vec<Vec<u8>>| list.iter().map(|bytes| of.decode(SPLITS, bytes)).collect();
        let restored = list.map(decode).transpose()?;
        Self::open(of, restored, source, context, counters, first)
    }

    /// The same for a source whose splits are stored by `operators` of its chain. Each split has the index of its operator.
    pub fn with_split_owners<P: Record>(
        of: StateContext,
        mut operators: Vec<StateContext>,
        source: S,
        context: &RuntimeContext,
        counters: Arc<Counters>,
        first: Box<dyn Output<T>>,
    ) -> Result<Self, TaskError>
    where
        S: Source<T, Split = (u32, P)>,
    {
        let mut restored: Option<Vec<(u32, P)>> = None;
        for (index, operator) in (0..).zip(&mut operators) {
            let Some(list) = operator.take_list() else { continue };
            let splits = restored.get_or_insert_default();
            for bytes in list {
                splits.push((index, operator.decode(SPLITS, &bytes)?));
            }
        }
        let origin = operators.iter().find_map(|operator| match &operator.restored {
            Restored::From(state) => state.origin.clone(),
            Restored::Fresh => None,
        });
        let context = &context.clone().starting_from(origin);
        let owners = SplitOwners { operators, encode: |(index, split): &(u32, P)| (*index as usize, encoded(split)) };
        Ok(Self { owners: Some(owners), ..Self::open(of, restored, source, context, counters, first)? })
    }

    fn open(
        of: StateContext,
        restored: Option<Vec<S::Split>>,
        mut source: S,
        context: &RuntimeContext,
        counters: Arc<Counters>,
        mut first: Box<dyn Output<T>>,
    ) -> Result<Self, TaskError> {
        if source.assigns_splits_by_number() {
            first.control(&mut ChainEvent::SplitsAssignedByNumber)?;
        }
        if source.has_stable_split_numbers() {
            first.control(&mut ChainEvent::StableSplits)?;
        }
        let restored = restored.filter(|_| !Bug::SourceForgetsPosition.is_planted());
        source.open(context, restored).map_err(|error| TaskError::user(&of.name, error))?;
        let config = configuration(context.config()).ok();
        Ok(Self {
            of,
            owners: None,
            source,
            input: None,
            is_listing: false,
            taken: CheckpointId(0),
            output: SourceOutput::new(0),
            poll_cost: CallCost::default(),
            backfill: config
                .as_ref()
                .filter(|config| config.get(&PIPELINE_SQL_BACKFILL))
                .map_or(Backfill::Done, |config| Backfill::Reading(config.get(&PIPELINE_SQL_BACKFILL_DELAY))),
            from: None,
            backlog: Vec::new(),
            paused: context.paused_splits(),
            allows_unaligned_splits: config.is_some_and(|config| config.get(&ALLOW_UNALIGNED_SOURCE_SPLITS)),
            counters,
            first,
        })
    }

    /// Lets the source take splits from the task's input, through [`Source::add_split`].
    ///
    /// Splits and barriers are handled between two polls, so a checkpoint never waits for the end of a split.
    pub fn enumerated(self) -> Self
    where
        S: 'static,
    {
        let name = self.of.name.clone();
        let mut decoded: Vec<S::Split> = Vec::new();
        let add: AddSplits<S> = Box::new(move |source, input, payload| {
            let (splits, delivered) = records(input, payload, &mut decoded)?;
            for split in splits.drain(..) {
                source.add_split(split).map_err(|error| TaskError::user(&name, error))?;
            }
            // Splits do not count as records.
            Ok(Delivered { records: 0, bytes: 0, ..delivered })
        });
        let awaits_enumerator = matches!(self.of.restored, Restored::From(_));
        Self { input: Some(SplitInput { add, has_more: true, awaits_enumerator }), ..self }
    }

    /// Runs the source as an enumerator, which becomes idle for its readers once they have all splits that existed at its start.
    pub fn enumerating(self) -> Self {
        Self { is_listing: true, ..self }
    }

    /// Tells the source which splits watermark alignment has paused, if they have changed.
    fn pause_splits(&mut self) -> Result<(), TaskError> {
        let Some(splits) = self.paused.take_change() else { return Ok(()) };
        if self.source.pause_splits(&splits) || splits.is_empty() || self.allows_unaligned_splits {
            return Ok(());
        }
        let problem = format!(
            "watermark alignment has to pause a split, which this source does not support; implement \
             `Source::pause_splits`, or set {}=true to pause only whole subtasks",
            ALLOW_UNALIGNED_SOURCE_SPLITS.key
        );
        Err(TaskError::user(&self.of.name, SuppressRestarts::new(problem)))
    }
}

impl<T: Send + 'static, S: Source<T>> Head for SourceHead<T, S> {
    fn deliver(&mut self, input: usize, payload: &mut Payload) -> Result<Delivered, TaskError> {
        let Some(splits) = &mut self.input else {
            return Err(TaskError::WrongJob {
                reason: format!("internal error: source `{}` received unexpected data on input {input}", self.of.name),
            });
        };
        splits.has_more = true;
        (splits.add)(&mut self.source, input, payload)
    }

    fn poll_source(&mut self, max: usize) -> Result<SourceStatus, TaskError> {
        self.pause_splits()?;
        let output = &mut self.output;
        let call = self.poll_cost.begin(batch_records::<T>(max));
        output.max = call.records;
        let polled = self.source.poll(output);
        self.of.meters.set_records_in_errors(output.records_in_errors);
        let mut status = polled.map_err(|error| TaskError::user(&self.of.name, error))?;
        self.poll_cost.end(call, output.records.len());
        if self.backfill != Backfill::Done {
            status = self.backfill.polled(status, self.source.has_initial_input(), Instant::now());
        }
        if let Some(splits) = output.splits.take() {
            self.first.control(&mut ChainEvent::Splits(&splits))?;
            self.from = None;
        }
        if let Some(split) = output.from.take().filter(|split| self.from != Some(*split)) {
            self.first.control(&mut ChainEvent::From(split))?;
            self.from = Some(split);
        }
        if !output.records.is_empty() {
            Counters::add(&self.counters.records_in, output.records.len() as u64);
            self.first.push(&mut output.records)?;
        }
        if self.is_listing && status != SourceStatus::More && !self.source.has_initial_input() {
            self.is_listing = false;
            self.first.control(&mut ChainEvent::Idle)?;
        }
        // A split that has just resumed may have records, which the source did not know when it asked to wait.
        let has_resumed = matches!(status, SourceStatus::Wait(_)) && self.paused.has_changed();
        Ok(if has_resumed { SourceStatus::More } else { status })
    }

    fn proceed(&mut self, max: usize) -> Result<SourceStatus, TaskError> {
        if !self.has_more() {
            return Ok(SourceStatus::Finished);
        }
        match (self.poll_source(max)?, &mut self.input) {
            (SourceStatus::Finished, Some(input)) => {
                input.has_more = false;
                // The last poll may have emitted records, which the task still has to send.
                Ok(SourceStatus::More)
            }
            (status, _) => Ok(status),
        }
    }

    fn has_more(&self) -> bool {
        self.input.as_ref().is_some_and(|input| input.has_more)
    }

    fn has_initial_input(&self) -> bool {
        self.backfill != Backfill::Done
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if let ChainEvent::Snapshot(writer) = event {
            self.taken = self.taken.max(writer.checkpoint());
        }
        if let (ChainEvent::Idle, Some(input)) = (&*event, &mut self.input) {
            input.awaits_enumerator = false;
            return Ok(());
        }
        let user = |error| TaskError::user(&self.of.name, error);
        match event {
            // A source that has come to its end has no position.
            ChainEvent::Snapshot(writer) if !writer.is_finished() => {
                let splits = self.source.snapshot(writer.checkpoint()).map_err(user)?;
                match &self.owners {
                    Some(SplitOwners { operators, encode }) => {
                        for (index, bytes) in splits.iter().map(encode) {
                            operators.get(index).into_iter().for_each(|of| writer.list(of, vec![bytes.clone()]));
                        }
                    }
                    None if self.source.divides_all() => {
                        writer.union_list(&self.of, splits.iter().map(encoded).collect())
                    }
                    None => {
                        writer.list(&self.of, splits.iter().map(encoded).collect());
                        writer.union_list(&self.of, Vec::from_iter(self.source.split_order()));
                    }
                }
            }
            // One taken without this attempt is of the attempt that has replaced it.
            ChainEvent::Completed(checkpoint) if *checkpoint <= self.taken => {
                self.source.notify_checkpoint_complete(*checkpoint).map_err(user)?;
            }
            // Idleness is decided by the clock, so this is when the backlog has to be current.
            ChainEvent::Time(_) => {
                let backlog = self.source.backlog();
                if backlog != self.backlog {
                    self.first.control(&mut ChainEvent::Backlog(&backlog))?;
                    self.backlog = backlog;
                }
                if self.input.as_ref().is_some_and(|input| input.awaits_enumerator) {
                    self.first.control(&mut ChainEvent::InputPaused)?;
                }
            }
            _ => {}
        }
        self.first.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.first.finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use perennial_types::{OperatorId, SnapshotKind};

    use super::*;
    use crate::{SnapshotWriter, UserError};

    /// Reads ranges of numbers.
    #[derive(Default)]
    struct Ranges(Vec<(u64, u64)>);

    impl Source<u64> for Ranges {
        type Split = (u64, u64);

        fn open(&mut self, _: &RuntimeContext, _: Option<Vec<(u64, u64)>>) -> Result<(), UserError> {
            Ok(())
        }

        fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
            let max = out.room();
            let Some((next, end)) = self.0.first_mut() else { return Ok(SourceStatus::Finished) };
            let to = (*next + max as u64).min(*end);
            out.records().extend(*next..to);
            *next = to;
            if next == end {
                self.0.remove(0);
            }
            Ok(SourceStatus::More)
        }

        fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<(u64, u64)>, UserError> {
            Ok(self.0.clone())
        }

        fn add_split(&mut self, split: (u64, u64)) -> Result<(), UserError> {
            self.0.push(split);
            Ok(())
        }
    }

    #[derive(Clone, Default)]
    struct Seen(Arc<Mutex<Vec<u64>>>);

    impl Output<u64> for Seen {
        fn push(&mut self, batch: &mut Vec<u64>) -> Result<(), TaskError> {
            self.0.lock().unwrap().append(batch);
            Ok(())
        }

        fn control(&mut self, _event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
            Ok(())
        }

        fn finish(&mut self) -> Result<(), TaskError> {
            Ok(())
        }
    }

    fn splits(splits: &[(u64, u64)]) -> Payload {
        Payload::Local(Box::new(splits.to_vec()))
    }

    #[test]
    fn splits_are_read_piece_by_piece_also_after_a_stop_that_failed_without_notice() {
        let (seen, of) = (Seen::default(), StateContext::fresh(OperatorId::of_uid("reader"), "reader"));
        let context = RuntimeContext::for_tests();
        let head = SourceHead::new(of, Ranges::default(), &context, Arc::default(), Box::new(seen.clone()));
        let mut head = head.unwrap().enumerated();
        while head.proceed(10).unwrap() != SourceStatus::Finished {}
        assert!(!head.has_more());
        assert_eq!(head.deliver(0, &mut splits(&[(0, 3), (10, 11)])).unwrap().records, 0);
        assert!(head.has_more());
        assert_eq!(head.proceed(2).unwrap(), SourceStatus::More);
        assert_eq!(*seen.0.lock().unwrap(), [0, 1]);

        let cut = |head: &mut SourceHead<_, _>, checkpoint, kind| {
            let mut writer = SnapshotWriter::new(CheckpointId(checkpoint), kind);
            head.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
            head.proceed(2).unwrap()
        };
        // A suspended task does not poll. It may resume without `Aborted`, when the next checkpoint begins.
        assert_eq!(cut(&mut head, 1, SnapshotKind::Suspend { drain: false }), SourceStatus::More);
        assert!(head.has_more());
        head.deliver(0, &mut splits(&[(20, 21)])).unwrap();
        assert_eq!(cut(&mut head, 2, SnapshotKind::Suspend { drain: true }), SourceStatus::More);
        assert_eq!(cut(&mut head, 3, SnapshotKind::Checkpoint), SourceStatus::More);
        while head.proceed(10).unwrap() != SourceStatus::Finished {}
        assert_eq!(*seen.0.lock().unwrap(), [0, 1, 2, 10, 20]);
    }
}
