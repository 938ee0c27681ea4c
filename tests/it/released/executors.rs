//! A cluster of a release has restored `broadcast_rules` from a savepoint of parallelism 1, with two subtasks on `tm-1` and one on `tm-2`.
//! The job has taken a checkpoint. Then `tm-1` was killed and restarted, and the job was cancelled. The fixtures have the working directory
//! of the killed TaskManager, the messages of its leader, and both connections to its executor.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use perennial_rpc::executor::{
    ExecutorAction, ExecutorSpec, FromExecutor, Hello, ReadError, read_from_executor, read_to_executor,
    write_from_executor,
};
use perennial_rpc::taskmanager::{
    Action, AttachError, CommandDone, Deploy, ExecutionReport, FromTaskManager, Incoming, Leadership,
    TaskManagerGateway, TaskManagerServer, ToTaskManager, attach,
};
use perennial_rpc::transport::{self, Port};
use perennial_storage::{StorageResolver, read_metadata};
use perennial_tests::Process;
use perennial_types::{CheckpointId, ExecutionAttemptId, ExecutionState, JobManagerId, LeaderEpoch};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::service::{Routes, RoutesBuilder};

use super::messages::decoded_json;
use super::{Release, items, releases_with, text_at};
use crate::LIMIT;
use crate::programs::binary;

/// The recorded messages, with the release's REST answers about the job.
struct Recording {
    files: TempDir,
    spec: ExecutorSpec,
    /// The TaskManager of each execution.
    placement: BTreeMap<ExecutionAttemptId, String>,
}

impl Recording {
    fn of(release: &Release) -> Result<Self> {
        let files = release.unpacked("executor-control")?;
        let mut placement = BTreeMap::new();
        for vertex in items(&decoded_json(&files.path().join("vertices.json"))?)? {
            for (subtask, about) in (0..).zip(items(&vertex["subtasks"])?) {
                let attempt = ExecutionAttemptId { vertex: text_at(vertex, "/id")?.parse()?, subtask, attempt: 0 };
                placement.insert(attempt, text_at(about, "/taskmanager-id")?);
            }
        }
        Ok(Self { spec: decoded_json(&files.path().join("spec.json"))?, files, placement })
    }

    /// The executions on `tm-1`.
    fn executions(&self) -> BTreeSet<ExecutionAttemptId> {
        self.placement.iter().filter(|(_, taskmanager)| *taskmanager == "tm-1").map(|(attempt, _)| *attempt).collect()
    }

    /// Decodes one direction of a connection to the executor.
    fn messages<T>(&self, name: &str, read: fn(&mut fs::File) -> Result<T, ReadError>) -> Result<Vec<T>> {
        let (mut file, mut messages) = (fs::File::open(self.files.path().join(name))?, Vec::new());
        loop {
            match read(&mut file) {
                Err(ReadError::Closed) => return Ok(messages),
                message => messages.push(message.with_context(|| name.to_owned())?),
            }
        }
    }

    /// Serves the leader's recorded gRPC messages, and returns them as a TaskManager receives them.
    async fn leader_messages(&self) -> Result<Vec<ToTaskManager>> {
        let body = fs::read(self.files.path().join("from-leader"))?;
        let mut rest = body.as_slice();
        let mut count = 0;
        while let Some(([_, length @ ..], after)) = rest.split_first_chunk::<5>() {
            rest = after.get(u32::from_be_bytes(*length) as usize..).context("the last message is truncated")?;
            count += 1;
        }
        // The leader's stream never ends.
        let stream = move || tokio_stream::once(io::Result::Ok(body.clone())).chain(tokio_stream::pending());
        let answer = move || {
            std::future::ready(([("content-type", "application/grpc")], axum::body::Body::from_stream(stream())))
        };
        let address = serve(axum::Router::new().fallback(answer).into()).await?;
        let (_sender, mut incoming) = loop {
            match attach(&address).await {
                // On a busy machine, the connection may exceed its short timeout.
                Err(AttachError::Unreachable { .. }) => {}
                attached => break attached?,
            }
        };
        let mut messages = Vec::new();
        while messages.len() < count {
            messages.push(incoming.next().await.context("the stream has ended")??);
        }
        Ok(messages)
    }

