//! From a file to a running job.

use std::path::Path;
use std::time::Duration;

use perennial_base::BoxFuture;
use perennial_rpc::artifact::PutArtifactError;
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, SubmitJob, SubmitJobError, Unavailable, query};
use perennial_types::{ArtifactManifest, JobId, PlanRequest, ProtocolRange, RequestId, RestoreSettings};

use crate::artifact::ArtifactFile;
use crate::digest_cache::DigestCache;
use crate::roles::{Conditions, Environment};
use crate::{Artifact, ArtifactFileError, Client, Plan, RoleError, roles};

/// An artifact and the job to run from it, not yet given to a cluster.
#[derive(Debug)]
pub struct Prepared {
    /// The executable.
    pub artifact: Artifact,
    /// What the graph was planned from.
    pub request: PlanRequest,
    /// What its builder made.
    pub plan: Plan,
}

/// Why a file gives no job to submit. Nothing was sent to a cluster.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// The file is no artifact.
    #[error(transparent)]
    File(#[from] ArtifactFileError),
    /// It did not answer in one of its roles.
    #[error(transparent)]
    Role(#[from] RoleError),
    /// It was built with a release whose jobs no longer run.
    #[error(
        "artifact {path} was built with a release before {}, whose jobs no longer run",
        perennial_types::OLDEST_JOB
    )]
    TooOld {
        /// The file.
        path: String,
    },
    /// It was built with another version of the library.
    #[error("artifact {path} supports protocol versions {} to {} (library {library}), but this version of Perennial \
         supports {} to {}", theirs.min, theirs.max, ProtocolRange::OURS.min, ProtocolRange::OURS.max)]
    Protocol {
        /// The file.
        path: String,
        /// What it speaks.
        theirs: ProtocolRange,
        /// Version of its library.
        library: String,
    },
    /// It has no job of this name.
    #[error("artifact {path} has no job `{job}`; it has {}", listed(jobs))]
    UnknownJob {
        /// The file.
        path: String,
        /// The name that was asked for.
        job: String,
        /// The names there are.
        jobs: Vec<String>,
    },
    /// It has several jobs, or none, and none was named.
    #[error("artifact {path} has {}; name one with --job-classname", listed(jobs))]
    AmbiguousJob {
        /// The file.
        path: String,
        /// The names there are.
        jobs: Vec<String>,
    },
}

/// Why a job was not submitted.
#[derive(Debug, thiserror::Error)]
pub enum SubmitError {
    /// The artifact was not stored.
    #[error("cannot upload artifact {path}")]
    Upload {
        /// The file.
        path: String,
        /// Why.
        #[source]
        source: PutArtifactError,
    },
    /// The job was not accepted.
    #[error("the job was not accepted")]
    Submit(#[source] SubmitJobError),
    /// The cluster could not answer.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl Prepared {
    /// Checks a file, asks it for its manifest and the job's graph, and takes its digest. `limit` is the time the
    /// artifact has for each of its roles.
    pub fn new(path: &Path, request: PlanRequest, limit: Duration) -> BoxFuture<'_, Result<Self, PrepareError>> {
        Box::pin(async move { Self::under(path, request, Conditions { limit, environment: Environment::Whole }).await })
    }

    /// The same in a server, for a client it does not know: the artifact sees nothing of this process's environment that may be a
    /// secret.
    pub fn by_server(path: &Path, request: PlanRequest, limit: Duration) -> BoxFuture<'_, Result<Self, PrepareError>> {
        Box::pin(
            async move { Self::under(path, request, Conditions { limit, environment: Environment::Harmless }).await },
        )
    }

    /// Another job of the same file, as [`by_server`](Self::by_server) gives it, without reading the file again.
    pub fn with_request(&self, request: PlanRequest, limit: Duration) -> BoxFuture<'_, Result<Self, PrepareError>> {
        Box::pin(async move {
            let (artifact, program) = self.artifact.duplicate();
            let graph =
                roles::plan(&program, &request, Conditions { limit, environment: Environment::Harmless }).await?;
            Ok(Self { artifact, request, plan: Plan { manifest: self.plan.manifest.clone(), graph } })
        })
    }

    /// The request that submits this job, to start from `restore` if that is given. `job` fixes the job's id.
    pub fn submission(&self, request: RequestId, job: Option<JobId>, restore: Option<RestoreSettings>) -> SubmitJob {
        let (plan, graph) = (self.request.clone(), self.plan.graph.clone());
        SubmitJob { request, job, artifact: self.artifact.digest(), plan, graph, restore }
    }

    async fn under(path: &Path, request: PlanRequest, under: Conditions) -> Result<Self, PrepareError> {
        let file = blocking({
            let path = path.to_owned();
            move || ArtifactFile::inspect(&path)
        })
        .await?;
        let program = file.program();
        let shown = path.display().to_string();
        let is_client = matches!(under.environment, Environment::Whole);
        let (artifact, manifest, graph) = tokio::join!(
            blocking(move || file.digest(is_client.then(DigestCache::of_user).flatten())),
            roles::describe(&program, under),
            roles::plan(&program, &request, under),
        );
        // A wrong name or protocol explains a plan that failed, so it is looked at first.
        let manifest = manifest?;
        check(&shown, &manifest, request.job.as_deref())?;
        Ok(Self { artifact: artifact?, request, plan: Plan { manifest, graph: graph? } })
    }
}

