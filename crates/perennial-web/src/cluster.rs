//! The cluster as a whole: overview, members, health, its end.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use perennial_base::version;
use perennial_client::request::{Outages, SendRequest};
use perennial_client::rest::{Leadership, Members, Overview, Transfer};
use perennial_client::{Ask, query};
use serde::Serialize;

use crate::Shared;
use crate::answer::{Done, Parameters, Refusal};

/// How often a dashboard asks again, in milliseconds.
const REFRESH_INTERVAL_MS: u64 = 3000;

pub(crate) async fn overview(State(web): Shared) -> Result<Json<Overview>, Refusal> {
    let (jobs, taskmanagers) = (web.gateway.ask(query::Jobs).await?, web.gateway.ask(query::TaskManagers).await?);
    Ok(Json(Overview::new(&jobs, &taskmanagers)))
}

/// Flink's `DashboardConfiguration`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Dashboard {
    refresh_interval: u64,
    timezone_name: &'static str,
    timezone_offset: i32,
    flink_version: &'static str,
    flink_revision: &'static str,
    features: Features,
}

/// What a dashboard may do, and whether it is a history server's.
#[derive(Debug, Clone, Copy, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Features {
    pub(crate) web_submit: bool,
    pub(crate) web_cancel: bool,
    pub(crate) web_rescale: bool,
    pub(crate) web_history: bool,
}

impl From<Features> for Dashboard {
    fn from(features: Features) -> Self {
        Self {
            refresh_interval: REFRESH_INTERVAL_MS,
            timezone_name: "UTC",
            timezone_offset: 0,
            flink_version: version::NUMBER,
            flink_revision: version::commit(),
            features,
        }
    }
}

pub(crate) async fn dashboard(State(web): Shared) -> Json<Dashboard> {
    Json(web.features.into())
}

/// Data sets that jobs have left for other jobs: none ever do.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DataSets {
    data_sets: [(); 0],
}

pub(crate) async fn data_sets() -> Json<DataSets> {
    Json(DataSets::default())
}

/// Ends the JobManagers. As with a Flink that was not started by a resource manager, TaskManagers end when they have missed
/// them for long enough; what runs there is found again when JobManagers are started before.
pub(crate) async fn shut_down(State(web): Shared) -> Result<Json<Done>, Refusal> {
    web.group.shut_down().await?;
    Ok(Json(Done {}))
}

/// Hands the leadership over, to the member that is named or to the one that is furthest.
pub(crate) async fn transfer(State(web): Shared, Query(parameters): Parameters) -> Result<Json<Transfer>, Refusal> {
    let to = parameters.get("to").filter(|to| !to.is_empty()).cloned();
    Ok(Json(web.group.transfer_leader(to).await?.into()))
}

pub(crate) async fn members(State(web): Shared) -> Result<Json<Members>, Refusal> {
    Ok(Json(Members::from(&web.gateway.ask(query::Cluster).await?)))
}

#[derive(Debug, Serialize)]
pub(crate) struct Leaderships {
    leaderships: Vec<Leadership>,
}

/// The newest leaderships, newest first, as this member has applied them.
pub(crate) async fn leaderships(State(web): Shared) -> Result<Json<Leaderships>, Refusal> {
    let leaderships = web.gateway.ask(query::Leaderships).await?;
    let outages = web.gateway.request(Outages).await.unwrap_or_default();
    Ok(Json(Leaderships { leaderships: leaderships.iter().map(|one| Leadership::new(one, &outages)).collect() }))
}

/// The process answers. Never depends on a quorum: else a partition would restart every JobManager.
pub(crate) async fn alive() -> &'static str {
    "ok"
}

/// This JobManager knows a leader, so it can serve requests, by forwarding if need be.
pub(crate) async fn ready(State(web): Shared) -> Result<&'static str, Refusal> {
    let status = web.gateway.ask(query::Cluster).await?;
    match (status.leader, status.cluster) {
        (Some(_), _) => Ok("ok"),
        // Kubernetes updates the next member when this one is ready, and that one may be missing because it has to be updated.
        (None, None) => Ok("the cluster is not bootstrapped yet"),
        (None, Some(_)) => {
            Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "no leader is known among the JobManagers".to_owned()))
        }
    }
}
