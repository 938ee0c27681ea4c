//! What a simulated member stands on. Outside a simulation, in the other tests of this crate, the real thing.

use std::cell::RefCell;
use std::path::Path;
use std::sync::{Arc, Mutex};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use super::disk::Disk;
use super::lock;
use super::network::{Net, Node};
use crate::error::OpenError;
use crate::log::{self, LogDisk};
use crate::state::{self, Tree};

pub(crate) use super::network::RaftClient;

/// The simulated process whose code this thread runs now.
#[derive(Clone)]
pub(crate) struct Here {
    pub(super) node: Node,
    pub(super) net: Net,
    pub(super) disk: Disk,
    pub(super) rng: Arc<Mutex<SmallRng>>,
}

thread_local! {
    static HERE: RefCell<Option<Here>> = const { RefCell::new(None) };
}

impl Here {
    /// Runs code as this process.
    pub(super) fn run<T>(&self, code: impl FnOnce() -> T) -> T {
        HERE.with(|here| here.replace(Some(self.clone())));
        let result = code();
        HERE.with(|here| here.replace(None));
        result
    }

    /// The process whose code runs now, if it is a simulated one.
    pub(super) fn current() -> Option<Self> {
        HERE.with(|here| here.borrow().clone())
    }
}

/// Connects to a process, only to see whether it listens.
pub(crate) async fn connect(address: &str) -> std::io::Result<()> {
    match (Here::current(), super::member::at(address)) {
        (Some(here), Some(to)) => here.net.connect(here.node, to).await,
        _ => crate::ground::connect_tcp(address).await,
    }
}

/// Opens what the log is written to.
pub(crate) fn open_log(dir: &Path) -> Result<Box<dyn LogDisk>, OpenError> {
    match Here::current() {
        Some(here) => Ok(here.disk.open_log()),
        None => log::open_files(dir),
    }
}

/// Opens what the state is kept in. The model is as old as its directory: who removes that has an empty one.
pub(crate) fn open_tree(dir: &Path) -> Result<Box<dyn Tree>, String> {
    let Some(here) = Here::current() else { return state::open_sled(dir) };
    let existed = dir.exists();
    std::fs::create_dir_all(dir).map_err(|error| error.to_string())?;
    Ok(here.disk.open_tree(existed))
}

/// Work that waits for a disk takes as long as the disk does, and does not happen when the process crashes before.
pub(crate) fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let Some(here) = Here::current() else { return perennial_base::spawn_blocking(work) };
    let delay = here.disk.delay();
    perennial_base::spawn(async move {
        tokio::time::sleep(delay).await;
        work()
    })
}

/// What openraft watches values with.
pub(crate) use super::watch::Watch;

/// Random numbers of openraft: in a simulation from its seed.
pub(crate) type Rng = SmallRng;

pub(crate) fn rng() -> Rng {
    match Here::current() {
        Some(here) => SmallRng::seed_from_u64(lock(&here.rng).random()),
        None => SmallRng::from_rng(&mut rand::rng()),
    }
}
