//! What a run leaves on disk. A verdict follows from these files alone.
//!
//! | File | Content |
//! | --- | --- |
//! | `run.json` | [`Run`] |
//! | `scenario.yaml` | the scenario |
//! | `events.jsonl` | one [`Event`] in each line |
//! | `prepared.txt` | the lines of all transactions, whether committed or not |
//! | `expected.txt` | the lines of a run without faults; missing if the input never ended |
//! | `results.txt` | the committed lines, for the script of `--check` |
//! | `parts.txt` | the finished parts of the job with the file sink |
//! | `sink.txt`, `sink-expected.txt` | what the scripts for another sink have printed, or the rows of a SQL job's tables |

use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result};
use perennial::testing::wire::{Slice, Task};
use perennial_types::JobStatus;
use serde::{Deserialize, Serialize};

use crate::check::Comparison;
use crate::scenario::Scenario;

pub(crate) const RUN: &str = "run.json";
pub(crate) const SCENARIO: &str = "scenario.yaml";
pub(crate) const EVENTS: &str = "events.jsonl";
pub(crate) const PREPARED: &str = "prepared.txt";
pub(crate) const EXPECTED: &str = "expected.txt";
pub(crate) const RESULTS: &str = "results.txt";
pub(crate) const PARTS: &str = "parts.txt";
pub(crate) const SINK: &str = "sink.txt";
pub(crate) const SINK_EXPECTED: &str = "sink-expected.txt";

/// How a run was started.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Run {
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    pub(crate) version: String,
    pub(crate) started_ms: u64,
    pub(crate) is_timed: bool,
    /// A program or a person injects the faults, some time after their events.
    pub(crate) has_driver: bool,
    #[serde(default)]
    pub(crate) has_user_job: bool,
    /// The job's results are changes, and only the rows that remain are compared.
    #[serde(default)]
    pub(crate) is_sql: bool,
    /// The sinks of a SQL job that the run does not write, each with the reason.
    #[serde(default)]
    pub(crate) untested: Vec<String>,
    #[serde(default)]
    pub(crate) comparison: Comparison,
    /// The scenario or the user's configuration enables the autoscaler.
    #[serde(default)]
    pub(crate) is_autoscaled: bool,
    /// The flags of `chaos run` that repeat it.
    pub(crate) flags: Vec<String>,
}

/// Something that the run has done or seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// Microseconds since the run began, by the monotonic clock of the command.
    pub(crate) us: u64,
    pub(crate) what: What,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case")]
pub(crate) enum What {
    Phase(Phase),
    /// Faults are numbered from 0, in their order. Only a fault that `may_restart` explains a restart of the job.
    Fault {
        text: String,
        may_restart: bool,
    },
    Mended(usize),
    /// A driver or a person reports having done this to one process. Claims are numbered from 0, in their order.
    Claimed(String),
    /// The effect of a claim was observed.
    Confirmed(usize),
    /// The cluster has recovered from all faults so far.
    Whole,
    /// The run ended early.
    Stopped(Stop),
    /// A member has changed its word on who leads.
    View {
        member: String,
        cluster: String,
        epoch: u64,
        leader: Option<String>,
    },
    /// The job has changed. `placement` has the attempt, place and start time of each unfinished task.
    Job {
        job: String,
        status: JobStatus,
        restarts: u32,
        placement: Vec<String>,
    },
    /// The job's own code has failed, as opposed to losing a process or a connection.
    Exception(String),
    /// A task has connected. Connections are numbered from 0, in their order.
    Opened(Task),
    Closed(usize),
    Slice(usize, Slice),
    /// Transactions are numbered from 0, in their order. `bytes` are those of `prepared.txt`.
    Prepared {
        task: usize,
        checkpoint: u64,
        bytes: Range<usize>,
    },
    /// A transaction is committed for the first time.
    Committed(usize),
    /// A transaction is committed again, as after a restore.
    Recommitted(usize),
    Request(Request),
    Memory {
        process: String,
        kib: u64,
    },
    Disk {
        machine: String,
        kib: u64,
    },
    /// Output has stopped during a fault, and the health verdict has named this cause.
    Stalled(String),
    /// The input has ended after so many records.
    Input(u64),
    /// The job with the file sink has stopped after so many records.
    FilesInput(u64),
    /// An attempt has written a key of the upsert table after a later attempt did.
    StaleUpsert {
        key: u64,
    },
    /// The final keys and values in the table of the graph word `upserts`, after an input of so many records.
    UpsertTable {
        records: u64,
        rows: Vec<(u64, u64)>,
    },
    /// The script of `--check` has accepted the results, or rejected them with this output.
    Checked {
        rejection: Option<String>,
    },
}

