//! `/jars`: artifacts that are uploaded and run through REST. An artifact is an executable here; all else is as with Flink's jars.
//!
//! The list is replicated metadata and the bytes are on a majority of the JobManagers before an upload is acknowledged, so any of
//! them answers, also after a failover. The one that is asked receives an upload in a directory of its own, and plans there: in a
//! child process with a time limit, which sees nothing of this process's environment.

mod request;
mod workbench;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::multipart::MultipartRejection;
use axum::extract::{FromRequestParts, Multipart, Path, Query};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::{Extension, Json};
use perennial_base::unix_ms;
use perennial_client::rest::{Jar, JarEntry, Jars as Listed, Plan, Predecessor, UploadOnce};
use perennial_client::{
    AddUploadError, ArtifactGateway, DispatcherGateway, GetArtifactError, PrepareError, Prepared, PutArtifactError,
    SubmitJobError, UploadGateway, examine, submit_for_state,
};
use perennial_types::config::options;
use perennial_types::deployment::record::highest;
use perennial_types::{
    ArtifactDigest, Configuration, JobGraph, JobId, Parallelism, PlanRequest, RequestId, Upload, VertexParallelism,
    error_chain,
};
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::Web;
use crate::answer::{Done, Parameters, Refusal, own_address, uuid};
use crate::job::Planned;
use request::Wanted;
use workbench::{Received, Workbench};

/// Artifacts that are planned at a time: each is a process that may use a whole core.
const PLANS_MAX: usize = 2;

/// Uploads that are received at a time: each takes room on the disk.
const UPLOADS_MAX: usize = 4;

/// How often an artifact is stored again that was forgotten before it could be listed, with the last job that used it.
const STORES_MAX: usize = 3;

/// What Flink's clients cut off to have the id of a jar, by its length or by counting the slashes.
const DIRECTORY: &str = "/tmp/flink-web-perennial/flink-web-upload";

/// Headers and boundaries of a form around the artifact.
const FORM_BYTES_MAX: u64 = 64 << 10;

/// Keeps uploaded artifacts, and the list of them.
pub trait JarStore: ArtifactGateway + UploadGateway {}

impl<S: ArtifactGateway + UploadGateway> JarStore for S {}

/// What these operations use.
pub(crate) struct Jars {
    dispatcher: Arc<dyn DispatcherGateway>,
    store: Arc<dyn JarStore>,
    workbench: Workbench,
    config: Configuration,
    plans: Semaphore,
    uploads: Semaphore,
}

/// What these operations use; refused with `web.submit.enable=false`, as in Flink.
pub(crate) struct Uploads(Arc<Jars>);

impl FromRequestParts<Arc<Web>> for Uploads {
    type Rejection = Refusal;

    async fn from_request_parts(_: &mut Parts, web: &Arc<Web>) -> Result<Self, Refusal> {
        let off = || Refusal::not_found("job submission through REST is disabled (web.submit.enable)");
        web.jars.clone().map(Self).ok_or_else(off)
    }
}

/// The name that REST gives an upload, as Flink makes it: a UUID and the file's name.
fn jar_id(upload: &Upload) -> String {
    format!("{}_{}", uuid(upload.id), upload.name)
}

pub(crate) async fn list(Uploads(jars): Uploads, headers: HeaderMap) -> Result<Json<Listed>, Refusal> {
    let mut uploads = jars.store.uploads().await?;
    uploads.sort_unstable_by_key(|upload| (std::cmp::Reverse(upload.at_ms), upload.id));
    let entry = |name| JarEntry { name, description: String::new() };
    let file = |upload: Upload| Jar {
        id: jar_id(&upload),
        name: upload.name,
        uploaded: upload.at_ms,
        entry: upload.jobs.into_iter().map(entry).collect(),
    };
    Ok(Json(Listed { address: own_address(&headers), files: uploads.into_iter().map(file).collect() }))
}

/// Flink's `JarUploadResponseBody`.
#[derive(Debug, Serialize)]
pub(crate) struct Uploaded {
    filename: String,
    status: &'static str,
}

