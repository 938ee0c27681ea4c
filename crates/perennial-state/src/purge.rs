//! Returns freed memory from mimalloc to the kernel.
//!
//! By itself, mimalloc purges only while threads allocate. An executor with little load would keep the buffers of its largest snapshot
//! and the state of failed attempts, although its budget counts both as free.

use std::io;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

/// Fewer freed bytes wait for the next periodic purge.
const RELEASED_MIN: u64 = 1 << 20;

/// Memory that is reused more often costs one page fault for each page and interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// Purges periodically until it is dropped. It has its own thread, because purging gigabytes would delay heartbeats and leases.
#[derive(Debug)]
pub struct Purger {
    _stop: SyncSender<()>,
}

impl Purger {
    /// Starts the thread, if the program uses mimalloc.
    pub fn start() -> io::Result<Self> {
        let (stop, stopped) = sync_channel(0);
        if cfg!(feature = "mimalloc") {
            std::thread::Builder::new().name("purge".to_owned()).spawn(move || {
                while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    purge();
                }
            })?;
        }
        Ok(Self { _stop: stop })
    }
}

/// Purges at once if many bytes were freed.
pub(crate) fn release_freed(bytes: u64) {
    if bytes >= RELEASED_MIN {
        purge();
    }
}

fn purge() {
    #[cfg(feature = "mimalloc")]
    #[expect(unsafe_code, reason = "mimalloc has a C interface")]
    {
        use libmimalloc_sys as _;
        // SAFETY: this is the signature in mimalloc.h, and any thread may call the function at any time.
        unsafe extern "C" {
            safe fn mi_collect(force: bool);
        }
        mi_collect(true);
    }
}
