//! Tests of `perennial-stress`. Cargo builds the program for them, and the suites of `tests/run` use that build.

mod kafka;
mod readme;
mod sql;
