//! One member of the JobManager group, from start to end.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_base::{BoxFuture, OnError, TaskFailure, TaskGroup, Threads, unix_ms};
use perennial_blobs::{BlobHandle, BlobStore, Repair};
use perennial_meta::{Command, ConfigError, LeadershipView, MetaConfig, MetaStore, OpenError, StateReader, rpc_port};
use perennial_rpc::artifact::ArtifactServer;
use perennial_rpc::attendance::AttendanceServer;
use perennial_rpc::blob::{BlobPeers, BlobServer};
use perennial_rpc::dispatcher::DispatcherServer;
use perennial_rpc::dispatcher::query::{OutageEvent, QuorumLoss};
use perennial_rpc::group::GroupServer;
use perennial_rpc::taskmanager::TaskManagerServer;
use perennial_rpc::transport::{self, ClusterTag, Port};
use perennial_rpc::upload::UploadServer;
use perennial_types::config::options;
use perennial_types::{Configuration, JobManagerId, with_port};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tonic::service::{InterceptorLayer, Routes, RoutesBuilder};
use tracing::{error, info, warn};

use crate::artifacts::{ArtifactHandle, Staging};
use crate::backup::{Leases, Schedule, ScheduleStatus};
use crate::blobs::owner::{self, Owner, OwnerError};
use crate::blobs::{self, MetaLog};
use crate::dispatcher::ended::EndedJobs;
use crate::dispatcher::{DispatcherHandle, Local};
use crate::failure_detector::StatusService;
use crate::failure_monitor::FailureMonitor;
use crate::group::GroupHandle;
use crate::health::Peers;
use crate::leader::Leader;
use crate::maintenance::Maintenance;
use crate::metrics::{self, JobManagerMetrics};
use crate::outages::contacts::Contacts;
use crate::provisioning::{Provisioning, ProvisioningError};
use crate::resource_manager::connection::Attachments;
use crate::role::{Role, Standby, while_leading};
use crate::room::Room;
use crate::settings::Settings;
use crate::upgrade::{self, OutdatedMembers};

/// Time streams and requests have to end at a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Threads for the requests of users. Two, so that one large request does not hold up a health check.
const REQUEST_THREADS: usize = 2;

