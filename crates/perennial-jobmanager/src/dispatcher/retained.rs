//! Lists the checkpoints and savepoints that occupy storage.
//!
//! The log has all that the cluster stores itself. It forgets external ones with their job, so the configured directories are read too.

use std::collections::{BTreeMap, BTreeSet};

use perennial_base::spawn_blocking;
use perennial_meta::ReadError;
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::dispatcher::query::{RetainedSnapshot, RetainedSnapshots, SnapshotOwner};
use perennial_storage::{METADATA_FILE, MetadataError, StorageResolver, read_metadata};
use perennial_types::config::options;
use perennial_types::{ClusterId, JobId, Location, error_chain};
use tokio::time::timeout;

use super::Dispatcher;
use super::snapshots::savepoint_at;
use crate::checkpoints::{self, CannotClaim, STORAGE_DEADLINE};
use crate::deployments::deployment_states;
use crate::error::{unreadable, unwritten};

/// Snapshots by their normalized location.
type Snapshots = BTreeMap<Location, RetainedSnapshot>;

pub(crate) async fn retained_snapshots(dispatcher: &Dispatcher) -> Result<RetainedSnapshots, Unavailable> {
    dispatcher.meta.read_barrier().await.map_err(unwritten)?;
    let mut answer = RetainedSnapshots::default();
    let (mut snapshots, scan) = logged_snapshots(dispatcher).map_err(unreadable)?;
    let logged = snapshots.clone();
    match timeout(STORAGE_DEADLINE, spawn_blocking(move || scan.run(logged))).await {
        Ok(Ok(scanned)) => (snapshots, answer.problems) = scanned,
        Ok(Err(panic)) => answer.problems.push(panic.to_string()),
        Err(_) => answer.problems.push(format!(
            "listing the savepoints and checkpoints in external storage did not finish within {} s",
            STORAGE_DEADLINE.as_secs()
        )),
    }
    for (name, location) in deployment_states(&dispatcher.meta.state()).map_err(unreadable)? {
        let needed = snapshots.get_mut(&savepoint_at(&location));
        if let Some(snapshot) = needed.filter(|it| it.owner == SnapshotOwner::User && !it.is_savepoint) {
            snapshot.owner = SnapshotOwner::Deployment(name);
        }
    }
    answer.outlive_deployments = true;
    answer.snapshots = snapshots.into_values().collect();
    answer.snapshots.sort_by_key(|snapshot| snapshot.at_ms);
    Ok(answer)
}

/// The snapshots that jobs in the log have taken, and where to look for others.
fn logged_snapshots(dispatcher: &Dispatcher) -> Result<(Snapshots, Scan), ReadError> {
    let Dispatcher { leadership, meta, settings, .. } = dispatcher;
    let state = meta.state();
    let deployments = state.deployments()?;
    let mut scan = Scan {
        resolver: settings.resolver.clone(),
        clusters: state.predecessors()?.iter().map(|known| known.cluster).chain([leadership.cluster]).collect(),
        directories: BTreeSet::new(),
        running: BTreeSet::new(),
        awaiting_takeover: BTreeSet::new(),
    };
    scan.add_directories(&settings.cluster_options);
    let (mut snapshots, continued) = (Snapshots::new(), checkpoints::final_checkpoint::continued_locations(&state)?);
    for record in state.jobs()? {
        let job = record.job;
        scan.add_directories(&settings.effective_config(&record.plan, &record.graph));
        let owner = match deployments.iter().find(|known| known.pinned_jobs().any(|pinned| pinned == job)) {
            _ if !record.status.is_globally_terminal() => SnapshotOwner::Job,
            Some(known) => SnapshotOwner::Deployment(known.name.clone()),
            None => SnapshotOwner::User,
        };
        if owner == SnapshotOwner::Job {
            if state.is_as_restored(job)? { &mut scan.awaiting_takeover } else { &mut scan.running }.insert(job);
        }
        let restored = state.checkpoint_head(job)?.and_then(|head| head.restored).map(|from| from.checkpoint);
        let has_ended = record.status.is_globally_terminal();
        let pending = if has_ended { checkpoints::final_checkpoint::pending_sinks(&state, job)? } else { Vec::new() };
        let newest = state.recovery_points(job)?.pop().map(|newest| newest.id);
        for completed in state.checkpoints(job)? {
            // The log lists what a job was started from as its savepoint, whoever took it.
            if Some(completed.id) == restored && completed.kind.is_savepoint() {
                continue;
            }
            let mut snapshot =
                RetainedSnapshot::new(completed.location.to_string(), job, completed.at_ms, completed.bytes);
            snapshot.is_savepoint = completed.kind.is_savepoint();
            snapshot.job_name = Some(record.graph.name.clone());
            if Some(completed.id) == newest && !continued.contains_key(&completed.location) {
                snapshot.uncommitted_sinks = pending.iter().map(|sink| sink.uid.clone()).collect();
            }
            if !snapshot.is_savepoint {
                snapshot.owner = owner.clone();
            }
            snapshots.insert(savepoint_at(&snapshot.location), snapshot);
        }
    }
    Ok((snapshots, scan))
}

