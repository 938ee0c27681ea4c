//! What integration tests, benchmarks and long runs share: the clusters of `perennial-cluster`, a broker of Kafka, a TaskManager that only
//! pretends, and checks of output and of REST.

mod binary;
mod broker;
mod exact;
pub mod fake_taskmanager;
mod live_files;
pub mod openapi;
mod report;

pub use binary::optimized_binary;
pub use broker::KafkaBroker;
pub use exact::{Counted, verify_exactly_once};
pub use live_files::{remove_directory, write_atomically};
pub use perennial_base::free_ports;
pub use perennial_cluster::*;
pub use perennial_test_servers::needs;
pub use report::Report;
