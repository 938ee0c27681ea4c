//! Functions that wait for their answers, on threads beside the slot.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use super::{AsyncFunction, ResultFuture};
use crate::{RuntimeContext, UserError};

/// Makes the function of one thread.
type Make<F> = Arc<dyn Fn(&RuntimeContext) -> Result<F, UserError> + Send + Sync>;

/// An [`AsyncFunction`] made of a function that waits, such as a query of a database: each subtask has some threads that call it.
pub struct Blocking<T, U, F> {
    threads: usize,
    make: Make<F>,
    /// What the threads take their work from. They end when it is dropped.
    work: Option<Sender<(T, ResultFuture<U>)>>,
}

impl<T, U, F> Clone for Blocking<T, U, F> {
    fn clone(&self) -> Self {
        Self { threads: self.threads, make: Arc::clone(&self.make), work: None }
    }
}

impl<T, U, F, E> Blocking<T, U, F>
where
    F: FnMut(T) -> Result<Vec<U>, E>,
    E: Into<UserError>,
{
    /// Calls functions on so many threads of each subtask. `make` makes one for each thread, where it can open a connection of its own.
    pub fn new<M>(threads: usize, make: impl Fn(&RuntimeContext) -> Result<F, M> + Send + Sync + 'static) -> Self
    where
        M: Into<UserError>,
    {
        let make = Arc::new(move |context: &RuntimeContext| make(context).map_err(Into::into));
        Self { threads: threads.max(1), make, work: None }
    }
}

impl<T, U, F, E> AsyncFunction<T, U> for Blocking<T, U, F>
where
    T: Send + 'static,
    U: Send + 'static,
    F: FnMut(T) -> Result<Vec<U>, E> + Send + 'static,
    E: Into<UserError>,
{
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let (work, waiting) = channel();
        let waiting = Arc::new(Mutex::new(waiting));
        for _ in 0..self.threads {
            let (function, waiting) = ((self.make)(context)?, Arc::clone(&waiting));
            let name = format!("async-{}", context.subtask());
            std::thread::Builder::new().name(name).spawn(move || run(&waiting, function))?;
        }
        self.work = Some(work);
        Ok(())
    }

    fn async_invoke(&mut self, record: T, result: ResultFuture<U>) -> Result<(), UserError> {
        let work =
            self.work.as_ref().ok_or("internal error: the async function was invoked before its `open` method")?;
        work.send((record, result)).map_err(|_| "every thread of the async function has panicked".into())
    }
}

fn run<T, U, E: Into<UserError>>(
    waiting: &Mutex<Receiver<(T, ResultFuture<U>)>>,
    mut function: impl FnMut(T) -> Result<Vec<U>, E>,
) {
    loop {
        let next = waiting.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok((record, result)) = next else { return };
        match function(record) {
            Ok(results) => result.complete(results),
            Err(error) => result.complete_exceptionally(error),
        }
    }
}
