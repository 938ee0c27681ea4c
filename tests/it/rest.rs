//! Flink's REST API, held against Flink's own document.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::openapi::{Document, Fault};
use perennial_tests::{Cluster, Submission, wait_for};
use perennial_web::operations::{OPERATIONS, Of, Operation, UNLIKE_THE_DOCUMENT};
use serde_json::{Value, json};

use crate::{LIMIT, cluster};

pub(crate) fn document() -> Result<Document> {
    let of_flink = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/flink");
    let schemas = std::fs::read_to_string(of_flink.join("rest_v1_dispatcher-1.20.yml"))?;
    let order = std::fs::read_to_string(of_flink.join("fields-1.20.1.txt"))?;
    Ok(Document::new(serde_saphyr::from_str(&schemas)?).ordered(&order))
}

/// Whether Flink answers so itself, against its document.
pub(crate) fn is_flinks(fault: &Fault) -> bool {
    UNLIKE_THE_DOCUMENT.iter().any(|(schema, fields, _)| {
        let field = fault.at.rsplit('/').next().unwrap_or_default();
        fault.schema == *schema && (fields.is_empty() || fields.contains(&field))
    })
}

/// Fills in the parameters of a path; none when one is not known.
fn fill(path: &str, parameters: &BTreeMap<&str, String>) -> Option<String> {
    let part = |part: &str| match part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) {
        Some(name) => parameters.get(name).cloned(),
        None => Some(part.to_owned()),
    };
    path.split('/').map(part).collect::<Option<Vec<String>>>().map(|parts| parts.join("/"))
}

/// What the paths about a job need to know of it.
fn parameters(cluster: &Cluster, job: &Submission) -> Result<BTreeMap<&'static str, String>> {
    let details = cluster.job(job)?;
    let text = |pointer: &str| details.pointer(pointer).and_then(Value::as_str).map(str::to_owned);
    let attempt = details.pointer("/vertices/0/subtasks/0/attempt").and_then(Value::as_u64).context("no subtask")?;
    let checkpoints = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let checkpoint = checkpoints.pointer("/history/0/id").and_then(Value::as_u64);
    let checkpoint = checkpoint.map(|number| ("checkpointid", number.to_string()));
    Ok(BTreeMap::from_iter(checkpoint.into_iter().chain([
        ("jobid", job.job.clone()),
        ("vertexid", text("/vertices/0/id").context("no vertex")?),
        ("subtaskindex", "0".to_owned()),
        ("attempt", attempt.to_string()),
        ("taskmanagerid", "tm-1".to_owned()),
    ])))
}

/// Calls an operation and says what is wrong with its answer.
fn judge(cluster: &Cluster, document: &Document, operation: &Operation, path: &str) -> Result<Vec<String>> {
    let (expect, schema) = document.answer(operation.method, operation.path)?;
    let mut wrong = Vec::new();
    for (asked, prefix) in (0..cluster.jobmanager_count()).zip(["", "/v1"].into_iter().cycle()) {
        let path = format!("{prefix}{path}");
        let (status, body) = cluster.request(operation.method, asked, &path, LIMIT)?;
        let what = format!("{} {path}", operation.method);
        if status != expect {
            wrong.push(format!("{what} answers {status}, not {expect}: {body}"));
            continue;
        }
        let body: Value = serde_json::from_str(&body).with_context(|| format!("{what}: {body}"))?;
        let faults = schema.map(|schema| document.faults(schema, &body)).unwrap_or_default();
        wrong.extend(faults.iter().filter(|fault| !is_flinks(fault)).map(|fault| format!("{what}: {fault}")));
    }
    Ok(wrong)
}