/// Why a JobManager did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The RPC port cannot be listened on.
    #[error(
        "cannot listen on {address} (jobmanager.bind-host, jobmanager.rpc.port): {reason}; free the port or set another one"
    )]
    Bind {
        /// What was tried, `host:port`.
        address: String,
        /// Why it failed.
        reason: std::io::Error,
    },
    /// The options of the group make no sense.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The options of provisioning contradict each other.
    #[error(transparent)]
    Provisioning(#[from] ProvisioningError),
    /// The threads for requests cannot be started.
    #[error("cannot start threads")]
    Threads(#[source] std::io::Error),
    /// Other members run a release that cannot work with this one.
    #[error(transparent)]
    Outdated(#[from] OutdatedMembers),
    /// The metadata store did not open.
    #[error(transparent)]
    Meta(#[from] OpenError),
    /// The directory of the files of checkpoints is not this member's.
    #[error(transparent)]
    Owner(#[from] OwnerError),
    /// The directory of artifacts, or of the files of checkpoints, cannot be used.
    #[error("cannot use the directory {}", path.display())]
    Files {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
}

/// One member of the JobManager group.
#[derive(Debug)]
pub struct JobManager;

impl JobManager {
    /// Binds the RPC port, opens the metadata store and serves. Waits for no election; but one that a group does not know waits until it was
    /// added to it.
    ///
    /// Must be called inside a tokio runtime.
    pub fn start(config: &Configuration) -> BoxFuture<'_, Result<JobManagerHandle, StartError>> {
        Box::pin(async move {
            let provisioning = Provisioning::new(config)?;
            check_peers(config).await?;
            let listener = bind(config).await?;
            let rpc_address =
                listener.local_addr().map_err(|reason| StartError::Bind { address: String::new(), reason })?;
            let told = match rpc_port(config) {
                0 => rpc_address.port(),
                port => port,
            };
            let meta_config = MetaConfig::from_configuration(config, told)?;
            let is_chosen =
                config.is_set(&options::JOBMANAGER_RPC_PORT) || config.is_set(&options::JOBMANAGER_RPC_BIND_PORT);
            if !is_chosen && !meta_config.address.ends_with(&format!(":{told}")) {
                let address = &meta_config.address;
                warn!(
                    address,
                    "this JobManager listens on port {told}, but its entry in jobmanager.raft.peers has a different \
                     port; set jobmanager.rpc.port to the port in that list, unless that port is forwarded to this one"
                );
            }
            let started = Instant::now();
            let (name, data_dir) = (meta_config.name.clone(), meta_config.data_dir.clone());
            let blob_dir = config.get(&options::JOBMANAGER_BLOBS_DIR);
            let blob_dir = blob_dir.map_or_else(|| data_dir.join("blobs"), PathBuf::from);
            owner::check_moved(&blob_dir, &data_dir.join("blobs"))?;
            owner::check_founder(&blob_dir, &meta_config)?;
            let meta = MetaStore::open(meta_config).await?;
            let (this, address) = (meta.this(), meta.address());
            let blobs_lock = owner::acquire(&blob_dir, &Owner::of(&meta, &name))?;
            let min_free = config.get(&options::JOBMANAGER_BLOBS_MIN_FREE_SPACE);
            let blobs = BlobStore::open(blob_dir.clone(), name.clone(), min_free, meta.gate())
                .map_err(|source| StartError::Files { path: blob_dir.clone(), source })?;
            let cluster = ClusterTag::new({
                let meta = meta.clone();
                move || meta.cluster()
            });
            let peers = BlobPeers::of_cluster(cluster.clone());
            let blobs =
                BlobHandle::new(MetaLog(meta.clone()), blobs::roster(meta.clone()), Arc::new(blobs), peers.clone());
            let artifact_dir = data_dir.join("artifacts");
            let artifacts_lock = owner::lock(&artifact_dir)?;
            let blobs = blobs
                .with_old_artifacts(MetaLog(meta.clone()), artifact_dir.clone())
                .map_err(|source| StartError::Files { path: artifact_dir, source })?;
            blobs.import_old_artifacts().await;
            let settings = Arc::new(Settings::new(config, meta.state(), blobs.clone(), provisioning));
            let repair = Repair::new(MetaLog(meta.clone()), blobs.clone());

            let request_threads = Threads::start("requests", REQUEST_THREADS).map_err(StartError::Threads)?;
            let tasks = TaskGroup::new();
            let view = meta.leadership().borrow().clone();
            let (role, watched) = watch::channel(standby(this, &view));
            let min_free = config.get(&options::JOBMANAGER_DATA_DIR_MIN_FREE_SPACE);
            let room = Room::watch(&tasks, data_dir.clone(), min_free, meta.clone());
            let maintenance = Maintenance::default();
            let (backup_status, backups) = watch::channel(ScheduleStatus::default());
            let staging = Staging::spawn(&tasks, data_dir.clone(), settings.artifact_bytes_max);
            let artifacts =
                ArtifactHandle::new(meta.clone(), watched.clone(), blobs.clone(), staging, room.clone(), peers);
            let contacts = Contacts::spawn(&tasks, &data_dir, meta.clone());
            let local = Local {
                this,
                meta: meta.clone(),
                started,
                room,
                artifacts: artifacts.clone(),
                artifact_bytes_max: settings.artifact_bytes_max,
                maintenance: maintenance.watch(),
                peers: Peers::spawn(&tasks, meta.clone(), watched.clone(), blobs.lagging()),
                repair: repair.clone(),
                backups,
                contacts: contacts.clone(),
            };
            let detector = settings.failure_detector.clone();
            let attachments = Attachments {
                this,
                address: address.clone(),
                meta: meta.clone(),
                role: watched.clone(),
                detector: detector.clone(),
                tracker: TaskTracker::new(),
                token: tasks.token().clone(),
            };
            let leases = Leases::default();
            let group = GroupHandle::new(
                meta.clone(),
                repair.clone(),
                watched.clone(),
                maintenance.clone(),
                blobs.clone(),
                leases.clone(),
            );
            let mut stores = RoutesBuilder::default();
            ArtifactServer::new(artifacts.without_forwarding()).add_to(&mut stores);
            BlobServer::new(blobs.for_cluster()).add_to(&mut stores);
            UploadServer::new(artifacts.without_forwarding()).add_to(&mut stores);
            let mut routes = RoutesBuilder::from(for_own_cluster(stores.routes(), meta.clone(), cluster));
            routes.add_service(meta.raft_service());
            TaskManagerServer::new(attachments).add_to(&mut routes);
            let dispatcher = DispatcherHandle::new(local.clone(), watched.clone());
            DispatcherServer::new(dispatcher.without_forwarding())
                .on(request_threads.handle().clone())
                .add_to(&mut routes);
            GroupServer::new(group.without_forwarding()).add_to(&mut routes);
            AttendanceServer::new(StatusService { detector: detector.clone(), meta: meta.clone() }).add_to(&mut routes);
            let server = transport::serve(listener, Port::Members, routes.routes(), tasks.token().clone());
            tasks.spawn("rpc-server", OnError::StopProcess, server);
            blobs.spawn_migration(&tasks);
            owner::spawn_marking(&tasks, blob_dir, meta.clone(), name.clone());
            let leased = move || leases.files(tokio::time::Instant::now().into_std());
            perennial_blobs::spawn_sweep(&tasks, MetaLog(meta.clone()), blobs.clone(), leased);
            perennial_blobs::spawn_scrub(&tasks, &blobs);
            blobs::spawn_repair(&tasks, repair.clone(), meta.membership(), watched.clone());
            let monitor = FailureMonitor { detector, role: watched.clone(), meta: meta.clone() };
            tasks.spawn_until_stopped("failure-monitor", monitor.run());
            let ended = EndedJobs::default();
            let roles = play_roles(this, role, meta.clone(), settings, ended.clone(), contacts, tasks.clone());
            tasks.spawn("roles", OnError::StopProcess, roles);
            maintenance.spawn(&tasks, meta.clone(), watched.clone());
            let schedule = Arc::new(Schedule {
                config: config.clone(),
                meta: meta.clone(),
                group: Arc::new(group.clone()),
                artifacts: Arc::new(artifacts.clone()),
                blobs: Arc::new(blobs.clone()),
                status: backup_status,
            });
            let backups = while_leading(watched.clone(), move |_| Arc::clone(&schedule).run());
            tasks.spawn_until_stopped("backup-schedule", backups);
            let process = metrics::measure_process(&tasks);
            let metrics = JobManagerMetrics { meta: meta.clone(), role: watched, process, blobs: blobs.clone(), local };
            info!(jobmanager = %this, name, %rpc_address, data_dir = %data_dir.display(), "JobManager started");
            tasks.spawn_until_stopped("ended-jobs", ended.follow(meta.clone(), Arc::new(dispatcher.clone())));
            Ok(JobManagerHandle {
                id: this,
                name,
                rpc_address,
                address,
                _held: perennial_base::hold(&data_dir),
                _locks: [blobs_lock, artifacts_lock],
                data_dir,
                meta,
                dispatcher,
                group,
                artifacts,
                blobs,
                metrics,
                tasks,
                request_threads,
            })
        })
    }
}

/// Refuses the calls of these routes that name another cluster, and all of them while [`MetaStore::blocked`] says so.
fn for_own_cluster(routes: Routes, meta: MetaStore, cluster: ClusterTag) -> Routes {
    let check = move |request: tonic::Request<()>| match meta.blocked() {
        Some(reason) => {
            Err(tonic::Status::unavailable(format!("the JobManager has not joined its Raft group: {reason}")))
        }
        None => cluster.check(&request).map(|()| request),
    };
    routes.into_axum_router().route_layer(InterceptorLayer::new(check)).into()
}

/// Runs before the port is bound, or members that start together would wait for each other's answers.
async fn check_peers(config: &Configuration) -> Result<(), StartError> {
    let meta = MetaConfig::from_configuration(config, rpc_port(config))?;
    let others = meta.peers.iter().filter(|peer| peer.name != meta.name).map(|peer| peer.address.clone());
    Ok(upgrade::check_members(others.collect(), meta.stored_cluster()).await?)
}

async fn bind(config: &Configuration) -> Result<TcpListener, StartError> {
    let host = config.get(&options::JOBMANAGER_BIND_HOST).unwrap_or_else(|| "127.0.0.1".to_owned());
    let port = config.get(&options::JOBMANAGER_RPC_BIND_PORT).unwrap_or_else(|| rpc_port(config));
    let address = with_port(&host, port);
    TcpListener::bind(&address).await.map_err(|reason| StartError::Bind { address, reason })
}

/// Follows the leadership: makes a [`Leader`] when this member may command, drops it when it may not any more.
async fn play_roles(
    this: JobManagerId,
    role: watch::Sender<Role>,
    meta: MetaStore,
    settings: Arc<Settings>,
    ended: EndedJobs,
    contacts: Contacts,
    tasks: TaskGroup,
) -> Result<(), TaskFailure> {
    let mut leadership = meta.leadership();
    let mut leading: Option<Arc<Leader>> = None;
    let mut served = None;
    // The epoch in which this member has stopped serving, and its last contact with a quorum before that.
    let mut interrupted = None;
    let follow = async {
        loop {
            let view = leadership.borrow_and_update().clone();
            if leading.as_ref().is_none_or(|leader| Some(leader.leadership.epoch) != view.serving) {
                role.send_replace(standby(this, &view));
                if let Some(leader) = leading.take() {
                    let silence = meta.last_contact().unwrap_or_default();
                    interrupted = Some((leader.leadership.epoch, unix_ms().saturating_sub(silence.as_millis() as u64)));
                    leader.leadership.stop().await;
                }
                if let Some(epoch) = view.serving {
                    if served.replace(epoch) == Some(epoch) {
                        tokio::select! {
                            () = apply_earlier_proposals(&meta) => {}
                            Ok(()) = leadership.changed() => continue,
                        }
                    }
                    tokio::select! {
                        biased;
                        reached = upgrade::reach_base_level(&meta) => {
                            reached.map_err(|error| TaskFailure { task: "upgrade", reason: error.to_string() })?;
                        }
                        Ok(()) = leadership.changed() => continue,
                    }
                    match Leader::start(epoch, meta.clone(), Arc::clone(&settings), ended.clone(), contacts.clone())
                        .await
                    {
                        Ok(leader) => {
                            if let Some((_, start_ms)) = interrupted.take().filter(|(during, _)| *during == epoch) {
                                let loss = QuorumLoss { epoch, start_ms, end_ms: unix_ms() };
                                leader.outages.record(OutageEvent::QuorumRegained(loss));
                            }
                            role.send_replace(Role::Leader(Arc::clone(&leader)));
                            leading = Some(leader);
                        }
                        // The store says itself that it has failed, and the process ends.
                        Err(error) => error!(%error, "this JobManager was elected, but failed to start as the leader"),
                    }
                }
            }
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() { return Ok(()) },
                // Another member can lead with all its tasks, and no task of a job restarts for that.
                Some(failure) = async { Some(leading.as_ref()?.leadership.tasks.failed().await) } => return Err(failure),
            }
        }
    };
    let followed = tasks.token().run_until_cancelled(follow).await;
    if let Some(leader) = leading {
        leader.leadership.stop().await;
    }
    followed.unwrap_or(Ok(()))
}

/// Waits until all entries that this member has proposed are applied, by writing one without effect.
///
/// The first entry of a new epoch does the same. But a leader that regains its quorum keeps its epoch, and would recover the jobs without
/// the entries that are still being replicated. A read barrier covers only committed entries.
async fn apply_earlier_proposals(meta: &MetaStore) {
    const RETRY: Duration = Duration::from_millis(20);
    while meta.write(Command::ForgetJobs { jobs: Vec::new() }).await.is_err() {
        tokio::time::sleep(RETRY).await;
    }
}

/// The role of a member that does not lead, or not yet.
fn standby(this: JobManagerId, view: &LeadershipView) -> Role {
    let rising = view.leader.as_ref().is_some_and(|leader| leader.id == this);
    Role::Standby(Standby { rising, view: view.clone() })
}

/// A running JobManager.
pub struct JobManagerHandle {
    id: JobManagerId,
    name: String,
    rpc_address: SocketAddr,
    address: String,
    data_dir: PathBuf,
    /// Nobody removes old files in there.
    _held: Option<File>,
    /// No other JobManager uses the blob store, or the directory in which 0.1.5 kept artifacts.
    _locks: [File; 2],
    meta: MetaStore,
    dispatcher: DispatcherHandle,
    group: GroupHandle,
    artifacts: ArtifactHandle,
    blobs: BlobHandle,
    metrics: JobManagerMetrics,
    tasks: TaskGroup,
    request_threads: Threads,
}

impl std::fmt::Debug for JobManagerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JobManagerHandle")
            .field("id", &self.id)
            .field("rpc_address", &self.rpc_address)
            .finish_non_exhaustive()
    }
}

impl JobManagerHandle {
    /// Where to serve users. Their work grows with what they send or ask for, and the other threads carry the messages of Raft and the
    /// heartbeats of TaskManagers.
    pub fn request_runtime(&self) -> &tokio::runtime::Handle {
        self.request_threads.handle()
    }

    /// Its number in the group.
    pub fn id(&self) -> JobManagerId {
        self.id
    }

    /// Its name in the group.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// What the RPC port really listens on.
    pub fn rpc_address(&self) -> SocketAddr {
        self.rpc_address
    }

    /// `host:port` under which other processes reach the RPC port.
    pub fn advertised_address(&self) -> &str {
        &self.address
    }

    /// The Dispatcher, wherever the leader is: for REST and the services of `rest.port`.
    pub fn dispatcher(&self) -> DispatcherHandle {
        self.dispatcher.clone()
    }

    /// The group, for the same.
    pub fn group(&self) -> GroupHandle {
        self.group.clone()
    }

    /// The artifact store, for the same.
    pub fn artifacts(&self) -> ArtifactHandle {
        self.artifacts.clone()
    }

    /// The store of files, for the same.
    pub fn blobs(&self) -> BlobHandle {
        self.blobs.clone()
    }

    /// This member's copy of the metadata.
    pub fn state(&self) -> StateReader {
        self.meta.state()
    }

    /// What is measured of it.
    pub fn metrics(&self) -> JobManagerMetrics {
        self.metrics.clone()
    }

    /// What this member keeps is below this directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// Resolves when the process has to exit, with the reason and what to do.
    pub async fn fatal(&self) -> String {
        tokio::select! {
            reason = self.meta.fatal() => reason,
            failure = self.tasks.failed() => failure.to_string(),
        }
    }

    /// Resolves when a client has asked the group to end.
    pub async fn told_to_end(&self) {
        self.group.told_to_end().await;
    }

    /// Stops. A leader hands over first, so that the group has the next one within milliseconds; tasks go on.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.meta.shutdown().await;
            self.tasks.shutdown(SHUTDOWN_GRACE).await;
            info!(jobmanager = %self.id, "JobManager stopped");
        })
    }
}
