//! A disk that does real file operations on the simulation's thread, after a simulated delay.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use rustix::io::Errno;
use tokio::time::Instant;

use super::node::Health;
use super::{Random, lock};
use crate::disk::Space;

#[derive(Debug)]
pub(crate) struct Disk {
    pub(super) random: Arc<Random>,
    pub(super) health: Arc<Mutex<Health>>,
    pub(super) began: Instant,
}

impl Disk {
    /// The larger files of the simulation take several writes.
    pub(crate) const PIECE_BYTES: usize = 32 << 10;

    pub(crate) async fn run<T>(&self, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.delay().await?;
        if *lock(&self.health) == Health::IoErrors && self.random.one_in(2) {
            return Err(Errno::IO.into());
        }
        let result = work();
        // As with a thread pool, a caller may be cancelled after its work was done.
        self.delay().await?;
        result
    }

    pub(crate) async fn write(&self, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.run(|| if self.space().free_bytes == 0 { Err(Errno::NOSPC.into()) } else { work() }).await
    }

    /// Far ahead of the real clock, so that only a lease gives a file a time in the future.
    pub(crate) fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 33) + self.began.elapsed()
    }

    pub(crate) fn space(&self) -> Space {
        let total_bytes = 1 << 40;
        Space { free_bytes: if *lock(&self.health) == Health::FullDisk { 0 } else { total_bytes }, total_bytes }
    }

    async fn delay(&self) -> io::Result<()> {
        let limit_ms = if *lock(&self.health) == Health::SlowDisk { 4000 } else { 5 };
        self.random.sleep_ms(0..limit_ms).await;
        if *lock(&self.health) == Health::Down { Err(io::Error::other("the process has ended")) } else { Ok(()) }
    }
}
