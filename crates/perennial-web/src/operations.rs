//! Every operation of the REST API: one table, from which the routes, the roles that tokens need, the OpenAPI document and
//! `docs/rest-api.md` follow.
//!
//! Operations of Flink 1.20 that are not served have the reason in place of a handler. Tests hold the table against Flink's own
//! document.

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::{MethodFilter, MethodRouter, delete, get, on, patch, post, put};
use perennial_security::Role;

use crate::answer::Refusal;
use crate::{
    Web, checkpoints, cluster, deployments, exceptions, jars, job, jobmanager, logs, metrics, openapi, options, ours,
    resources, snapshots, sql_gateway, taskmanager, vertex,
};

/// An operation of the REST API.
#[derive(Debug)]
pub struct Operation {
    /// `GET`, `POST`, …
    pub method: &'static str,
    /// Without the version; parameters in braces.
    pub path: &'static str,
    /// Whose it is.
    pub of: Of,
    /// What serves it, or why nothing does.
    served: Result<Handler, &'static str>,
    /// What the token of a request needs to allow.
    role: Role,
    /// Parameters behind the path.
    pub(crate) parameters: &'static [&'static str],
    /// What a request may send.
    pub(crate) body: Option<Body>,
    /// The status of an answer to a request that is done.
    pub(crate) success: u16,
}

/// Whose an operation is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Of {
    /// It is in Flink's document.
    Document,
    /// Flink serves it, and its document leaves it out.
    Flink,
    /// It belongs to Flink's SQL gateway.
    Gateway,
    /// Perennial's own, with what it answers.
    Ours(&'static str),
}

/// What a request may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Body {
    /// A form with the executable of a job.
    Upload,
    /// How a job is planned.
    Plan,
    /// The same, and what the job starts from.
    Run,
    /// The options of a SQL session.
    Session,
    /// A SQL statement.
    Statement,
}

type Handler = fn() -> MethodRouter<Arc<Web>>;

impl Operation {
    const fn new(method: &'static str, path: &'static str, role: Role, served: Result<Handler, &'static str>) -> Self {
        let (of, success) = (Of::Document, 200);
        Self { method, path, of, served, role, parameters: &[], body: None, success }
    }

    const fn of(self, of: Of) -> Self {
        Self { of, ..self }
    }

    const fn parameters(self, parameters: &'static [&'static str]) -> Self {
        Self { parameters, ..self }
    }

    const fn body(self, body: Body) -> Self {
        Self { body: Some(body), ..self }
    }

    /// It is answered before it is done.
    const fn accepted(self) -> Self {
        Self { success: 202, ..self }
    }

    /// The least role that may use it.
    pub fn role(&self) -> Role {
        self.role
    }

    /// Why it is not served; `None` when it is.
    pub fn refused(&self) -> Option<&'static str> {
        self.served.err()
    }
}

const JVM: &str = "stack sampling is not supported: there is no Java virtual machine; use perf on the job's process \
    on the TaskManager";
const DISABLED_UPSTREAM: &str =
    "this endpoint has been disabled in Flink since 1.9; rescale a job with its resource-requirements endpoint";
const DATA_SETS: &str = "Perennial jobs create no cluster data sets, so there is none to delete";

/// How old the answer to a read of jobs may be.
const STALE: &[&str] = &["stale"];

/// What chooses how a job is planned.
const PLAN: &[&str] = &["entry-class", "programArg", "parallelism"];

/// What changes nothing, runs no user code, and returns neither job state nor secrets.
const fn read(path: &'static str, handler: Handler) -> Operation {
    Operation::new("GET", path, Role::Viewer, Ok(handler))
}

/// A read of jobs, which may be answered without a leader.
const fn of_jobs(path: &'static str, handler: Handler) -> Operation {
    read(path, handler).parameters(STALE)
}

/// What is done to jobs, or by them.
const fn order(method: &'static str, path: &'static str, handler: Handler) -> Operation {
    Operation::new(method, path, Role::Submitter, Ok(handler))
}

/// What is done to the cluster.
const fn operate(method: &'static str, path: &'static str, handler: Handler) -> Operation {
    Operation::new(method, path, Role::Operator, Ok(handler))
}

