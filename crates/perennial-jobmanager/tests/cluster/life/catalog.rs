//! The requests of the catalog's statements, and a model of the catalog.

use std::collections::BTreeMap;
use std::time::Instant;

use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::{CatalogChange, CatalogOutcome};
use perennial_rpc::dispatcher::{Ask, DeploymentError, DispatcherGateway, RequestError, query};
use perennial_types::RequestId;
use perennial_types::deployment::{DeploymentAction, DeploymentPlan, DeploymentSpec};
use perennial_types::sql_catalog::{Change, DEFAULT_DATABASE, Entry, Kind, Name, Text};
use tokio::time::sleep;

use super::cluster::{Cluster, POLL};
use super::version::NAME;
use super::{Checked, LIMIT};

/// The entries other than the materialized table.
#[derive(Clone, Default)]
pub(super) struct Tables(BTreeMap<Name, Entry>);

pub(super) fn name(name: &str) -> Name {
    Name::Relation(DEFAULT_DATABASE.to_owned(), name.to_owned())
}

fn entry(name: Name, kind: Kind, sql: String) -> Box<Entry> {
    let (context, dependencies, columns, table, options, slots, inputs, connection_secrets) = Default::default();
    let statement = Text { sql, secrets: vec!["secret".to_owned()] };
    Box::new(Entry {
        name,
        kind,
        statement,
        context,
        dependencies,
        columns,
        table,
        options,
        slots,
        inputs,
        connection_secrets,
        generation: None,
    })
}

/// The definition has the job's arguments as its text.
pub(super) fn materialize(mut spec: DeploymentSpec) -> Change {
    spec.table = Some(entry(name(NAME), Kind::MaterializedTable, spec.plan.args.concat()));
    Change::Materialize(Box::new(spec))
}

/// Sends a change until the leader decides on it. As after a lost response, it is then sent once more, which must change nothing.
pub(super) async fn send(cluster: &Cluster, change: Change) -> Result<CatalogOutcome, RequestError> {
    let (request, deadline) = (RequestId::random(), Instant::now() + LIMIT);
    loop {
        let dispatcher = cluster.dispatcher();
        let attempt = async || {
            let version = dispatcher.request(request::Catalog).await?.version;
            dispatcher.request(request::ChangeCatalog(CatalogChange { request, version, change: change.clone() })).await
        };
        let outcome = attempt().await;
        match &outcome {
            Ok(CatalogOutcome::Outdated) | Err(RequestError::Unavailable(_)) if Instant::now() < deadline => {
                sleep(POLL).await
            }
            Ok(CatalogOutcome::Rollout(_, plan)) if plan.action != DeploymentAction::Unchanged => {
                if let Ok(again) = attempt().await {
                    assert_eq!(
                        again,
                        CatalogOutcome::Rollout(NAME.to_owned(), DeploymentPlan::new(plan.action, plan.revision))
                    );
                }
                return outcome;
            }
            _ => return outcome,
        }
    }
}

/// The same for a change of the materialized table, with the answer that a deployment would give.
pub(super) async fn roll_out(cluster: &Cluster, change: Change) -> Result<DeploymentPlan, DeploymentError> {
    match send(cluster, change).await {
        Ok(CatalogOutcome::Rollout(_, plan)) => Ok(plan),
        Err(RequestError::Unavailable(error)) => Err(error.into()),
        other => Err(DeploymentError::Refused { reason: format!("{other:?}") }),
    }
}

impl Tables {
    pub(super) async fn set(&mut self, cluster: &Cluster, number: u8, exists: bool) -> Checked {
        let name = name(&format!("table-{number}"));
        let entry = exists.then(|| entry(name.clone(), Kind::Table, RequestId::random().to_string()));
        self.0.remove(&name);
        self.0.extend(entry.clone().map(|entry| (name.clone(), *entry)));
        match send(cluster, entry.map_or(Change::Drop(name), Change::Put)).await {
            Ok(CatalogOutcome::Done(_)) => Ok(()),
            other => Err(format!("a statement was not applied: {other:?}")),
        }
    }

    /// Compares the catalog with this model, and with the job that runs. A cluster that does not answer or is changing passes.
    pub(super) async fn check(&self, cluster: &Cluster) -> Checked {
        let dispatcher = cluster.dispatcher();
        let before = dispatcher.deployments().await;
        let Ok(catalog) = dispatcher.request(request::Catalog).await else { return Ok(()) };
        if !catalog.entries.iter().filter(|entry| entry.kind == Kind::Table).eq(self.0.values()) {
            return Err(format!("the catalog has {:?}, not {:?}", catalog.entries, self.0));
        }
        if let Ok([status]) = before.as_deref()
            && let Some(job) = status.job.filter(|_| status.phase.is_none() && !status.is_deleting)
            && let Ok(Some(job)) = dispatcher.ask(query::Job(job)).await
            && !job.summary.status.is_globally_terminal()
            && dispatcher.deployments().await == before
            && catalog.entry(&name(NAME)).map(|entry| &entry.statement.sql) != job.plan.args.first()
        {
            return Err(format!("the job runs {:?}, but the catalog has {:?}", job.plan.args, catalog.entries));
        }
        Ok(())
    }
}
