//! Lookups of host names, as `perennial-rpc`'s resolver does them: callers share a lookup, and a process that has found an address once
//! falls back to it. So a name server that fails keeps out only the processes that start meanwhile.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_rpc::transport::LookupError;

use super::{Net, Node};

/// Time of a slow lookup, and of one that gets no answer.
const SLOW_MS: u64 = 1200;
const SILENT_MS: u64 = 4000;

/// How long a new connection waits for a lookup before it falls back.
const FALLBACK_MS: u64 = 100;

/// How the name server of all members answers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sim) enum NameServer {
    #[default]
    Quick,
    Slow,
    Silent,
}

#[derive(Default)]
pub(super) struct Names {
    pub(super) server: NameServer,
    /// The newest lookup of a process for a member. One that succeeds is the last.
    lookups: BTreeMap<(Node, Node), Lookup>,
}

#[derive(Clone, Copy)]
struct Lookup {
    ends: u64,
    succeeds: bool,
}

impl Names {
    /// What the name server adds to a new connection to a known address.
    pub(super) fn fallback_ms(&self) -> u64 {
        if self.server == NameServer::Quick { 0 } else { FALLBACK_MS }
    }

    /// A process has ended.
    pub(super) fn forget(&mut self, process: Node) {
        self.lookups.retain(|(from, _), _| *from != process);
    }

    fn lookup(&mut self, from: Node, to: Node, now: u64) -> Lookup {
        let new = match self.server {
            NameServer::Quick => Lookup { ends: now, succeeds: true },
            NameServer::Slow => Lookup { ends: now + SLOW_MS, succeeds: true },
            NameServer::Silent => Lookup { ends: now + SILENT_MS, succeeds: false },
        };
        let lookup = self.lookups.entry((from, to)).or_insert(new);
        if !lookup.succeeds && lookup.ends <= now {
            *lookup = new;
        }
        *lookup
    }
}

impl Net {
    pub(in crate::sim) fn set_name_server(&self, server: NameServer) {
        self.lock().names.server = server;
    }

    /// Resolves when a process has the address of a member, or its lookup has failed.
    pub(super) async fn look_up(&self, from: Node, to: Node) -> Result<(), LookupError> {
        let (lookup, now) = {
            let mut state = self.lock();
            let now = state.now;
            (state.names.lookup(from, to, now), now)
        };
        if lookup.ends > now {
            tokio::time::sleep(Duration::from_millis(lookup.ends - now)).await;
        }
        if lookup.succeeds { Ok(()) } else { Err(LookupError::Unresolved) }
    }
}
