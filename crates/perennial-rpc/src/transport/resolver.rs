//! Looks up the host names of JobManagers.
//!
//! A lookup blocks and cannot be cancelled. On a runtime's blocking threads, abandoned lookups would keep Raft from its disk. So each
//! lookup has its own thread, and all callers that want the same address share one lookup.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use perennial_types::lock;
use tokio::sync::watch;
use tracing::warn;

/// Longest wait for a lookup: twice what a dead first name server costs.
const LOOKUP_DEADLINE: Duration = Duration::from_secs(10);

/// Age of a running lookup from which [`Fallback::LastGood`] does not wait for it.
const FALLBACK_AFTER: Duration = Duration::from_millis(100);

/// How long a result is reused. It is short, because a container that restarts may have a new address.
const REUSED_FOR: Duration = Duration::from_millis(250);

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

type Lookup = fn(&str) -> io::Result<Vec<SocketAddr>>;

struct Resolver {
    lookup: Lookup,
    /// By `host:port`. A process dials only JobManagers, so there are few.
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
}

impl Resolver {
    const fn new(lookup: Lookup) -> Self {
        Self { lookup, names: Mutex::new(BTreeMap::new()) }
    }

    async fn resolve(&self, address: &str, fallback: Fallback) -> Result<Resolved, LookupError> {
        if let Ok(numeric) = address.parse() {
            return Ok(Resolved { addresses: vec![numeric], stale: None });
        }
        let name = lock(&self.names).entry(address.to_owned()).or_default().clone();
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
