//! Writers, channels and gates, end to end.

mod barriers;
mod exchange;
mod liveness;
