//! What becomes of records that can be read, and of those that cannot.

use std::fmt::Display;
use std::marker::PhantomData;

use perennial::{DataStream, OutputTag, Record, SuppressRestarts, UserError};
use perennial_formats::FormatError;

/// Input that is no record of the job, with its place.
pub(crate) trait Bad: Record + Display {
    /// As what the job fails with.
    fn into_error(self) -> UserError;
}

/// Makes the stream of a source.
pub(crate) trait Sort: Clone + Send + Sync + 'static {
    /// A record as the format makes it.
    type Record: 'static;
    type Bad: Bad;
    /// What the stream consists of.
    type Output: Record;

    /// Has a message read into the stream.
    fn read(
        &mut self,
        out: &mut Vec<Self::Output>,
        deserialize: impl FnOnce(&mut Vec<Self::Record>) -> Result<(), FormatError>,
    ) -> Result<(), FormatError>;

    /// Takes one that cannot be read.
    fn bad_record(&mut self, bad: Self::Bad) -> Result<Option<Self::Output>, UserError>;
}

/// A stream of records. One that cannot be read is left out, or fails the job.
pub(crate) struct Records<T, B> {
    skip_bad_records: bool,
    skipped: u64,
    record: PhantomData<fn() -> (T, B)>,
}

impl<T, B> Records<T, B> {
    pub(crate) fn new(skip_bad_records: bool) -> Self {
        Self { skip_bad_records, skipped: 0, record: PhantomData }
    }
}

impl<T, B> Clone for Records<T, B> {
    fn clone(&self) -> Self {
        Self::new(self.skip_bad_records)
    }
}

impl<T: Record, B: Bad> Sort for Records<T, B> {
    type Record = T;
    type Bad = B;
    type Output = T;

    #[inline]
    fn read(
        &mut self,
        out: &mut Vec<T>,
        deserialize: impl FnOnce(&mut Vec<T>) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        let before = out.len();
        deserialize(out).inspect_err(|_| out.truncate(before))
    }

    fn bad_record(&mut self, bad: Self::Bad) -> Result<Option<T>, UserError> {
        if !self.skip_bad_records {
            return Err(SuppressRestarts::new(bad.into_error()).into());
        }
        self.skipped += 1;
        // The log has room for the first of them and for how many there are.
        if self.skipped.is_power_of_two() {
            tracing::warn!("invalid records skipped so far: {}; most recently, {bad}", self.skipped);
        }
        Ok(None)
    }
}

/// A stream of both, to be divided.
pub(crate) struct RecordsAndBad<T, B> {
    /// Memory for the records of a message.
    records: Vec<T>,
    bad: PhantomData<fn() -> B>,
}

impl<T: Record, B: Bad> RecordsAndBad<T, B> {
    pub(crate) fn new() -> Self {
        Self { records: Vec::new(), bad: PhantomData }
    }

    /// Makes two streams of one with both. `name` is what bad input is called.
    pub(crate) fn divide(all: &DataStream<(Option<T>, Option<B>)>, name: &str) -> (DataStream<T>, DataStream<B>) {
        let tag = OutputTag::new(&name.to_lowercase());
        let records = {
            let tag = tag.clone();
            all.process(move |(record, bad): (Option<T>, Option<B>), out| {
                out.extend(record);
                bad.into_iter().for_each(|bad| out.output(&tag, bad));
                Ok::<_, UserError>(())
            })
        };
        let records = records.name(name);
        let bad = records.get_side_output(&tag);
        (records, bad)
    }
}

impl<T: Record, B: Bad> Clone for RecordsAndBad<T, B> {
    fn clone(&self) -> Self {
        Self::new()
    }
}

impl<T: Record, B: Bad> Sort for RecordsAndBad<T, B> {
    type Record = T;
    type Bad = B;
    type Output = (Option<T>, Option<B>);

    fn read(
        &mut self,
        out: &mut Vec<Self::Output>,
        deserialize: impl FnOnce(&mut Vec<T>) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        self.records.clear();
        deserialize(&mut self.records)?;
        out.extend(self.records.drain(..).map(|record| (Some(record), None)));
        Ok(())
    }

    fn bad_record(&mut self, bad: Self::Bad) -> Result<Option<Self::Output>, UserError> {
        Ok(Some((None, Some(bad))))
    }
}
