//! Snapshots that are asked for.

use perennial_client::{DisposeSavepointError, RequestSnapshotError, SnapshotProgress, SnapshotStatus, TakeSnapshot};
use perennial_types::{CheckpointId, SnapshotKind};

use super::*;

// Names of operations that are in progress, completed and failed.
const SAVEPOINT_RUNS: RequestId = RequestId::from_bytes([1; 16]);
const SAVEPOINT_DONE: RequestId = RequestId::from_bytes([2; 16]);
const SAVEPOINT_FAILED: RequestId = RequestId::from_bytes([3; 16]);
const CHECKPOINT_DONE: RequestId = RequestId::from_bytes([4; 16]);
const CHECKPOINT_FAILED: RequestId = RequestId::from_bytes([5; 16]);

pub(super) fn request(take: TakeSnapshot) -> Result<(), RequestSnapshotError> {
    let TakeSnapshot { job, kind, directory, .. } = take;
    match job {
        RUNNING if kind.is_savepoint() && directory.is_none() => Err(RequestSnapshotError::NoDirectory { job }),
        RUNNING => Ok(()),
        ENDED => Err(RequestSnapshotError::AlreadyEnded { job, status: JobStatus::Failed }),
        job => Err(RequestSnapshotError::UnknownJob { job }),
    }
}

pub(super) fn dispose(path: String) -> Result<(), DisposeSavepointError> {
    match path.as_str() {
        "/s/savepoint-1" => Ok(()),
        _ => Err(DisposeSavepointError::Missing { reason: format!("nothing at {path}") }),
    }
}

pub(super) fn status(job: JobId, request: RequestId) -> Option<SnapshotOperation> {
    let checkpoint = CheckpointId(7);
    let completed = || SnapshotStatus::Completed { checkpoint, location: "/s/savepoint-1".to_owned() };
    let failed = || SnapshotStatus::Failed { reason: "disk is full".to_owned() };
    let progress = SnapshotProgress { checkpoint: Some(checkpoint), subtasks: 8, acknowledged: 3, bytes: 99 };
    let (kind, status) = match request {
        _ if job != RUNNING => return None,
        SAVEPOINT_RUNS => (SnapshotKind::Savepoint, SnapshotStatus::InProgress(progress)),
        SAVEPOINT_DONE => (SnapshotKind::Savepoint, completed()),
        SAVEPOINT_FAILED => (SnapshotKind::Savepoint, failed()),
        CHECKPOINT_DONE => (SnapshotKind::FullCheckpoint, completed()),
        CHECKPOINT_FAILED => (SnapshotKind::Checkpoint, failed()),
        _ => return None,
    };
    Some(SnapshotOperation { kind, status })
}

