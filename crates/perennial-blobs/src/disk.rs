//! Runs the blocking work of a store. The simulation substitutes a disk that is slow, full or failing on demand.

use std::io;
use std::path::Path;
use std::time::SystemTime;

use perennial_base::{DiskGate, spawn_blocking};

/// The disk below a directory. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) enum Disk {
    Real(DiskGate),
    #[cfg(test)]
    Simulated(std::sync::Arc<super::sim::Disk>),
}

/// The size of a file system.
pub(super) struct Space {
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
}

impl From<DiskGate> for Disk {
    fn from(gate: DiskGate) -> Self {
        Self::Real(gate)
    }
}

impl Disk {
    /// Runs work that syncs nothing.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        match self {
            Self::Real(_) => spawn_blocking(work).await.map_err(io::Error::other)?,
            #[cfg(test)]
            Self::Simulated(disk) => disk.run(work).await,
        }
    }

    /// Runs work that writes and syncs so many bytes, at a pace that does not delay the log.
    pub(super) async fn write(
        &self,
        bytes: usize,
        work: impl FnOnce() -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        match self {
            Self::Real(gate) => gate.write(bytes, work).await,
            #[cfg(test)]
            Self::Simulated(disk) => disk.write(work).await,
        }
    }

    /// How many bytes to gather for one write.
    pub(super) fn piece_bytes(&self, is_first: bool) -> usize {
        match self {
            Self::Real(gate) => gate.piece_bytes(is_first),
            #[cfg(test)]
            Self::Simulated(_) => super::sim::Disk::PIECE_BYTES,
        }
    }

    /// The clock of modification times.
    pub(super) fn now(&self) -> SystemTime {
        match self {
            Self::Real(_) => SystemTime::now(),
            #[cfg(test)]
            Self::Simulated(disk) => disk.now(),
        }
    }

    pub(super) fn space(&self, dir: &Path) -> io::Result<Space> {
        match self {
            Self::Real(_) => {
                let found = rustix::fs::statvfs(dir)?;
                let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
                Ok(Space { free_bytes: bytes(found.f_bavail), total_bytes: bytes(found.f_blocks) })
            }
            #[cfg(test)]
            Self::Simulated(disk) => Ok(disk.space()),
        }
    }
}
