//! What this crate stands on: a disk for the log, a map for the state, threads that wait for disks, connections, and
//! what chance there is.
//!
//! The deterministic simulation ([`crate::sim`], in tests only) puts models in their place. Everything above is the same in both.
//! Whatever else is simulated must not depend on anything that this module does not hand out: no other threads, no other
//! clock than tokio's, no order of a hash map, and a `biased` in each `select!`.

use perennial_rpc::transport::{Fallback, resolve};

/// Connects over the real network, and hangs up.
pub(crate) async fn connect_tcp(address: &str) -> std::io::Result<()> {
    let resolved = resolve(address, Fallback::LastGood).await.map_err(std::io::Error::other)?;
    tokio::net::TcpStream::connect(resolved.addresses.as_slice()).await.map(drop)
}

/// Runs long work while the runtime's other tasks move to another thread. The simulation's runtime has none.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match tokio::runtime::Handle::current().runtime_flavor() {
        tokio::runtime::RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

#[cfg(not(test))]
mod real {
    use std::path::Path;

    use crate::error::OpenError;
    use crate::log::{self, LogDisk};
    use crate::state::{self, Tree};

    use openraft::AsyncRuntime;
    use openraft::impls::TokioRuntime;
    pub(crate) use perennial_base::spawn_blocking;
    pub(crate) use perennial_rpc::raft::RaftClient;

    pub(crate) type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    pub(crate) type Rng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;

    /// Random numbers for the timers of openraft.
    pub(crate) fn rng() -> Rng {
        TokioRuntime::thread_rng()
    }

    /// Connects to a process, only to see whether it listens.
    pub(crate) async fn connect(address: &str) -> std::io::Result<()> {
        super::connect_tcp(address).await
    }

    /// Opens what the log is written to.
    pub(crate) fn open_log(dir: &Path) -> Result<Box<dyn LogDisk>, OpenError> {
        log::open_files(dir)
    }

    /// Opens what the state is kept in. The error is for people.
    pub(crate) fn open_tree(dir: &Path) -> Result<Box<dyn Tree>, String> {
        state::open_sled(dir)
    }
}

#[cfg(not(test))]
pub(crate) use real::*;

#[cfg(test)]
pub(crate) use crate::sim::ground::*;
