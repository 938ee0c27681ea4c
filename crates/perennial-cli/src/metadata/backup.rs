//! `perennial backup create|list|verify|restore|take-over`.

use std::sync::Arc;
use std::time::Duration;

use perennial_base::BoxFuture;
use perennial_client::{ArtifactGateway, Ask, Client, DispatcherGateway, GroupGateway, query};
use perennial_commands::args::{BackupCommand, Format, Global};
use perennial_commands::output::{self, Progress, size};
use perennial_commands::{Exit, Failure, StopSignals, settings};
use perennial_jobmanager::backup::{
    self, BackupError, Cluster, JobSummary, Manifest, OnDamage, Repository, Target, Transfer,
};
use perennial_rpc::blob::BlobGateway;
use perennial_types::config::{Origin, options};
use perennial_types::{Configuration, Location, WarningKind};
use serde_json::json;

use super::snapshot::{member, offline};

const REDRAW: Duration = Duration::from_millis(100);
const BAR_WIDTH: usize = 25;

struct Remote(Client);

impl Cluster for Remote {
    fn group(&self) -> &dyn GroupGateway {
        &self.0
    }

    fn artifacts(&self) -> Arc<dyn ArtifactGateway> {
        self.0.artifacts()
    }

    fn blobs(&self) -> Arc<dyn BlobGateway> {
        Arc::new(self.0.blobs())
    }
}

pub(crate) async fn run(command: BackupCommand, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    match command {
        BackupCommand::Create { directory, keep } => {
            let repository = Repository::open(config, &directory).map_err(|error| Failure::new(Exit::Usage, error))?;
            let remote = Arc::new(Remote(settings::client(global, config).await?));
            let cluster = Arc::clone(&remote);
            let created =
                with_progress("backing up", |transfer| backup::create(cluster, repository, keep, transfer)).await?;
            let copied = size(created.copied_bytes);
            output::line(format_args!(
                "created {}, copied {copied}\n{}",
                created.location,
                describe(&created.manifest)
            ))?;
            warn_of_slots(&remote.0, &created.manifest.jobs).await;
        }
        BackupCommand::TakeOver => {
            settings::client(global, config).await?.take_over_jobs().await?;
            output::line("this cluster has taken over the jobs of the backup; do not start the old cluster again")?;
        }
        BackupCommand::List { directory, output } => list(&directory, output.format, config)?,
        BackupCommand::Verify { backup } => {
            let (repository, number) = Repository::find(config, &backup).map_err(failure)?;
            let location = repository.location_of(number);
            let manifest = with_progress("verifying", |transfer| repository.verify(number, transfer)).await?;
            output::line(format_args!("{location} is intact\n{}", describe(&manifest)))?;
        }
        BackupCommand::Restore { backup, data_dir, name, peers, skip_damaged } => {
            let flags = [
                (options::JOBMANAGER_DATA_DIR.key, data_dir.map(|dir| dir.display().to_string())),
                (options::JOBMANAGER_RESOURCE_ID.key, name),
                (options::JOBMANAGER_RAFT_PEERS.key, peers),
            ];
            let mut config = config.clone();
            let mut start = "perennial jobmanager".to_owned();
            for (key, value) in flags {
                let Some(value) = value else { continue };
                config
                    .set(key, &value, Origin::Flag(key.to_owned()))
                    .map_err(|error| Failure::new(Exit::Usage, error))?;
                start += &format!(" -D {key}={value}");
            }
            restore(&backup, if skip_damaged { OnDamage::Skip } else { OnDamage::Fail }, &config).await?;
            output::line(format_args!("start the JobManager with the same configuration: {start}"))?;
        }
    }
    Ok(Exit::Done)
}

/// Names the jobs whose checkpoints in the backup expire as their replication slots advance.
async fn warn_of_slots(client: &Client, jobs: &[JobSummary]) {
    for job in jobs.iter().filter(|job| job.checkpoint.as_deref().is_some_and(|it| Location::new(it).is_cluster())) {
        // The backup is complete, whether or not the cluster still answers.
        let Ok(details) = client.ask(query::Job(job.id)).await else { return };
        for slot in details.iter().flat_map(|details| details.graph.replication_slots()).filter(|it| !it.is_replaceable)
        {
            WarningKind::PossibleFailure
                .warning(format!(
                    "the job {} ({}) can resume from this backup only during its next {} checkpoints, because its \
                 replication slot {slot} then releases the log; store its checkpoints outside the cluster with \
                 execution.checkpointing.dir",
                    job.id, job.name, slot.commit_delay
                ))
                .print();
        }
    }
}

