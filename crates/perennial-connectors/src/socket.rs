//! Messages from a TCP connection.

mod connection;

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use perennial::{
    CheckpointId, DataStream, Record, RuntimeContext, Source, SourceOutput, SourceStatus, StreamExecutionEnvironment,
    UserError,
};
use perennial_formats::{
    CsvFile, CsvFormat, DeserializationSchema, FormatError, Framing, FramingError, MESSAGE_BYTES_MAX, Partition,
    Quotes, RowEnd, Text,
};

use self::connection::{CONNECT_ATTEMPTS, Connection, Heard, listen};
use crate::BadRow;
use crate::abbreviate::abbreviate;
use crate::file::explain;
use crate::format::{Decode, ForEach, decode};
use crate::sort::{Records, RecordsAndBad, Sort};

/// How long to wait for bytes before looking again. The thread wakes the task when there are some.
const IDLE_WAIT: Duration = Duration::from_secs(60);

/// Why a socket source failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SocketError {
    /// The other side was not reached, or the connection broke that often.
    #[error("cannot read from {address} after {CONNECT_ATTEMPTS} attempts")]
    Unreachable {
        /// The address as it was given.
        address: String,
        /// Why the last one failed.
        source: io::Error,
    },
    /// What arrived has another framing.
    #[error("cannot continue reading from {address}: {problem}")]
    Line {
        /// The address as it was given.
        address: String,
        /// What is wrong with it.
        problem: String,
    },
    /// The system gave no thread.
    #[error("cannot start the reading thread of the socket source")]
    Thread(#[source] io::Error),
    /// The reading thread ended without a word: a defect.
    #[error("the reading thread of {address} has exited")]
    Gone {
        /// The address as it was given.
        address: String,
    },
}

/// Reads what a TCP server sends, by a format. For tests and demonstrations.
///
/// One subtask reads. The stream ends when the server closes the connection. A server that is not there, or breaks the connection, is tried again a few
/// times; what it sent meanwhile is lost.
///
/// ```
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// # fn of(env: &StreamExecutionEnvironment) -> DataStream<Vec<u8>> {
/// env.read_socket(SocketSource::new("localhost:9000", Bytes).with_framing(Framing::LengthPrefixed))
/// # }
/// ```
pub struct SocketSource<T> {
    address: String,
    framing: Framing,
    csv: Option<CsvFormat>,
    decode: ForEach<Decode<T>>,
    skip_bad_rows: bool,
}

impl<T: 'static> SocketSource<T> {
    /// Messages of a format, from the server at `address` (`host:port`).
    pub fn new(address: &str, format: impl DeserializationSchema<T>) -> Self {
        let (framing, csv) = (format.framing(), format.rows());
        Self { address: address.to_owned(), framing, csv, decode: decode(format), skip_bad_rows: false }
    }

    /// Says where messages begin and end, if it is not as usual for the format.
    pub fn with_framing(self, framing: Framing) -> Self {
        Self { framing, ..self }
    }

    /// Leaves out messages that cannot be read, and counts them in `numRecordsInErrors`. Without, the first of them fails the job.
    pub fn skip_bad_rows(self) -> Self {
        Self { skip_bad_rows: true, ..self }
    }
}

/// Sources that read sockets.
pub trait SocketSources {
    /// The lines that a TCP server at `address` (`host:port`) sends.
    fn socket_text_stream(&self, address: &str) -> DataStream<String> {
        self.read_socket(SocketSource::new(address, Text))
    }

    /// What the source describes.
    fn read_socket<T: Record>(&self, source: SocketSource<T>) -> DataStream<T>;

    /// What the source describes, and beside it the messages that are no such records.
    fn read_socket_and_bad_rows<T: Record>(&self, source: SocketSource<T>) -> (DataStream<T>, DataStream<BadRow>);
}

impl SocketSources for StreamExecutionEnvironment {
    fn read_socket<T: Record>(&self, source: SocketSource<T>) -> DataStream<T> {
        let sort = Records::new(source.skip_bad_rows);
        read(self, source, sort)
    }

    fn read_socket_and_bad_rows<T: Record>(&self, source: SocketSource<T>) -> (DataStream<T>, DataStream<BadRow>) {
        RecordsAndBad::divide(&read(self, source, RecordsAndBad::new()), "Bad Rows")
    }
}

fn read<S: Sort<Bad = BadRow>>(
    env: &StreamExecutionEnvironment,
    source: SocketSource<S::Record>,
    sort: S,
) -> DataStream<S::Output> {
    env.add_single_source("Socket Stream", move |_| Ok::<_, UserError>(SocketReader::new(&source, sort.clone())))
}

/// Makes records of the bytes that a thread takes from the server.
struct SocketReader<S: Sort> {
    address: String,
    framing: Framing,
    csv: Option<CsvFormat>,
    decode: Decode<S::Record>,
    sort: S,
    /// What the thread says, once the source is open.
    heard: Option<Receiver<Heard>>,
    stream: Stream,
    /// Records of the last bytes that the task has not asked for yet.
    surplus: VecDeque<S::Output>,
}

/// What has come over one connection.
#[derive(Default)]
struct Stream {
    /// Ends with the reader.
    _connection: Option<Connection>,
    csv: Option<CsvFile>,
    /// The beginning of a message.
    rest: Vec<u8>,
    /// How far the quotes of an incomplete row were followed.
    quotes: Quotes,
    /// Messages and bytes before it.
    messages: u64,
    offset: u64,
}

