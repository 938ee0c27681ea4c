//! What the verifiable source and sink say to `perennial chaos`, and what they hear: one line of JSON for each message.
//!
//! Compiled jobs speak this protocol, so fields may only be added, with defaults.

use std::io::{self, BufRead, Write};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The argument of the job that has the address.
pub const ARGUMENT: &str = "verifier";

/// The argument that a job has when it must not write to a sink of its own, as in the runs that give the expected results.
pub const REFERENCE: &str = "verifier-reference";

/// Partitions of the input. Number `n` is in partition `n % PARTITIONS`, unless the source is partitioned by key.
pub const PARTITIONS: u64 = 12;

/// Which end of a job an operator is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum End {
    /// It reads the numbers.
    Source,
    /// It commits the results.
    Sink,
}

/// One attempt of a subtask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// What it does.
    pub end: End,
    /// Id of its job.
    pub job: String,
    /// Id of its operator.
    pub operator: String,
    /// Its index.
    pub subtask: u32,
    /// Its attempt.
    pub attempt: u32,
    /// The checkpoint from which a sink goes on.
    pub restored: Option<u64>,
    /// Whether it stands behind a source of the user's, and so reads no numbers.
    #[serde(default)]
    pub is_wrapper: bool,
    /// Whether a sink of the user's gets the same results.
    #[serde(default)]
    pub wraps_sink: bool,
}

/// The records that have passed a task since its last slice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    /// Their number.
    pub records: u64,
    /// The longest time between two batches.
    pub pause_us: u64,
    /// The longest time that one of them has waited for a source.
    pub waited_us: u64,
}

/// What a task says.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Said {
    /// The first message. A source gets an [`Input`] at once, and later ones from time to time.
    Hello(Task),
    /// Not answered.
    Slice(Slice),
    /// Lines of results follow. The answer is the number of the transaction.
    Prepare {
        /// The checkpoint that commits them.
        checkpoint: u64,
        /// Their length.
        bytes: u64,
    },
    /// Makes a transaction visible. The answer is its number.
    Commit(u64),
}

/// What a source may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Input {
    /// Numbers that arrive in a second.
    pub rate: u64,
    /// Time since the first number arrived, as if the rate had never changed.
    pub elapsed_us: u64,
    /// No number from here on is read. The limit stays seconds ahead of the clock, so that no source can pass the end of the input.
    pub limit: u64,
    /// Whether all numbers below the limit have arrived, and no others follow.
    pub is_whole: bool,
}

/// Writes a message.
pub fn send(mut to: impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    to.write_all(&line)
}

/// Reads a message. The end of the stream is an error.
pub fn receive<T: DeserializeOwned>(from: impl BufRead) -> io::Result<T> {
    /// No message is nearly as long.
    const LINE_MAX: u64 = 4096;
    let mut line = String::new();
    from.take(LINE_MAX).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}
