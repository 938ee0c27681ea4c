//! Writers, channels and gates, end to end.

mod barriers;
mod exchange;
mod frames;
mod liveness;
mod ordering;