/// What an artifact says of itself. The file is looked at before it is run; `limit` is the time it has.
pub fn describe(path: &Path, limit: Duration) -> BoxFuture<'_, Result<ArtifactManifest, PrepareError>> {
    Box::pin(async move {
        let path = path.to_owned();
        let file = blocking(move || ArtifactFile::inspect(&path)).await?;
        Ok(roles::describe(&file.program(), Conditions { limit, environment: Environment::Whole }).await?)
    })
}

/// Checks a file that a server was given, and asks it for its manifest as [`Prepared::by_server`] does.
pub fn examine(path: &Path, limit: Duration) -> BoxFuture<'_, Result<(Artifact, ArtifactManifest), PrepareError>> {
    Box::pin(async move {
        let shown = path.display().to_string();
        let path = path.to_owned();
        let file = blocking(move || ArtifactFile::inspect(&path)).await?;
        let manifest =
            roles::describe(&file.program(), Conditions { limit, environment: Environment::Harmless }).await?;
        check_protocol(&shown, &manifest)?;
        Ok((blocking(move || file.digest(None)).await?, manifest))
    })
}

fn check_protocol(path: &str, manifest: &ArtifactManifest) -> Result<(), PrepareError> {
    if manifest.is_too_old() {
        return Err(PrepareError::TooOld { path: path.to_owned() });
    }
    if manifest.protocol.overlaps(ProtocolRange::OURS) {
        return Ok(());
    }
    let (theirs, library) = (manifest.protocol, manifest.library_version.clone());
    Err(PrepareError::Protocol { path: path.to_owned(), theirs, library })
}

fn check(path: &str, manifest: &ArtifactManifest, job: Option<&str>) -> Result<(), PrepareError> {
    check_protocol(path, manifest)?;
    let path = || path.to_owned();
    match job {
        Some(job) if !manifest.jobs.iter().any(|known| known == job) => {
            Err(PrepareError::UnknownJob { path: path(), job: job.to_owned(), jobs: manifest.jobs.clone() })
        }
        None if manifest.jobs.len() != 1 => {
            Err(PrepareError::AmbiguousJob { path: path(), jobs: manifest.jobs.clone() })
        }
        _ => Ok(()),
    }
}

fn listed(jobs: &[String]) -> String {
    match jobs {
        [] => "no jobs".to_owned(),
        [one] => format!("the job `{one}`"),
        many => format!("the jobs `{}`", many.join("`, `")),
    }
}

impl Client {
    /// Submits a job, to start from `restore` if that is given, uploading its artifact if the cluster does not have it.
    ///
    /// Tries again with the same request id until the client's timeout, so that a lost answer never makes a second job.
    pub fn submit<'a>(
        &'a self,
        prepared: &'a Prepared,
        restore: Option<RestoreSettings>,
    ) -> BoxFuture<'a, Result<JobId, SubmitError>> {
        Box::pin(async move {
            let job = prepared.submission(RequestId::random(), None, restore);
            // Most submissions are of an artifact the cluster has: asking first would cost them a round trip.
            match self.submit_job(job.clone()).await {
                Err(SubmitJobError::UnknownArtifact { .. }) => {}
                Ok(job) => return Ok(job),
                Err(error) => return Err(error.into()),
            }
            self.upload_for_job(&prepared.artifact).await?;
            Ok(self.submit_job(job).await?)
        })
    }

    /// Like [`upload`](Self::upload), with an error that names the file.
    pub fn upload_for_job<'a>(&'a self, artifact: &'a Artifact) -> BoxFuture<'a, Result<(), SubmitError>> {
        Box::pin(async move {
            self.upload(artifact).await.map_err(|source| match source {
                PutArtifactError::Unavailable(error) => SubmitError::Unavailable(error),
                source => SubmitError::Upload { path: artifact.path().display().to_string(), source },
            })
        })
    }

    /// Makes the first connection, so that it is there when it is needed.
    ///
    /// Fails like any call when nobody answers, with every endpoint and its reason.
    pub async fn connect(&self) -> Result<(), Unavailable> {
        self.ask(query::Cluster).await.map(drop)
    }
}

impl From<SubmitJobError> for SubmitError {
    fn from(error: SubmitJobError) -> Self {
        match error {
            SubmitJobError::Unavailable(error) => Self::Unavailable(error),
            error => Self::Submit(error),
        }
    }
}

/// Runs work that reads files on a thread for it.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match perennial_base::spawn_blocking(work).await {
        Ok(value) => value,
        Err(ended) => std::panic::resume_unwind(ended.into_panic()),
    }
}
