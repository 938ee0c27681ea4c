//! `perennial standalone-job`: a JobManager of a group that runs one job and ends with it.
//!
//! Flink's application mode. Every member of the group is started with the same words. The one that leads plans the job and
//! submits it, once: its JobGraph is in the log from then on and is never planned again, whoever leads. All members end when the
//! job has, with an exit code that says how. A member that starts later finds the end in its log, and ends at once. With
//! `execution.shutdown-on-application-finish: false` they stay instead, where a service manager would start them again and again.

use perennial_commands::args::StandaloneJob;
use perennial_commands::{Exit, Failure, Jars, output, restore_settings};
use std::path::Path;
use std::time::Duration;

use perennial_client::{Ask, Client, JobSummary, Prepared, SubmitError, SubmitJobError, query, submit_for_state};
use perennial_jobmanager::JobManagerHandle;
use perennial_types::config::{Origin, options};
use perennial_types::{Configuration, JobId, JobStatus, PlanRequest, RequestId, RestoreSettings};
use tracing::{info, warn};

use super::jobmanager::{self, Hosts};

/// Where images have the files of an application: ours, and the one that Flink's users mount.
const ARTIFACT_DIRECTORIES: [&str; 2] = ["/opt/perennial/usrlib", "/opt/flink/usrlib"];

/// How often a member looks how the job stands, in what it has applied itself.
const LOOK: Duration = Duration::from_millis(100);

/// Time a member gives the others to hear of the end from it, and TaskManagers to stop the job's executors.
const FAREWELL: Duration = Duration::from_secs(1);

/// How long the end of the job is known: a member may be started again after years.
const END_KNOWN_FOR: &str = "36500 d";

pub(crate) async fn run(options: StandaloneJob, config: &Configuration, hosts: &Hosts) -> Result<Exit, Failure> {
    let application = Application::new(options, config)?;
    let mut config = config.clone();
    let origin = Origin::Flag("standalone-job".to_owned());
    config.set(options::JOBSTORE_EXPIRATION_TIME.key, END_KNOWN_FOR, origin).map_err(anyhow::Error::from)?;
    jobmanager::run(&config, hosts, Some(&application)).await
}

/// The job that a group is there for.
#[derive(Debug)]
pub(crate) struct Application {
    jars: Jars,
    request: PlanRequest,
    /// The job's id, unless it is made of the cluster's.
    job: Option<JobId>,
    /// What it starts from, once: its own checkpoints are newer.
    restore: Option<RestoreSettings>,
    plan_timeout: Duration,
    client_timeout: Duration,
    /// Whether the members end when the job has.
    ends_with_job: bool,
    config: Configuration,
}

impl Application {
    fn new(mut chosen: StandaloneJob, config: &Configuration) -> Result<Self, Failure> {
        let mut options = config.of_jobs();
        if let Some(parallelism) = chosen.parallelism {
            options.insert(options::PARALLELISM_DEFAULT.key.to_owned(), parallelism.to_string());
        }
        // Flink's operator gives this flag also to the first start of an application, which restores nothing.
        chosen.restore.allow_non_restored &=
            chosen.restore.from.is_some() || config.get(&options::STATE_RECOVERY_PATH).is_some();
        let (directories, classpaths) =
            (ARTIFACT_DIRECTORIES.map(Path::new), config.get(&options::PIPELINE_CLASSPATHS));
        // Flink's operator names the executable by the option, and mounts an empty directory over `usrlib`.
        let jars = match Jars::new(&chosen.jars, &directories) {
            Err(_) if chosen.jars.is_empty() && !classpaths.is_empty() => Jars::new(&classpaths, &[]),
            jars => jars,
        };
        Ok(Self {
            jars: jars?,
            request: PlanRequest { job: chosen.job, args: chosen.args, config: options },
            job: chosen.job_id.or(config.get(&options::PIPELINE_JOB_ID)),
            restore: restore_settings(&chosen.restore, config)?,
            plan_timeout: config.get(&options::JOBMANAGER_PLAN_TIMEOUT),
            client_timeout: config.get(&options::CLIENT_TIMEOUT),
            ends_with_job: config.get(&options::SHUTDOWN_ON_APPLICATION_FINISH),
            config: config.clone(),
        })
    }

