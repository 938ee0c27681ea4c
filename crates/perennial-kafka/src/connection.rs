//! A connection to one broker.

mod frame;
mod open;
mod outgoing;
mod readable;
mod sasl;
mod stream;

use std::io;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, RequestHeader, ResponseHeader};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, StrBytes};

use self::frame::Incoming;
pub use self::open::Dial;
use self::open::Versions;
use self::outgoing::Outgoing;
pub(crate) use self::readable::wait_readable;
pub use self::sasl::{Sasl, ScramHash, Token};
use self::stream::Stream;
use crate::api::Api;
use crate::error::{Error, Failure};

/// A connection to one broker: requests go out one after the other, and answers come back in the same order.
///
/// An error other than [`Failure::Refused`] may leave the connection broken. [`Cluster`](crate::Cluster) replaces it then.
#[derive(Debug)]
pub struct Connection {
    broker: String,
    client_id: StrBytes,
    stream: Stream,
    versions: Versions,
    request: Outgoing,
    incoming: Incoming,
    next_correlation: i32,
    request_timeout: Duration,
    broken: bool,
    /// Whether the broker has answered a request other than ApiVersions, which needs no login.
    has_served: bool,
    /// Requests whose answers were not taken yet.
    outstanding: usize,
    /// The broker ends the connection some time after this, and expects another one.
    renew_at: Option<Instant>,
    /// When something was sent or received last.
    used_at: Instant,
    idle_max: Duration,
}

/// A request whose answer has not been taken yet.
#[derive(Debug)]
#[must_use = "responses must be read in the order of their requests"]
pub struct Pending<R> {
    correlation: i32,
    version: i16,
    deadline: Instant,
    request: PhantomData<fn() -> R>,
}

impl Connection {
    /// The address of the broker, for messages.
    pub fn broker(&self) -> &str {
        &self.broker
    }

    /// Whether another connection has to take its place: nothing more can be sent or received, the broker wants to hear again who this
    /// client is, or somebody on the way may have forgotten the connection.
    pub fn is_over(&self) -> bool {
        let now = Instant::now();
        let is_stale = || self.renew_at.is_some_and(|at| now >= at) || now - self.used_at >= self.idle_max;
        self.broken || self.outstanding == 0 && is_stale()
    }

    /// Whether it broke at the first request that may need a login.
    pub(crate) fn broke_at_once(&self) -> bool {
        self.broken && !self.has_served
    }

    pub(crate) fn clone_socket(&self) -> io::Result<std::net::TcpStream> {
        self.stream.socket().try_clone()
    }

    /// The newest version of a request that both sides speak.
    pub fn version<R: Api>(&self) -> Result<i16, Error> {
        let version = self.versions.newest::<R>();
        version.ok_or_else(|| Error::GiveUp(Failure::Unsupported { broker: self.broker.clone(), request: R::KEY }))
    }

    /// The level of a feature that the cluster's administrators have switched on, such as `transaction.version`; 0 for none.
    pub fn feature(&self, name: &str) -> i16 {
        self.versions.feature(name)
    }

    /// Sends a request and waits for its answer, for no longer than `request.timeout.ms`.
    ///
    /// Errors within the answer are the caller's to look for: [`Connection::refused`] sorts them.
    pub fn call<R: Api>(&mut self, request: &R) -> Result<R::Response, Error> {
        let version = self.version::<R>()?;
        self.call_as(request, version)
    }

    /// [`Connection::call`] in a version that the caller has chosen. Transactions have rules of their own for it.
    pub fn call_as<R: Api>(&mut self, request: &R, version: i16) -> Result<R::Response, Error> {
        let pending = self.send_as(request, version)?;
        self.receive(pending)
    }

    /// Sends a request without waiting for its answer.
    pub fn send<R: Api>(&mut self, request: &R) -> Result<Pending<R>, Error> {
        let version = self.version::<R>()?;
        self.send_as(request, version)
    }

    /// [`Connection::send`] in a version that the caller has chosen.
    pub fn send_as<R: Api>(&mut self, request: &R, version: i16) -> Result<Pending<R>, Error> {
        self.send_sharing(request, version, Vec::new())
    }

