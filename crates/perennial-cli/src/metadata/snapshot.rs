//! `perennial snapshot save|inspect|restore`.

use perennial_commands::args::{Format, Global, SnapshotCommand};
use perennial_commands::{Exit, Failure, output, settings};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use perennial_base::Sha256;
use perennial_client::{GroupGateway, SnapshotContent};
use perennial_jobmanager::backup::{JobSummary, running_jobs};
use perennial_meta::{Inventory, MetaConfig, OpenError, SnapshotSummary};
use perennial_types::config::{Origin, options};
use perennial_types::{Configuration, Location};
use serde_json::json;
use tokio_stream::StreamExt;

/// What is said wherever somebody might count on more.
const NOT_INSIDE: &str = "the metadata snapshot has no checkpoint files, savepoints or artifacts (job executables); \
    to include them, use perennial backup create";

pub(crate) async fn run(command: SnapshotCommand, global: &Global, config: &Configuration) -> Result<Exit, Failure> {
    match command {
        SnapshotCommand::Save { file } => save(&file, global, config).await?,
        SnapshotCommand::Inspect { file, output } => inspect(&file, output.format)?,
        SnapshotCommand::Restore { file, data_dir, name, peers } => {
            restore(&file, data_dir, name, peers, config).await?;
        }
    }
    Ok(Exit::Done)
}

async fn save(file: &Path, global: &Global, config: &Configuration) -> Result<(), Failure> {
    let SnapshotContent { size, mut bytes } = settings::client(global, config).await?.save_snapshot().await?;
    let beside = file.with_extension("writing");
    let written = async {
        // The metadata has the passwords of jobs and connections.
        let mut out = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
        let mut received = 0;
        while let Some(chunk) = bytes.next().await {
            let chunk = chunk?;
            received += chunk.len() as u64;
            out.write_all(&chunk)?;
        }
        if received != size {
            return Err(std::io::Error::other(format!("received only {received} of {size} bytes")));
        }
        out.sync_all()
    };
    let written = written.await.with_context(|| format!("could not save the snapshot to {}", beside.display()));
    // What came is checked before it takes the place of an older file.
    let checked =
        written.map_err(Failure::from).and_then(|()| perennial_meta::inspect_snapshot(&beside).map_err(offline));
    let summary = match checked {
        Ok(summary) => summary,
        Err(failure) => {
            _ = std::fs::remove_file(&beside);
            return Err(failure);
        }
    };
    std::fs::rename(&beside, file).with_context(|| format!("could not rename {}", beside.display()))?;
    output::line(format_args!(
        "saved {} bytes as of Raft log index {} (term {}) to {}\nsha256 {}\n{NOT_INSIDE}{}",
        summary.bytes,
        summary.index,
        summary.term,
        file.display(),
        sha256(file)?,
        jobs_without_state(file)?
    ))
}

fn inspect(file: &Path, format: Format) -> Result<(), Failure> {
    let summary = perennial_meta::inspect_snapshot(file).map_err(offline)?;
    let sha256 = sha256(file)?;
    let members = summary.members.iter().map(
        |member| json!({ "id": member.id, "name": member.name, "address": member.address, "voter": member.voter }),
    );
    let jobs: std::collections::BTreeMap<_, _> =
        summary.jobs.iter().map(|(status, count)| (status.as_str(), count)).collect();
    let answer = json!({
        "index": summary.index,
        "term": summary.term,
        "cluster": summary.cluster,
        "members": members.collect::<Vec<_>>(),
        "jobs": jobs,
        "artifacts": summary.artifacts,
        "artifact-bytes": summary.artifact_bytes,
        "bytes": summary.bytes,
        "sha256": sha256,
    });
    let warnings = jobs_without_state(file)?;
    output::show(format, summary.cluster, &answer, || {
        format!("{}\nsha256     {sha256}\n{NOT_INSIDE}{warnings}", text(&summary))
    })
}

/// A line for each job whose checkpoints would be lost with the cluster.
fn jobs_without_state(file: &Path) -> Result<String, Failure> {
    let inventory = std::fs::File::open(file).and_then(|mut file| Inventory::read(&mut file));
    let jobs = running_jobs(&inventory.with_context(|| format!("could not read {}", file.display()))?);
    let line = |JobSummary { id, name, checkpoint, .. }| {
        let location = checkpoint.filter(|location| Location::new(location).is_cluster())?;
        Some(format!(
            "\njob {id} ({name}) needs the files of {location}, which the snapshot does not include, or a \
            savepoint downloaded with perennial savepoint get"
        ))
    };
    Ok(jobs.into_iter().filter_map(line).collect())
}

