//! A source and a sink that `perennial chaos` can verify.
//!
//! Both talk to the command over TCP, so they work wherever the tasks run. The command plays the parts of a topic that is read and of
//! a transactional store that is written.

mod link;
mod sink;
mod source;
pub mod wire;

use std::fmt::Debug;

use perennial_runtime::UserError;
use perennial_types::Record;

use crate::{Args, DataStream, DataStreamSink, JobError, StreamExecutionEnvironment};

/// Stands in for the source and the sink of a job while `perennial chaos run --job` breaks the cluster under it.
///
/// The output under faults is compared with the output of the same input without faults. So the results have to follow from the input
/// alone, in any order: they may depend on event time, but not on a clock or on the order in which subtasks deliver.
///
/// ```
/// use perennial::prelude::*;
/// use perennial::testing::Verifier;
///
/// fn chaos(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
///     let verifier = Verifier::new(args)?;
///     let pages = verifier.source(env, |number| format!("/page/{}", number % 10));
///     verifier.sink(&pages.key_by_ref(|page: &String| page).count());
///     Ok(())
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Verifier {
    address: String,
}

impl Verifier {
    /// Takes the address that `perennial chaos` adds to the arguments of the job.
    pub fn new(args: &Args) -> Result<Self, JobError> {
        let address = args.get(wire::ARGUMENT).ok_or_else(|| {
            JobError::job(
                "this job has a verifiable source or sink",
                "start it with `perennial chaos run --job ARTIFACT`",
            )
        })?;
        Ok(Self { address: address.to_owned() })
    }

    /// A stream with one record for each of the numbers 0, 1, 2 and so on, at the rate of the scenario.
    ///
    /// The numbers arrive like messages in a topic, also while the job is down. Each subtask reads its partitions in the order of the numbers.
    /// `record` has to give the same record whenever it gets the same number.
    pub fn source<T, F>(&self, env: &StreamExecutionEnvironment, record: F) -> DataStream<T>
    where
        T: Record,
        F: Fn(u64) -> T + Clone + Send + Sync + 'static,
    {
        let address = self.address.clone();
        env.add_source("Verifiable", move |_| Ok::<_, UserError>(source::Numbers::new(&address, record.clone())))
    }

    /// Commits the results with each checkpoint. They are compared as `Debug` prints them.
    pub fn sink<T: Record + Debug>(&self, results: &DataStream<T>) -> DataStreamSink {
        let address = self.address.clone();
        results.two_phase_sink_to(move |_| Ok::<_, UserError>(sink::Results::new(&address))).name("Verifiable")
    }
}
