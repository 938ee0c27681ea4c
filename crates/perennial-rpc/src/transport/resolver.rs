//! Looks up the host names of JobManagers and TaskManagers.
//!
//! A lookup blocks and cannot be cancelled. On a runtime's blocking threads, abandoned lookups would keep Raft from its disk. So each
//! lookup has its own thread, and all callers that want the same address share one lookup.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use perennial_types::lock;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tracing::warn;

/// Longest wait for a lookup: twice what a dead first name server costs.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(10);

/// Age of a running lookup from which [`Fallback::LastGood`] does not wait for it.
const FALLBACK_AFTER: Duration = Duration::from_millis(100);

/// How long a result is reused. It is short, because a container that restarts may have a new address.
const REUSED_FOR: Duration = Duration::from_millis(250);

/// How long an address is remembered after its last lookup, unless a caller may fall back to it. The ports of executors come and go.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Duration from which a lookup is logged as slow.
const SLOW: Duration = Duration::from_secs(1);

static RESOLVER: Resolver = Resolver::new(|address| Ok(address.to_socket_addrs()?.collect()));

/// What a caller gets if a lookup is slow or fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    /// The result of the lookup, however late.
    None,
    /// The last addresses that were found. Another process may have them by now, so the caller must verify whom it reaches.
    LastGood,
}

/// Where a host is.
#[derive(Debug, PartialEq, Eq)]
pub struct Resolved {
    /// In the order to try them.
    pub addresses: Vec<SocketAddr>,
    /// Why the addresses are from an earlier lookup, if they are.
    pub stale: Option<LookupError>,
}

/// Why a host name gave no address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    /// Docker and Kubernetes remove the name of a stopped container, which the system's own message does not suggest.
    #[error("the host name does not resolve (stopped container, wrong name or DNS failure)")]
    Unresolved,
    /// The lookup still runs.
    #[error("the lookup of the host name has not finished in time (slow or unreachable DNS server)")]
    Slow,
    /// This process lacks a thread or a file descriptor, for example.
    #[error("the host name cannot be looked up: {0}")]
    System(String),
}

/// Resolves `host:port`, within 10 s. Cancel-safe.
pub async fn resolve(address: &str, fallback: Fallback) -> Result<Resolved, LookupError> {
    RESOLVER.resolve(address, fallback).await
}

/// Connects to `host:port` without TLS. `timeout` begins after the lookup, whose failure is a [`LookupError`] within the error.
pub async fn open_tcp(address: &str, fallback: Fallback, timeout: Duration) -> io::Result<TcpStream> {
    let resolved = resolve(address, fallback).await.map_err(io::Error::other)?;
    tokio::time::timeout(timeout, TcpStream::connect(resolved.addresses.as_slice())).await?
}

/// Why there is no current address for `host:port`, if its lookup still runs or has failed.
pub(crate) fn lookup_problem(address: &str) -> Option<LookupError> {
    let name = lock(&RESOLVER.names).get(address)?.clone();
    let name = name.borrow();
    name.running_since.map(|_| LookupError::Slow).or_else(|| name.failure.clone())
}

/// Pretends that a lookup of `host:port` runs, and never ends.
#[cfg(test)]
pub(crate) fn hang_lookup(address: &str) {
    RESOLVER.name(address, Fallback::None).send_modify(|name| name.running_since = Some(Instant::now()));
}

type Lookup = fn(&str) -> io::Result<Vec<SocketAddr>>;

struct Resolver {
    lookup: Lookup,
    /// By `host:port`.
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

#[derive(Default)]
struct Name {
    running_since: Option<Instant>,
    /// When the last lookup ended, why it failed if it did, and whether it was slow.
    ended: Option<Instant>,
    failure: Option<LookupError>,
    was_slow: bool,
    last_good: Vec<SocketAddr>,
    /// Whether a caller has asked with [`Fallback::LastGood`]. Only the addresses of JobManagers are asked so, and they are few.
    is_kept: bool,
}

impl Name {
    fn has_expired(&self, now: Instant) -> bool {
        !self.is_kept && self.running_since.is_none() && self.ended.is_some_and(|at| now - at >= REMEMBERED_FOR)
    }
}

impl Resolver {
    const fn new(lookup: Lookup) -> Self {
        Self { lookup, names: Mutex::new(BTreeMap::new()) }
    }

    async fn resolve(&self, address: &str, fallback: Fallback) -> Result<Resolved, LookupError> {
        if let Ok(numeric) = address.parse() {
            return Ok(Resolved { addresses: vec![numeric], stale: None });
        }
        let name = self.name(address, fallback);
        let may_fall_back = fallback == Fallback::LastGood && !name.borrow().last_good.is_empty();
        let mut is_late = false;
        if let Some(began) = self.refresh(address, &name) {
            let wait = if may_fall_back { FALLBACK_AFTER.saturating_sub(began.elapsed()) } else { LOOKUP_DEADLINE };
            let mut changes = name.subscribe();
            let ended = changes.wait_for(|name| name.running_since != Some(began));
            is_late = tokio::time::timeout(wait, ended).await.is_err();
        }
        let name = name.borrow();
        match if is_late { Some(LookupError::Slow) } else { name.failure.clone() } {
            Some(error) if !may_fall_back => Err(error),
            stale => Ok(Resolved { addresses: name.last_good.clone(), stale }),
        }
    }

