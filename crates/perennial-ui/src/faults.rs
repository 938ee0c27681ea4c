//! Faults that `perennial chaos` injects, for the cluster page.
//!
//! The command tells each member all of its recent faults every second. So a member that was killed knows them again, and nothing has
//! to go into the metadata.

use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::put;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use crate::{Shared, Ui};

/// Where the list of faults is put.
pub const PATH: &str = "/ui/cluster/faults";

/// Faults that a member keeps.
pub const KEPT: usize = 100;

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Fault {
    /// What was done to whom.
    pub what: String,
    /// Its beginning, in milliseconds of the Unix epoch.
    pub from_ms: u64,
    /// Its end, or the time of the message while the fault lasts.
    pub until_ms: u64,
}

/// The newest faults, oldest first.
#[derive(Default)]
pub(crate) struct Faults(Mutex<Vec<Fault>>);

impl Faults {
    pub(crate) fn since(&self, ms: u64) -> Vec<Fault> {
        let faults = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        faults.iter().filter(|fault| fault.until_ms >= ms).cloned().collect()
    }
}

pub(crate) fn routes() -> Router<Arc<Ui>> {
    Router::new().route(PATH, put(replace))
}

async fn replace(State(ui): Shared, Json(mut faults): Json<Vec<Fault>>) -> StatusCode {
    faults.drain(..faults.len().saturating_sub(KEPT));
    *ui.faults.0.lock().unwrap_or_else(PoisonError::into_inner) = faults;
    StatusCode::NO_CONTENT
}
