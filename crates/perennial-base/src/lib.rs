//! What every process of a cluster needs: groups of background tasks, logs, back-off, and what it tells of its own use
//! of memory and processor time.
//!
//! Knows nothing about clusters or jobs. Start with [`TaskGroup`], which owns every background task of a component.

mod backoff;
mod clock;
mod disk_gate;
pub mod exposition;
mod held;
mod line_queue;
mod log_files;
pub mod memory;
mod patience;
mod ports;
mod process_meter;
mod sha256;
mod task;
mod task_group;
pub mod telemetry;
mod threads;
pub mod version;

pub use backoff::Backoff;
pub use clock::unix_ms;
pub use disk_gate::DiskGate;
pub use held::hold;
pub use log_files::{LogFile, LogFiles};
pub use patience::Patience;
pub use ports::free_ports;
pub use process_meter::ProcessMeter;
pub use sha256::Sha256;
pub use task::{BoxFuture, boxed, next_output, spawn, spawn_blocking, wait};
pub use task_group::{OnError, TaskFailure, TaskGroup};
pub use threads::Threads;
