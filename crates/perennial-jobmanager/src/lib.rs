//! The JobManager: Dispatcher, ResourceManager and JobMasters on the leader; a standby on every other member.
//!
//! [`JobManager::start`] binds the RPC port, opens the metadata store and serves. It waits for no election: until there
//! is a leader, requests wait a moment and are then refused with the reason.
//!
//! ```text
//!  clients, REST ──> DispatcherHandle ──┬─ this member leads ──> Dispatcher ──> MetaStore (one entry, then the answer)
//!                                       └─ another one leads ──> DispatcherClient to it
//!  TaskManagers  ──> Connection (one per stream) ──> ResourceManager, JobMasters
//!  JobMaster ──> Session of a TaskManager: commands, fenced with the epoch and the index of a committed entry
//! ```
//!
//! | Module | On the leader, it |
//! | --- | --- |
//! | `dispatcher` | accepts, recovers, rescales and cancels jobs, and gives each its JobMaster |
//! | `resource_manager` | registers TaskManagers, and assigns their slots to jobs |
//! | `job_master` | runs one job; the decisions are in `perennial_coordination::job` |
//! | `deployments`, `sql_gateway` | upgrade jobs and run SQL statements, as users of the Dispatcher |
//! | `provisioning` | starts and stops TaskManagers, as a user of the ResourceManager |
//! | [`backup`], `takeover` | write backups through the clients' gateways, and start the jobs of a restored cluster |
//!
//! Each service has its own state and holds the handles that it needs. `Leader` only starts the services, and none of them refers to it.
//! They share a `Leadership`: the epoch, the tasks, and the right to write to the log. `.ci/cycles.py` limits the import cycles.
//!
//! Waiting goes one way, so nothing can wait for itself: connections wait for JobMasters and the ResourceManager,
//! JobMasters for the ResourceManager, and the ResourceManager for nobody. In the other direction nobody waits: a newer
//! value replaces an older one (a `watch`), or a message is dropped when its receiver does not read.
//!
//! A member that loses the leadership stops all tasks of its `Leadership`, and tells no TaskManager. The tasks
//! of jobs go on, and the next leader adopts them.
//!
//! A leader that does not hear its TaskManagers hands over to a member that does (`failure_monitor.rs`).
//!
//! Start reading in `job_manager.rs`, then `leader.rs`, `dispatcher.rs` and `job_master.rs`.

mod artifacts;
pub mod backup;
mod blobs;
mod checkpoints;
mod deployments;
mod dispatcher;
mod error;
mod failure_detector;
mod failure_monitor;
mod group;
mod health;
mod job_manager;
mod job_master;
mod lag;
mod leader;
mod leadership;
mod maintenance;
mod metrics;
mod outages;
mod provisioning;
mod resource_manager;
mod role;
mod room;
mod settings;
mod split_artifacts;
mod sql_gateway;
mod takeover;
mod tasks;
mod upgrade;

pub use artifacts::ArtifactHandle;
pub use blobs::owner::OwnerError;
pub use dispatcher::DispatcherHandle;
pub use group::GroupHandle;
pub use job_manager::{JobManager, JobManagerHandle, StartError};
pub use metrics::JobManagerMetrics;
pub use perennial_blobs::BlobHandle;
pub use provisioning::ProvisioningError;
pub use sql_gateway::runner as sql;
pub use upgrade::OutdatedMembers;
