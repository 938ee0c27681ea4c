//! One cluster in this process: JobManagers, fake TaskManagers, and the provider that starts and stops TaskManagers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use perennial_jobmanager::backup::{self, Repository, Transfer};
use perennial_jobmanager::{ArtifactHandle, BlobHandle, DispatcherHandle, GroupHandle, JobManager, JobManagerHandle};
use perennial_rpc::artifact::ArtifactGateway;
use perennial_rpc::blob::BlobGateway;
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, query};
use perennial_rpc::group::{GroupGateway, MemberChange};
use perennial_types::{ArtifactDigest, Configuration, error_chain};
use tempfile::TempDir;
use tokio::time::sleep;

use super::output::{Output, TasksOn};
use super::{Checked, LIMIT};
use crate::fake_taskmanager::{Attached, FakeTaskManager};
use crate::split_artifacts::Sample;
use crate::support::{artifact_bytes, config, digest_of, try_upload};

pub(super) const POLL: Duration = Duration::from_millis(50);

/// Enough for the highest parallelism.
const SLOTS: u32 = 4;

/// Below the ephemeral ports, so that nothing takes the port of a stopped member.
const FIRST_PORT: usize = 15_000;

const ARTIFACT_BYTES: usize = 1024;

const PROVIDER: &str = "resourcemanager.provider.command";
const RESTORE_FROM: &str = "jobmanager.backup.restore-from";

struct Member {
    dir: TempDir,
    jobmanager: Option<JobManagerHandle>,
}

pub(super) struct TaskManager {
    pub(super) fake: FakeTaskManager,
    tasks: Arc<TasksOn>,
    is_provided: bool,
    _connections: Vec<Attached>,
    /// The leader probes it to learn whether the executors are alive.
    _data_port: TcpListener,
}

impl Drop for TaskManager {
    fn drop(&mut self) {
        self.tasks.remove(&mut self.tasks.output.model(), |_| true);
    }
}

pub(super) struct Cluster {
    pub(super) number: u32,
    /// A loopback address of its own.
    host: Ipv4Addr,
    dir: TempDir,
    pub(super) options: BTreeMap<&'static str, String>,
    members: Vec<Member>,
    pub(super) taskmanagers: Vec<TaskManager>,
    taskmanagers_started: u32,
    /// Calls of the provider's command that have been carried out.
    provider_calls: usize,
    output: Output,
}

impl Cluster {
    /// Starts the JobManagers, from a backup if there is one, and one TaskManager.
    pub(super) async fn start(
        number: u32,
        members: usize,
        mut options: BTreeMap<&'static str, String>,
        backup: Option<&str>,
        output: &Output,
    ) -> Checked<Self> {
        let has_provider = options.contains_key(PROVIDER);
        options.retain(|key, _| !key.starts_with("jobmanager.backup."));
        // Pruning bounds the number of checkpoints, so a leak shows.
        options.insert("jobmanager.deployments.prune-checkpoints", true.to_string());
        options.extend(backup.map(|backup| (RESTORE_FROM, backup.to_owned())));
        let mut this = Self {
            number,
            host: Ipv4Addr::new(127, rand::random_range(1..255), rand::random(), rand::random_range(1..255)),
            dir: TempDir::new().unwrap(),
            options,
            members: (0..members).map(|_| Member { dir: TempDir::new().unwrap(), jobmanager: None }).collect(),
            taskmanagers: Vec::new(),
            taskmanagers_started: 0,
            provider_calls: 0,
            output: output.clone(),
        };
        this.set_provider(has_provider);
        for member in 0..members {
            this.start_member(member).await?;
        }
        this.options.remove(RESTORE_FROM);
        this.leader().await?;
        Ok(this)
    }

    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn address(&self, member: usize) -> String {
        format!("{}:{}", self.host, FIRST_PORT + member)
    }

    fn member(&mut self, member: usize) -> &mut Member {
        self.members.get_mut(member).unwrap()
    }

    fn config(&self, member: usize) -> Configuration {
        let peers: Vec<_> = (0..self.size()).map(|peer| format!("jm-{peer}={}", self.address(peer))).collect();
        let (peers, host, port) = (peers.join(","), self.host.to_string(), (FIRST_PORT + member).to_string());
        let slots = SLOTS.to_string();
        let mut options = vec![
            ("jobmanager.rpc.address", host.as_str()),
            ("jobmanager.bind-host", &host),
            ("jobmanager.rpc.port", &port),
            ("jobmanager.raft.peers", &peers),
            ("taskmanager.numberOfTaskSlots", &slots),
            ("resourcemanager.taskmanager-timeout", "400 ms"),
        ];
        options.extend(self.options.iter().map(|(key, value)| (*key, value.as_str())));
        config(&self.members.get(member).unwrap().dir, &options)
    }