    /// What is known of an address. A new one displaces those that have expired.
    fn name(&self, address: &str, fallback: Fallback) -> watch::Sender<Name> {
        let mut names = lock(&self.names);
        if !names.contains_key(address) {
            let now = Instant::now();
            names.retain(|_, name| !name.borrow().has_expired(now));
        }
        let name = names.entry(address.to_owned()).or_default();
        if fallback == Fallback::LastGood {
            name.send_if_modified(|name| !std::mem::replace(&mut name.is_kept, true));
        }
        name.clone()
    }

    /// Starts a lookup unless one runs or has just ended. Returns when the running lookup began.
    fn refresh(&self, address: &str, name: &watch::Sender<Name>) -> Option<Instant> {
        let mut running_since = None;
        let starts = name.send_if_modified(|name| {
            let starts = name.running_since.is_none() && name.ended.is_none_or(|at| at.elapsed() >= REUSED_FOR);
            if starts {
                name.running_since = Some(Instant::now());
            }
            running_since = name.running_since;
            starts
        });
        if starts {
            let (lookup, owned_address, owned_name) = (self.lookup, address.to_owned(), name.clone());
            let thread = std::thread::Builder::new().name("resolver".to_owned());
            if let Err(error) = thread.spawn(move || finish(&owned_address, &owned_name, lookup(&owned_address))) {
                finish(address, name, Err(error));
            }
        }
        running_since
    }
}

/// Publishes the result of a lookup, and warns of the first slow one in a row.
fn finish(address: &str, name: &watch::Sender<Name>, found: io::Result<Vec<SocketAddr>>) {
    let (mut took, mut was_slow) = (Duration::ZERO, false);
    name.send_modify(|name| {
        took = name.running_since.take().map(|began| began.elapsed()).unwrap_or_default();
        was_slow = std::mem::replace(&mut name.was_slow, took >= SLOW);
        name.ended = Some(Instant::now());
        name.failure = match found {
            Ok(addresses) if !addresses.is_empty() => {
                name.last_good = addresses;
                None
            }
            Err(error) if error.raw_os_error().is_some() => Some(LookupError::System(error.to_string())),
            _ => Some(LookupError::Unresolved),
        };
    });
    if took >= SLOW && !was_slow {
        warn!(address, elapsed_ms = took.as_millis(), "the lookup of a host name is slow; check the DNS servers");
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn at(host: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, host], 1))]
    }

    #[tokio::test]
    async fn only_addresses_without_a_fallback_expire() {
        let resolver = Resolver::new(|_| Ok(at(1)));
        for (fallback, expires) in [(Fallback::None, true), (Fallback::LastGood, false), (Fallback::None, false)] {
            resolver.resolve("host:1", fallback).await.unwrap();
            let name = resolver.name("host:1", Fallback::None);
            name.subscribe().wait_for(|name| name.running_since.is_none()).await.unwrap();
            assert_eq!(name.borrow().has_expired(Instant::now() + REMEMBERED_FOR), expires);
        }
    }

    /// The test answers each lookup itself, so a second lookup beside a running one would take an answer away.
    #[tokio::test]
    async fn callers_share_a_lookup_and_may_fall_back_to_the_last_good_address() {
        static ANSWERS: Mutex<Option<mpsc::Receiver<Vec<SocketAddr>>>> = Mutex::new(None);
        let (answer, answers) = mpsc::channel();
        *lock(&ANSWERS) = Some(answers);
        let resolver = Resolver::new(|_| Ok(lock(&ANSWERS).as_ref().unwrap().recv().unwrap_or_default()));
        let resolve = |fallback| resolver.resolve("jm-1:1", fallback);
        let found = |host, stale| Ok(Resolved { addresses: at(host), stale });

        assert_eq!(resolver.resolve("127.0.0.9:1", Fallback::None).await, found(9, None));
        let abandoned = tokio::time::timeout(2 * FALLBACK_AFTER, resolve(Fallback::LastGood)).await;
        assert!(abandoned.is_err(), "there is nothing to fall back to");
        let (first, second, _) =
            tokio::join!(biased; resolve(Fallback::None), resolve(Fallback::LastGood), async { answer.send(at(1)) });
        assert_eq!([first, second], [found(1, None), found(1, None)]);

        tokio::time::sleep(REUSED_FOR).await;
        assert_eq!(resolve(Fallback::LastGood).await, found(1, Some(LookupError::Slow)));
        let (moved, _) = tokio::join!(biased; resolve(Fallback::None), async { answer.send(at(2)) });
        assert_eq!(moved, found(2, None));

        tokio::time::sleep(REUSED_FOR).await;
        drop(answer);
        assert_eq!(resolve(Fallback::None).await, Err(LookupError::Unresolved));
        let fallen_back = resolve(Fallback::LastGood).await.unwrap();
        assert_eq!((fallen_back.addresses, fallen_back.stale.is_some()), (at(2), true));
    }
}
