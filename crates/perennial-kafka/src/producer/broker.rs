//! The thread that talks to one broker. While the broker hangs, the thread waits, and nobody else does.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};

use kafka_protocol::messages::{BrokerId, ProduceRequest};

use super::delivery::{Batch, REQUESTS_MAX};
use super::request::{outcome, produce};
use super::shared::Shared;
use crate::connection::{Dial, Pending};
use crate::error::Failure;
use crate::{Connection, Error};

/// Batches that are sent together.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) transactional_id: Option<Arc<str>>,
    /// The version of `Produce` that the transaction needs.
    pub(super) version: Option<i16>,
    pub(super) batches: Vec<Batch>,
}

/// The offset of a batch if the broker has named it, or its error. Without an error it has failed together with an earlier batch.
type Acknowledgement = Result<Option<i64>, Option<Error>>;

/// What became of one request, or of all that a connection had when it broke.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) broker: BrokerId,
    pub(super) requests: usize,
    pub(super) batches: Vec<(Acknowledgement, Batch)>,
    /// The connection is broken. The thread sends nothing more, and is to be dropped.
    pub(super) is_last: bool,
}

impl Answer {
    /// What follows for requests that no answer will come to.
    pub(super) fn none(broker: BrokerId, error: Error, requests: impl IntoIterator<Item = Request>) -> Self {
        let mut answer = Self { broker, requests: 0, batches: Vec::new(), is_last: false };
        let mut cause = Some(error);
        for request in requests {
            answer.requests += 1;
            answer.batches.extend(request.batches.into_iter().map(|batch| (Err(cause.take()), batch)));
        }
        answer
    }
}

/// The way to a broker.
#[derive(Debug)]
pub(super) struct Broker {
    id: BrokerId,
    address: String,
    requests: SyncSender<Request>,
}

fn lost(address: &str) -> Error {
    Error::Retry(Failure::Lost { broker: address.to_owned(), source: ErrorKind::ConnectionAborted.into() })
}

impl Broker {
    /// Starts the thread. It connects when there is a request, and ends when this is dropped.
    pub(super) fn start(id: BrokerId, address: &str, dial: &Dial, shared: &Arc<Shared>) -> Result<Self, Error> {
        let (requests, received) = sync_channel(REQUESTS_MAX);
        let talk = Talk {
            id,
            address: address.to_owned(),
            dial: dial.clone(),
            shared: Arc::clone(shared),
            received,
            connection: None,
            socket: None,
            pending: VecDeque::new(),
            sent: VecDeque::new(),
        };
        let started = std::thread::Builder::new().name("kafka-broker".to_owned()).spawn(move || talk.run());
        started.map_err(|source| Error::Retry(Failure::Connect { broker: address.to_owned(), source }))?;
        Ok(Self { id, address: address.to_owned(), requests })
    }

    /// Has a request sent. There is room for as many as may be without an answer. Says what follows if the thread has ended.
    pub(super) fn send(&self, request: Request) -> Option<Answer> {
        let unsent = self.requests.send(request).err()?;
        Some(Answer::none(self.id, lost(&self.address), [unsent.0]))
    }
}

/// The thread.
struct Talk {
    id: BrokerId,
    address: String,
    dial: Dial,
    shared: Arc<Shared>,
    received: Receiver<Request>,
    connection: Option<Connection>,
    /// A duplicate of the connection's socket, for the gate.
    socket: Option<Arc<TcpStream>>,
    /// Answers that are missing.
    pending: VecDeque<Pending<ProduceRequest>>,
    /// Requests without an answer, in the order of sending.
    sent: VecDeque<Request>,
}

impl Talk {
    fn run(mut self) {
        loop {
            let next = match self.sent.is_empty() {
                true => self.received.recv().map_err(|_| TryRecvError::Disconnected),
                false => self.received.try_recv(),
            };
            let done = match next {
                Ok(request) => self.send(request),
                Err(TryRecvError::Empty) => self.receive(),
                Err(TryRecvError::Disconnected) if self.shared.gate.get().is_some() => return self.drain(),
                Err(TryRecvError::Disconnected) => return,
            };
            if let Err(error) = done {
                return self.end(error);
            }
        }
    }

    fn send(&mut self, request: Request) -> Result<(), Error> {
        self.sent.push_back(request);
        let connection = match self.connection.take_if(|connection| !connection.is_over()) {
            Some(connection) => connection,
            None => {
                self.socket = None;
                Connection::open(&self.address, &self.dial)?
            }
        };
        let connection = self.connection.insert(connection);
        let Some(Request { transactional_id, version, batches }) = self.sent.back() else { return Ok(()) };
        let version = version.map_or_else(|| connection.version::<ProduceRequest>(), Ok)?;
        let shared = batches.iter().map(|batch| batch.bytes.clone()).collect();
        if let Some(gate) = self.shared.gate.get() {
            let failure = |source| Failure::Lost { broker: self.address.clone(), source };
            let socket = self.socket.take().map_or_else(|| connection.clone_socket().map(Arc::new), Ok);
            let socket = self.socket.insert(socket.map_err(failure).map_err(Error::Retry)?);
            if let Err(failure) = gate.pass(socket).map_err(failure) {
                self.drain();
                return Err(Error::GiveUp(failure));
            }
        }
        self.pending.push_back(connection.send_sharing(
            &produce(transactional_id.as_deref(), batches),
            version,
            shared,
        )?);
        Ok(())
    }

    /// Waits for the answer to the oldest request.
    fn receive(&mut self) -> Result<(), Error> {
        let (Some(connection), Some(pending)) = (&mut self.connection, self.pending.pop_front()) else { return Ok(()) };
        let answer = connection.receive(pending)?;
        let Some(Request { batches, .. }) = self.sent.pop_front() else { return Ok(()) };
        let judge = |batch: Batch| (outcome(connection, &answer, &batch.place).map_err(Some), batch);
        let batches = batches.into_iter().map(judge).collect();
        let answer = Answer { broker: self.id, requests: 1, batches, is_last: false };
        // The broker has enough to do, and a later answer wakes the producer's thread.
        match self.sent.len() > REQUESTS_MAX / 2 {
            true => self.shared.leave(answer),
            false => self.shared.answer(answer),
        }
        Ok(())
    }

    /// Waits for the requests in flight, because the gate must outlast them: a successor may write as soon as it is dropped.
    fn drain(&mut self) {
        while !self.pending.is_empty() && self.receive().is_ok() {}
    }

    /// No answer will come: neither to what was sent, nor to what comes before the thread is dropped.
    fn end(self, error: Error) {
        self.shared.answer(Answer { is_last: true, ..Answer::none(self.id, error, self.sent) });
        for request in self.received {
            self.shared.answer(Answer::none(self.id, lost(&self.address), [request]));
        }
    }
}
