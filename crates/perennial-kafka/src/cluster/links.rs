//! The connections to the brokers of a cluster, by address.

use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};

use crate::connection::{Connection, Dial};
use crate::error::{Error, Failure};

/// Time between two attempts to connect to the same broker; it doubles up to the maximum.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Connections that are opened when somebody wants them.
#[derive(Debug)]
pub(crate) struct Links {
    pub(super) dial: Dial,
    links: HashMap<String, Link>,
}

#[derive(Debug)]
enum Link {
    Open(Box<Connection>),
    /// The last attempt has failed.
    Closed {
        until: Instant,
        backoff: Duration,
        kind: io::ErrorKind,
        reason: String,
    },
}

impl Links {
    pub(crate) fn new(dial: Dial) -> Self {
        Self { dial, links: HashMap::new() }
    }

    /// Whether a connection is there.
    pub(crate) fn is_open(&self, address: &str) -> bool {
        matches!(self.links.get(address), Some(Link::Open(connection)) if !connection.is_over())
    }

    /// A connection that is there.
    pub(crate) fn peek(&self, address: &str) -> Option<&Connection> {
        match self.links.get(address) {
            Some(Link::Open(connection)) => Some(connection),
            _ => None,
        }
    }

    /// Drops the connections to all other addresses.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&str) -> bool) {
        self.links.retain(|address, _| keep(address));
    }

    /// The connection to an address. Fails at once while the last attempt is too recent.
    pub(crate) fn get(&mut self, address: &str) -> Result<&mut Connection, Error> {
        if !self.is_open(address) {
            let link = self.open(address)?;
            self.links.insert(address.to_owned(), link);
        }
        match self.links.get_mut(address) {
            Some(Link::Open(connection)) => Ok(connection),
            _ => Err(unreachable(address, io::ErrorKind::NotConnected.into())),
        }
    }

    fn open(&mut self, address: &str) -> Result<Link, Error> {
        let mut backoff = RECONNECT_BACKOFF;
        if let Some(Link::Closed { until, backoff: last, kind, reason }) = self.links.get(address) {
            if Instant::now() < *until {
                return Err(unreachable(address, io::Error::new(*kind, reason.clone())));
            }
            backoff = (*last * 2).min(RECONNECT_BACKOFF_MAX);
        }
        let broke_at_once = matches!(self.links.get(address), Some(Link::Open(last)) if last.broke_at_once());
        let open = || {
            if broke_at_once && self.dial.sasl.is_none() {
                Connection::open(address, &self.dial)?.check_no_login_required(&self.dial)?;
            }
            Connection::open(address, &self.dial)
        };
        open().map(|connection| Link::Open(Box::new(connection))).inspect_err(|error| {
            let (kind, reason) = match error.failure() {
                Failure::Connect { source, .. } | Failure::Lost { source, .. } => (source.kind(), source.to_string()),
                other => (io::ErrorKind::Other, other.to_string()),
            };
            let until = Instant::now() + backoff;
            self.links.insert(address.to_owned(), Link::Closed { until, backoff, kind, reason });
        })
    }
}

fn unreachable(address: &str, source: io::Error) -> Error {
    Error::Retry(Failure::Connect { broker: address.to_owned(), source })
}