    /// Submits the job while this member leads and there is none, and waits for its end; for ever, if the members outlive it.
    ///
    /// `rest` is where this member's services listen. Fails when the job cannot be planned or is refused.
    pub(crate) async fn see_through(&self, jobmanager: &JobManagerHandle, rest: &str) -> Result<JobSummary, Failure> {
        let dispatcher = jobmanager.dispatcher();
        let client = Client::new(&[rest.to_owned()], self.client_timeout)?;
        loop {
            let status = dispatcher.ask(query::Cluster).await?;
            let of_cluster = status.cluster.map(|cluster| JobId::from_bytes(*cluster.as_bytes()));
            if let Some(job) = self.job.or(of_cluster) {
                // An application that began without a chosen id keeps its job: a second job would write everything again.
                let former = of_cluster.unwrap_or(job);
                // What is applied here is enough: an end is final, and the other members may have gone with it.
                let applied = async |job| dispatcher.ask(query::AppliedJob(job)).await.map(|stale| stale.value);
                let is_unknown = async |job| matches!(dispatcher.ask(query::Job(job)).await, Ok(None));
                let here = match applied(job).await {
                    Ok(None) => applied(former).await,
                    here => here,
                };
                match here {
                    Ok(Some(details)) if details.summary.status.is_globally_terminal() => {
                        if !self.ends_with_job {
                            let JobSummary { job, status, .. } = details.summary;
                            info!(%job, %status, "the application has ended, its JobManager stays");
                            return std::future::pending().await;
                        }
                        tokio::time::sleep(FAREWELL).await;
                        return Ok(details.summary);
                    }
                    Ok(Some(_)) => {}
                    // A leader asks once more what is committed, and only then plans.
                    _ if status.leader == Some(status.from) && is_unknown(job).await && is_unknown(former).await => {
                        let directory = jobmanager.data_dir().join("application");
                        let submitted = self.submit(&client, job, &directory).await;
                        // The artifact store has it, or it is made anew.
                        _ = std::fs::remove_dir_all(directory);
                        submitted?;
                    }
                    _ => {}
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Plans and submits it. What is made for that is in `directory`.
    async fn submit(&self, client: &Client, job: JobId, directory: &Path) -> Result<(), Failure> {
        let artifact = &self.jars.artifact(directory, &self.config).await?;
        let prepare = |request| async move {
            let prepared = Prepared::new(artifact, request, self.plan_timeout).await;
            // The exit code of an application that cannot be planned is documented as 1, also if its artifact is missing.
            prepared.map_err(|error| Failure::from(error).with_exit(Exit::Failed))
        };
        let prepared = prepare(self.request.clone()).await?;
        // Whoever submits it says the same request, so there is one job whatever happens to answers and leaders.
        let id = RequestId::from_bytes(*job.as_bytes());
        let mut submission = prepared.submission(id, Some(job), self.restore.clone());
        let submitted = match client.upload_for_job(&prepared.artifact).await {
            Ok(()) => submit_for_state(client, &mut submission, prepare).await?.map_err(SubmitError::from),
            Err(error) => Err(error),
        };
        match submitted {
            Ok(_) => info!(%job, artifact = %artifact.display(), "the application's job is submitted"),
            Err(SubmitError::Submit(SubmitJobError::Duplicate { .. })) => {}
            Err(SubmitError::Unavailable(error)) => {
                warn!(%job, %error, "cannot submit the application's job yet, retrying")
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }
}

/// How the process ends after its job.
pub(crate) fn ended(summary: &JobSummary) -> Result<Exit, Failure> {
    let job = summary.job;
    match summary.status {
        JobStatus::Failed => {
            Err(Failure::new(Exit::JobFailed, anyhow::anyhow!("job {job} FAILED: {}", summary.failure)))
        }
        // As in Flink, who cancels an application has got what was asked for.
        status => {
            output::line(format_args!("Job with JobID {job} ended {status}."))?;
            Ok(Exit::Done)
        }
    }
}