/// The phases of a run begin in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Phase {
    /// The job runs without faults, to show what is ordinary.
    Baseline,
    Faults,
    /// The cluster is whole, and the job reads the rest of its input at full speed.
    Drain,
    Finished,
}

/// Why a run ends early.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Stop {
    /// The cluster has not done what a step waits for.
    Failed(String),
    /// The run cannot show anything.
    Inconclusive(String),
    /// The command could not do its part.
    Harness(String),
    /// The machine or the backend lacks something.
    Skipped(String),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Self::Harness(format!("{error:#}"))
    }
}

/// A request of a client, from its first try to the event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Request {
    pub(crate) began_us: u64,
    pub(crate) tries: u32,
    /// The JobManager that has answered.
    pub(crate) member: String,
    pub(crate) job: String,
    pub(crate) answer: Answer,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Answer {
    Submitted,
    /// The same request was sent again, and this job was named.
    SubmittedAgain(String),
    /// A cancellation is about to be sent. It may take effect from now on, even if it is never answered.
    Cancelling,
    Cancelled,
    Read(Life),
}

/// How far a job is. It only moves forward, until the cluster drops an ended job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Life {
    Unknown,
    Alive,
    Cancelled,
}

/// A finished part of the file sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) name: String,
    pub(crate) lines: String,
}

/// A stored run.
#[derive(Debug, Clone)]
pub(crate) struct Evidence {
    pub(crate) run: Run,
    pub(crate) scenario: Scenario,
    pub(crate) events: Vec<Event>,
    pub(crate) prepared: String,
    pub(crate) expected: Option<String>,
    pub(crate) parts: Option<Vec<Part>>,
    pub(crate) sink: Option<String>,
    pub(crate) sink_expected: Option<String>,
}

impl Evidence {
    pub(crate) fn read(directory: &Path) -> Result<Self> {
        let optional = |name: &str| match fs::read_to_string(directory.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some).with_context(|| format!("cannot read {name}")),
        };
        let file = |name: &str| fs::read_to_string(directory.join(name)).with_context(|| format!("cannot read {name}"));
        let read = || -> Result<Self> {
            let run: Run = serde_json::from_str(&file(RUN)?).context(RUN)?;
            Ok(Self {
                scenario: Scenario::parse(&run.scenario, &file(SCENARIO)?)?,
                run,
                events: lines(&file(EVENTS)?).context(EVENTS)?,
                prepared: file(PREPARED)?,
                expected: optional(EXPECTED)?,
                parts: optional(PARTS)?.map(|text| lines(&text)).transpose().context(PARTS)?,
                sink: optional(SINK)?,
                sink_expected: optional(SINK_EXPECTED)?,
            })
        };
        read().with_context(|| format!("{} is not the directory of a recorded chaos run", directory.display()))
    }

    /// Whether the job may have windows or filters, unlike the built-in one.
    pub(crate) fn may_have_rare_results(&self) -> bool {
        self.run.has_user_job || self.scenario.file.load.graph.is_some()
    }

    /// When a phase began.
    pub(crate) fn began(&self, phase: Phase) -> Option<u64> {
        self.events.iter().find(|event| event.what == What::Phase(phase)).map(|event| event.us)
    }

    /// The time of the last event.
    pub(crate) fn end_us(&self) -> u64 {
        self.events.last().map_or(0, |event| event.us)
    }
}

/// A last line without its end was cut short by a kill, and is left out.
fn lines<T: serde::de::DeserializeOwned>(text: &str) -> Result<Vec<T>> {
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(|line| Ok(serde_json::from_str(line)?)).collect()
}
