//! Runs tasks: chains of operators, fed by exchanges or sources, on slot threads.
//!
//! The boundary to the library `perennial` is small. A job is an [`ExecutableJob`]: its JobGraph and, for each vertex,
//! a [`VertexFactory`] that builds a subtask's chain from the user's code. A chain is a tree of [`Output`]s, and each
//! operator owns the operators behind it. Records move through the chain in batches. The user's closures are
//! monomorphised inside the operators, so there is one virtual call per batch and none per record.
//!
//! Start with [`operator`] (what operators are to each other), then `task.rs` and `slot.rs` (what runs them) and
//! [`executor`] (the process around them).

// Replaces the standard macro, so that every message is escaped and masked.
#[macro_use(eprintln)]
extern crate perennial_types;

pub mod operator;
pub mod operators;
pub mod vertex;
pub mod windows;

pub mod executor;
pub mod local;

mod align;
mod batch;
mod builder;
mod cancellation;
mod chain_thread;
mod clock;
mod context;
mod event_time;
mod head;
mod keyed;
mod lease;
mod leaving;
mod mailbox;
mod meters;
mod metrics;
mod pacing;
mod panics;
mod presence;
mod restore;
mod settings;
mod slot;
mod snapshot;
mod source;
mod state_memory;
mod task;
#[cfg(test)]
mod tests;
mod timeline;
mod timers;
mod upload;
mod valve;
mod wiring;

pub use builder::{Hold, TaskBuilder};
pub use clock::TaskClock;
pub use context::{RuntimeContext, Waker};
pub use event_time::{
    AlignmentSettings, AssignWatermarks, GeneratorFactory, Timestamps, WatermarkGenerator, WatermarkSettings,
};
pub use head::{InputHead, TwoInputHead, TwoInputs};
pub use keyed::{HashBy, KeyedFold, keyed_state};
pub use lease::{Lease, LeaseError, WriteMode};
pub use meters::{EdgeMeter, Metered, OperatorMeters, TaskMeters};
pub use metrics::{Counter, Gauge, MetricGroup};
pub use operator::{ChainEvent, Output, SuppressRestarts, Sweeping, TaskError, UserError};
pub use pacing::Sliced;
pub use perennial_exchange::{Counters, KeyHash, Payload, Route};
pub use perennial_state::{ByOwned, ByRef, KeySelector, prefetch_slice};
pub use restore::{OperatorState, Restored, StateContext};
pub use snapshot::{Durable, Flushing, SnapshotWriter};
pub use source::{RawSplit, Source, SourceHead, SourceOutput, SourceStatus, splits_state};
pub use timers::{TimeDomain, Timer, Timers};
pub use valve::WatermarkOrigins;
pub use vertex::{Delivered, ExecutableJob, Head, TaskContext, VertexFactory};
