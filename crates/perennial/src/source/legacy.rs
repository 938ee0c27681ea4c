//! The calls that take the deprecated source traits.

#![expect(deprecated, reason = "implements the deprecated API")]

use perennial_runtime::{ReaderAdapter, SourceReader, SplitReader, TaskContext, UserError};
use perennial_types::Record;

use super::Splits;
use crate::{DataStream, StreamExecutionEnvironment};

impl StreamExecutionEnvironment {
    /// [`add_source`](Self::add_source) for a [`SourceReader`].
    #[deprecated(note = "implement `Source` and use `add_source`")]
    pub fn from_source<T, R, E, F>(&self, name: &str, open: F) -> DataStream<T>
    where
        T: Record,
        R: SourceReader<T> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<R, E> + Send + Sync + 'static,
    {
        self.add_source(name, move |context| open(context).map(ReaderAdapter))
    }

    /// [`add_single_source`](Self::add_single_source) for a [`SourceReader`].
    #[deprecated(note = "implement `Source` and use `add_single_source`")]
    pub fn from_single_source<T, R, E, F>(&self, name: &str, open: F) -> DataStream<T>
    where
        T: Record,
        R: SourceReader<T> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<R, E> + Send + Sync + 'static,
    {
        self.add_single_source(name, move |context| open(context).map(ReaderAdapter))
    }

    /// [`enumerate_splits`](Self::enumerate_splits) followed by [`Splits::read_by`].
    #[deprecated(note = "implement `Source` and use `add_enumerator` and `read_with`")]
    pub fn from_enumerated_source<T, S, N, R, E, F, G>(
        &self,
        name: &str,
        enumerator: F,
        weight: fn(&S) -> u64,
        reader: G,
    ) -> DataStream<T>
    where
        T: Record,
        S: Record,
        N: SourceReader<S> + 'static,
        R: SplitReader<S, T> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<N, E> + Send + Sync + 'static,
        G: Fn(&TaskContext) -> Result<R, E> + Send + Sync + 'static,
    {
        self.enumerate_splits(name, enumerator, weight).read_by(reader)
    }

    /// [`add_enumerator`](Self::add_enumerator) for a [`SourceReader`].
    #[deprecated(note = "implement `Source` and use `add_enumerator`")]
    pub fn enumerate_splits<S, N, E, F>(&self, name: &str, enumerator: F, weight: fn(&S) -> u64) -> Splits<S>
    where
        S: Record,
        N: SourceReader<S> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<N, E> + Send + Sync + 'static,
    {
        self.add_enumerator(name, move |context| enumerator(context).map(ReaderAdapter), weight)
    }
}

impl<S: Record> Splits<S> {
    /// [`read_with`](Self::read_with) for a [`SplitReader`].
    #[deprecated(note = "implement `Source` and use `read_with`")]
    pub fn read_by<T, R, E, G>(self, reader: G) -> DataStream<T>
    where
        T: Record,
        R: SplitReader<S, T> + 'static,
        E: Into<UserError>,
        G: Fn(&TaskContext) -> Result<R, E> + Send + Sync + 'static,
    {
        self.add_readers(move |context| reader(context).map(ReaderAdapter), |adapter, split| adapter.0.add_split(split))
    }
}
