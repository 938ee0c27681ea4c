//! Functions over the state of a key, with everything an output can be: many records, side outputs, a last word at the end.

use perennial_state::{KeySelector, KeyedStore, Pages};
use perennial_types::Record;

use super::collector::{Collector, SideOutputs, collect_each};
use crate::batch::{flush_records, push_in_parts};
use crate::{ChainEvent, Output, StateContext, TaskError, UserError, cancellation, pacing};

/// Calls `process` for each record with the state of its key, and `end` for each key when the input has ended.
///
/// The state of a key not met before is made by `init` from its first record.
pub struct KeyedFunction<T, Sel: KeySelector<T>, S, I, F, E, U> {
    of: StateContext,
    selector: Sel,
    init: I,
    process: F,
    end: E,
    state: KeyedStore<Sel::Key, S>,
    pages: Pages,
    results: Vec<U>,
    sides: SideOutputs,
    next: Box<dyn Output<U>>,
}

impl<T, Sel, S, I, F, E, U> KeyedFunction<T, Sel, S, I, F, E, U>
where
    Sel: KeySelector<T>,
    S: Record,
    I: FnMut(&T) -> S,
    F: FnMut(&Sel::Key, T, &mut S, &mut Collector<'_, U>) -> Result<(), UserError>,
    E: FnMut(&Sel::Key, &S, &mut Collector<'_, U>) -> Result<(), UserError>,
{
    /// The operator in front of `next` and of its side outputs, with the state that `of` has of it.
    pub fn new(
        mut of: StateContext,
        selector: Sel,
        (init, process, end): (I, F, E),
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Self, TaskError> {
        let (state, pages) = of.take_values()?;
        Ok(Self { of, selector, init, process, end, state, pages, results: Vec::new(), sides, next })
    }
}

impl<T, Sel, S, I, F, E, U> Output<T> for KeyedFunction<T, Sel, S, I, F, E, U>
where
    T: Record,
    Sel: KeySelector<T>,
    S: Record,
    U: Send,
    I: FnMut(&T) -> S + Send,
    F: FnMut(&Sel::Key, T, &mut S, &mut Collector<'_, U>) -> Result<(), UserError> + Send,
    E: FnMut(&Sel::Key, &S, &mut Collector<'_, U>) -> Result<(), UserError> + Send,
{
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if batch.len() > self.state.batch_max() {
            return push_in_parts(batch, self.state.batch_max(), &mut |part| self.push(part));
        }
        let Self { of: StateContext { name, .. }, selector, init, process, state, pages, results, sides, next, .. } =
            self;
        pacing::as_overhead(|| state.begin(batch, selector))?;
        pages.follow(state);
        collect_each(name, batch.drain(..), (results, sides, &mut **next), |record, out| {
            let (key, value, _) = state.entry(&record, selector, &mut *init);
            pages.begin(key, value);
            process(key, record, value, out)?;
            pages.end(Some(value)).map_err(UserError::from)
        })
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        event.values(&self.of, &mut self.state, &self.pages)?;
        self.sides.control(event)?;
        self.next.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        let Self { of: StateContext { name, .. }, end, state, pages, results, sides, next, .. } = self;
        state.scan(|key, value| {
            cancellation::check();
            let ended = pages.read(key, value, |value| end(key, value, &mut Collector::new(results, sides)));
            ended.map_err(|error| TaskError::user(name, error))?;
            if results.len() >= flush_records::<U>() { next.push(results) } else { Ok(()) }
        })?;
        if !results.is_empty() {
            next.push(results)?;
        }
        sides.flush(name)?;
        sides.finish()?;
        next.finish()
    }
}