    /// Compares a deployment with the placement, and its state with the savepoint.
    fn check_deployment(&self, deploy: &Deploy) -> Result<()> {
        let placement = deploy.placement.iter().filter_map(|place| {
            Some((place.attempt, deploy.executors.get(place.executor as usize)?.taskmanager.0.clone()))
        });
        assert_eq!(BTreeMap::from_iter(placement), self.placement);
        assert_eq!(BTreeSet::from_iter(deploy.tasks.iter().map(|task| task.attempt)), self.executions());

        let savepoint =
            read_metadata(&StorageResolver::default(), &self.files.path().display().to_string().into())?.metadata;
        let subtasks = savepoint.vertices.iter().flat_map(|vertex| &vertex.subtasks);
        let saved = BTreeMap::from_iter(subtasks.flat_map(|task| &task.operators).map(|state| (state.operator, state)));
        let (mut union_lists, mut broadcasts) = (Vec::new(), Vec::new());
        for task in &deploy.tasks {
            let restore = task.restore.as_ref().context("a task starts without state")?;
            assert_eq!(restore.checkpoint, savepoint.checkpoint);
            for (state, saved) in restore.operators.iter().filter_map(|it| Some((it, saved.get(&it.operator)?))) {
                assert_eq!(*state.union_list, *saved.union_list);
                assert_eq!(state.broadcast.as_deref(), saved.broadcast.as_deref());
                union_lists.extend(Some((state.operator, &state.union_list)).filter(|(_, list)| !list.is_empty()));
                broadcasts.extend(&state.broadcast);
            }
        }
        // The two subtasks of an operator share an allocation only if the message had their state once.
        union_lists.sort_by_key(|(operator, _)| *operator);
        let is_shared = |pair: &[_]| matches!(*pair, [(_, one), (_, other)] if Arc::ptr_eq(one, other));
        ensure!(!union_lists.is_empty() && union_lists.chunks(2).all(is_shared), "{union_lists:?}");
        ensure!(matches!(broadcasts[..], [one, other] if Arc::ptr_eq(one, other)), "{broadcasts:?}");
        Ok(())
    }
}

/// Serves these routes until the test's runtime ends, and returns their address.
async fn serve(routes: Routes) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    perennial_base::spawn(transport::serve(listener, Port::Members, routes, CancellationToken::new()));
    Ok(address)
}

fn only<T>(what: &str, found: impl IntoIterator<Item = T>) -> Result<T> {
    let [one] = <[T; 1]>::try_from(Vec::from_iter(found)).ok().with_context(|| format!("expected one {what}"))?;
    Ok(one)
}

fn hello_of(messages: &[FromExecutor]) -> Result<&Hello> {
    let Some(FromExecutor::Hello(hello)) = messages.first() else { bail!("the first message is not a hello") };
    Ok(hello)
}

fn in_state<'a>(
    state: ExecutionState,
    reports: impl IntoIterator<Item = &'a ExecutionReport>,
) -> BTreeSet<ExecutionAttemptId> {
    reports.into_iter().filter(|report| report.state == state).map(|report| report.attempt).collect()
}

fn reports(messages: &[FromExecutor]) -> impl Iterator<Item = &ExecutionReport> {
    messages.iter().filter_map(|message| match message {
        FromExecutor::Execution(report) => Some(report),
        _ => None,
    })
}

#[tokio::test]
async fn a_compact_deployment_of_a_released_leader_is_read() -> Result<()> {
    for release in releases_with("executor-control.tar.gz")? {
        let recording = Recording::of(&release)?;
        let messages = timeout(LIMIT, recording.leader_messages()).await??;
        let deployments = messages.iter().filter_map(|message| match message {
            ToTaskManager::Command(command) => match &command.action {
                Action::Deploy(deploy) => Some(deploy),
                _ => None,
            },
            _ => None,
        });
        recording.check_deployment(only("deployment", deployments)?)?;
    }
    Ok(())
}

