//! Functions over the state of a key, with everything an output can be: many records, side outputs, a last word at the end.

use perennial_state::{KeySelector, KeyedStore, Pages};
use perennial_types::Record;

use super::collector::Collector;
use super::lifecycle::OperatorParts;
use super::outputs::Outputs;
use crate::batch::push_in_parts;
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
    outputs: Outputs<U>,
}

impl<T, Sel, S, I, F, E, U> KeyedFunction<T, Sel, S, I, F, E, U>
where
    Sel: KeySelector<T>,
    S: Record,
    I: FnMut(&T) -> S,
    F: FnMut(&Sel::Key, T, &mut S, &mut Collector<'_, U>) -> Result<(), UserError>,
    E: FnMut(&Sel::Key, &S, &mut Collector<'_, U>) -> Result<(), UserError>,
{
    /// The operator with its restored state.
    pub fn new(parts: OperatorParts<U>, selector: Sel, init: I, process: F, end: E) -> Result<Self, TaskError> {
        let OperatorParts { mut of, outputs, .. } = parts;
        let (state, pages) = of.take_values()?;
        Ok(Self { of, selector, init, process, end, state, pages, outputs })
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
        let Self { selector, init, process, state, pages, outputs, .. } = self;
        pacing::as_overhead(|| state.begin(batch, selector))?;
        pages.follow(state);
        outputs.call_each(batch, |record, out| {
            let (key, value, _) = state.entry(&record, selector, &mut *init);
            pages.begin(key, value);
            process(key, record, value, out)?;
            pages.end(Some(value)).map_err(UserError::from)
        })
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        event.values(&self.of, &mut self.state, &self.pages)?;
        self.outputs.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        let Self { end, state, pages, outputs, .. } = self;
        state.scan(|key, value| {
            cancellation::check();
            outputs.call(|out| pages.read(key, value, |value| end(key, value, out)))?;
            outputs.push_if_full().map(drop)
        })?;
        outputs.finish()
    }
}