impl<S: Sort<Bad = BadRow>> Source<S::Output> for SocketReader<S> {
    type Split = ();

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<()>>) -> Result<(), UserError> {
        if restored.is_some() {
            tracing::info!(
                address = self.address,
                "the restored source continues with what the server sends from now on"
            );
        }
        self.heard = Some(listen(self.address.clone(), context.waker()).map_err(SocketError::Thread)?);
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<S::Output>) -> Result<SourceStatus, UserError> {
        let max = out.room();
        if !self.surplus.is_empty() {
            out.records().extend(self.surplus.drain(..self.surplus.len().min(max)));
            return Ok(SourceStatus::More);
        }
        let gone = || SocketError::Gone { address: self.address.clone() };
        match self.heard.as_ref().ok_or_else(gone)?.try_recv() {
            Ok(Heard::Connected(connection)) => {
                let csv = self.csv.clone().map(CsvFile::new);
                self.stream = Stream { _connection: Some(connection), csv, ..Stream::default() };
            }
            Ok(Heard::Bytes(bytes)) => {
                let most = out.records().len().saturating_add(max);
                self.take(&bytes, out)?;
                let records = out.records();
                self.surplus.extend(records.drain(most.min(records.len())..));
            }
            Ok(Heard::Closed) => return self.take(&[], out).map(|()| SourceStatus::Finished),
            Ok(Heard::Unreachable(source)) => {
                return Err(SocketError::Unreachable { address: self.address.clone(), source }.into());
            }
            Err(TryRecvError::Empty) => return Ok(SourceStatus::Wait(IDLE_WAIT)),
            Err(TryRecvError::Disconnected) => return Err(gone().into()),
        }
        Ok(SourceStatus::More)
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<()>, UserError> {
        Ok(Vec::new())
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

impl<S: Sort<Bad = BadRow>> SocketReader<S> {
    fn new(source: &SocketSource<S::Record>, sort: S) -> Self {
        let (address, framing, decode) = (source.address.clone(), source.framing, (source.decode)());
        let csv = source.csv.clone().filter(|_| framing == Framing::Rows);
        Self { address, framing, csv, decode, sort, heard: None, stream: Stream::default(), surplus: VecDeque::new() }
    }

    /// Reads the messages that are complete with these bytes. Without any bytes it is the end.
    fn take(&mut self, new: &[u8], out: &mut SourceOutput<S::Output>) -> Result<(), UserError> {
        let Self { address, framing, decode, sort, .. } = self;
        let Stream { csv, rest, quotes, messages, offset, .. } = &mut self.stream;
        let refused = |problem: String| SocketError::Line { address: address.clone(), problem: abbreviate(problem) };
        rest.extend_from_slice(new);
        // A long line comes in many pieces.
        let (is_end, has_lines) = (new.is_empty(), matches!(framing, Framing::Lines | Framing::Rows));
        if has_lines && !is_end && rest.len() <= MESSAGE_BYTES_MAX && !new.contains(&b'\n') {
            return Ok(());
        }
        // So does a quoted field with many lines, which must not be searched from its beginning each time.
        if let Some(CsvFile { format, .. }) = csv.as_ref().filter(|_| !is_end && rest.len() <= MESSAGE_BYTES_MAX) {
            let mut lines =
                memchr::memchr_iter(b'\n', new).map(|end| rest.split_at(rest.len() - new.len() + end + 1).0);
            if !format.is_comment(rest) && lines.all(|row| quotes.follow(row, format) == RowEnd::Later) {
                return Ok(());
            }
        }
        *quotes = Quotes::default();
        let mut bytes = rest.as_slice();
        let mut searched = 0;
        loop {
            let at = *offset + (rest.len() - bytes.len()) as u64;
            let message = match csv {
                Some(csv) if !bytes.is_empty() => csv.format.next_of_rows(&mut bytes, is_end, &mut searched),
                _ => framing.next(&mut bytes, is_end).map_err(|error| refused(error.to_string()))?,
            };
            let Some(message) = message else { break };
            *messages += 1;
            if !csv.as_mut().map_or(Ok(true), |csv| csv.has_record(message)).map_err(refused)? {
                continue;
            }
            let problem =
                match sort.read(out.records(), |records| decode(message, csv.as_ref(), Partition::NONE, records)) {
                    Ok(()) => continue,
                    Err(FormatError::Unavailable(error)) => return Err(error),
                    Err(FormatError::BadRecord(problem)) => problem,
                };
            let Some(problem) = explain(&*problem, message, csv.as_ref(), at == 0) else { continue };
            out.count_error();
            let (path, text) = (address.clone(), String::from_utf8_lossy(message).into_owned());
            out.records().extend(sort.bad_record(BadRow { path, line: Some(*messages), offset: at, text, problem })?);
        }
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(FramingError::TooLong.into());
        }
        let taken = rest.len() - bytes.len();
        *offset += taken as u64;
        rest.drain(..taken);
        Ok(csv.as_ref().filter(|_| is_end).map_or(Ok(()), CsvFile::end).map_err(refused)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use super::*;

    /// A quiet server costs no polls, and sees the connection end with the reader.
    #[test]
    fn a_reader_waits_until_it_is_woken() {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let source = SocketSource::new(&server.local_addr().unwrap().to_string(), Text);
        let mut reader = SocketReader::new(&source, Records::new(false));
        reader.open(&RuntimeContext::for_tests(), None).unwrap();
        let (mut client, mut lines) = (server.accept().unwrap().0, SourceOutput::new(10));
        client.write_all(b"one\ntw").unwrap();
        while lines.records().is_empty() {
            let _ = reader.poll(&mut lines).unwrap();
        }
        let status = loop {
            match reader.poll(&mut lines).unwrap() {
                SourceStatus::More => {}
                status => break status,
            }
        };
        assert_eq!(
            (lines.records().clone(), status),
            (vec!["one".to_owned()], SourceStatus::Wait(Duration::from_secs(60)))
        );
        drop(reader);
        assert!(matches!(client.read(&mut [0]), Ok(0) | Err(_)));
    }
}