fn list(directory: &str, format: Format, config: &Configuration) -> Result<(), Failure> {
    let repository = Repository::open(config, directory).map_err(|error| Failure::new(Exit::Usage, error))?;
    let mut backups = Vec::new();
    for number in repository.numbers().map_err(failure)? {
        match repository.manifest(number) {
            Ok(manifest) => backups.push((repository.location_of(number), manifest)),
            // Pruned since the listing.
            Err(BackupError::NotFound(_)) => {}
            Err(error @ (BackupError::Damaged { .. } | BackupError::Newer(_))) => {
                WarningKind::Unavailable.warning(error).print()
            }
            Err(error) => return Err(failure(error)),
        }
    }
    let answer = backups.iter().map(|(location, it)| {
        json!({ "backup": location, "cluster": it.cluster, "time": it.created_ms, "bytes": it.bytes(), "jobs": it.jobs,
            "missing": it.missing })
    });
    let rows = backups.iter().map(|(location, it)| {
        [
            location.clone(),
            output::date(it.created_ms),
            it.jobs.len().to_string(),
            size(it.bytes()),
            it.missing.len().to_string(),
        ]
    });
    let table = || output::table(["BACKUP", "TIME (UTC)", "JOBS", "SIZE", "MISSING"], rows);
    output::show(format, backups.iter().map(|(location, _)| location), &answer.collect::<Vec<_>>(), table)
}

async fn restore(location: &str, on_damage: OnDamage, config: &Configuration) -> Result<(), Failure> {
    let target = Target::new(config).map_err(failure)?;
    let (repository, number) = Repository::find(config, location).map_err(failure)?;
    let manifest = repository.manifest(number).map_err(failure)?;
    let what =
        format!("{} to {}\n{}", repository.location_of(number), target.data_dir().display(), describe(&manifest));
    let restored =
        with_progress("restoring", |transfer| backup::restore(repository, manifest, target, on_damage, transfer))
            .await?;
    let members: Vec<String> = restored.members.iter().map(member).collect();
    output::line(format_args!(
        "restored {what}\nthe new cluster has the id {} and the JobManagers {}",
        restored.cluster,
        members.join(", ")
    ))
}

/// Shows a progress bar on a terminal. A signal cancels the work, which then releases its lock and lease.
async fn with_progress<T>(
    verb: &str,
    start: impl FnOnce(Transfer) -> BoxFuture<'static, Result<T, BackupError>>,
) -> Result<T, Failure> {
    let mut signals = StopSignals::listen()?;
    let mut progress = Progress::new();
    let transfer = Transfer::default();
    let mut work = start(transfer.clone());
    loop {
        tokio::select! {
            result = &mut work => return result.map_err(failure),
            () = tokio::time::sleep(REDRAW) => progress.show(&bar(verb, transfer.progress())),
            _ = signals.next() => break,
        }
    }
    transfer.cancel();
    let mut result = Err(BackupError::Cancelled);
    signals.unless_again(async { result = work.await }).await;
    result.map_err(failure)
}

fn bar(verb: &str, (done, total): (u64, u64)) -> String {
    let Some(percent) = done.min(total).saturating_mul(100).checked_div(total) else { return String::new() };
    let filled = "#".repeat(percent as usize * BAR_WIDTH / 100);
    format!("{verb} [{filled:-<BAR_WIDTH$}] {percent:3} % of {}", size(total))
}

fn describe(manifest: &Manifest) -> String {
    let job = |JobSummary { id, name, checkpoint, .. }: &JobSummary| match checkpoint {
        Some(location) if Location::new(location).is_cluster() => {
            format!("\njob {id} ({name}): the backup includes {location}")
        }
        Some(location) => format!("\njob {id} ({name}): its checkpoints are external and not included: {location}"),
        None => format!("\njob {id} ({name}) has no checkpoint"),
    };
    let missing = manifest.missing.iter().map(|what| format!("\nincomplete: the backup lacks files of {what}"));
    let jobs: String = manifest.jobs.iter().map(job).chain(missing).collect();
    format!(
        "backup of cluster {} as of {} UTC, total size {}{jobs}",
        manifest.cluster,
        output::date(manifest.created_ms),
        size(manifest.bytes())
    )
}

fn failure(error: BackupError) -> Failure {
    let exit = match error {
        BackupError::Cluster(error) => return error.into(),
        BackupError::Meta(error) => return offline(error),
        BackupError::Config(_) => Exit::Usage,
        BackupError::NotFound(_) => Exit::NotFound,
        BackupError::Cancelled => Exit::Interrupted,
        BackupError::Foreign { .. } | BackupError::Locked | BackupError::NotEmpty(_) | BackupError::Unfinished(_) => {
            Exit::Refused
        }
        _ => Exit::Failed,
    };
    Failure::new(exit, error)
}
