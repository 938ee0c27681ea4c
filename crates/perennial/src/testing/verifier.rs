//! A source and a sink that `perennial chaos` can verify.
//!
//! Both talk to the command over TCP, so they work wherever the tasks run. The command plays the parts of a topic that is read and of
//! a transactional store that is written.

mod batches;
mod link;
mod paced;
mod sink;
mod source;
pub mod wire;

use std::fmt::Debug;
use std::hash::Hash;

use perennial_runtime::{TaskError, UserError};
use perennial_types::Record;

use crate::graph::code::erased;
use crate::{Args, DataStream, DataStreamSink, JobError, StreamExecutionEnvironment};

/// Stands in for the source and the sink of a job, or wraps them, while `perennial chaos run --job` breaks the cluster under it.
///
/// The output under faults is compared with the output of the same input without faults. So the results have to follow from the input
/// alone, in any order: they may depend on event time, but not on a clock or on the order in which subtasks deliver.
/// For other jobs, `perennial chaos run` has `--upsert-key`, `--tolerance`, `--at-least-once` and `--check`.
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
    /// The job gives results without writing to a sink of its own.
    is_reference: bool,
}

impl Verifier {
    /// Takes the address that `perennial chaos` adds to the arguments of the job.
    pub fn new(args: &Args) -> Result<Self, JobError> {
        let address = args.get(wire::ARGUMENT).ok_or_else(|| {
            JobError::job(
                "this job has a `Verifier` source or sink for chaos tests",
                "start the job with `perennial chaos run --job ARTIFACT`",
            )
        })?;
        Ok(Self { address: address.to_owned(), is_reference: args.has(wire::REFERENCE) })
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
        let record = move |number| Some(record(number));
        env.add_source("Verifiable", move |_| Ok::<_, UserError>(source::Numbers::new(&address, 1, record.clone())))
    }

    /// Like [`source`](Self::source), but partitioned by key, like a Kafka topic with message keys.
    ///
    /// The records of a key arrive in order, which makes running aggregates by that key deterministic.
    pub fn source_by_key<T, K, F>(&self, env: &StreamExecutionEnvironment, record: F, key: fn(&T) -> K) -> DataStream<T>
    where
        T: Record,
        K: Hash + 'static,
        F: Fn(u64) -> T + Clone + Send + Sync + 'static,
    {
        let address = self.address.clone();
        env.add_source("Verifiable", move |_| {
            Ok::<_, UserError>(source::Numbers::new(&address, wire::PARTITIONS, source::by_key(record.clone(), key)))
        })
    }

    /// Holds a source of yours to the rate of the scenario, and measures its pauses. Call it right behind the source.
    ///
    /// The source has to be bounded, and to give the same records in every run. Its input has to last until the faults are over; the rest
    /// is read at full speed.
    pub fn wrap_source<T: Record>(&self, records: &DataStream<T>) -> DataStream<T> {
        let (address, limit) = (self.address.clone(), batches::BatchLimit::unlimited());
        records.environment().wrap_sources(records.ports(), &|build| limit.apply(build));
        let paced = records.add_operator("Verifiable", move |context, outputs| {
            let surroundings = (&context.runtime(), context.builder.clock(), context.builder.hold());
            let paced = paced::Paced::open(&address, surroundings, limit.clone(), outputs.main()?);
            Ok(erased::<T>(paced.map_err(|error| TaskError::user(context.name, error))?))
        });
        paced.timed(records.timestamps().cloned())
    }

    /// Commits the results with each checkpoint. They are compared as `Debug` prints them.
    pub fn sink<T: Record + Debug>(&self, results: &DataStream<T>) -> DataStreamSink {
        self.sink_as(results, |result| format!("{result:?}"), false)
    }

    /// Writes the results to a sink of yours, and commits them as [`sink`](Self::sink) does.
    ///
    /// `line` gives a result as the script of `perennial chaos run --committed` prints it from your sink. `attach` adds that sink. It is not
    /// called in the runs without faults, so the sink gets each result once, nor under `perennial chaos explore`.
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// # use perennial::testing::Verifier;
    /// # fn write_to_database(counts: &DataStream<(String, u64)>) -> DataStreamSink { counts.discard() }
    /// # fn chaos(verifier: &Verifier, counts: &DataStream<(String, u64)>) {
    /// verifier.wrap_sink(counts, |(page, count)| format!("{page},{count}"), write_to_database);
    /// # }
    /// ```
    pub fn wrap_sink<T: Record, S>(
        &self,
        results: &DataStream<T>,
        line: fn(&T) -> String,
        attach: impl FnOnce(&DataStream<T>) -> S,
    ) -> DataStreamSink {
        if !self.is_reference {
            attach(results);
        }
        self.sink_as(results, line, !self.is_reference)
    }

    fn sink_as<T: Record>(&self, results: &DataStream<T>, line: fn(&T) -> String, wraps_sink: bool) -> DataStreamSink {
        let address = self.address.clone();
        results
            .two_phase_sink_to(move |_| Ok::<_, UserError>(sink::Results::new(&address, line, wraps_sink)))
            .name("Verifiable")
    }
}