    /// [`Connection::send_as`] without a copy of these parts of the request, which are in its order.
    pub(crate) fn send_sharing<R: Api>(
        &mut self,
        request: &R,
        version: i16,
        shared: Vec<Bytes>,
    ) -> Result<Pending<R>, Error> {
        let correlation = self.next_correlation;
        self.next_correlation = correlation.wrapping_add(1);
        self.request.begin(shared);
        self.encode(request, version, correlation).map_err(|error| self.malformed::<R>(&error.to_string()))?;
        self.request.end().ok_or_else(|| self.malformed::<R>("the request is too long"))?;
        let sent = self.stream.send(&mut self.request.parts());
        // The memory of batches is used again, which needs that nobody else has it.
        self.request.begin(Vec::new());
        sent.map_err(|source| self.lost(source))?;
        self.outstanding += 1;
        self.used_at = Instant::now();
        Ok(Pending { correlation, version, deadline: self.used_at + self.request_timeout, request: PhantomData })
    }

    fn encode<R: Api>(&mut self, request: &R, version: i16, correlation: i32) -> anyhow::Result<()> {
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY as i16)
            .with_request_api_version(version)
            .with_correlation_id(correlation)
            .with_client_id(Some(self.client_id.clone()));
        header.encode(&mut self.request, R::header_version(version))?;
        request.encode(&mut self.request, version)
    }

    /// Takes the answer of the oldest request if it is here, without waiting for it.
    pub fn try_receive<R: Api>(&mut self, pending: &Pending<R>) -> Result<Option<R::Response>, Error> {
        while self.stream.is_readable() {
            let taken = self.incoming.read(&mut self.stream).map_err(|source| self.lost(source))?;
            if let Some(frame) = taken {
                return self.take(frame, pending).map(Some);
            }
        }
        if Instant::now() >= pending.deadline {
            return Err(self.lost(io::ErrorKind::TimedOut.into()));
        }
        Ok(None)
    }

    /// Waits for the answer of the oldest request whose answer was not taken yet.
    pub fn receive<R: Api>(&mut self, pending: Pending<R>) -> Result<R::Response, Error> {
        loop {
            let taken = self.incoming.read(&mut self.stream).map_err(|source| self.lost(source))?;
            if let Some(frame) = taken {
                return self.take(frame, &pending);
            }
            if Instant::now() >= pending.deadline {
                return Err(self.lost(io::ErrorKind::TimedOut.into()));
            }
        }
    }

    fn take<R: Api>(&mut self, frame: Bytes, pending: &Pending<R>) -> Result<R::Response, Error> {
        self.outstanding = self.outstanding.saturating_sub(1);
        self.used_at = Instant::now();
        let answer = self.decode(frame, pending);
        self.broken |= answer.is_err();
        self.has_served |= R::KEY != ApiKey::ApiVersions;
        answer
    }

    fn decode<R: Api>(&self, mut frame: Bytes, pending: &Pending<R>) -> Result<R::Response, Error> {
        let malformed = |reason: &str| self.malformed::<R>(reason);
        // The first field is compared by itself: the rest is only readable if it answers this request.
        if frame.get(..size_of::<i32>()) != Some(&pending.correlation.to_be_bytes()) {
            return Err(malformed("the response's correlation ID belongs to another request"));
        }
        let header = R::Response::header_version(pending.version);
        ResponseHeader::decode(&mut frame, header).map_err(|error| malformed(&error.to_string()))?;
        // A broker that does not know the version of this request, which is the first, cannot answer in it either.
        let is_unknown =
            R::KEY == ApiKey::ApiVersions && frame.starts_with(&ResponseError::UnsupportedVersion.code().to_be_bytes());
        let version = if is_unknown { 0 } else { pending.version };
        let answer = R::Response::decode(&mut frame, version).map_err(|error| malformed(&error.to_string()))?;
        match frame.remaining() {
            0 => Ok(answer),
            rest => Err(malformed(&format!("{rest} bytes are left over after the end of the response"))),
        }
    }

    /// An error code within an answer as an error, by what helps. `about` is what the broker says, or what was asked.
    pub fn refused<R: Api>(&self, code: i16, about: impl Into<Option<String>>) -> Result<(), Error> {
        match ResponseError::try_from_code(code) {
            None => Ok(()),
            Some(code) => Err(Error::refused(&self.broker, R::KEY, code, about.into())),
        }
    }

    fn lost(&mut self, source: io::Error) -> Error {
        self.broken = true;
        // Somebody who speaks another protocol does so the next time, too.
        let kind = if source.kind() == io::ErrorKind::InvalidData { Error::GiveUp } else { Error::Retry };
        kind(Failure::Lost { broker: self.broker.clone(), source })
    }

    fn malformed<R: Api>(&self, reason: &str) -> Error {
        let (broker, request) = (self.broker.clone(), R::KEY);
        Error::GiveUp(Failure::Malformed { broker, request, reason: reason.to_owned() })
    }
}
