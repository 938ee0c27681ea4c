//! Pairs of records whose times are close to each other.

use std::borrow::Borrow;

use perennial_state::{KeySelector, KeyedStore, Pages, TimeQueue};
use perennial_types::layout::{Shape, StateLayout, Types, kept};
use perennial_types::{DecodeError, Key, Record};

use super::join_buffer::JoinBuffer;
use super::pages::RecordPages;
use super::progress::Progress;
use super::results::Results;
use super::sided::{Side, Sided};
use crate::batch::push_in_parts;
use crate::operators::{Collector, OutputTag, SideOutputs};
use crate::{ChainEvent, Output, StateContext, TaskError, UserError, pacing};

/// Name of the state that holds the records of each key that may still find another.
const RECORDS: &str = Pages::INTERVAL_JOIN_STATE;

/// What an interval join is made of, besides its function.
pub struct IntervalJoinSetup<A, B> {
    /// Its state.
    pub of: StateContext,
    /// A pair's right time minus its left time is at least so many ms.
    pub lower: i64,
    /// And at most so many.
    pub upper: i64,
    /// Where late records of the left go; without, they are dropped.
    pub left_late: Option<OutputTag<A>>,
    /// Where late records of the right go; without, they are dropped.
    pub right_late: Option<OutputTag<B>>,
}

/// When the two records of a pair happened. Flink's `ProcessJoinFunction.Context`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JoinContext {
    /// In ms since 1970.
    pub left_timestamp: i64,
    /// In ms since 1970.
    pub right_timestamp: i64,
}

/// The records of a key that wait for others.
#[derive(Clone)]
struct Waiting<A, B> {
    left: JoinBuffer<A>,
    right: JoinBuffer<B>,
}

impl<A, B> Default for Waiting<A, B> {
    fn default() -> Self {
        Self { left: JoinBuffer::default(), right: JoinBuffer::default() }
    }
}

/// What an [`IntervalJoin`] keeps of each key.
pub fn interval_join_state<K: Key, A: Record, B: Record>() -> StateLayout {
    StateLayout::keyed::<K, Waiting<A, B>>(RECORDS, Waiting::<A, B>::shape)
}

impl<A: Record, B: Record> Record for Waiting<A, B> {
    const FIXED_BYTES: Option<usize> = None;
    const STATE_PARTS: usize = 2;

    fn shape(types: &mut Types) -> Shape {
        let timed = |record| Shape::List(Box::new(Shape::Tuple(vec![Shape::I64, record])));
        Shape::Tuple(vec![timed(kept::<A>(types)), timed(kept::<B>(types))])
    }

    fn heap_bytes(&self) -> usize {
        self.left.heap_bytes() + self.right.heap_bytes()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.left.encode(out);
        self.right.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self { left: Record::decode(input)?, right: Record::decode(input)? })
    }
}

/// Emits what a function makes of each pair of a left and a right record of one key whose times are within an interval.
///
/// A record is kept as long as one that is not late may make a pair with it. One that is not after the watermark is late. So which
/// pairs there are does not depend on when records come, as long as none is late (Flink keeps and admits records a little longer, by
/// chance of when it looks).
pub struct IntervalJoin<A, B, Sel: KeySelector<Sided<A, B>>, F, U> {
    setup: IntervalJoinSetup<A, B>,
    selector: Sel,
    function: F,
    table: KeyedStore<Sel::Key, Waiting<A, B>>,
    pages: RecordPages,
    /// Has each key at its [`next_look`](Waiting::next_look). Other entries are stale.
    looks: TimeQueue<Sel::Key>,
    watermark: i64,
    restored: Progress,
    results: Results<U>,
}