    pub(super) async fn start_member(&mut self, member: usize) -> Checked {
        let (config, deadline) = (self.config(member), Instant::now() + LIMIT);
        backup::restore_at_startup(&config).await.map_err(|error| format!("no restore: {}", error_chain(&error)))?;
        while self.member(member).jobmanager.is_none() {
            match JobManager::start(&config).await {
                Ok(jobmanager) => self.member(member).jobmanager = Some(jobmanager),
                // Tasks of the stopped JobManager may still hold its directory.
                Err(_) if Instant::now() < deadline => sleep(POLL).await,
                Err(error) => return Err(format!("member {member} does not start: {}", error_chain(&error))),
            }
        }
        Ok(())
    }

    async fn stop_member(&mut self, member: usize) {
        if let Some(jobmanager) = self.member(member).jobmanager.take() {
            jobmanager.shutdown().await;
        }
    }

    /// Ends all its processes. The JobManagers' directories stay.
    pub(super) async fn stop(&mut self) {
        self.taskmanagers.clear();
        for member in 0..self.size() {
            self.stop_member(member).await;
        }
    }

    pub(super) fn jobmanager(&self) -> &JobManagerHandle {
        self.members.iter().find_map(|member| member.jobmanager.as_ref()).unwrap()
    }

    pub(super) fn dispatcher(&self) -> DispatcherHandle {
        self.jobmanager().dispatcher()
    }

