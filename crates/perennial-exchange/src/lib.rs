//! The data plane: batches, credits, channels within a process and between processes. Knows no operators.
//!
//! A task reads from one [`Gate`], which holds a queue per channel. It writes through one [`Writer`] per exchange,
//! which spreads records over its channels by a [`Route`]. Within a process a batch is a `Vec<T>` that is moved by
//! pointer, and its memory comes back with its credit. Between processes the producing thread encodes a batch once,
//! and the consuming thread decodes it once. Small records with text go to another thread in the same way ([`Encoded`]).
//! A producer has only so many batches on their way in each channel
//! ([`Credit`]). A batch without credit waits in the writer, and its task is not polled until the batch has left.
//! Nothing here blocks a slot thread.
//!
//! Credit bounds memory. To bound time, a consumer also sets a limit on the records of each channel ([`Gate::set_limit`]). The writer
//! does not enforce it: the task asks how much input fits ([`WriterControl::capacity`]) and reads no more than that.
//!
//! The channels of a gate share one memory budget: the more there are, the fewer bytes a credit stands for.
//!
//! One thread per executor connects, accepts and reads ([`Network`]). Slot threads write for themselves, once per connection and
//! [`Cork`]. Executors speak TLS when their cluster does.
//!
//! The [`Barrier`] of a checkpoint travels in a channel among the batches. A channel whose batches have to wait behind
//! it keeps them ([`Gate::block`]). The progress of [`EventTime`] travels in the channel too, behind everything that
//! was pushed before it.

mod barrier;
mod budget;
mod cork;
mod credit;
mod decoder;
mod error;
mod event_time;
mod frame;
mod gate;
mod inbound;
mod inputs;
mod link;
mod liveness;
mod network;
mod outbound;
mod partition;
mod payload;
mod signal;
mod simd;
mod usage;
mod writer;

pub use barrier::{Barrier, Guarantee};
pub use cork::Cork;
pub use credit::{Counters, Credit, Room};
pub use error::{ExchangeError, WriteError};
pub use event_time::EventTime;
pub use frame::ChannelKey;
pub use gate::{CreditReturn, Element, Gate, LocalChannel};
pub use network::{Network, Peer};
pub use outbound::RemoteSender;
pub use payload::{ChooseSubtask, Encoded, KeyHash, Payload, Route};
pub use signal::Signal;
pub use usage::Usage;
pub use writer::{CreditView, OutChannel, Writer, WriterControl, WriterSettings};
