//! The operators of the library: what stands between an input and an exchange.
//!
//! Each is generic over the user's closure and owns the operator behind it as a boxed [`Output`](crate::Output): the
//! virtual call is per batch, the loop over the records is monomorphised, and a buffer for the results is reused.

mod async_wait;
mod broadcast;
mod co_process;
mod collector;
mod fan_out;
mod filter;
mod function_state;
mod keyed_context;
mod keyed_core;
mod keyed_process;
mod keyed_timed;
mod lifecycle;
mod map;
#[cfg(test)]
mod operator_state_tests;
mod outputs;
mod process;
mod sink;
mod ttl;
mod two_phase;

pub use async_wait::{
    AsyncFunction, AsyncSettings, AsyncWait, Blocking, ResultFuture, ResultOrder, claim_requests, keyed_requests_state,
    requests_state,
};
pub use broadcast::{
    BroadcastProcess, BroadcastProcessFunction, KeyedBroadcastProcess, KeyedBroadcastProcessFunction, broadcast_state,
};
pub use co_process::{CoProcess, CoProcessFunction};
pub use collector::{Collector, OutputTag, SideOutputs};
pub use fan_out::{Discard, FanOut};
pub use filter::{Filter, TryFilter};
pub use function_state::{FunctionInitializationContext, FunctionSnapshotContext, ProcessFunction, lists_state};
pub use keyed_context::{KeyContext, KeyState};
pub use keyed_process::KeyedFunction;
pub use keyed_timed::{KeyedCoProcess, KeyedCoProcessFunction, KeyedInput, KeyedProcess, KeyedProcessFunction};
pub use lifecycle::{Operator, OperatorParts};
pub use map::{Map, TryMap};
pub use outputs::Outputs;
pub use process::Process;
pub use sink::{Sink, SinkOperator};
pub use ttl::{StateTtlConfig, UpdateType};
pub use two_phase::{Prepared, Reopened, SinkInit, TwoPhaseOperator, TwoPhaseSink, transactions_state};
