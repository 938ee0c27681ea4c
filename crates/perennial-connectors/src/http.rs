//! HTTP servers as sinks.

pub(crate) mod answer;
pub(crate) mod client;
#[cfg(feature = "elasticsearch")]
pub(crate) mod elasticsearch;
mod error;
mod sink;
#[cfg(test)]
mod tests;
mod transport;
mod writer;

use std::sync::Arc;

use perennial::{DataStream, DataStreamSink, JobError, Record};

pub use error::HttpError;
pub use sink::HttpSink;

use writer::HttpWriter;

/// Sinks that send requests.
pub trait HttpSinks<T> {
    /// Batches of records, each as the body of a request. Each record is sent at least once.
    fn sink_to_http(&self, sink: HttpSink<T>) -> DataStreamSink;
}

impl<T: Record> HttpSinks<T> for DataStream<T> {
    fn sink_to_http(&self, sink: HttpSink<T>) -> DataStreamSink {
        match sink.build() {
            Ok(settings) => {
                let settings = Arc::new(settings);
                self.try_sink_to(move |_| HttpWriter::new(Arc::clone(&settings))).name("HTTP Sink")
            }
            Err(problem) => {
                let (operator, remedy) = ("HTTP Sink".to_owned(), "see `HttpSink`".to_owned());
                self.environment().fail(JobError::Operator { operator, problem, remedy });
                self.discard()
            }
        }
    }
}