pub(crate) async fn upload(
    Uploads(jars): Uploads,
    headers: HeaderMap,
    once: Option<Extension<UploadOnce>>,
    form: Result<Multipart, MultipartRejection>,
) -> Result<Json<Uploaded>, Refusal> {
    let announced = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    if let Some(size) = announced.filter(|size| *size > jars.workbench.bytes_max().saturating_add(FORM_BYTES_MAX)) {
        // Before a byte is read, so that a client that waits to be told to go on need not send it.
        return Err(jars.workbench.too_large(size));
    }
    let form = form.map_err(|error| Refusal::bad_request(format!("Exactly 1 file must be sent: {error}")))?;
    let _place = jars.uploads.acquire().await.map_err(|_| closed())?;
    let Received { path, name, bench: _bench } = jars.workbench.receive(form).await?;
    let (artifact, manifest) = {
        let _place = jars.plans.acquire().await.map_err(|_| closed())?;
        examine(&path, jars.plan_timeout()).await.map_err(|error| unusable(&error, &path))?
    };
    let id = match once {
        Some(_) => RequestId::of_content(format!("{} {name}", artifact.digest()).as_bytes()),
        None => RequestId::random(),
    };
    let upload = Upload { id, name, artifact: artifact.digest(), jobs: manifest.jobs, at_ms: unix_ms() };
    for _ in 0..STORES_MAX {
        artifact.store(&*jars.store).await?;
        match jars.store.add_upload(upload.clone()).await {
            Ok(()) => {
                let filename = format!("{DIRECTORY}/{}", jar_id(&upload));
                return Ok(Json(Uploaded { filename, status: "success" }));
            }
            Err(AddUploadError::UnknownArtifact { .. }) => {}
            Err(AddUploadError::Unavailable(error)) => return Err(error.into()),
        }
    }
    Err(Refusal::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "the job's executable was removed from the cluster during its upload; try again",
    ))
}

pub(crate) async fn remove(Uploads(jars): Uploads, Path(id): Path<String>) -> Result<Json<Done>, Refusal> {
    let upload = jars.find(&id).await?;
    jars.store.remove_upload(upload.id).await?;
    Ok(Json(Done {}))
}

pub(crate) async fn plan(
    Uploads(jars): Uploads,
    Path(id): Path<String>,
    Query(parameters): Parameters,
    predecessor: Option<Extension<Predecessor>>,
    body: axum::body::Bytes,
) -> Result<Json<Planned>, Refusal> {
    let wanted = Wanted::read(&parameters, &body, &jars.config)?;
    let prepared = jars.prepare(&jars.program(&id, predecessor).await?, wanted.plan).await?;
    Ok(Json(Planned { plan: Plan::new(wanted.job.unwrap_or_else(JobId::random), &prepared.plan.graph) }))
}

#[derive(Debug, Serialize)]
pub(crate) struct Submitted {
    jobid: JobId,
}

pub(crate) async fn run(
    Uploads(jars): Uploads,
    Path(id): Path<String>,
    Query(parameters): Parameters,
    predecessor: Option<Extension<Predecessor>>,
    body: axum::body::Bytes,
) -> Result<Json<Submitted>, Refusal> {
    let Wanted { plan, job, restore } = Wanted::read(&parameters, &body, &jars.config)?;
    let program = jars.program(&id, predecessor).await?;
    let mut job = jars.prepare(&program, plan).await?.submission(RequestId::random(), job, restore);
    let jobid = submit_for_state(&*jars.dispatcher, &mut job, |plan| jars.prepare(&program, plan)).await??;
    Ok(Json(Submitted { jobid }))
}

/// A stored artifact that is to plan a job.
struct Program {
    name: String,
    artifact: ArtifactDigest,
    /// Replaces the planned parallelism.
    parallelism: Option<VertexParallelism>,
}

impl Jars {
    /// What is received lies below `dir` meanwhile.
    pub(crate) fn new(
        dispatcher: Arc<dyn DispatcherGateway>,
        store: Arc<dyn JarStore>,
        config: &Configuration,
        dir: PathBuf,
    ) -> Self {
        Self {
            dispatcher,
            store,
            workbench: Workbench::new(dir, config.get(&options::REST_MAX_CONTENT_LENGTH).0),
            config: config.clone(),
            plans: Semaphore::new(PLANS_MAX),
            uploads: Semaphore::new(UPLOADS_MAX),
        }
    }

    fn plan_timeout(&self) -> Duration {
        self.config.get(&options::JOBMANAGER_PLAN_TIMEOUT)
    }

    /// The upload that REST calls so. As in Flink, one that is not there is a wrong request.
    async fn find(&self, id: &str) -> Result<Upload, Refusal> {
        let found = self.store.uploads().await?.into_iter().find(|upload| jar_id(upload) == id);
        found.ok_or_else(|| Refusal::bad_request(format!("Jar file {id} does not exist")))
    }

    async fn program(&self, id: &str, predecessor: Option<Extension<Predecessor>>) -> Result<Program, Refusal> {
        let Predecessor { artifact, parallelism } = predecessor.map(|extension| extension.0).unwrap_or_default();
        let (name, artifact) = match artifact {
            Some(artifact) => ("executable".to_owned(), artifact),
            None => self.find(id).await.map(|upload| (upload.name, upload.artifact))?,
        };
        Ok(Program { name, artifact, parallelism })
    }

