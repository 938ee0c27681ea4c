//! A client of the SQL gateway that uses the JobManagers in turn, as a proxy does.

use std::cell::Cell;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Endpoint, wait_for};
use serde_json::{Value, json};

use crate::LIMIT;

pub(super) struct Session {
    endpoints: Vec<Endpoint>,
    turn: Cell<usize>,
    pub(super) token: String,
    pub(super) path: String,
}

/// A result as far as it was read.
pub(super) struct Cursor {
    pub(super) operation: String,
    pub(super) next: Option<String>,
    pub(super) job: String,
    pub(super) rows: Vec<Value>,
}

fn text(value: &Value, field: &str) -> Option<String> {
    Some(value.get(field)?.as_str()?.to_owned())
}

impl Session {
    pub(super) fn open(cluster: &Cluster, token: &str) -> Result<Self> {
        let endpoints = (0..cluster.jobmanager_count()).map(|index| cluster.endpoint(index)).collect::<Result<_>>()?;
        let mut session = Self { endpoints, turn: Cell::new(0), token: token.to_owned(), path: String::new() };
        let opened = session.call("POST", "/v4/sessions", &json!({ "properties": { "password": "hunter2" } }))?;
        session.path = format!("/v4/sessions/{}", text(&opened, "sessionHandle").context("no handle")?);
        Ok(session)
    }

    /// Only a request without a response is repeated.
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let (status, _, body) = wait_for("a JobManager", LIMIT, || {
            let turn = self.turn.replace(self.turn.get() + 1) % self.endpoints.len();
            let (endpoint, bearer) =
                (self.endpoints.get(turn).context("no endpoint")?, format!("Bearer {}", self.token));
            endpoint.send_with(method, path, ("authorization", &bearer), body.to_string().as_bytes(), LIMIT)
        })?;
        ensure!(status == 200, "{status} {body}");
        Ok(serde_json::from_str(&body).unwrap_or(Value::String(body)))
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        self.call("GET", path, &Value::Null)
    }

    pub(super) fn start(&self, statement: &str) -> Result<Cursor> {
        let started = self.call("POST", &format!("{}/statements", self.path), &json!({ "statement": statement }))?;
        let operation = format!("{}/operations/{}", self.path, text(&started, "operationHandle").context("no handle")?);
        Ok(Cursor { next: Some(format!("{operation}/result/0")), operation, job: String::new(), rows: Vec::new() })
    }

    /// Reads until the cursor has so many rows, or all.
    pub(super) fn read(&self, cursor: &mut Cursor, rows: usize) -> Result<()> {
        let deadline = std::time::Instant::now() + 4 * LIMIT;
        while let Some(next) = cursor.next.as_ref().filter(|_| cursor.rows.len() < rows) {
            ensure!(std::time::Instant::now() < deadline, "only {} rows", cursor.rows.len());
            let page = self.get(next)?;
            let data = page.pointer("/results/data").and_then(Value::as_array).into_iter().flatten();
            cursor.rows.extend(data.filter_map(|row| row.get("fields")).cloned());
            (cursor.next, cursor.job) = (text(&page, "nextResultUri"), text(&page, "jobID").unwrap_or_default());
        }
        Ok(())
    }

    /// All rows of a started statement, as JSON.
    pub(super) fn finish(&self, mut cursor: Cursor) -> Result<String> {
        self.read(&mut cursor, usize::MAX).map(|()| Value::from(cursor.rows).to_string())
    }

    /// Runs statements, and returns the rows of the last.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        script.split(';').try_fold(String::new(), |_, statement| self.finish(self.start(statement)?))
    }
}
