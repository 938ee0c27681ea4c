//! The library jobs are written with: typed streams, and the roles of the executable they become.
//!
//! ```no_run
//! use perennial::prelude::*;
//!
//! fn main() -> std::process::ExitCode {
//!     JobRegistry::new().job("squares", squares).run()
//! }
//!
//! fn squares(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
//!     env.from_sequence(0..args.parse_or("count", 100)?)
//!         .map(|n| n * n)
//!         .key_by(|n| n % 10)
//!         .count()
//!         .print();
//!     Ok(())
//! }
//! ```
//!
//! `cargo run -- --count 1000` runs this in its own process; `perennial run target/release/squares -- --count 1000` runs the same file on a
//! cluster. `perennial-connectors` reads and writes files, sockets and servers.
//!
//! Inside, calls on [`DataStream`]s add to a StreamGraph (`graph`). It is planned as Flink plans it, and the code of
//! each vertex becomes a chain of operators from `perennial-runtime`. Nothing here opens a connection, and no async
//! runtime is linked.

// Replaces the standard macro, so that every message is escaped and masked.
#[macro_use(eprintln)]
extern crate perennial_types;

extern crate self as perennial;

/// Has the linker take mimalloc, whose `malloc` then takes the place of the C library's.
#[cfg(feature = "mimalloc")]
#[used]
static MIMALLOC: unsafe extern "C" fn(*mut std::ffi::c_void) = libmimalloc_sys::mi_free;

mod args;
mod environment;
mod error;
mod event_time;
mod graph;
pub mod operator;
mod registry;
mod roles;
mod sink;
mod source;
pub mod state;
mod stream;
pub mod testing;
pub mod windows;

pub use args::Args;
pub use environment::StreamExecutionEnvironment;
pub use error::JobError;
pub use event_time::WatermarkStrategy;
pub use perennial_derive::{Key, Record};
pub use perennial_runtime::operators::{
    AsyncFunction, AsyncSettings, Blocking, BroadcastProcessFunction, CoProcessFunction, Collector,
    FunctionInitializationContext, FunctionSnapshotContext, KeyContext, KeyState, KeyedBroadcastProcessFunction,
    KeyedCoProcessFunction, KeyedProcessFunction, OutputTag, Prepared, ProcessFunction, Reopened, ResultFuture, Sink,
    SinkInit, StateTtlConfig, TwoPhaseSink, UpdateType,
};
pub use perennial_runtime::windows::{AggregateFunction, JoinContext, Side, Sided, TimeWindow, WindowContext};
pub use perennial_runtime::{
    Counter, Durable, Flushing, Gauge, KeySelector, MetricGroup, RawSplit, RuntimeContext, Source, SourceOutput,
    SourceStatus, SuppressRestarts, TaskContext, TaskError, TimeDomain, Timer, UserError, Waker, WatermarkGenerator,
};
#[doc(hidden)]
pub use perennial_runtime::{Lease, LeaseError, WriteMode};
#[cfg(feature = "serde")]
pub use perennial_types::Serde;
pub use perennial_types::layout::{Shape, Types};
pub use perennial_types::{BadRecordCounts, CheckpointId, DecodeError, JobOrigin, Key, PreparedOutput, Record};
pub use registry::JobRegistry;
pub use roles::local::JobResult;
pub use sink::Collected;
pub use source::{Generated, Splits};
pub use state::{AggregatingState, ListState, MapState, ReducingState, ValueState};
pub use stream::{
    AllWindowedStream, BroadcastConnectedStream, ConnectedStreams, DataStream, DataStreamSink, InGroups, InPairs,
    IntervalJoined, JoinedByKey, JoinedStreams, JoinedWhere, JoinedWindows, KeyedBroadcastConnectedStream,
    KeyedConnectedStreams, KeyedStream, Number, SideSelector, WindowedStream,
};

#[cfg(doctest)]
mod refused_derives {
    //! Each of these does not compile, and the error says what to do.
    //!
    //! ```compile_fail
    //! #[derive(Clone, Copy, perennial::Record)]
    //! union Either { a: u32, b: f32 }
    //! ```
    //! ```compile_fail
    //! #[derive(Clone, perennial::Record)]
    //! struct Borrows<'a> { text: &'a str }
    //! ```
    //! ```compile_fail
    //! struct NotARecord;
    //! #[derive(Clone, perennial::Record)]
    //! struct Has { field: NotARecord }
    //! ```
    //! ```compile_fail
    //! #[derive(Clone, PartialEq, Eq, Hash, perennial::Record, perennial::Key)]
    //! struct Floats { field: f64 }
    //! ```
}

/// What a job usually needs: `use perennial::prelude::*`.
pub mod prelude {
    pub use crate::windows::{
        ContinuousEventTimeTrigger, ContinuousProcessingTimeTrigger, CountTrigger, EventTimeSessionWindows,
        EventTimeTrigger, GlobalWindows, ProcessingTimeSessionWindows, ProcessingTimeTrigger, PurgingTrigger,
        SlidingEventTimeWindows, SlidingProcessingTimeWindows, Trigger, TriggerContext, TriggerResult,
        TumblingEventTimeWindows, TumblingProcessingTimeWindows,
    };
    pub use crate::{
        AggregateFunction, AggregatingState, AllWindowedStream, Args, AsyncFunction, AsyncSettings, Blocking,
        BroadcastProcessFunction, CoProcessFunction, Collector, DataStream, DataStreamSink,
        FunctionInitializationContext, FunctionSnapshotContext, JobError, JobRegistry, JoinContext, Key, KeyContext,
        KeySelector, KeyState, KeyedBroadcastProcessFunction, KeyedCoProcessFunction, KeyedProcessFunction,
        KeyedStream, ListState, MapState, OutputTag, ProcessFunction, Record, ReducingState, ResultFuture,
        RuntimeContext, Sink, Source, SourceOutput, SourceStatus, StateTtlConfig, StreamExecutionEnvironment,
        TaskContext, TimeDomain, TimeWindow, Timer, UserError, ValueState, WatermarkGenerator, WatermarkStrategy,
        WindowContext, WindowedStream,
    };
}

/// What derived code names.
#[doc(hidden)]
pub mod __private {
    pub use perennial_types::layout::{DefaultOf, FieldOf, NoDefault, Shape, Types, encoded};
    pub use perennial_types::pages::StatePart;
    pub use perennial_types::{DecodeError, Key, Record, add_fixed, combine, fixed_or_zero};
}

/// The examples of the page about state compile.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/schema-evolution.md")]
mod changing_a_job {}