    /// Has an artifact plan a job.
    async fn prepare(&self, program: &Program, request: PlanRequest) -> Result<Prepared, Refusal> {
        let _place = self.plans.acquire().await.map_err(|_| closed())?;
        let content = self.store.get(program.artifact).await.map_err(|error| match error {
            GetArtifactError::Unavailable(error) => error.into(),
            error @ GetArtifactError::NotFound { .. } => Refusal::not_found(error.to_string()),
        })?;
        let Received { path, bench: _bench, .. } = self.workbench.fetch(&program.name, content.bytes).await?;
        let prepared = Prepared::by_server(&path, request, self.plan_timeout()).await;
        let mut prepared = prepared.map_err(|error| unusable(&error, &path))?;
        if prepared.artifact.digest() != program.artifact {
            let text = format!("the uploaded file {} was damaged in transit; try again", program.name);
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        if let Some(parallelism) = &program.parallelism {
            keep_parallelism(&mut prepared.plan.graph, parallelism)?;
        }
        Ok(prepared)
    }
}

/// Gives a graph the parallelism of an earlier job: that of each vertex if they have the same vertices, and else the highest.
fn keep_parallelism(graph: &mut JobGraph, earlier: &VertexParallelism) -> Result<(), Refusal> {
    let planned = graph.parallelism();
    let wanted = if planned.iter().map(|(vertex, _)| vertex).eq(earlier.iter().map(|(vertex, _)| vertex)) {
        Parallelism::Vertices(earlier.iter().copied().collect())
    } else if highest(&planned) != highest(earlier) {
        Parallelism::Job(highest(earlier))
    } else {
        return Ok(());
    };
    let parallelism = graph.at_parallelism(&wanted).map_err(|error| Refusal::bad_request(error.to_string()))?;
    graph.set_parallelism(&parallelism);
    Ok(())
}

/// The semaphores are never closed.
fn closed() -> Refusal {
    Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "this JobManager is stopping")
}

/// Why an artifact gives no job, without the directory it lies in.
fn unusable(error: &PrepareError, path: &std::path::Path) -> Refusal {
    let directory = path.parent().map(|directory| format!("{}/", directory.display())).unwrap_or_default();
    Refusal::bad_request(error_chain(error).replace(&directory, ""))
}

impl From<PutArtifactError> for Refusal {
    fn from(error: PutArtifactError) -> Self {
        let status = match error {
            PutArtifactError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            PutArtifactError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}

impl From<SubmitJobError> for Refusal {
    fn from(error: SubmitJobError) -> Self {
        let status = match error {
            SubmitJobError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            SubmitJobError::Duplicate { .. } => StatusCode::CONFLICT,
            // It was removed while it was planned.
            SubmitJobError::UnknownArtifact { .. } => StatusCode::NOT_FOUND,
            _ => StatusCode::BAD_REQUEST,
        };
        Self::new(status, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::{JobVertex, MaxParallelism, VertexId};

    use super::*;

    fn graph(vertices: [(u8, u32); 2]) -> JobGraph {
        let vertex = |(id, parallelism)| JobVertex {
            id: VertexId::from_bytes([id; 16]),
            name: String::new(),
            parallelism,
            max_parallelism: MaxParallelism::default_for(1),
            max_parallelism_is_set: false,
            slot_sharing_group: String::new(),
            operators: Vec::new(),
        };
        let (edges, config) = Default::default();
        JobGraph {
            name: String::new(),
            vertices: vertices.map(vertex).into(),
            edges,
            structural_hash: 0,
            config,
            run_version_max: None,
        }
    }

    #[test]
    fn a_job_keeps_the_parallelism_of_its_predecessor() {
        for (planned, kept) in [
            ([(1, 1), (2, 1)], [(1, 2), (2, 3)]),
            ([(1, 1), (9, 1)], [(1, 3), (9, 3)]),
            ([(1, 1), (9, 3)], [(1, 1), (9, 3)]),
        ] {
            let mut planned = graph(planned);
            keep_parallelism(&mut planned, &graph([(1, 2), (2, 3)]).parallelism()).unwrap();
            assert_eq!(planned, graph(kept));
        }
    }

    #[test]
    fn a_jar_is_called_by_a_uuid_and_its_name() {
        let id = "0123456789abcdef0123456789abcdef".parse().unwrap();
        let artifact = ArtifactDigest::from_bytes([0; 32]);
        let upload = Upload { id, name: "my_job.jar".to_owned(), artifact, jobs: Vec::new(), at_ms: 0 };
        assert_eq!(jar_id(&upload), "01234567-89ab-cdef-0123-456789abcdef_my_job.jar");
    }
}