/// Every operation that reads is asked of every member, about jobs that run, have restarted, finished, failed and were
/// cancelled; its answers have the document's status codes and schemas, and no field more.
#[test]
#[ignore = "slow: real processes"]
fn what_is_served_answers_as_flinks_document_says() -> Result<()> {
    // So many that one that is asked about is not forgotten meanwhile.
    let builder = cluster().jobmanagers(2).taskmanagers(1, 8).config("web.checkpoints.history", "10000");
    let mut cluster = builder.start()?;
    let document = document()?;
    let checkpoints = ["-D", "execution.checkpointing.interval=200ms"];
    let restarts = [
        "-D",
        "restart-strategy.type=fixed-delay",
        "-D",
        "restart-strategy.fixed-delay.attempts=1",
        "-D",
        "restart-strategy.fixed-delay.delay=1ms",
    ];
    let out = cluster.dir().join("out").display().to_string();
    let running =
        cluster.submit_with("exactly_once", 2, &checkpoints, &["--keys", "100", "--rate", "1000", "--out", &out])?;
    let finished = cluster.submit("trivial", 1, &[])?;
    let failed = cluster.submit_with("failing", 1, &restarts, &["--how", "error"])?;
    let cancelled = cluster.submit("idle", 1, &[])?;
    for (job, state) in [(&running, "RUNNING"), (&cancelled, "RUNNING"), (&finished, "FINISHED"), (&failed, "FAILED")] {
        cluster.wait_state(job, state, LIMIT)?;
    }
    let (status, body) = cluster.request("PATCH", 1, &format!("/jobs/{}?mode=cancel", cancelled.job), LIMIT)?;
    ensure!((status, body.as_str()) == (202, "{}"), "{status}: {body}");
    cluster.wait_state(&cancelled, "CANCELED", LIMIT)?;
    wait_for("every task to run", LIMIT, || {
        let job = cluster.rest(&format!("/jobs/{}", running.job))?;
        let runs = job.pointer("/vertices").and_then(Value::as_array).context("no vertices")?;
        ensure!(runs.iter().all(|vertex| vertex.get("status").and_then(Value::as_str) == Some("RUNNING")), "{job}");
        Ok(())
    })?;

    wait_for("checkpoints of the job that runs", LIMIT, || {
        let seen = cluster.rest(&format!("/jobs/{}/checkpoints", running.job))?;
        let completed = seen.pointer("/counts/completed").and_then(Value::as_u64).unwrap_or_default();
        let discarded = seen.pointer("/history/2/discarded").and_then(Value::as_bool) == Some(true);
        ensure!(completed >= 3 && discarded, "{seen}");
        let size = seen.pointer("/latest/completed/state_size").and_then(Value::as_u64).unwrap_or_default();
        ensure!(size > 0, "{seen}");
        Ok(())
    })?;

    let (mut called, mut wrong) = (0, Vec::new());
    let is_read = |one: &&Operation| one.of == Of::Document && one.method == "GET" && one.refused().is_none();
    for job in [&running, &finished, &failed, &cancelled] {
        let known = parameters(&cluster, job)?;
        for operation in OPERATIONS.iter().filter(is_read) {
            if let Some(path) = fill(operation.path, &known) {
                called += 1;
                wrong.extend(judge(&cluster, &document, operation, &path)?);
            }
        }
    }
    ensure!(wrong.is_empty(), "{} answers are not as documented:\n{}", wrong.len(), wrong.join("\n"));
    ensure!(called >= 4 * 25, "only {called} calls");

    // The attempt that failed before the job was restarted.
    let mut known = parameters(&cluster, &failed)?;
    ensure!(known.get("attempt").map(String::as_str) == Some("1"), "{known:?}");
    known.insert("attempt", "0".to_owned());
    let path = fill("/jobs/{jobid}/vertices/{vertexid}/subtasks/{subtaskindex}/attempts/{attempt}", &known);
    let before = cluster.rest(&path.context("every part is known")?)?;
    ensure!(before.get("status").and_then(Value::as_str) == Some("FAILED"), "{before}");
    let result = cluster.rest(&format!("/jobs/{}/execution-result", failed.job))?;
    let cause = result.pointer("/job-execution-result/failure-cause/stack-trace").and_then(Value::as_str);
    ensure!(cause.is_some_and(|cause| cause.contains("record 100 is not welcome")), "{result}");

    let heartbeat = format!("/jobs/{}/clientHeartbeat", running.job);
    ensure!(cluster.request("PATCH", 0, &heartbeat, LIMIT)?.0 == 202, "a heartbeat of a client is taken");
    let button = format!("/jobs/{}/yarn-cancel", running.job);
    ensure!(cluster.request("GET", 0, &button, LIMIT)?.0 == 202, "the dashboard's button cancels");
    cluster.wait_state(&running, "CANCELED", LIMIT)
}