#[test]
fn the_commands_of_a_release_and_the_reports_of_its_executor_are_read() -> Result<()> {
    for release in releases_with("executor-control.tar.gz")? {
        let recording = Recording::of(&release)?;
        let executions = recording.executions();
        let commands = recording.messages("to-started-executor", read_to_executor)?;
        let said = recording.messages("from-started-executor", read_from_executor)?;
        let hello = hello_of(&said)?;
        assert_eq!((hello.protocol, hello.job, hello.names.job.as_str()), (1, recording.spec.job, "broadcast_rules"));
        assert!(hello.uses_relay && hello.has_leases);

        let deployments = commands.iter().filter_map(|command| match &command.action {
            ExecutorAction::Deploy(deploy) => Some((command.id, deploy)),
            _ => None,
        });
        let (id, deploy) = only("deployment", deployments)?;
        recording.check_deployment(deploy)?;
        assert!(said.contains(&FromExecutor::Answer { id, result: Ok(()) }));
        assert_eq!(in_state(ExecutionState::Running, reports(&said)), executions);

        let statistics: Value = decoded_json(&recording.files.path().join("checkpoints.json"))?;
        let latest = statistics.pointer("/latest/completed/id").and_then(Value::as_u64);
        let checkpoint = CheckpointId(latest.context("no checkpoint has completed")?);
        let steps = commands.iter().filter_map(|command| match &command.action {
            ExecutorAction::TriggerCheckpoint(trigger) if trigger.checkpoint == checkpoint => Some("triggered"),
            ExecutorAction::NotifyCheckpoint(notice) if notice.completed == Some(checkpoint) => Some("completed"),
            _ => None,
        });
        assert_eq!(BTreeSet::from_iter(steps), BTreeSet::from(["triggered", "completed"]));
        let acknowledged = said.iter().filter_map(|message| match message {
            FromExecutor::Checkpoint(report) if report.checkpoint == checkpoint && report.result.is_ok() => {
                Some(report.attempt)
            }
            _ => None,
        });
        assert_eq!(BTreeSet::from_iter(acknowledged), executions);

        let commands = recording.messages("to-adopted-executor", read_to_executor)?;
        let said = recording.messages("from-adopted-executor", read_from_executor)?;
        assert_eq!(in_state(ExecutionState::Running, &hello_of(&said)?.executions), executions);
        let cancelled = commands.iter().flat_map(|command| match &command.action {
            ExecutorAction::Cancel { attempts } => attempts.clone(),
            _ => Vec::new(),
        });
        assert_eq!(BTreeSet::from_iter(cancelled), executions);
        assert_eq!(in_state(ExecutionState::Canceled, reports(&said)), executions);
        assert!(commands.iter().any(|command| command.action == ExecutorAction::Stop));
    }
    Ok(())
}

type Streams = (mpsc::Sender<ToTaskManager>, Incoming<FromTaskManager>);

/// A JobManager that hands each TaskManager's stream to the test.
struct Gateway(mpsc::UnboundedSender<Streams>);

impl TaskManagerGateway for Gateway {
    fn attach(&self, _: Option<SocketAddr>, from: Incoming<FromTaskManager>) -> mpsc::Receiver<ToTaskManager> {
        let (to, messages) = mpsc::channel(16);
        _ = self.0.send((to, from));
        messages
    }
}

/// Skips messages until `select` takes one.
async fn next_matching<T>(
    from: &mut Incoming<FromTaskManager>,
    select: impl Fn(FromTaskManager) -> Option<T>,
) -> Result<T> {
    loop {
        if let Some(selected) = select(from.next().await.context("the TaskManager has closed its stream")??) {
            return Ok(selected);
        }
    }
}

/// Starts a process in place of the executor, and enters its pid, start time and socket in the executor's record.
fn stand_in(executor: &Path, socket: &Path) -> Result<Process> {
    let mut sleep = Command::new("sleep");
    sleep.arg("600").process_group(0);
    let process = Process::start("executor", sleep, &executor.join("stdout"))?;
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.pid()))?;
    let start_ticks: u64 = stat.split(' ').nth(21).context("the process has no start time")?.parse()?;
    let path = executor.join("executor.json");
    let mut record: serde_json::Map<String, Value> = decoded_json(&path)?;
    let fields =
        [("pid", process.pid().into()), ("start_ticks", start_ticks.into()), ("socket", socket.to_str().into())];
    for (field, value) in fields {
        *record.get_mut(field).with_context(|| format!("the record lacks {field}"))? = value;
    }
    fs::write(path, serde_json::to_vec(&record)?)?;
    Ok(process)
}

/// Starts a TaskManager without a configured name. Its peers in the test send no heartbeats.
fn start_taskmanager(directory: &Path, jobmanager: &str) -> Result<Process> {
    let mut command = Command::new(binary());
    command.env("PERENNIAL_CONFIG", "/dev/null").arg("taskmanager");
    for (key, value) in [
        ("process.working-dir", directory.display().to_string().as_str()),
        ("taskmanager.jobmanagers", jobmanager),
        ("taskmanager.host", "127.0.0.1"),
        ("taskmanager.bind-host", "127.0.0.1"),
        ("taskmanager.numberOfTaskSlots", "2"),
        ("heartbeat.timeout", "5min"),
    ] {
        command.arg("-D").arg(format!("{key}={value}"));
    }
    Process::start("tm-1", command, &directory.join("taskmanager.out"))
}