/// An operation of the SQL gateway. Viewers may use it, because their statements can only list and describe.
const fn sql(method: &'static str, path: &'static str, handler: Handler) -> Operation {
    Operation::new(method, path, Role::Viewer, Ok(handler)).of(Of::Gateway)
}

/// What only answers why it is not served.
const fn refused(method: &'static str, path: &'static str, reason: &'static str) -> Operation {
    Operation::new(method, path, Role::Viewer, Err(reason))
}

/// Flink's operations in the order of `tests/flink/rest_v1_dispatcher-1.20.yml`, those beside it, and ours.
pub static OPERATIONS: &[Operation] = &[
    operate("DELETE", "/cluster", || delete(cluster::shut_down)),
    read("/config", || get(cluster::dashboard)),
    read("/datasets", || get(cluster::data_sets)),
    refused("GET", "/datasets/delete/{triggerid}", DATA_SETS),
    refused("DELETE", "/datasets/{datasetid}", DATA_SETS),
    read("/jars", || get(jars::list)),
    // The workbench counts the bytes as it writes them.
    order("POST", "/jars/upload", || post(jars::upload).layer(DefaultBodyLimit::disable())).body(Body::Upload),
    order("DELETE", "/jars/{jarid}", || delete(jars::remove)),
    order("POST", "/jars/{jarid}/plan", || post(jars::plan)).parameters(PLAN).body(Body::Plan),
    order("POST", "/jars/{jarid}/run", || post(jars::run))
        .parameters(&["entry-class", "programArg", "parallelism", "savepointPath", "allowNonRestoredState"])
        .body(Body::Run),
    read("/jobmanager/config", || get(jobmanager::config)),
    read("/jobmanager/environment", || get(jobmanager::environment)),
    read("/jobmanager/logs", || get(logs::list)),
    read("/jobmanager/metrics", || get(metrics::jobmanager)),
    read("/jobmanager/thread-dump", || get(logs::threads)),
    of_jobs("/jobs", || get(job::ids)),
    refused("POST", "/jobs", "a JobGraph serialized by Java is not supported; upload the job's executable"),
    of_jobs("/jobs/metrics", || get(metrics::jobs)),
    of_jobs("/jobs/overview", || get(job::overview)),
    of_jobs("/jobs/{jobid}", || get(job::details)),
    order("PATCH", "/jobs/{jobid}", || patch(job::cancel)).parameters(&["mode"]).accepted(),
    of_jobs("/jobs/{jobid}/accumulators", || get(job::accumulators)),
    of_jobs("/jobs/{jobid}/checkpoints", || get(checkpoints::statistics)),
    order("POST", "/jobs/{jobid}/checkpoints", || post(snapshots::checkpoint)).accepted(),
    of_jobs("/jobs/{jobid}/checkpoints/config", || get(options::of_checkpoints)),
    of_jobs("/jobs/{jobid}/checkpoints/details/{checkpointid}", || get(checkpoints::details)),
    of_jobs("/jobs/{jobid}/checkpoints/details/{checkpointid}/subtasks/{vertexid}", || get(checkpoints::subtasks)),
    of_jobs("/jobs/{jobid}/checkpoints/{triggerid}", || get(snapshots::checkpoint_status)),
    order("PATCH", "/jobs/{jobid}/clientHeartbeat", || patch(job::client_heartbeat)).accepted(),
    of_jobs("/jobs/{jobid}/config", || get(options::of_job)),
    read("/jobs/{jobid}/exceptions", || get(exceptions::exceptions))
        .parameters(&["maxExceptions", "failureLabelFilter"]),
    of_jobs("/jobs/{jobid}/execution-result", || get(job::execution_result)),
    of_jobs("/jobs/{jobid}/jobmanager/config", || get(jobmanager::config_of_job)),
    of_jobs("/jobs/{jobid}/jobmanager/environment", || get(jobmanager::environment_of_job)),
    of_jobs("/jobs/{jobid}/jobmanager/log-url", || get(logs::url_of_jobmanager)),
    of_jobs("/jobs/{jobid}/metrics", || get(metrics::job)),
    of_jobs("/jobs/{jobid}/plan", || get(job::plan)),
    refused("PATCH", "/jobs/{jobid}/rescaling", DISABLED_UPSTREAM),
    refused("GET", "/jobs/{jobid}/rescaling/{triggerid}", DISABLED_UPSTREAM),
    of_jobs("/jobs/{jobid}/resource-requirements", || get(resources::show)),
    order("PUT", "/jobs/{jobid}/resource-requirements", || put(resources::want)),
    order("POST", "/jobs/{jobid}/savepoints", || post(snapshots::savepoint)).accepted(),
    of_jobs("/jobs/{jobid}/savepoints/{triggerid}", || get(snapshots::savepoint_status)),
    of_jobs("/jobs/{jobid}/status", || get(job::status)),
    order("POST", "/jobs/{jobid}/stop", || post(snapshots::stop)).accepted(),
    of_jobs("/jobs/{jobid}/taskmanagers/{taskmanagerid}/log-url", || get(logs::url_of_taskmanager)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}", || get(vertex::vertex)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/accumulators", || get(vertex::accumulators)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/backpressure", || get(metrics::vertex::backpressure)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/flamegraph", || get(vertex::flame_graph)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/jm-operator-metrics", || get(metrics::vertex::coordinator_metrics)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/metrics", || get(metrics::vertex::metrics)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasks/accumulators", || get(vertex::subtask_accumulators)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasks/metrics", || get(metrics::vertex::all_subtasks)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasks/{subtaskindex}", || get(vertex::subtask)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasks/{subtaskindex}/attempts/{attempt}", || get(vertex::attempt)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasks/{subtaskindex}/attempts/{attempt}/accumulators", || {
        get(vertex::attempt_accumulators)
    }),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasks/{subtaskindex}/metrics", || get(metrics::vertex::subtask)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/subtasktimes", || get(vertex::subtask_times)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/taskmanagers", || get(vertex::taskmanagers)),
    of_jobs("/jobs/{jobid}/vertices/{vertexid}/watermarks", || get(metrics::vertex::watermarks)),
    read("/overview", || get(cluster::overview)),
    order("POST", "/savepoint-disposal", || post(snapshots::dispose)),
    read("/savepoint-disposal/{triggerid}", || get(snapshots::disposal_status)),
    read("/taskmanagers", || get(taskmanager::taskmanagers)),
    read("/taskmanagers/metrics", || get(metrics::taskmanagers)),
    read("/taskmanagers/{taskmanagerid}", || get(taskmanager::taskmanager)),
    read("/taskmanagers/{taskmanagerid}/logs", || get(logs::list)),
    read("/taskmanagers/{taskmanagerid}/metrics", || get(metrics::taskmanager)),
    read("/taskmanagers/{taskmanagerid}/thread-dump", || get(logs::threads)),
    // What Flink serves and its document leaves out.
    order("GET", "/jobs/{jobid}/yarn-cancel", || get(job::cancel_by_button)).accepted().of(Of::Flink),
    // Planning runs the uploaded program.
    order("GET", "/jars/{jarid}/plan", || get(jars::plan)).parameters(PLAN).of(Of::Flink),
    read("/jobmanager/log", || get(logs::log)).of(Of::Flink),
    read("/jobmanager/stdout", || get(logs::stdout)).of(Of::Flink),
    read("/jobmanager/logs/{file}", || get(logs::named)).of(Of::Flink),
    refused("GET", "/jobmanager/profiler", JVM).of(Of::Flink),
    refused("POST", "/jobmanager/profiler", JVM).of(Of::Flink),
    read("/taskmanagers/{taskmanagerid}/log", || get(logs::log)).of(Of::Flink),
    read("/taskmanagers/{taskmanagerid}/stdout", || get(logs::stdout)).of(Of::Flink),
    read("/taskmanagers/{taskmanagerid}/logs/{file}", || get(logs::named)).of(Of::Flink),
    refused("GET", "/taskmanagers/{taskmanagerid}/profiler", JVM).of(Of::Flink),
    refused("POST", "/taskmanagers/{taskmanagerid}/profiler", JVM).of(Of::Flink),
    refused(
        "POST",
        "/jobs/{jobid}/coordinators/{operatorid}",
        "requests to operator coordinators are not supported: there are no operator coordinators written in Java",
    )
    .of(Of::Flink),
    // What Flink has no operation for.
    read("/openapi.json", || get(openapi::serve))
        .of(Of::Ours("the description of this REST API as an OpenAPI document")),
    operate("POST", "/cluster/transfer", || post(cluster::transfer)).parameters(&["to"]).of(Of::Ours(
        "transfers leadership to the JobManager whose name or number is given in `?to=`; returns once it is the \
             leader",
    )),
    read("/cluster/members", || get(cluster::members)).of(Of::Ours(
        "the cluster's JobManagers (Raft members), as seen by the one that answers; works even without a leader",
    )),
    read("/cluster/leaderships", || get(cluster::leaderships))
        .of(Of::Ours("recent leader elections and the duration of each failover phase")),
    read("/cluster/deployments", || get(deployments::list)).of(Of::Ours(
        "the deployments (named jobs managed by `perennial deploy`), each with its current job and \
        revision history",
    )),
    read("/cluster/deployments/{name}", || get(deployments::one))
        .of(Of::Ours("one deployment (a named job managed by `perennial deploy`)")),
    of_jobs("/cluster/jobs", || get(ours::jobs)).of(Of::Ours(
        "like `/jobs/overview`, but also shows each job's slots, restarts, failure and reason for waiting",
    )),
    of_jobs("/cluster/jobs/{jobid}", || get(ours::job)).of(Of::Ours(
        "like `/jobs/{jobid}`, but also shows the job's slots, restarts, failure, reason for waiting, executable, \
         checkpoint location and subtasks",
    )),
    read("/cluster/jobs/{jobid}/autoscaling", || get(ours::autoscaling))
        .of(Of::Ours("the autoscaler's latest evaluation and its decisions with their reasons, newest first")),
    read("/cluster/jobs/{jobid}/checkpoints", || get(ours::kept_checkpoints))
        .of(Of::Ours("the checkpoints and savepoints from which the job can be started now, newest first")),
    read("/cluster/taskmanagers", || get(ours::taskmanagers)).of(Of::Ours(
        "like `/taskmanagers`, but also shows each TaskManager's process id and how many commands it refused from \
             former leaders",
    )),
    read("/cluster/taskmanagers/{taskmanagerid}", || get(ours::taskmanager)).of(Of::Ours(
        "like `/taskmanagers/{taskmanagerid}`, but also shows the process id and how many commands the \
             TaskManager refused from former leaders",
    )),
    sql("GET", "/api_versions", || get(sql_gateway::versions)),
    sql("GET", "/info", || get(sql_gateway::info)),
    sql("POST", "/sessions", || post(sql_gateway::open)).body(Body::Session),
    sql("GET", "/sessions/{session}", || get(sql_gateway::options)),
    sql("DELETE", "/sessions/{session}", || delete(sql_gateway::close)),
    sql("POST", "/sessions/{session}/heartbeat", || post(sql_gateway::heartbeat)),
    sql("POST", "/sessions/{session}/configure-session", || post(sql_gateway::configure)).body(Body::Statement),
    sql("POST", "/sessions/{session}/statements", || post(sql_gateway::execute)).body(Body::Statement),
    sql("GET", "/sessions/{session}/operations/{operation}/status", || get(sql_gateway::status)),
    sql("GET", "/sessions/{session}/operations/{operation}/result/{token}", || get(sql_gateway::fetch))
        .parameters(&["rowFormat"]),
    sql("POST", "/sessions/{session}/operations/{operation}/cancel", || post(sql_gateway::cancel)),
    sql("DELETE", "/sessions/{session}/operations/{operation}/close", || delete(sql_gateway::close_operation)),
    refused(
        "GET",
        "/sessions/{session}/complete-statement",
        "statement auto-completion is available only in the `perennial sql` shell",
    )
    .of(Of::Gateway),
    refused(
        "POST",
        "/sessions/{session}/scripts",
        "this endpoint is not supported; to run a SQL script as a job, use `perennial deploy`",
    )
    .of(Of::Gateway),
];

