//! Requests that are repeated over as many connections as it takes.

use std::thread;
use std::time::Instant;

use tokio::runtime::{Builder, Runtime};

use super::Address;
use super::connection::{Connection, IDLE_TIME_MAX};
use super::error::{Failure, MySqlError};
use crate::retries::Retries;

pub(super) struct Session {
    address: Address,
    /// Advances with each failure, so that a sink finds the new primary among several hosts.
    host: usize,
    /// With the time of its last use. It is dropped outside its runtime, where the client would first read all pending rows.
    connection: Option<(Connection, Runtime, Instant)>,
    pub(super) retries: Retries,
}

impl Session {
    /// Connects at the first request.
    pub(super) fn new(address: &Address) -> Self {
        Self { address: address.clone(), host: 0, connection: None, retries: Retries::default() }
    }

    /// Repeats `work` after transient failures. If a connection breaks during a commit, the work may be done twice.
    pub(super) fn run<R>(
        &mut self,
        work: impl AsyncFn(&mut Connection) -> Result<R, Failure>,
    ) -> Result<R, MySqlError> {
        let mut attempt = 0;
        loop {
            match self.attempt(&work) {
                Err(failure)
                    if failure.is_transient()
                        && self.retries.back_off(attempt, &self.address.to_string(), &failure) =>
                {
                    attempt += 1;
                    self.host += 1;
                }
                result => return result.map_err(|failure| failure.at(&self.address)),
            }
        }
    }

    /// Runs a check at submission, without retries. An unreachable server passes, because tasks may reach what the client cannot.
    pub(super) fn check(
        address: &Address,
        work: impl AsyncFn(&mut Connection) -> Result<(), Failure> + Sync,
    ) -> Result<(), MySqlError> {
        // The job's builder may itself run in an asynchronous runtime.
        match thread::scope(|scope| scope.spawn(|| Self::new(address).attempt(&work)).join()) {
            Ok(Err(failure)) if !failure.is_transient() => Err(failure.at(address)),
            _ => Ok(()),
        }
    }

    fn attempt<R>(&mut self, work: &impl AsyncFn(&mut Connection) -> Result<R, Failure>) -> Result<R, Failure> {
        let (mut connection, runtime) = match self.connection.take() {
            Some((connection, runtime, used)) if used.elapsed() < IDLE_TIME_MAX => (connection, runtime),
            _ => {
                let runtime = Builder::new_current_thread().enable_all().build()?;
                (runtime.block_on(Connection::open(&self.address, self.host))?, runtime)
            }
        };
        let done = runtime.block_on(work(&mut connection))?;
        self.connection = Some((connection, runtime, Instant::now()));
        Ok(done)
    }
}
