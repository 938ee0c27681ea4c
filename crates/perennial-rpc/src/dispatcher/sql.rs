//! The arguments and responses of requests about the SQL catalog and the SQL gateway.

use std::collections::BTreeMap;

use perennial_types::deployment::DeploymentPlan;
use perennial_types::sql_catalog::Change;
use perennial_types::sql_result::Page;
use perennial_types::{JobId, RequestId};
use serde::{Deserialize, Serialize};

/// A change of the catalog.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CatalogChange {
    /// A request with the id of an applied one changes nothing.
    pub request: RequestId,
    /// The version of the catalog that the change was planned against.
    pub version: u64,
    /// What changes.
    pub change: Change,
}

/// The response to a [`CatalogChange`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogOutcome {
    /// It is applied, or changes nothing. For a connection, these running jobs still have its earlier options.
    Done(Vec<(JobId, String)>),
    /// It is a revision of this deployment, which may still be rolled back.
    Rollout(String, DeploymentPlan),
    /// The catalog has another version; plan the statement again.
    Outdated,
    /// Another change of the materialized table is in progress.
    Busy,
    /// The artifact has to be uploaded first.
    UnknownArtifact,
}

/// A request to a session of the gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SessionRequest {
    /// The session's handle.
    pub session: RequestId,
    /// The name of the caller's token; empty without tokens.
    pub owner: String,
    /// What is asked.
    pub action: SessionAction,
}

/// What a client asks of its session. Operations are named by their handles.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SessionAction {
    /// Opens it.
    Open {
        /// Its initial options.
        properties: BTreeMap<String, String>,
        /// Whether the caller may only list and describe.
        is_read_only: bool,
    },
    /// Returns its options. Like every action, it keeps the session open.
    Options,
    /// Closes it with all its operations.
    Close,
    /// Adds an operation.
    Execute(RequestId, Statement),
    /// Returns the state of an operation.
    Status(RequestId),
    /// Ends an operation.
    Cancel(RequestId),
    /// Ends and removes an operation.
    CloseOperation(RequestId),
    /// Returns a page of an operation's result, or else its state. Waits briefly for either.
    Fetch {
        /// The operation.
        operation: RequestId,
        /// The number of the page.
        token: u64,
        /// Whether every value is a string.
        is_plain_text: bool,
    },
}

/// The response to a [`SessionRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum SessionResponse {
    /// The action is done.
    Done,
    /// The options in effect.
    Options(BTreeMap<String, String>),
    /// The operation has no result yet.
    Running,
    /// The operation has ended.
    Ended(Ending),
    /// A part of a query's result.
    Page {
        /// The query's job.
        job: JobId,
        /// A JSON array of Flink's column descriptions.
        columns: String,
        /// The rows.
        page: Page,
    },
}

/// A statement of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Statement {
    /// Its text, with passwords.
    pub text: String,
    /// Options for this statement alone.
    pub options: BTreeMap<String, String>,
    /// Why it may neither start jobs nor change the catalog nor use secrets, if so.
    pub restriction: Option<String>,
    /// Whether the text is a script whose jobs are only explained. Nothing changes then.
    pub is_dry_run: bool,
}

/// How an operation has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// It has succeeded.
    Finished(Output),
    /// It has failed with this message.
    Failed(String),
    /// The client has cancelled it.
    Canceled,
}

/// The result of a statement other than `SELECT`. All values are strings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// Empty if the statement has no result but its success.
    pub columns: Vec<String>,
    /// A value for each column.
    pub rows: Vec<Vec<String>>,
    /// The job that an `INSERT` has submitted.
    pub job: Option<JobId>,
}

impl Output {
    /// A result with one column.
    pub fn column(name: &str, values: Vec<String>) -> Self {
        Self { columns: vec![name.to_owned()], rows: values.into_iter().map(|value| vec![value]).collect(), job: None }
    }

    /// The result of an `INSERT`.
    pub fn of_job(job: JobId) -> Self {
        Self { job: Some(job), ..Self::column("job id", vec![job.to_string()]) }
    }
}
