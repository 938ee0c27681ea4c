//! Starts real Perennial processes on this machine, breaks their network, name lookups, disks and clocks, and watches them from outside.
//! The demonstration, `perennial chaos`, tests and benchmarks use it. Scripts do so through the program `perennial-launcher`.
//!
//! A [`Cluster`] is a directory with one sub-directory and one log for each process. Ports are free ones of 127.0.0.1. Conditions
//! are waited for with a text that says what is missing when time runs out; nothing sleeps for "long enough". After a panic the
//! directory stays and its path is printed.
//!
//! Processes are ended by pid, when their [`Process`] is dropped at the latest, and so are the executors below them.

mod clock;
mod cluster;
mod disk;
mod dns;
mod endpoint;
mod exact;
mod faults;
mod job;
mod preload;
mod process;
mod proxy;
mod socket;
mod syncs;
mod wait;
mod wrap;

pub use clock::Clocks;
pub use cluster::{Cluster, ClusterBuilder, PARENT_VARIABLE, binary_under_test};
pub use disk::{Disk, stand_still};
pub use dns::{Dns, DnsFault};
pub use endpoint::Endpoint;
pub use exact::{Difference, Parts, verify_exact};
pub use faults::{MemberView, Placed, placed_in, restarts_in};
pub use job::{Submission, is_artifact};
pub use process::{Process, Usage, descendants, runs, send_signal, usage_of};
pub use proxy::{Flow, Held, Proxy};
pub use socket::Socket;
pub use syncs::{SyncFault, SyncFaultGuard, SyncInterceptor};
pub use wait::wait_for;
