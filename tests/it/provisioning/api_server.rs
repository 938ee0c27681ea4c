//! A mock of the Kubernetes API server on loopback. It serves only what the Role in `deploy/kubernetes/provisioning` allows.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};
use axum::http::{Method, StatusCode, Uri};
use axum::{Json, Router};
use perennial_tests::{free_ports, wait_for};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::runtime::{Builder, Runtime};

use crate::LIMIT;

pub(super) const DEPLOYMENT: &str = "workers";
const NAMESPACE: &str = "streams";

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) replicas: u64,
    /// The deletion cost of each pod.
    pub(super) costs: BTreeMap<String, i32>,
    /// The pod with the lowest cost at the last scale-down.
    pub(super) deleted: Option<String>,
    /// The pods of the Deployment that have not been deleted by name.
    pub(super) pods: Vec<String>,
    pub(super) is_forbidden: bool,
    pub(super) exceeds_quota: bool,
    pub(super) are_pods_unready: bool,
    pub(super) is_rolling: bool,
    reads: u32,
}

impl State {
    /// `None` for a request that is refused.
    fn answer(&mut self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let status = |holds| if holds { "True" } else { "False" };
        match (method, path.split('/').skip(1).collect::<Vec<_>>().as_slice()) {
            _ if self.is_forbidden => None,
            ("GET", ["apis", "apps", "v1", "namespaces", NAMESPACE, "deployments", DEPLOYMENT]) => {
                self.reads += 1;
                let quota = json!({"type": "ReplicaFailure", "status": status(self.exceeds_quota), "message": "exceeded quota"});
                let updated = if self.is_rolling { 0 } else { self.replicas };
                Some(json!({
                    "spec": {"replicas": self.replicas, "selector": {"matchLabels": {"app": DEPLOYMENT}}},
                    "status": {"replicas": self.replicas, "updatedReplicas": updated, "conditions": [quota]},
                }))
            }
            ("PATCH", ["apis", "apps", "v1", "namespaces", NAMESPACE, "deployments", DEPLOYMENT, "scale"]) => {
                let replicas = body.pointer("/spec/replicas")?.as_u64()?;
                if replicas < self.replicas {
                    self.deleted = self.costs.iter().min_by_key(|(_, cost)| **cost).map(|(pod, _)| pod.clone());
                }
                self.replicas = replicas;
                Some(body.clone())
            }
            ("PATCH", ["api", "v1", "namespaces", NAMESPACE, "pods", pod]) => {
                let cost = body.pointer("/metadata/annotations")?.get("controller.kubernetes.io/pod-deletion-cost")?;
                self.costs.insert((*pod).to_owned(), cost.as_str()?.parse().ok()?);
                Some(json!({"status": {"conditions": [{"type": "Ready", "status": status(!self.are_pods_unready)}]}}))
            }
            ("GET", ["api", "v1", "namespaces", NAMESPACE, "pods"]) => {
                Some(json!({"items": Vec::from_iter(self.pods.iter().map(|pod| json!({"metadata": {"name": pod}})))}))
            }
            ("DELETE", ["api", "v1", "namespaces", NAMESPACE, "pods", pod]) => {
                self.pods.retain(|name| name != pod);
                Some(json!({}))
            }
            _ => None,
        }
    }
}

pub(super) struct ApiServer {
    port: u16,
    kubeconfig: NamedTempFile,
    state: Arc<Mutex<State>>,
    runtime: Option<Runtime>,
}

impl ApiServer {
    pub(super) fn start() -> Result<Self> {
        let port = *free_ports(1)?.first().context("no free port")?;
        let config = json!({
            "current-context": "mock",
            "contexts": [{"name": "mock", "context": {"cluster": "mock", "user": "mock", "namespace": NAMESPACE}}],
            "clusters": [{"name": "mock", "cluster": {"server": format!("http://127.0.0.1:{port}")}}],
            "users": [{"name": "mock", "user": {}}],
        });
        let kubeconfig = NamedTempFile::new()?;
        serde_json::to_writer_pretty(&kubeconfig, &config)?;
        let mut server = Self { port, kubeconfig, state: Arc::default(), runtime: None };
        server.serve()?;
        Ok(server)
    }

    pub(super) fn serve(&mut self) -> Result<()> {
        let state = Arc::clone(&self.state);
        let router = Router::new().fallback(move |method: Method, uri: Uri, body: String| {
            let body = serde_json::from_str(&body).unwrap_or_default();
            let answer =
                state.lock().unwrap_or_else(PoisonError::into_inner).answer(method.as_str(), uri.path(), &body);
            let refusal =
                json!({"status": "Failure", "reason": "Forbidden", "message": "access is forbidden", "code": 403});
            std::future::ready(answer.map(Json).ok_or((StatusCode::FORBIDDEN, Json(refusal))))
        });
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(tokio::net::TcpListener::bind(("127.0.0.1", self.port)))?;
        runtime.spawn(axum::serve(listener, router).into_future());
        self.runtime = Some(runtime);
        Ok(())
    }

    /// Closes the port and all connections.
    pub(super) fn stop(&mut self) {
        self.runtime = None;
    }

    pub(super) fn kubeconfig(&self) -> &Path {
        self.kubeconfig.path()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn wait_until(&self, condition: impl Fn(&State) -> bool) -> Result<()> {
        wait_for("a state of the API server", LIMIT, || {
            let state = self.state();
            ensure!(condition(&state), "{state:?}");
            Ok(())
        })
    }

    /// Waits until the leader begins its next attempt, so the one before is over.
    pub(super) fn wait_for_retry(&self) -> Result<()> {
        let before = self.state().reads;
        self.wait_until(|state| state.reads > before)
    }
}