fn text(summary: &SnapshotSummary) -> String {
    let members: Vec<String> = summary.members.iter().map(member).collect();
    let jobs: Vec<String> = summary.jobs.iter().map(|(status, count)| format!("{count} {status}")).collect();
    let jobs = if jobs.is_empty() { "none".to_owned() } else { jobs.join(", ") };
    format!(
        "index      {}\nterm       {}\ncluster    {}\nmembers    {}\njobs       {jobs}\nartifacts  {} ({} bytes)\nsize       {} \
         bytes",
        summary.index,
        summary.term,
        summary.cluster.map_or_else(|| "none".to_owned(), |cluster| cluster.to_string()),
        members.join(", "),
        summary.artifacts,
        summary.artifact_bytes,
        summary.bytes
    )
}

/// A member in a line of text.
pub(crate) fn member(member: &perennial_meta::FiledMember) -> String {
    let vote = if member.voter { "" } else { ", learner" };
    format!("{} ({}) {}{vote}", member.name, member.id.0, member.address)
}

async fn restore(
    file: &Path,
    data_dir: PathBuf,
    name: String,
    peers: Option<String>,
    config: &Configuration,
) -> Result<(), Failure> {
    let mut config = config.clone();
    let usage = |error: perennial_types::config::SetError| Failure::new(Exit::Usage, error);
    let data_dir = std::path::absolute(data_dir).map_err(anyhow::Error::from)?;
    let peers = peers.unwrap_or_default();
    for (option, value) in [
        (options::JOBMANAGER_DATA_DIR.key, data_dir.display().to_string()),
        (options::JOBMANAGER_RESOURCE_ID.key, name),
        (options::JOBMANAGER_RAFT_PEERS.key, peers.clone()),
        (options::JOBMANAGER_RAFT_JOIN.key, "false".to_owned()),
    ] {
        config.set(option, &value, Origin::Flag(option.to_owned())).map_err(usage)?;
    }
    let port = perennial_meta::rpc_port(&config);
    let meta = MetaConfig::from_configuration(&config, port).map_err(|error| Failure::new(Exit::Usage, error))?;
    let restored = perennial_meta::restore_snapshot(file, &meta).await.map_err(offline)?;
    let members: Vec<String> = restored.members.iter().map(member).collect();
    let mut start = format!(
        "perennial jobmanager -D jobmanager.data-dir={} -D jobmanager.resource-id={}",
        data_dir.display(),
        meta.name
    );
    if !peers.is_empty() {
        start += &format!(" -D jobmanager.raft.peers={peers}");
    }
    output::line(format_args!(
        "restored the metadata (Raft log index {}) of cluster {} to {}\nthe new cluster has the id {} and the \
         JobManagers {}\nartifact files are not restored: copy the directory `blobs` (jobmanager.blobs.dir) of \
         an old JobManager to the new one (by default {}), without its file `owner`; from 0.1.5 or older, \
         also copy `artifacts` into the data directory\ncheckpoint files and savepoints are not restored either, unless that \
         copy has them: perennial backup \
         restore does that, from a backup{}\nstart the JobManager: {start}",
        restored.snapshot.index,
        restored.snapshot.cluster.map_or_else(|| "none".to_owned(), |cluster| cluster.to_string()),
        data_dir.display(),
        restored.cluster,
        members.join(", "),
        data_dir.join("blobs").display(),
        jobs_without_state(file)?
    ))
}

fn sha256(file: &Path) -> Result<String, Failure> {
    let digest = std::fs::File::open(file).and_then(|file| Sha256::of_file(&file));
    let digest = digest.with_context(|| format!("could not read {}", file.display()))?;
    Ok(perennial_types::hex(&digest))
}

/// How an error about files ends a command.
pub(crate) fn offline(error: OpenError) -> Failure {
    let exit = match &error {
        OpenError::Refused(_) | OpenError::InUse { .. } => Exit::Refused,
        OpenError::Io { source, .. } if source.kind() == std::io::ErrorKind::NotFound => Exit::NotFound,
        _ => Exit::Failed,
    };
    Failure::new(exit, error)
}
