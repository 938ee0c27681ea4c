//! The provider that sets the replicas of a Kubernetes Deployment. TaskManagers are named after their pods.
//!
//! Objects are read as plain JSON: the typed `Deployment` and `Pod` would link the whole pod specification for a few fields.

use std::error::Error;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use kube::api::{DeleteParams, GetParams, ListParams, Patch, PatchParams};
use kube::config::{InClusterError, KubeConfigOptions, KubeconfigError};
use kube::core::{Request, request};
use kube::{Client, Config};
use perennial_coordination::provisioning::Target;
use perennial_types::TaskManagerId;
use serde_json::{Value, json};
use tonic::codegen::http;

use super::{Effect, Outcome, Provider, Status};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a foreign write of the replicas is reported. A HorizontalPodAutoscaler writes more often, so it stays reported.
const CONFLICT_REPORTED: Duration = Duration::from_secs(60);

/// Among ready pods, a ReplicaSet deletes those with the lowest value first. The default is 0.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const COST_RELEASED: i32 = -100;
const COST_IDLE: i32 = 1;
const COST_BUSY: i32 = 100;

#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error("no service account token is mounted, and KUBECONFIG is not set: {0}")]
    InCluster(#[from] InClusterError),
    // Further lines quote the file, which has credentials.
    #[error("KUBECONFIG: {}", .0.to_string().lines().next().unwrap_or_default())]
    Kubeconfig(#[from] KubeconfigError),
    #[error(transparent)]
    Request(#[from] request::Error),
    #[error("cannot reach the API server: {0}")]
    Unreachable(String),
    #[error("the Kubernetes API server did not answer within {} s", REQUEST_TIMEOUT.as_secs())]
    TimedOut,
    #[error("{message} (HTTP {code})")]
    Refused { code: u16, message: String },
    #[error(
        "the busy TaskManager {0} is not named after a pod, so its pod cannot be identified and scaling down might \
         stop it"
    )]
    NoPod(TaskManagerId),
}

impl From<kube::Error> for ApiError {
    fn from(error: kube::Error) -> Self {
        if let kube::Error::Api(status) = error {
            return Self::Refused { code: status.code, message: status.message };
        }
        // The outer errors only name layers of the client.
        let mut cause: &dyn Error = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        Self::Unreachable(cause.to_string())
    }
}

pub(super) struct Kubernetes {
    deployment: String,
    /// Dropped after a failure, so that the next attempt has fresh credentials and connections.
    client: Option<Client>,
    /// The replicas that this leader last read or wrote; `None` after a write with an unknown outcome.
    expected: Option<u64>,
    /// The last value that somebody else wrote, and when it was noticed.
    conflict: Option<(u64, Instant)>,
}

#[async_trait]
impl Provider for Kubernetes {
    async fn apply(&mut self, target: &Target) -> Outcome {
        let outcome = self.reconcile(target).await;
        outcome.unwrap_or_else(|error| self.failed(Effect::Nothing, &error))
    }
}

impl Kubernetes {
    pub(super) fn new(deployment: String) -> Self {
        Self { deployment, client: None, expected: None, conflict: None }
    }

    async fn reconcile(&mut self, target: &Target) -> Result<Outcome, ApiError> {
        let client = match self.client.take() {
            Some(client) => client,
            None => connect().await?,
        };
        let deployments = Request::new(format!("/apis/apps/v1/namespaces/{}/deployments", client.default_namespace()));
        let deployment = send(&client, deployments.get(&self.deployment, &GetParams::default())?).await?;
        let replicas = number(&deployment, "/spec/replicas");
        if self.expected.replace(replicas).is_some_and(|expected| expected != replicas) {
            self.conflict = Some((replicas, Instant::now()));
        }
        let count = u64::from(target.count);
        let wanted = if target.may_shrink { count } else { count.max(replicas) };
        let is_applied = wanted >= replicas || prepare_scale_down(&client, &deployment, target).await?;
        if is_applied && wanted != replicas {
            let patch = Patch::Merge(json!({"spec": {"replicas": wanted}}));
            let request = deployments.patch_subresource("scale", &self.deployment, &PatchParams::default(), &patch)?;
            self.expected = None;
            match send(&client, request).await {
                Ok(_) => self.expected = Some(wanted),
                Err(error @ ApiError::Refused { code: 400..500, .. }) => return Err(error),
                Err(error) => return Ok(self.failed(Effect::Unknown, &error)),
            }
        }
        if let Err(error) = delete_hung_pods(&client, &self.deployment, &deployment, target).await {
            return Ok(self.failed(if is_applied { Effect::Unknown } else { Effect::Nothing }, &error));
        }
        self.client = Some(client);
        let effect = if is_applied { Effect::Applied } else { Effect::Nothing };
        let status = match condition_is(&deployment, "Progressing", "False").filter(|_| !is_applied) {
            Some(message) => Status::Failing(format!(
                "Deployment {}: idle pods are not removed, because its rollout is stuck: {message}",
                self.deployment
            )),
            None => self.status(&deployment, wanted),
        };
        Ok(Outcome { effect, status })
    }