impl<A, B, Sel, F, U> IntervalJoin<A, B, Sel, F, U>
where
    A: Record,
    B: Record,
    Sel: KeySelector<Sided<A, B>>,
    U: Send,
    F: FnMut(&A, &B, &JoinContext, &mut Collector<'_, U>) -> Result<(), UserError>,
{
    /// The operator in front of `next` and its side outputs. `function` is called for each pair.
    pub fn new(
        mut setup: IntervalJoinSetup<A, B>,
        selector: Sel,
        function: F,
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Self, TaskError> {
        let restored = Progress::restore(&mut setup.of)?;
        let watermark = restored.lowest();
        let (mut table, pages) = setup.of.take_buffers::<Sel::Key, Waiting<A, B>>(RECORDS, true)?;
        let bounds = (setup.lower, setup.upper);
        let name = format!("expiry of pairs from {} to {} ms", setup.lower, setup.upper);
        let looks = setup.of.take_queue(RECORDS, &name, &mut table, &|waiting, due| {
            waiting.next_look(bounds).into_iter().for_each(due)
        })?;
        let results = Results::new(&setup.of, sides, next);
        Ok(Self { setup, selector, function, table, pages, looks, watermark, restored, results })
    }

    fn take(&mut self, record: Sided<A, B>) -> Result<(), TaskError> {
        let Self { setup, selector, function, table, pages, looks, watermark, restored, results } = self;
        let IntervalJoinSetup { lower, upper, left_late, right_late, .. } = setup;
        let time = record.time;
        let of_key = || restored.of_key(Borrow::<Sel::Key>::borrow(&selector.key(&record)), *watermark);
        if time <= *watermark || time <= restored.highest() && time <= of_key() {
            match record.side {
                Side::Left(left) => results.late(left_late.as_ref(), std::iter::once(left)),
                Side::Right(right) => results.late(right_late.as_ref(), std::iter::once(right)),
            }
            return Ok(());
        }
        let (key, waiting, _) = table.entry(&record, selector, |_| Waiting::default());
        let queued = waiting.next_look((*lower, *upper));
        match record.side {
            Side::Left(left) => {
                let others = (time.saturating_add(*lower), time.saturating_add(*upper));
                waiting.right.try_for_range(others, pages, |(right_timestamp, right)| {
                    let context = JoinContext { left_timestamp: time, right_timestamp: *right_timestamp };
                    results.emit(|out| function(&left, right, &context, out))
                })?;
                waiting.left.insert(time, left);
            }
            Side::Right(right) => {
                let others = (time.saturating_sub(*upper), time.saturating_sub(*lower));
                waiting.left.try_for_range(others, pages, |(left_timestamp, left)| {
                    let context = JoinContext { left_timestamp: *left_timestamp, right_timestamp: time };
                    results.emit(|out| function(left, &right, &context, out))
                })?;
                waiting.right.insert(time, right);
            }
        }
        waiting.page_out(key, pages)?;
        if let Some(next) = waiting.next_look((*lower, *upper)).filter(|next| Some(*next) != queued) {
            looks.push(next, key);
        }
        Ok(())
    }

    /// Drops records for which none can come any more. Such records make no pairs, so they can stay while lookups are remote.
    fn advance(&mut self, watermark: i64) -> Result<(), TaskError> {
        self.watermark = watermark;
        if watermark < i64::MAX && self.table.is_downloading() {
            return Ok(());
        }
        let (lower, upper) = (self.setup.lower, self.setup.upper);
        while let Some((time, key)) = self.looks.pop(watermark)? {
            self.restored.note_fired(time);
            self.looks.tidy()?;
            self.table.load(&key)?;
            let is_due =
                |waiting: &&mut Waiting<A, B>| waiting.next_look((lower, upper)).is_some_and(|next| next <= watermark);
            let Some(waiting) = self.table.get_mut(&key).filter(is_due) else { continue };
            waiting.left.expire(|time| time.saturating_add(upper) <= watermark, &mut self.pages)?;
            waiting.right.expire(|time| time.saturating_sub(lower) <= watermark, &mut self.pages)?;
            waiting.page_out(&key, &mut self.pages)?;
            if waiting.left.is_empty() && waiting.right.is_empty() {
                self.table.remove(&key);
            } else if let Some(next) = waiting.next_look((lower, upper)) {
                self.looks.push(next, &key);
            }
        }
        Ok(())
    }
}

impl<A: Record, B: Record> Waiting<A, B> {
    /// When its first record or page can be dropped, if ever.
    #[inline]
    fn next_look(&self, (lower, upper): (i64, i64)) -> Option<i64> {
        let left = self.left.next_expiry().map(|time| time.saturating_add(upper));
        let right = self.right.next_expiry().map(|time| time.saturating_sub(lower));
        [left, right].into_iter().flatten().min().filter(|next| *next < i64::MAX)
    }

    #[inline]
    fn page_out(&mut self, key: &impl Key, pages: &mut RecordPages) -> Result<(), TaskError> {
        if pages.is_paging() {
            self.left.page_out(key, pages)?;
            self.right.page_out(key, pages)?;
        }
        Ok(())
    }
}

impl<A, B, Sel, F, U> Output<Sided<A, B>> for IntervalJoin<A, B, Sel, F, U>
where
    A: Record,
    B: Record,
    Sel: KeySelector<Sided<A, B>>,
    U: Send,
    F: FnMut(&A, &B, &JoinContext, &mut Collector<'_, U>) -> Result<(), UserError> + Send,
{
    fn push(&mut self, batch: &mut Vec<Sided<A, B>>) -> Result<(), TaskError> {
        if batch.len() > self.table.batch_max() {
            return push_in_parts(batch, self.table.batch_max(), &mut |part| self.push(part));
        }
        self.looks.tidy()?;
        pacing::as_overhead(|| self.table.begin(batch, &self.selector))?;
        self.pages.follow(&self.table);
        batch.drain(..).try_for_each(|record| self.take(record))?;
        self.results.flush()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        event.keyed(&self.setup.of, RECORDS, &mut self.table)?;
        event.queue(&self.setup.of, RECORDS, &mut self.looks)?;
        self.pages.control(&self.setup.of, event)?;
        match event {
            ChainEvent::Watermark(time) if *time > self.watermark => self.advance(*time)?,
            ChainEvent::Snapshot(writer) => self.restored.save(writer, &self.setup.of, self.watermark),
            _ => {}
        }
        self.results.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.results.finish()
    }
}
