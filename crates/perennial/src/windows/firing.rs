//! Who says when windows fire, and so which operator they are.

use std::any::Any;

use perennial_runtime::operators::{Collector, SideOutputs};
use perennial_runtime::windows::{
    AggregateFunction, DefaultTrigger, PaneOperator, Trigger, WindowContext, WindowOperator, WindowSetup, Windows,
    panes_state, windows_state,
};
use perennial_runtime::{KeySelector, Output, TaskError, UserError};
use perennial_types::layout::StateLayout;
use perennial_types::{Key, Record};

use super::Assigned;
use crate::graph::code::erased;

/// Who says when windows fire: [`ByDefault`] or [`OwnTrigger`].
pub trait Firing<T>: Clone + Send + Sync + 'static {
    #[doc(hidden)]
    fn operator<Sel, A, E, U>(
        &self,
        setup: WindowSetup<T>,
        assigned: &Assigned<T>,
        selector: Sel,
        functions: (A, E),
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Box<dyn Any + Send>, TaskError>
    where
        T: Record,
        Sel: KeySelector<T>,
        A: AggregateFunction<T>,
        U: Record,
        E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>
            + Send
            + 'static;

    /// What that operator keeps.
    #[doc(hidden)]
    fn state<K: Key, A: Record>(&self, assigned: &Assigned<T>) -> StateLayout;
}

/// Windows fire when time has passed their end; global ones never.
#[derive(Debug, Clone, Copy)]
pub struct ByDefault;

/// Windows fire when a trigger of the user's says so.
#[derive(Debug, Clone)]
pub struct OwnTrigger<Tr>(pub(crate) Tr);

impl<T: Record> Firing<T> for ByDefault {
    fn operator<Sel, A, E, U>(
        &self,
        setup: WindowSetup<T>,
        assigned: &Assigned<T>,
        selector: Sel,
        (aggregate, emit): (A, E),
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Box<dyn Any + Send>, TaskError>
    where
        Sel: KeySelector<T>,
        A: AggregateFunction<T>,
        U: Record,
        E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>
            + Send
            + 'static,
    {
        let trigger = match assigned.windows {
            Windows::Aligned(panes) => {
                return Ok(erased::<T>(PaneOperator::new(setup, panes, selector, (aggregate, emit), sides, next)?));
            }
            Windows::Sessions(_) if assigned.is_event_time => DefaultTrigger::EventTime,
            Windows::Sessions(_) => DefaultTrigger::ProcessingTime,
            Windows::Global => DefaultTrigger::Never,
        };
        OwnTrigger(trigger).operator(setup, assigned, selector, (aggregate, emit), sides, next)
    }

    fn state<K: Key, A: Record>(&self, assigned: &Assigned<T>) -> StateLayout {
        match &assigned.windows {
            Windows::Aligned(_) => panes_state::<K, A>(),
            // None of their triggers remembers anything.
            Windows::Sessions(_) | Windows::Global => windows_state::<K, A, ()>(),
        }
    }
}

impl<T: Record, Tr: Trigger<T>> Firing<T> for OwnTrigger<Tr> {
    fn operator<Sel, A, E, U>(
        &self,
        setup: WindowSetup<T>,
        assigned: &Assigned<T>,
        selector: Sel,
        (aggregate, emit): (A, E),
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Box<dyn Any + Send>, TaskError>
    where
        Sel: KeySelector<T>,
        A: AggregateFunction<T>,
        U: Record,
        E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>
            + Send
            + 'static,
    {
        let functions = (aggregate, self.0.clone(), emit);
        let windows = assigned.windows.clone();
        Ok(erased::<T>(WindowOperator::new(setup, windows, selector, functions, sides, next)?))
    }

    fn state<K: Key, A: Record>(&self, _: &Assigned<T>) -> StateLayout {
        windows_state::<K, A, Tr::State>()
    }
}