    fn failed(&self, effect: Effect, error: &ApiError) -> Outcome {
        Outcome { effect, status: Status::Failing(format!("Deployment {}: {error}", self.deployment)) }
    }

    fn status(&self, deployment: &Value, wanted: u64) -> Status {
        let name = &self.deployment;
        if let Some(message) = condition(deployment, "ReplicaFailure") {
            return Status::Failing(format!("Deployment {name}: {message}"));
        }
        if let Some((replicas, _)) = self.conflict.filter(|(_, at)| at.elapsed() < CONFLICT_REPORTED) {
            return Status::Failing(format!(
                "Deployment {name}: another writer set its replicas to {replicas}; remove `replicas` from its \
                 manifest, and delete any HorizontalPodAutoscaler that scales it"
            ));
        }
        let ready = number(deployment, "/status/readyReplicas");
        Status::Working(format!("Deployment {name} has {ready} of {wanted} pods ready"))
    }
}

async fn connect() -> Result<Client, ApiError> {
    // No fallback, and no ~/.kube/config: either might name another cluster.
    let mut config = match std::env::var_os("KUBECONFIG").filter(|path| !path.is_empty()) {
        Some(_) => Config::from_kubeconfig(&KubeConfigOptions::default()).await?,
        None => Config::incluster()?,
    };
    // The caller retries, with a newer target.
    config.default_retry = false;
    Ok(Client::try_from(config)?)
}

/// Ranks all pods for deletion, since a cost from an earlier round may be outdated. Returns false if Kubernetes might delete a busy
/// pod regardless: it deletes unready pods first, and during a rollout it shrinks all ReplicaSets in proportion.
async fn prepare_scale_down(client: &Client, deployment: &Value, target: &Target) -> Result<bool, ApiError> {
    let is_rolling = number(deployment, "/status/updatedReplicas") < number(deployment, "/status/replicas");
    if is_rolling && !target.busy.is_empty() {
        return Ok(false);
    }
    for name in &target.busy {
        let pod = set_cost(client, name, COST_BUSY).await?.ok_or_else(|| ApiError::NoPod(name.clone()))?;
        if condition(&pod, "Ready").is_none() {
            return Ok(false);
        }
    }
    for (names, cost) in [(&target.idle, COST_IDLE), (&target.release, COST_RELEASED)] {
        for name in names {
            set_cost(client, name, cost).await?;
        }
    }
    Ok(true)
}