/// Plays the leader of a TaskManager that has started in the release's working directory.
async fn check_adoption(recording: &Recording, (to, mut from): Streams, leader: &str, hello: &Hello) -> Result<()> {
    let starts = recording.leader_messages().await?.into_iter().filter_map(|message| match message {
        ToTaskManager::Command(command) if matches!(command.action, Action::StartExecutor(_)) => Some(command),
        _ => None,
    });
    let start = only("start of the executor", starts)?;
    let (cluster, epoch) = (recording.spec.cluster.context("the spec names no cluster")?, start.fence.epoch);
    let leadership = |epoch, elected: bool| {
        ToTaskManager::Leadership(Leadership {
            cluster: Some(cluster),
            from: JobManagerId(1),
            epoch,
            leader: elected.then_some(JobManagerId(1)),
            leader_address: if elected { leader.to_owned() } else { String::new() },
            jobmanagers: vec![leader.to_owned()],
        })
    };

    // Before there is a leader, only the working directory has the epoch.
    to.send(leadership(LeaderEpoch(0), false)).await?;
    let has_epoch =
        |message| matches!(message, FromTaskManager::Heartbeat { epoch: followed, .. } if followed == epoch);
    next_matching(&mut from, |message| has_epoch(message).then_some(())).await?;

    to.send(leadership(epoch, true)).await?;
    let registration = next_matching(&mut from, |message| match message {
        FromTaskManager::Register(registration) => Some(registration),
        _ => None,
    });
    let registration = registration.await?;
    assert_eq!((registration.id.0.as_str(), registration.cluster), ("tm-1", Some(cluster)));
    let executor = only("adopted executor", registration.executors)?;
    let data_address = format!("127.0.0.1:{}", hello.data_port);
    assert_eq!((executor.job, &executor.data_address), (recording.spec.job, &data_address));
    assert_eq!(in_state(ExecutionState::Running, &executor.executions), recording.executions());

    // A repeated start succeeds only if the record has the same artifact and structural hash, because no artifact can be downloaded.
    to.send(ToTaskManager::Registered { cluster, grants_leases: true }).await?;
    to.send(ToTaskManager::Command(start)).await?;
    let answer = next_matching(&mut from, |message| match message {
        FromTaskManager::Answer(answer) => Some(answer.result),
        _ => None,
    });
    assert_eq!(answer.await?, Ok(CommandDone::ExecutorReady { data_address }));
    Ok(())
}

/// The executor is long gone, so `sleep` takes the place of its process, and the test sends its recorded hello.
#[tokio::test]
#[ignore = "slow: real processes"]
async fn a_taskmanager_adopts_the_executor_in_the_working_directory_of_a_release() -> Result<()> {
    for release in releases_with("working-directory.tar.gz")? {
        let (recording, directory) = (Recording::of(&release)?, release.unpacked("working-directory")?);
        let socket = directory.path().join("socket");
        let listener = UnixListener::bind(&socket)?;
        let executor = stand_in(&directory.path().join("executors").join(recording.spec.job.to_string()), &socket)?;
        let recorded = recording.messages("from-adopted-executor", read_from_executor)?;
        let hello = Hello { pid: executor.pid(), ..hello_of(&recorded)?.clone() };
        let mut greeting = Vec::new();
        write_from_executor(&mut greeting, &FromExecutor::Hello(hello.clone()))?;
        perennial_base::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            stream.write_all(&greeting).await?;
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        });

        let (gateway, mut streams) = mpsc::unbounded_channel();
        let mut routes = RoutesBuilder::default();
        TaskManagerServer::new(Gateway(gateway)).add_to(&mut routes);
        let leader = serve(routes.routes()).await?;
        let taskmanager = start_taskmanager(directory.path(), &leader)?;
        let check = async {
            let stream = streams.recv().await.context("the gateway is gone")?;
            check_adoption(&recording, stream, &leader, &hello).await
        };
        let checked = timeout(LIMIT, check).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        checked.with_context(|| taskmanager.end_of_log(20))?;
    }
    Ok(())
}
