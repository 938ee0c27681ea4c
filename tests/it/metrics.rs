//! What is measured of jobs, and where it is shown.

use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Submission, wait_for};
use serde_json::Value;

use crate::{LIMIT, cluster};

/// Ids of a job's vertices by a part of their names.
fn vertex(cluster: &Cluster, job: &Submission, part: &str) -> Result<String> {
    let details = cluster.job(job)?;
    let vertices = details.get("vertices").and_then(Value::as_array).context("a job has vertices")?;
    let named = |vertex: &&Value| vertex.get("name").and_then(Value::as_str).is_some_and(|name| name.contains(part));
    let found = vertices.iter().find(named).and_then(|vertex| vertex.get("id")?.as_str());
    Ok(found.with_context(|| format!("no vertex `{part}` in {details}"))?.to_owned())
}

/// Sum of a metric over the subtasks of a vertex.
pub(crate) fn sum(cluster: &Cluster, job: &Submission, part: &str, metric: &str) -> Result<f64> {
    let vertex = vertex(cluster, job, part)?;
    let path = format!("/v1/jobs/{}/vertices/{vertex}/subtasks/metrics?get={metric}&agg=sum", job.job);
    let answer = cluster.rest(&path)?;
    answer.pointer("/0/sum").and_then(Value::as_f64).with_context(|| format!("{path}: {answer}"))
}

/// Every count of a job that has ended is what the job read and wrote: of vertices, of their operators, and in the vertex list.
#[test]
#[ignore = "slow: real processes"]
fn counts_are_those_of_the_records() -> Result<()> {
    let mut cluster = cluster().taskmanagers(2, 1).start()?;
    let input = cluster.dir().join("input.txt");
    let lines = 5000;
    fs::write(&input, "never run dry\n".repeat(lines))?;
    let output = cluster.dir().join("output");
    let args = ["--input", input.to_str().unwrap(), "--output", output.to_str().unwrap(), "--final"];
    let job = cluster.submit("wordcount", 2, &args)?;
    cluster.wait_state(&job, "FINISHED", LIMIT)?;
    let is = |part: &str, metric: &str, expect: usize| -> Result<()> {
        let seen = sum(&cluster, &job, part, metric)?;
        ensure!(seen == expect as f64, "{metric} of {part} is {seen}, not {expect}");
        Ok(())
    };
    is("Source", "numRecordsIn", lines)?;
    is("Source", "Words.numRecordsIn", lines)?;
    is("Source", "Words.numRecordsOut", 3 * lines)?;
    is("Source", "numRecordsOut", 3 * lines)?;
    is("Sink", "numRecordsIn", 3 * lines)?;
    is("Sink", "Count.numRecordsIn", 3 * lines)?;
    is("Sink", "Count.numRecordsOut", 3)?;
    is("Sink", "numRecordsOut", 3)?;
    is("Sink", "numRecordsInPerSecond", 0)?;
    ensure!(sum(&cluster, &job, "Source", "numBytesOut")? > 0.0);
    let id = vertex(&cluster, &job, "Sink")?;
    let details = cluster.rest(&format!("/v1/jobs/{}/vertices/{id}", job.job))?;
    let read = details.pointer("/aggregated/metrics/read-records/sum").and_then(Value::as_u64);
    ensure!(read == Some(3 * lines as u64), "{details}");
    Ok(())
}

/// A slow sink is seen: it is busy, what is before it waits for room, and the time of a task adds up to a second each second.
#[test]
#[ignore = "slow: real processes"]
fn backpressure_is_seen_where_it_comes_from() -> Result<()> {
    let cluster = cluster().jobmanagers(3).taskmanagers(1, 2).start()?;
    let job = cluster.submit("slow_sink", 1, &["--rate", "1000"])?;
    wait_for("the source to wait for the sink", LIMIT, || {
        let source = vertex(&cluster, &job, "Source")?;
        let told = cluster.rest(&format!("/v1/jobs/{}/vertices/{source}/backpressure", job.job))?;
        ensure!(told.get("backpressureLevel").and_then(Value::as_str) == Some("high"), "{told}");
        let sink = vertex(&cluster, &job, "Slow")?;
        let told = cluster.rest(&format!("/v1/jobs/{}/vertices/{sink}/backpressure", job.job))?;
        let busy = told.pointer("/subtasks/0/busyRatio").and_then(Value::as_f64).context("a ratio")?;
        ensure!(busy > 0.8 && told.get("backpressureLevel").and_then(Value::as_str) == Some("ok"), "{told}");
        let time = |metric| sum(&cluster, &job, "Source", metric);
        let whole = time("busyTimeMsPerSecond")? + time("idleTimeMsPerSecond")? + time("backPressuredTimeMsPerSecond")?;
        ensure!((whole - 1000.0).abs() < 10.0, "{whole} ms of a second");
        Ok(())
    })?;
    // Whichever member is asked.
    for member in 0..3 {
        let (status, body) =
            cluster.rest_of(member, &format!("/v1/jobs/{}/metrics?get=uptime,numRestarts", job.job))?;
        let told: Value = serde_json::from_str(&body)?;
        ensure!(status == 200 && told.as_array().is_some_and(|all| all.len() == 2), "{status} {body}");
        ensure!(told.pointer("/1/value").and_then(Value::as_str) == Some("0"), "{body}");
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn the_page_of_a_vertex_says_where_its_keyed_state_is() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 1).config("taskmanager.memory.managed.size", "1 mb").start()?;
    let job = cluster.submit("keyed_count", 1, &["--keys", "1000000", "--rate", "100000"])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let path = format!("/ui/jobs/{}?v={}", job.job, vertex(&cluster, &job, "Sink")?);
    wait_for("state in memory and on disk", LIMIT, || {
        let (_, page) = cluster.rest_of(0, &path)?;
        ensure!(page.contains("B in memory") && page.contains("MB on disk"), "{page}");
        Ok(())
    })
}