    /// Waits until a leader serves, and returns it.
    pub(super) async fn leader(&self) -> Checked<usize> {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            if self.dispatcher().deployments().await.is_ok() {
                let leader = self.dispatcher().ask(query::Cluster).await.ok().and_then(|status| status.leader);
                let leads = |member: &Member| member.jobmanager.as_ref().is_some_and(|it| Some(it.id()) == leader);
                if let Some(leader) = self.members.iter().position(leads) {
                    return Ok(leader);
                }
            }
            sleep(POLL).await;
        }
        Err("no leader serves".to_owned())
    }

    pub(super) async fn restart_member(&mut self, member: usize) -> Checked {
        self.stop_member(member).await;
        self.start_member(member).await?;
        self.leader().await.map(drop)
    }

    /// Applies changed options.
    pub(super) async fn restart_members(&mut self) -> Checked {
        for member in 0..self.size() {
            self.restart_member(member).await?;
        }
        Ok(())
    }

    /// The leader loses its directory, and an empty member replaces it.
    pub(super) async fn replace_leader(&mut self) -> Checked {
        let (member, deadline) = (self.leader().await?, Instant::now() + LIMIT);
        self.stop_member(member).await;
        self.member(member).dir = TempDir::new().unwrap();
        // It is refused until the others have noticed the loss.
        while let Err(error) =
            self.jobmanager().group().change_member(MemberChange::Replace(format!("jm-{member}"))).await
        {
            if Instant::now() > deadline {
                return Err(format!("member {member} is not replaced: {error}"));
            }
            sleep(POLL).await;
        }
        self.start_member(member).await?;
        // The manual asks for this wait before the next member is stopped.
        while Instant::now() < deadline {
            let health = self.dispatcher().health().await.ok();
            if health.is_some_and(|it| it.group_verdict() == query::Verdict::Healthy && it.failure_tolerance() > 0) {
                return Ok(());
            }
            sleep(POLL).await;
        }
        let health = self.dispatcher().health().await;
        Err(format!("the group is not healthy after member {member} was replaced: {health:?}"))
    }

    /// Uploads a small artifact, unless the cluster has it.
    pub(super) async fn artifact(&self) -> Checked<ArtifactDigest> {
        let (content, deadline) = (Bytes::from(artifact_bytes()).slice(..ARTIFACT_BYTES), Instant::now() + LIMIT);
        let (artifacts, digest) = (self.jobmanager().artifacts(), digest_of(&content));
        while artifacts.has(digest).await != Ok(true) {
            match try_upload(&artifacts, content.clone()).await {
                Ok(_) => break,
                Err(error) if Instant::now() > deadline => return Err(format!("no upload: {error}")),
                Err(_) => sleep(POLL).await,
            }
        }
        Ok(digest)
    }

    /// Uploads that artifact with an attached file, as two parts.
    pub(super) async fn split_artifact(&self, rules: &str) -> Checked<ArtifactDigest> {
        let sample = Sample::new(Bytes::from(artifact_bytes()).slice(..ARTIFACT_BYTES), rules);
        let deadline = Instant::now() + LIMIT;
        while let Err(error) = sample.upload(self.jobmanager()).await.map_err(|error| error.to_string()) {
            if Instant::now() > deadline {
                return Err(format!("no upload: {error}"));
            }
            sleep(POLL).await;
        }
        Ok(sample.split.digest)
    }

    /// Returns the location of the backup.
    pub(super) async fn back_up(&self) -> Checked<String> {
        let jobmanager = self.jobmanager();
        let source = Source { group: jobmanager.group(), artifacts: jobmanager.artifacts(), blobs: jobmanager.blobs() };
        let repository = Repository::open(&Configuration::new(), self.dir().join("backups").to_str().unwrap()).unwrap();
        let created = backup::create(Arc::new(source), repository, None, Transfer::default()).await;
        created.map(|created| created.location).map_err(|error| format!("no backup: {}", error_chain(&error)))
    }

    pub(super) fn add_taskmanager(&mut self, is_provided: bool) {
        self.taskmanagers_started += 1;
        let name: &'static str = format!("tm-{}", self.taskmanagers_started).leak();
        let data_port = TcpListener::bind((self.host, 0)).unwrap();
        let tasks = Arc::new(TasksOn { output: self.output.clone(), cluster: self.number, taskmanager: name });
        let fake = FakeTaskManager::new(name, SLOTS).with_heartbeats().with_tasks(Arc::<TasksOn>::clone(&tasks));
        let fake = fake.with_data_address(data_port.local_addr().unwrap().to_string());
        let connections = (0..self.size()).map(|member| fake.attach(self.address(member))).collect();
        self.taskmanagers.push(TaskManager {
            fake,
            tasks,
            is_provided,
            _connections: connections,
            _data_port: data_port,
        });
    }

    fn provider_log(&self) -> PathBuf {
        self.dir().join("provider")
    }

    pub(super) fn has_provider(&self) -> bool {
        self.options.contains_key(PROVIDER)
    }

    /// Takes effect when the JobManagers start. Without a provider, the operator starts a TaskManager.
    pub(super) fn set_provider(&mut self, is_on: bool) {
        self.options.remove(PROVIDER);
        if is_on {
            let command =
                format!("echo $PERENNIAL_TASKMANAGERS $PERENNIAL_RELEASE >>'{}'", self.provider_log().display());
            self.options.insert(PROVIDER, command);
        } else if self.taskmanagers.is_empty() {
            self.add_taskmanager(false);
        }
    }

    /// Carries out the provider's new calls. It counts only the TaskManagers that it has started, but can stop any.
    pub(super) fn provide(&mut self) {
        let log = std::fs::read_to_string(self.provider_log()).unwrap_or_default();
        for call in log.split_inclusive('\n').filter(|line| line.ends_with('\n')).skip(self.provider_calls) {
            self.provider_calls += 1;
            if self.has_provider() {
                let mut words = call.split_whitespace();
                let count: usize = words.next().unwrap().parse().unwrap();
                self.taskmanagers.retain(|it| words.clone().all(|released| released != it.fake.name));
                let provided = self.taskmanagers.iter().filter(|it| it.is_provided).count();
                (provided..count).for_each(|_| self.add_taskmanager(true));
            }
        }
    }

    /// Whether a TaskManager runs that the provider has not started.
    pub(super) fn has_foreign_taskmanager(&self) -> bool {
        self.taskmanagers.iter().any(|it| !it.is_provided)
    }
}

struct Source {
    group: GroupHandle,
    artifacts: ArtifactHandle,
    blobs: BlobHandle,
}

impl backup::Cluster for Source {
    fn group(&self) -> &dyn GroupGateway {
        &self.group
    }

    fn artifacts(&self) -> Arc<dyn ArtifactGateway> {
        Arc::new(self.artifacts.clone())
    }

    fn blobs(&self) -> Arc<dyn BlobGateway> {
        Arc::new(self.blobs.clone())
    }
}
