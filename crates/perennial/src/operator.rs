//! Custom operators: process functions that also handle watermarks, checkpoints and the end of their input.
//!
//! Implement [`Operator`] and the process function of the stream, and pass both with an [`OperatorSetup`] to
//! [`DataStream::transform`](crate::DataStream::transform), [`KeyedStream::transform`](crate::KeyedStream::transform) or
//! [`KeyedConnectedStreams::transform`](crate::KeyedConnectedStreams::transform).
//!
//! ```
//! use perennial::CheckpointId;
//! use perennial::operator::{Operator, OperatorSetup};
//! use perennial::prelude::*;
//!
//! /// Emits one partial sum per checkpoint.
//! #[derive(Clone)]
//! struct PartialSum(u64);
//!
//! impl ProcessFunction<u64, u64> for PartialSum {
//!     fn process_element(&mut self, number: u64, _: &mut Collector<'_, u64>) -> Result<(), UserError> {
//!         self.0 += number;
//!         Ok(())
//!     }
//! }
//!
//! impl Operator<u64> for PartialSum {
//!     fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Collector<'_, u64>) -> Result<(), UserError> {
//!         self.finish(out)
//!     }
//!
//!     fn finish(&mut self, out: &mut Collector<'_, u64>) -> Result<(), UserError> {
//!         out.collect(std::mem::take(&mut self.0));
//!         Ok(())
//!     }
//! }
//!
//! # fn sums(numbers: &DataStream<u64>) -> DataStream<u64> {
//! numbers.transform(OperatorSetup::new("Partial Sum").stateless(), PartialSum(0))
//! # }
//! ```

mod dynamic;
mod function;
mod setup;

pub use dynamic::{DynamicRecord, RecordLayout};
pub(crate) use function::{ByClosure, Plain};
pub use perennial_runtime::operators::Operator;
#[doc(hidden)]
pub use perennial_runtime::prefetch_slice;
pub use setup::OperatorSetup;
