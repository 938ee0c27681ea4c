//! Artifacts that are uploaded and run through REST, as Flink's dashboard and scripts do with jars.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::openapi::Document;
use perennial_tests::{Cluster, wait_for};
use serde_json::{Value, json};

use crate::{LIMIT, artifact, cluster, rest};

/// An answer that has the document's status code and schema.
fn checked(document: &Document, method: &str, path: &str, (status, body): (u16, String)) -> Result<Value> {
    let (expect, schema) = document.answer(method, path)?;
    ensure!(status == expect, "{method} {path} answers {status}: {body}");
    let body: Value = serde_json::from_str(&body).with_context(|| body.clone())?;
    let faults = schema.map(|schema| document.faults(schema, &body)).unwrap_or_default();
    ensure!(faults.iter().all(rest::is_flinks), "{method} {path}: {faults:?}");
    Ok(body)
}

fn jars(cluster: &Cluster, jobmanager: usize) -> Result<Vec<String>> {
    let (status, body) = cluster.rest_of(jobmanager, "/jars")?;
    ensure!(status == 200, "{status}: {body}");
    let listed: Value = serde_json::from_str(&body)?;
    let files = listed.get("files").and_then(Value::as_array).context("no files")?;
    files.iter().map(|file| Ok(file.get("id").and_then(Value::as_str).context("no id")?.to_owned())).collect()
}

/// Uploaded to a member that does not lead, an artifact is planned and run by every other one, also after the leader was killed; a
/// job that was run from it goes on when it is removed.
#[test]
#[ignore = "slow: real processes"]
fn an_uploaded_artifact_survives_the_leader_and_is_run_by_any_member() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 2).start()?;
    let document = rest::document()?;
    let artifact = std::fs::read(artifact())?;
    let (leader, _) = cluster.leader(LIMIT)?;
    let asked = (leader + 1) % 3;
    let answer = cluster.endpoint(asked)?.upload("/jars/upload", "jobs.jar", &artifact, LIMIT)?;
    let uploaded = checked(&document, "POST", "/jars/upload", answer)?;
    let filename = uploaded.get("filename").and_then(Value::as_str).context("no filename")?;
    let id = Path::new(filename).file_name().and_then(|name| name.to_str()).context("no name")?.to_owned();
    ensure!(id.ends_with("_jobs.jar"), "{id}");

    cluster.take_jobmanager(leader)?.kill()?;
    cluster.leader(LIMIT)?;
    let other = (leader + 2) % 3;
    for member in [asked, other] {
        ensure!(jars(&cluster, member)? == [id.as_str()], "member {member}");
        let listed = checked(&document, "GET", "/jars", cluster.rest_of(member, "/jars")?)?;
        let entries = listed.pointer("/files/0/entry").and_then(Value::as_array).context("no entries")?;
        ensure!(entries.iter().any(|entry| entry.get("name") == Some(&json!("idle"))), "{listed}");
    }
    let plan = format!("/jars/{id}/plan?entry-class=idle&parallelism=2");
    for method in ["GET", "POST"] {
        let answer = cluster.request(method, other, &plan, LIMIT)?;
        let planned = checked(&document, "POST", "/jars/{jarid}/plan", answer)?;
        ensure!(planned.pointer("/plan/nodes/0/parallelism") == Some(&json!(2)), "{planned}");
    }

    let job = "0123456789abcdef0123456789abcdef";
    let body = json!({
        "entryClass": "idle",
        "programArgsList": [],
        "parallelism": 1,
        "jobId": job,
        "flinkConfiguration": { "pipeline.name": "from REST" },
    });
    let run = |path: &str| cluster.endpoint(other)?.send(path, "application/json", body.to_string().as_bytes(), LIMIT);
    let started = checked(&document, "POST", "/jars/{jarid}/run", run(&format!("/v1/jars/{id}/run"))?)?;
    ensure!(started == json!({ "jobid": job }), "{started}");
    let again = run(&format!("/v1/jars/{id}/run"))?;
    ensure!(again.0 == 409 && again.1.contains("exists already"), "{again:?}");
    let unknown = cluster.request("POST", asked, &format!("/jars/{id}/run?entry-class=nothing"), LIMIT)?;
    ensure!(unknown.0 == 400 && unknown.1.contains("has no job `nothing`"), "{unknown:?}");
    let runs = |what: &str| {
        wait_for(what, LIMIT, || {
            let seen = cluster.rest(&format!("/jobs/{job}"))?;
            let state = (seen.get("state"), seen.get("name"));
            ensure!(state == (Some(&json!("RUNNING")), Some(&json!("from REST"))), "{state:?}");
            Ok(())
        })
    };
    runs("the job to run")?;
    let removed = cluster.request("DELETE", asked, &format!("/jars/{id}"), LIMIT)?;
    ensure!(removed.0 == 200, "{removed:?}");
    ensure!(jars(&cluster, other)?.is_empty(), "it is listed still");
    runs("the job to go on")?;
    // What was received and planned is gone from where it lay.
    for member in [asked, other] {
        for entry in std::fs::read_dir(cluster.dir().join(format!("jm-{}", member + 1)))? {
            let data = entry?.path();
            if data.join("blobs").is_dir() {
                let left = std::fs::read_dir(data.join("uploads"))?.count();
                ensure!(left == 0, "{} has {left} uploads", data.display());
            }
        }
    }
    Ok(())
}