async fn post(path: &str, body: &Value) -> (StatusCode, Value) {
    let request = Request::builder().method("POST").uri(path).header("content-type", "application/json");
    let body = if body.is_null() { Body::empty() } else { Body::from(body.to_string()) };
    let response = app(true).oneshot(request.body(body).unwrap()).await.unwrap();
    let status = response.status();
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    (status, serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn a_snapshot_is_accepted_under_the_clients_trigger_id_or_a_fresh_one() {
    let trigger = "ab".repeat(16);
    for (path, body) in [
        ("savepoints", json!({ "target-directory": "/s", "cancel-job": false, "formatType": "NATIVE" })),
        ("stop", json!({ "targetDirectory": "/s", "drain": true })),
        ("checkpoints", json!({ "checkpointType": "FULL" })),
        ("checkpoints", json!({})),
    ] {
        let path = format!("/jobs/{RUNNING}/{path}");
        let (status, answer) = post(&path, &body).await;
        assert_eq!((status, answer["request-id"].as_str().map(str::len)), (StatusCode::ACCEPTED, Some(32)), "{body}");
        let mut named = body.clone();
        named["triggerId"] = json!(trigger);
        assert_eq!(post(&path, &named).await, (StatusCode::ACCEPTED, json!({ "request-id": trigger })));
    }
    assert_eq!(post(&format!("/v1/jobs/{RUNNING}/checkpoints"), &Value::Null).await.0, StatusCode::ACCEPTED);
}

#[tokio::test]
async fn operations_have_flinks_fields() {
    let of =
        |path: &'static str, trigger: RequestId| async move { get(&format!("/jobs/{RUNNING}/{path}/{trigger}")).await };
    let completed = json!({ "id": "COMPLETED" });
    let cause = |class| crate::throwable::cause(class, "disk is full");
    let runs = of("savepoints", SAVEPOINT_RUNS).await;
    assert_eq!(runs, json!({ "status": { "id": "IN_PROGRESS" } }), "and no field that is null");
    for (path, trigger, operation) in [
        ("savepoints", SAVEPOINT_DONE, json!({ "location": "file:/s/savepoint-1" })),
        ("savepoints", SAVEPOINT_FAILED, json!({ "failure-cause": cause("SavepointFailed") })),
        ("checkpoints", CHECKPOINT_DONE, json!({ "checkpointId": 7 })),
        ("checkpoints", CHECKPOINT_FAILED, json!({ "failureCause": cause("CheckpointFailed") })),
    ] {
        assert_eq!(of(path, trigger).await, json!({ "status": completed, "operation": operation }));
    }
}

#[tokio::test]
async fn a_savepoint_is_disposed_of_and_the_answer_is_kept_for_who_asks() {
    let app = app(true);
    let dispose = |path: &str| {
        let body = json!({ "savepoint-path": path }).to_string();
        Request::builder().method("POST").uri("/savepoint-disposal").body(Body::from(body)).unwrap()
    };
    for (path, operation) in [
        ("/s/savepoint-1", json!({})),
        ("/x", json!({ "failure-cause": crate::throwable::cause("SavepointDisposalFailed", "nothing at /x") })),
    ] {
        let response = app.clone().oneshot(dispose(path)).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        let trigger = serde_json::from_slice::<Value>(&body).unwrap()["request-id"].as_str().unwrap().to_owned();
        let (status, answer) = ask(app.clone(), "GET", &format!("/savepoint-disposal/{trigger}")).await;
        assert_eq!(status, StatusCode::OK);
        assert_eq!(answer, json!({ "status": { "id": "COMPLETED" }, "operation": operation }));
    }
    let unknown = format!("/savepoint-disposal/{}", "7".repeat(32));
    assert_eq!(ask(app.clone(), "GET", &unknown).await.0, StatusCode::NOT_FOUND);
    assert_eq!(post("/savepoint-disposal", &json!({})).await.0, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn wishes_that_make_no_sense_are_refused_with_what_would() {
    let (running, ended) = (format!("/jobs/{RUNNING}"), format!("/jobs/{ENDED}"));
    let unknown = format!("/jobs/{}", "7".repeat(32));
    for (path, body, status, text) in [
        (format!("{running}/savepoints"), json!({}), 400, "execution.checkpointing.savepoint-dir"),
        (format!("{running}/savepoints"), json!({ "targetdirectory": "/s" }), 400, "unknown field `targetdirectory`"),
        (format!("{running}/savepoints"), json!({ "cancel-job": true, "triggerId": "7" }), 400, "cancel-job"),
        (format!("{running}/savepoints"), json!({ "formatType": "XML" }), 400, "CANONICAL or NATIVE"),
        (format!("{running}/savepoints"), json!({ "target-directory": 7 }), 400, "a string"),
        (format!("{running}/savepoints"), json!({ "triggerId": "7" }), 400, "triggerId"),
        (format!("{running}/savepoints"), json!([]), 400, "not a JSON object"),
        (format!("{running}/stop"), json!({}), 400, "execution.checkpointing.savepoint-dir"),
        (format!("{running}/stop"), json!({ "targetDirectory": "/s", "drain": 1 }), 400, "true or false"),
        (format!("{running}/checkpoints"), json!({ "checkpointType": "INCREMENTAL" }), 400, "CONFIGURED or FULL"),
        (format!("{ended}/checkpoints"), json!({}), 409, "ended already: FAILED"),
        (format!("{unknown}/checkpoints"), json!({}), 404, "not found"),
        ("/jobs/7/checkpoints".to_owned(), json!({}), 400, "path parameter"),
    ] {
        let (found, answer) = post(&path, &body).await;
        assert_eq!(found.as_u16(), status, "{path} {body}: {answer}");
        assert!(answer["errors"][0].as_str().unwrap().contains(text), "{path} {body}: {answer}");
    }
    for (path, status) in [
        (format!("{running}/savepoints/{CHECKPOINT_DONE}"), 404),
        (format!("{running}/checkpoints/{SAVEPOINT_DONE}"), 404),
        (format!("{unknown}/savepoints/{SAVEPOINT_DONE}"), 404),
        (format!("{running}/savepoints/7"), 400),
    ] {
        assert_eq!(ask(app(true), "GET", &path).await.0.as_u16(), status, "{path}");
    }
}
