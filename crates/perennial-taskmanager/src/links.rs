//! Link probes: tests whether other TaskManagers can be reached, and answers their tests.
//!
//! If executors take ephemeral ports, the TaskManager listens on one too, and sends its incarnation to whoever connects. That also
//! exposes an address that leads to another machine. With fixed data ports, a firewall may block all other ports. The first data port
//! is then probed, and a refused connection counts as success, because the machine has answered.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use perennial_base::{TaskGroup, boxed, next_output};
use perennial_rpc::taskmanager::{FromTaskManager, LinkProbe, LinkProbeResult, ProbePort};
use perennial_rpc::transport::{Fallback, resolve};
use perennial_types::{Incarnation, with_port};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::settings::Settings;

/// For each step of a probe. It covers two retransmissions of a lost SYN.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Pause after a failed accept, so that a process without free descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type Round = (Vec<LinkProbe>, mpsc::WeakSender<FromTaskManager>);

/// Runs one round of probes at a time, so that a short outage fails at most one.
pub(crate) struct Prober {
    pub(crate) port: ProbePort,
    rounds: mpsc::Sender<Round>,
}

impl Prober {
    /// `None` if there is no port to listen on.
    pub(crate) async fn start(settings: &Settings, incarnation: Incarnation, tasks: &TaskGroup) -> Option<Self> {
        let port = if settings.data_port == 0 {
            let port = listen(&settings.bind_host, incarnation, tasks).await;
            let port = port.inspect_err(|error| warn!(%error, "cannot listen for link probes of other TaskManagers"));
            ProbePort { port: port.ok()?, is_data_port: false }
        } else {
            ProbePort { port: settings.port_told(settings.data_port), is_data_port: true }
        };
        let (rounds, requested) = mpsc::channel(1);
        tasks.spawn_until_stopped("link-probes", run_rounds(requested));
        Some(Self { port, rounds })
    }

    /// Drops the request if another one is waiting: the leader repeats it.
    pub(crate) fn request(&self, probes: Vec<LinkProbe>, leader: &mpsc::Sender<FromTaskManager>) {
        _ = self.rounds.try_send((probes, leader.downgrade()));
    }
}

async fn listen(bind_host: &str, incarnation: Incarnation, tasks: &TaskGroup) -> io::Result<u16> {
    let listener = TcpListener::bind(with_port(bind_host, 0)).await?;
    let port = listener.local_addr()?.port();
    tasks.spawn_until_stopped("probe-port", async move {
        loop {
            match listener.accept().await {
                Ok((mut stream, _)) => _ = timeout(TIMEOUT, stream.write_all(incarnation.as_bytes())).await,
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    Ok(port)
}

async fn run_rounds(mut requested: mpsc::Receiver<Round>) {
    while let Some((probes, leader)) = requested.recv().await {
        let mut running: JoinSet<_> = probes.into_iter().map(|target| boxed(probe(target))).collect();
        let mut results = Vec::new();
        while let Some(result) = next_output(&mut running).await {
            results.extend(result);
        }
        if let Some(leader) = leader.upgrade() {
            _ = leader.try_send(FromTaskManager::LinksProbed(results));
        }
    }
}

/// Tries every address of the target, as executors do. `None` if the name server or the target's process is too slow to tell.
async fn probe(LinkProbe { taskmanager, address, incarnation }: LinkProbe) -> Option<LinkProbeResult> {
    let resolved = timeout(TIMEOUT, resolve(&address, Fallback::None)).await.ok()?;
    let mut error = resolved.as_ref().err().map(ToString::to_string);
    for candidate in resolved.map(|resolved| resolved.addresses).unwrap_or_default() {
        error = connect(candidate, incarnation).await?.err();
        if error.is_none() {
            break;
        }
    }
    Some(LinkProbeResult { taskmanager, address, error })
}

/// The kernel accepts a connection however busy the target's process is, so only the answer may be late.
async fn connect(address: SocketAddr, expected: Option<Incarnation>) -> Option<Result<(), String>> {
    let Ok(connected) = timeout(TIMEOUT, TcpStream::connect(address)).await else {
        return Some(Err(format!("no connection within {} s", TIMEOUT.as_secs())));
    };
    Some(match (connected, expected) {
        (Ok(_), None) => Ok(()),
        (Err(error), None) if error.kind() == ErrorKind::ConnectionRefused => Ok(()),
        (Err(error), _) => Err(error.to_string()),
        (Ok(mut stream), Some(expected)) => {
            let mut answer = [0; 16];
            let read = timeout(TIMEOUT, stream.read_exact(&mut answer)).await.ok()?;
            let is_target = read.is_ok() && answer == *expected.as_bytes();
            if is_target { Ok(()) } else { Err("another process answers at this address".to_owned()) }
        }
    })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn only_the_expected_process_passes_a_probe() {
        let (tasks, incarnation) = (TaskGroup::new(), Incarnation::random());
        let address = SocketAddr::from(([127, 0, 0, 1], listen("127.0.0.1", incarnation, &tasks).await.unwrap()));
        assert_eq!(connect(address, Some(incarnation)).await, Some(Ok(())));
        let error = connect(address, Some(Incarnation::random())).await.unwrap().unwrap_err();
        assert!(error.contains("another process"), "{error}");
    }

    #[tokio::test]
    async fn only_a_data_port_may_refuse_the_connection() {
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = closed.local_addr().unwrap();
        assert_eq!(connect(address, None).await, Some(Ok(())));
        assert!(matches!(connect(address, Some(Incarnation::random())).await, Some(Err(_))));
    }
}