/// `DELETE /cluster` through a member that does not lead: every JobManager ends well, and a job goes on where it was when they
/// are started again.
#[test]
#[ignore = "slow: real processes"]
fn the_cluster_is_shut_down_and_comes_back_with_its_job() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 1).start()?;
    let job = cluster.submit("idle", 1, &[])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let executors = cluster.executors();
    let (leader, _) = cluster.leader(LIMIT)?;
    let (status, body) = cluster.request("DELETE", (leader + 1) % 3, "/cluster", LIMIT)?;
    ensure!((status, body.as_str()) == (200, "{}"), "{status}: {body}");
    for index in 0..3 {
        let ended = cluster.take_jobmanager(index)?.wait(LIMIT)?;
        ensure!(ended.success(), "jm-{}: {ended}", index + 1);
    }
    for index in 0..3 {
        cluster.start_jobmanager(index)?;
    }
    cluster.wait_ready()?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    ensure!(cluster.executors() == executors && cluster.restarts(&job)? == 0, "the job was started anew");
    Ok(())
}

/// `flink cancel -s` and what follows: a job ends with a savepoint, another goes on from it, and REST says with what.
#[test]
#[ignore = "slow: real processes"]
fn a_job_is_cancelled_with_a_savepoint_and_gone_on_from() -> Result<()> {
    let mut cluster = cluster().jobmanagers(2).taskmanagers(1, 2).start()?;
    let out = cluster.dir().join("out").display().to_string();
    let args = ["--keys", "10", "--rate", "1000", "--out", &out];
    // A checkpoint between the savepoint and the cancellation would commit output, and the next job would refuse to repeat it.
    let flags = ["-D", "execution.checkpointing.interval=1h"];
    let job = cluster.submit_with("exactly_once", 2, &flags, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let body = json!({ "target-directory": cluster.dir().join("savepoints"), "cancel-job": true });
    let path = format!("/jobs/{}/savepoints", job.job);
    let (status, answer) = cluster.post(&path, &body)?;
    ensure!(status == 202, "{status}: {answer}");
    let trigger: Value = serde_json::from_str(&answer)?;
    let trigger = trigger.get("request-id").and_then(Value::as_str).context("no request-id")?.to_owned();
    let location = wait_for("the savepoint", LIMIT, || {
        let operation = cluster.rest(&format!("{path}/{trigger}"))?;
        let location = operation.pointer("/operation/location").and_then(Value::as_str);
        location.map(str::to_owned).with_context(|| operation.to_string())
    })?;
    ensure!(location.starts_with("file:/"), "{location}");
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    let again = cluster.request("PATCH", 0, &format!("/jobs/{}", job.job), LIMIT)?;
    ensure!(again.0 == 202, "cancelling once more: {again:?}");

    let flags = ["-D", "execution.checkpointing.interval=100s", "-s", &location];
    let next = cluster.submit_with("exactly_once", 2, &flags, &args)?;
    cluster.wait_state(&next, "RUNNING", LIMIT)?;
    let checkpoints = cluster.rest(&format!("/jobs/{}/checkpoints", next.job))?;
    ensure!(checkpoints["counts"]["restored"] == 1, "{checkpoints}");
    ensure!(checkpoints["latest"]["restored"]["external_path"] == *location, "{checkpoints}");
    let config = cluster.rest(&format!("/jobs/{}/config", next.job))?;
    ensure!(config["execution-config"]["job-parallelism"] == 2, "{config}");
    let config = cluster.rest(&format!("/jobs/{}/checkpoints/config", next.job))?;
    ensure!(config["interval"] == 100_000, "{config}");
    Ok(())
}