/// A search of external storage.
struct Scan {
    resolver: StorageResolver,
    /// This cluster and its predecessors. Other clusters may share a directory.
    clusters: Vec<ClusterId>,
    /// Directories of checkpoints and of savepoints.
    directories: BTreeSet<Location>,
    /// The log is complete for these jobs.
    running: BTreeSet<JobId>,
    /// Jobs from a backup that have not resumed. The original cluster may have replaced their checkpoints.
    awaiting_takeover: BTreeSet<JobId>,
}

impl Scan {
    fn add_directories(&mut self, config: &BTreeMap<String, String>) {
        let named =
            [options::CHECKPOINTING_DIR.key, options::SAVEPOINT_DIR.key].into_iter().filter_map(|key| config.get(key));
        let directories = named.map(|text| Location::new(text).trimmed());
        self.directories.extend(directories.filter(|directory| !directory.is_cluster()));
    }

    /// Removes the logged snapshots whose files were deleted, and adds those that the log lacks. Also returns the errors. Blocks.
    fn run(self, mut snapshots: Snapshots) -> (Snapshots, Vec<String>) {
        snapshots.retain(|location, snapshot| {
            let is_listed = |names: Vec<String>| names.iter().any(|name| name == METADATA_FILE);
            (snapshot.owner == SnapshotOwner::Job && self.running.contains(&snapshot.job))
                || location.is_cluster()
                || self.list(location).map_or(true, is_listed)
        });
        let mut problems = Vec::new();
        for directory in &self.directories {
            let locations = self.locations_in(directory).inspect_err(|error| {
                problems.push(format!("cannot list {directory}: {}", error_chain(error)));
            });
            for location in locations.unwrap_or_default() {
                if snapshots.contains_key(&savepoint_at(location.as_str())) {
                    continue;
                }
                match read_metadata(&self.resolver, &location).map(|found| found.metadata) {
                    Ok(metadata) => {
                        let bytes = metadata.vertices.iter().flat_map(|it| &it.subtasks).map(|it| it.bytes).sum();
                        let mut snapshot = RetainedSnapshot::new(location.into(), metadata.job, metadata.at_ms, bytes);
                        snapshot.is_savepoint = metadata.kind.is_savepoint();
                        if !snapshot.is_savepoint && self.awaiting_takeover.contains(&metadata.job) {
                            snapshot.owner = SnapshotOwner::Job;
                        }
                        snapshots.insert(savepoint_at(&snapshot.location), snapshot);
                    }
                    // It is being written or deleted.
                    Err(MetadataError::Missing { .. }) => {}
                    Err(error) => problems.push(error_chain(&error)),
                }
            }
        }
        (snapshots, problems)
    }

    fn locations_in(&self, directory: &Location) -> std::io::Result<Vec<Location>> {
        let mut locations = Vec::new();
        for name in self.list(directory)? {
            let path = directory.join(&name);
            if name.starts_with("savepoint-") {
                locations.push(path);
            } else if name.parse().is_ok_and(|job| !self.running.contains(&job)) && self.is_own(&path)? {
                let checkpoints = self.list(&path)?.into_iter().filter(|name| name.starts_with("chk-"));
                locations.extend(checkpoints.map(|name| path.join(name)));
            }
        }
        Ok(locations)
    }

    fn is_own(&self, job_directory: &Location) -> std::io::Result<bool> {
        for cluster in &self.clusters {
            match checkpoints::check(&self.resolver, job_directory, *cluster) {
                Ok(true) => return Ok(true),
                Err(CannotClaim::Storage(error)) => return Err(error),
                _ => {}
            }
        }
        Ok(false)
    }

    fn list(&self, directory: &Location) -> std::io::Result<Vec<String>> {
        self.resolver.open(directory)?.list("")
    }
}