/// Deletes the pods whose TaskManagers are lost or overdue. Their ReplicaSet keeps them otherwise, unless the replicas fall.
async fn delete_hung_pods(client: &Client, name: &str, deployment: &Value, target: &Target) -> Result<(), ApiError> {
    let labels = deployment.pointer("/spec/selector/matchLabels").and_then(Value::as_object);
    let Some(labels) = labels.filter(|it| !it.is_empty() && (!target.lost.is_empty() || target.replaces_unregistered))
    else {
        return Ok(());
    };
    let selector: Vec<String> =
        labels.iter().map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default())).collect();
    let pods = Request::new(format!("/api/v1/namespaces/{}/pods", client.default_namespace()));
    let listed = send(client, pods.list(&ListParams::default().labels(&selector.join(",")))?).await?;
    let listed = listed.get("items").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    for pod in hung_pods(listed, name, target) {
        match send(client, pods.delete(pod, &DeleteParams::default())?).await {
            Ok(_) | Err(ApiError::Refused { code: 404, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn hung_pods<'a>(pods: &'a [Value], deployment: &str, target: &Target) -> Vec<&'a str> {
    let text = |pod: &'a Value, pointer| pod.pointer(pointer).and_then(Value::as_str);
    let is_named =
        |names: &[TaskManagerId], pod| names.iter().any(|name| Some(name.0.as_str()) == text(pod, "/metadata/name"));
    let registered = [target.busy.as_slice(), &target.idle].concat();
    // If TaskManagers are not named after their pods, a pod that seems unregistered may be busy.
    let names_match = pods.iter().filter(|pod| is_named(&registered, pod)).count() == registered.len();
    let is_overdue = |pod| {
        target.replaces_unregistered
            && names_match
            && !is_named(&registered, pod)
            && text(pod, "/status/phase") == Some("Running")
    };
    // A broad selector matches other pods too. A ReplicaSet is named after its Deployment, followed by a hash.
    let is_foreign = |pod| {
        let owner = text(pod, "/metadata/ownerReferences/0/name");
        owner.is_some_and(|owner| owner.rsplit_once('-').is_none_or(|(name, _)| name != deployment))
    };
    let hung = pods.iter().filter(|pod| (is_named(&target.lost, pod) || is_overdue(pod)) && !is_foreign(pod));
    hung.filter_map(|pod| text(pod, "/metadata/name")).collect()
}

/// Returns the pod, if it exists.
async fn set_cost(client: &Client, pod: &TaskManagerId, cost: i32) -> Result<Option<Value>, ApiError> {
    let pods = Request::new(format!("/api/v1/namespaces/{}/pods", client.default_namespace()));
    let patch = Patch::Merge(json!({"metadata": {"annotations": {DELETION_COST: cost.to_string()}}}));
    match send(client, pods.patch(&pod.0, &PatchParams::default(), &patch)?).await {
        Err(ApiError::Refused { code: 404, .. }) => Ok(None),
        answer => answer.map(Some),
    }
}

async fn send(client: &Client, request: http::Request<Vec<u8>>) -> Result<Value, ApiError> {
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, client.request(request)).await.map_err(|_| ApiError::TimedOut)??)
}

/// Kubernetes omits zeros.
fn number(object: &Value, pointer: &str) -> u64 {
    object.pointer(pointer).and_then(Value::as_u64).unwrap_or(0)
}

/// The message of a condition, if the condition is true.
fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a str> {
    condition_is(object, kind, "True")
}

fn condition_is<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a str> {
    let field = |condition: &'a Value, name| condition.get(name).and_then(Value::as_str).unwrap_or_default();
    let mut conditions = object.pointer("/status/conditions")?.as_array()?.iter();
    let found =
        conditions.find(|condition| field(condition, "type") == kind && field(condition, "status") == status)?;
    Some(field(found, "message"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_that_are_certain_to_have_no_tasks_are_deleted() {
        let pods = [
            ("busy", "Running", "workers-5f"),
            ("lost", "Running", "workers-5f"),
            ("silent", "Running", "workers-5f"),
            ("pending", "Pending", "workers-5f"),
            ("jobmanager", "Running", "workers-jobmanager-7c"),
        ];
        let pods = pods.map(|(name, phase, owner)| {
            json!({"metadata": {"name": name, "ownerReferences": [{"name": owner}]}, "status": {"phase": phase}})
        });
        for (busy, replaces_unregistered, expected) in
            [("busy", false, &["lost"][..]), ("busy", true, &["lost", "silent"]), ("not-a-pod", true, &["lost"])]
        {
            let mut target = Target::default();
            target.busy = vec![TaskManagerId(busy.to_owned())];
            target.lost = ["lost", "another-deployment"].map(|name| TaskManagerId(name.to_owned())).into();
            target.replaces_unregistered = replaces_unregistered;
            assert_eq!(hung_pods(&pods, "workers", &target), expected);
        }
    }
}
