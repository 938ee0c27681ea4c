//! The result of a `SELECT` on a cluster. The job's sink buffers it, and its TaskManager relays one page for each request.

use serde::{Deserialize, Serialize};

use crate::JobId;

/// The environment variable with the Unix socket on which the sink reads a [`PageRequest`] and writes a [`Page`], both as JSON.
pub const SOCKET_VARIABLE: &str = "PERENNIAL_RESULT_SOCKET";

/// The uid of the sink.
pub const SINK_UID: &str = "sql-gateway-result";

/// Requests reach a TaskManager as reads of a log file with this prefix, so an older one answers that the file is missing.
pub const FILE_PREFIX: &str = "sql-result/";

/// Asks for a page. The same token again returns the same page, and the next token frees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageRequest {
    /// The query's job.
    pub job: JobId,
    /// The number of the page, from 0.
    pub token: u64,
    /// Whether every value is a string, as in Flink's row format `PLAIN_TEXT`.
    pub is_plain_text: bool,
}

/// The answer to a [`PageRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Page {
    /// There are no rows yet; ask again with the same token.
    Empty,
    /// A JSON array of Flink's rows, each with `kind` and `fields`.
    Rows(String),
    /// The earlier pages had all rows.
    End,
    /// The request cannot be answered, for this reason.
    Refused(String),
}
