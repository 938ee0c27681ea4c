//! Lets several jobs write to one directory, by giving the parts of each a prefix of its own.

use perennial::{CheckpointId, DataStream, DataStreamSink, Prepared, Record, UserError};
use xxhash_rust::xxh3::xxh3_64;

use super::part::PartNames;
#[cfg(feature = "s3")]
use super::s3;
use super::two_phase::TwoPhaseParts;
use super::{FileError, FileSink, refuse_sink};
use crate::resumable::{Opening, Resumable, ResumableSink, SinkState};
use crate::turn::History;

impl<T: Record> FileSink<T> {
    /// Writes `stream` like [`sink_to_files`](super::FileSinks::sink_to_files), but beside the parts of other jobs instead of refusing them.
    ///
    /// An id follows the prefix of each part. A job that restores a savepoint keeps that id, so it still refuses to write records twice.
    /// Savepoints of `sink_to_files` and of this sink are not interchangeable.
    pub fn append(mut self, stream: &DataStream<T>) -> DataStreamSink {
        (self.store, self.directory) = self.store.of(stream.environment(), "File Sink", &self.directory);
        #[cfg(feature = "s3")]
        let store = self.store.clone();
        let sink = match self.build() {
            #[cfg(feature = "s3")]
            Ok(settings) if store.is_far() => stream.two_phase_sink_to(move |context| {
                s3::Sink::new(&settings, &store, context).map(|sink| appending(sink, s3::Sink::names_mut))
            }),
            Ok(settings) => stream.two_phase_sink_to(move |context| {
                Ok::<_, FileError>(appending(TwoPhaseParts::new(&settings, context, false), TwoPhaseParts::names_mut))
            }),
            Err(problem) => return refuse_sink(stream, problem),
        };
        sink.name("File Sink")
    }
}

#[derive(Clone, Record)]
struct AppendState {
    history: History,
    id: u64,
}

impl SinkState for AppendState {
    fn history(&self) -> &History {
        &self.history
    }
}

struct Appending<S> {
    sink: S,
    names: fn(&mut S) -> &mut PartNames,
    /// Known once the sink is open.
    id: u64,
}

fn appending<S>(sink: S, names: fn(&mut S) -> &mut PartNames) -> Resumable<Appending<S>> {
    Resumable(Appending { sink, names, id: 0 })
}

impl<T, S: ResumableSink<T, State = History>> ResumableSink<T> for Appending<S> {
    type Transaction = S::Transaction;
    type State = AppendState;

    const IS_BLOCKING: bool = S::IS_BLOCKING;

    fn resume(&mut self, opening: Opening<'_, S::Transaction, AppendState>) -> Result<(), UserError> {
        let Opening { context, start, restored, states } = opening;
        // Not random: an attempt without a checkpoint has to recognize the parts of the attempt before it.
        let writer = format!("{}/{}", start.history().turn.name(), context.operator());
        self.id = states.first().map_or_else(|| xxh3_64(writer.as_bytes()), |state| state.id);
        (self.names)(&mut self.sink).prefix += &format!("-{:016x}", self.id);
        let states = states.into_iter().map(|state| state.history).collect();
        self.sink.resume(Opening { context, start, restored, states })
    }

    fn state(&self) -> AppendState {
        AppendState { history: self.sink.state(), id: self.id }
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.sink.write(batch)
    }

    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.sink.try_write(batch)
    }

    fn prepare(
        &mut self,
        checkpoint: CheckpointId,
        end_of_input: bool,
    ) -> Result<Option<Prepared<S::Transaction>>, UserError> {
        self.sink.prepare(checkpoint, end_of_input)
    }

    fn commit(&mut self, transaction: &S::Transaction) -> Result<(), UserError> {
        self.sink.commit(transaction)
    }

    fn abort(&mut self, transaction: &S::Transaction) {
        self.sink.abort(transaction);
    }
}
