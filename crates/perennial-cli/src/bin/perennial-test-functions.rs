//! The program of `perennial new --sql`, for the integration tests.

include!("../../../perennial-commands/template-sql/src/main.rs");