/// The routes of the chosen operations.
pub(crate) fn routes(is_chosen: fn(&&Operation) -> bool) -> Router<Arc<Web>> {
    OPERATIONS.iter().filter(is_chosen).fold(Router::new(), |routes, operation| {
        let Operation { method, path, served, .. } = operation;
        match *served {
            Ok(handler) => routes.route(path, handler()),
            Err(reason) => {
                let text = format!("{method} {path} is not served: {reason}");
                let refuse = async move || Refusal::not_found(text);
                routes.route(path, on(filter(method), refuse))
            }
        }
    })
}

/// Methods of operations that are refused.
fn filter(method: &str) -> MethodFilter {
    match method {
        "POST" => MethodFilter::POST,
        "PATCH" => MethodFilter::PATCH,
        "DELETE" => MethodFilter::DELETE,
        _ => MethodFilter::GET,
    }
}

/// The operation that this request is for.
pub(crate) fn find(method: &str, path: &str) -> Option<&'static Operation> {
    let matching = OPERATIONS.iter().filter(|operation| operation.method == method && matches(operation.path, path));
    // The one with the fewest parameters is meant: `/jobs/overview` is no job.
    matching.min_by_key(|operation| operation.path.matches('{').count())
}

/// Where Flink's answers are not what its document says: a schema, what an answer has there, and why. Ours are like Flink's.
pub const UNLIKE_THE_DOCUMENT: &[(&str, &[&str], &str)] = &[
    (
        "JobConfigInfo",
        &["jid", "name", "execution-config"],
        "Flink's `JobConfigInfo.Serializer` writes these fields; its OpenAPI document lists the Java getter names \
         instead",
    ),
    (
        "JobResult",
        &["id", "application-status", "accumulator-results", "net-runtime", "failure-cause"],
        "Flink's `JobResultSerializer` writes these fields; its OpenAPI document lists the Java getter names instead",
    ),
    (
        "SerializedThrowable",
        &["class", "stack-trace"],
        "Flink's `SerializedThrowableSerializer` writes these fields in addition to `serialized-throwable`",
    ),
    ("JobDetails", &["pending-operators"], "required by Flink 2 clients to list jobs"),
    ("JobDetailsInfo", &["pending-operators"], "required by Flink 2 clients to read a job"),
    (
        "JobVertexBackPressureInfo",
        &["backpressure-level"],
        "an alias of `backpressureLevel`; Flink's dashboard reads `backpressure-level`",
    ),
    ("SubtaskBackPressureInfo", &["backpressure-level"], "an alias of `backpressureLevel`, for Flink's dashboard"),
    (
        "SubtaskExecutionAttemptDetailsInfo",
        &["start_time"],
        "an alias of `start-time`; Flink's dashboard reads `start_time`",
    ),
    (
        "SlotSharingGroupId",
        &[],
        "Flink's `SlotSharingGroupIDSerializer` writes 32 hexadecimal digits, although its OpenAPI document specifies \
         an object",
    ),
    ("ProcessingMode", &[], "Flink's `CheckpointConfigInfo.ProcessingModeSerializer` writes this value in lower case"),
    (
        "MetricCollectionResponseBody",
        &[],
        "Flink's `MetricCollectionResponseBody.Serializer` writes this response as a list",
    ),
    (
        "AggregatedMetricsResponseBody",
        &[],
        "Flink's `AggregatedMetricsResponseBody.Serializer` writes this response as a list",
    ),
    (
        "ResourceID",
        &[],
        "a TaskManager's id is a name, as in Flink, although Flink's OpenAPI document specifies 32 hexadecimal digits",
    ),
];

/// Whether a path is of this form.
pub(crate) fn matches(form: &str, path: &str) -> bool {
    let (mut wanted, mut given) = (form.split('/'), path.split('/'));
    loop {
        match (wanted.next(), given.next()) {
            (None, None) => return true,
            (Some(wanted), Some(given)) if wanted == given || (wanted.starts_with('{') && !given.is_empty()) => {}
            _ => return false,
        }
    }
}
