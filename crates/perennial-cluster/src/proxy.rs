//! A network between the processes of a cluster that can be broken, one direction at a time.
//!
//! ```text
//!   jm-1 ──┐                ┌── way jm-1 → jm-2 ──▶
//!   tm-1 ──┼──▶ front of jm-2                        jm-2
//!   jm-3 ──┘                └── way jm-2 → jm-1 ◀──
//! ```
//! Each JobManager has one front, and the front is the only address of it that anybody is told, the JobManager itself
//! included. A port for each pair of processes would be simpler, and would leak: a TaskManager dials the leader's address
//! as any JobManager names it, and so would leave its own port for one that belongs to another process. Who has dialled is
//! found out instead: the system says which process holds the other end of a local connection.
//!
//! A TaskManager may have fronts too, one for each data port of its executors. They count as the TaskManager, whichever end they are.
//!
//! A [`Flow`] belongs to the way from one process to another, whichever of the two has dialled. Bytes are never dropped:
//! a TCP stream with a hole in it is no fault that a network has. One-way loss is [`Flow::Hold`]: nothing passes, and
//! connections stay open, as with a network that has gone silent.

mod bandwidth;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;

use self::bandwidth::Bandwidth;
use crate::Socket;
use crate::faults::executors_below;

/// Bytes that are read at once, and such pieces under way in one direction of a connection.
const PIECE_BYTES: usize = 64 << 10;
const PIECES_MAX: usize = 64;

/// Connections through all fronts at once. A cluster makes one for each pair of processes and a few more.
const CONNECTIONS_MAX: usize = 4096;

/// Time to find out who has dialled. A process may dial before the proxy was told its name.
const IDENTIFY_LIMIT: Duration = Duration::from_secs(2);

/// Data ports of one TaskManager that have a front. Each executor takes one.
const DATA_PORTS: u16 = 32;

/// The first of their fronts, and the first data port. Both lie between the ports of `free_ports` and those of connections.
const DATA_FRONT: u16 = 32_100;
const DATA_PORT: u16 = 32_200;

/// Linux's shortest retransmission timeout. It doubles each time that the same packet is lost.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);

/// Bounds how long a delay outlasts its fault.
const RETRANSMISSIONS_MAX: u32 = 5;

/// What happens to bytes on the way from one process to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Flow {
    /// They arrive.
    #[default]
    Pass,
    /// They wait, in order, until the way is open again. New connections are accepted and wait too.
    Hold,
    /// A connection is held from its first write of more than so many bytes, as on a link with too small an MTU: TCP repeats the lost
    /// packet in vain, and delivers nothing behind it. Other connections, also new ones, work.
    HoldAbove(usize),
    /// This percentage of the writes is lost and retransmitted after a timeout. Later bytes wait behind them.
    Lossy(u8),
    /// They take so much longer.
    Delay(Duration),
    /// Connections are reset, and new ones at once.
    Cut,
}

/// What becomes of connections that were held, when the network is whole again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Held {
    /// What waited arrives: a short silence.
    Arrives,
    /// They are reset: TCP has given up, as after a long silence.
    IsReset,
}

/// One way.
#[derive(Debug, Default)]
struct Way {
    flow: Flow,
    bandwidth: Option<Mutex<Bandwidth>>,
    /// Connections from before the last reset end.
    resets: u64,
}

impl Way {
    fn mend(&mut self, held: Held) {
        self.resets += u64::from(matches!(self.flow, Flow::Hold | Flow::HoldAbove(_)) && held == Held::IsReset);
        self.flow = Flow::Pass;
        self.bandwidth = None;
    }
}

/// All ways that are, or were, not as they should be, by sender and receiver.
type Ways = BTreeMap<(String, String), Way>;

struct Shared {
    ways: watch::Sender<Ways>,
    /// Names of processes by pid.
    names: Mutex<BTreeMap<u32, String>>,
    /// Working directories of the TaskManagers that have fronts. They hold the pids of executors, which may outlive their parent.
    /// A TaskManager has an entry for each address that it has had.
    homes: Mutex<Vec<(String, PathBuf)>>,
    /// The port that each process listens on itself.
    ports: BTreeMap<String, u16>,
    /// Names that lead to another process.
    misled: Mutex<BTreeMap<String, String>>,
    /// Connections made so far, by who dialled and who was dialled.
    carried: Mutex<BTreeMap<(String, String), u64>>,
    places: Arc<Semaphore>,
}

impl Shared {
    /// The process at which connections to this name arrive, and its address.
    fn destination(&self, name: &str) -> Option<(String, SocketAddrV4)> {
        let misled = self.misled.lock().unwrap_or_else(PoisonError::into_inner).get(name).cloned();
        let target = misled.unwrap_or_else(|| name.to_owned());
        let port = *self.ports.get(&target)?;
        Some((target, SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)))
    }
}

/// A network between processes that can be broken, one way at a time. Dropped, it ends all connections.
pub struct Proxy {
    shared: Arc<Shared>,
    fronts: BTreeMap<String, u16>,
    /// Taken when the proxy is dropped.
    runtime: Option<Runtime>,
}

impl Proxy {
    /// Fronts for these processes, each with the port it listens on itself.
    pub fn start(targets: &[(String, u16)]) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("proxy")
            .enable_all()
            .build()
            .context("cannot start the proxy")?;
        let shared = Arc::new(Shared {
            ways: watch::Sender::new(Ways::new()),
            names: Mutex::default(),
            homes: Mutex::default(),
            ports: targets.iter().cloned().collect(),
            misled: Mutex::default(),
            carried: Mutex::default(),
            places: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        });
        let mut fronts = BTreeMap::new();
        for (name, _) in targets {
            let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
            fronts.insert(name.clone(), listener.local_addr()?.port());
            let name = name.clone();
            runtime.spawn(serve(listener, shared.clone(), move |shared| shared.destination(&name)));
        }
        Ok(Self { shared, fronts, runtime: Some(runtime) })
    }

    /// Puts fronts before the data ports of a TaskManager that works in `home`. Gives the options with which it uses them.
    ///
    /// A front accepts even if no executor is behind it, so the leader's probe takes a dead executor for a living one.
    pub(crate) fn add_taskmanager(&self, name: &str, home: &Path) -> Result<Vec<String>> {
        let runtime = self.runtime.as_ref().context("the proxy has ended")?;
        let mut homes = self.shared.homes.lock().unwrap_or_else(PoisonError::into_inner);
        homes.push((name.to_owned(), home.to_owned()));
        // Data ports are a range that nobody reserves, so each TaskManager has a loopback address to itself. No other proxy has this
        // one's front, which makes the address unique on the machine.
        let [high, low] = self.fronts.values().next().context("the proxy has no listening port")?.to_be_bytes();
        let ip = Ipv4Addr::new(
            127,
            high,
            low,
            u8::try_from(homes.len()).context("there are too many TaskManagers for the network fault proxy")?,
        );
        for offset in 0..DATA_PORTS {
            let front = SocketAddrV4::new(ip, DATA_FRONT + offset);
            let listener = runtime.block_on(TcpListener::bind(front));
            let listener = listener.with_context(|| format!("the proxy cannot listen on {front}"))?;
            let destination = (name.to_owned(), SocketAddrV4::new(ip, DATA_PORT + offset));
            runtime.spawn(serve(listener, self.shared.clone(), move |_| Some(destination.clone())));
        }
        Ok(vec![
            format!("taskmanager.host={ip}"),
            format!("taskmanager.bind-host={ip}"),
            format!("taskmanager.data.port={DATA_FRONT}"),
            format!("taskmanager.data.bind-port={DATA_PORT}"),
        ])
    }

    /// The port under which everybody knows a process.
    pub fn front(&self, name: &str) -> Option<u16> {
        self.fronts.get(name).copied()
    }

    /// Says whose process a pid is. Connections of processes without a name are refused.
    pub fn know(&self, pid: u32, name: &str) {
        let mut names = self.shared.names.lock().unwrap_or_else(PoisonError::into_inner);
        // A process that starts again under its name has another pid, and an old pid may be anybody's.
        names.retain(|_, known| known != name);
        names.insert(pid, name.to_owned());
    }

    /// Sets what happens to bytes from one process to another.
    pub fn set(&self, from: &str, to: &str, flow: Flow) {
        self.shared.ways.send_modify(|ways| ways.entry((from.to_owned(), to.to_owned())).or_default().flow = flow);
    }

    /// Sets what happens to bytes between two processes, both ways.
    pub fn between(&self, one: &str, other: &str, flow: Flow) {
        self.set(one, other, flow);
        self.set(other, one, flow);
    }

    /// Limits the bandwidth from one process to another, in addition to the way's [`Flow`]. All its connections take turns.
    pub fn limit(&self, from: &str, to: &str, bits_per_second: NonZeroU64) {
        let bandwidth = Some(Mutex::new(Bandwidth::new(bits_per_second, Instant::now())));
        let key = (from.to_owned(), to.to_owned());
        self.shared.ways.send_modify(|ways| ways.entry(key).or_default().bandwidth = bandwidth);
    }

    /// Opens one way again.
    pub fn mend(&self, from: &str, to: &str, held: Held) {
        self.shared.ways.send_modify(|ways| ways.entry((from.to_owned(), to.to_owned())).or_default().mend(held));
    }

    /// Lets new connections to a process arrive at another, as where a name still stands for an address that has a new owner.
    pub fn mislead(&self, name: &str, to: &str) {
        self.shared.misled.lock().unwrap_or_else(PoisonError::into_inner).insert(name.to_owned(), to.to_owned());
    }

    /// Makes the network whole again.
    pub fn heal(&self, held: Held) {
        self.shared.ways.send_modify(|ways| ways.values_mut().for_each(|way| way.mend(held)));
    }

    /// Connections that one process has made to another so far.
    pub fn carried(&self, from: &str, to: &str) -> u64 {
        let carried = self.shared.carried.lock().unwrap_or_else(PoisonError::into_inner);
        carried.get(&(from.to_owned(), to.to_owned())).copied().unwrap_or_default()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Accepts at one front. `destination` gives the name and address of the process behind it.
async fn serve(
    listener: TcpListener,
    shared: Arc<Shared>,
    destination: impl Fn(&Shared) -> Option<(String, SocketAddrV4)>,
) {
    loop {
        let Ok(place) = shared.places.clone().acquire_owned().await else { return };
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(_) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            }
        };
        let Some((target, address)) = destination(&shared) else { continue };
        let shared = shared.clone();
        perennial_base::spawn(async move {
            carry(stream, peer, target, address, &shared).await;
            drop(place);
        });
    }
}

/// One end of a connection as seen from one direction.
#[derive(Clone)]
struct Direction {
    ways: watch::Receiver<Ways>,
    key: (String, String),
    /// Resets of the way when the connection began.
    resets: u64,
}

/// Why a connection is reset.
struct Reset;

impl From<io::Error> for Reset {
    fn from(_: io::Error) -> Self {
        Self
    }
}

impl Direction {
    fn new(shared: &Shared, from: &str, to: &str) -> Self {
        let key = (from.to_owned(), to.to_owned());
        let ways = shared.ways.subscribe();
        let resets = ways.borrow().get(&key).map_or(0, |way| way.resets);
        Self { ways, key, resets }
    }

    /// What holds now; an error when the connection is over.
    fn now(&mut self) -> Result<Flow, Reset> {
        let (flow, resets) =
            self.ways.borrow_and_update().get(&self.key).map(|way| (way.flow, way.resets)).unwrap_or_default();
        if flow == Flow::Cut || resets != self.resets { Err(Reset) } else { Ok(flow) }
    }

    /// Waits until packets without data pass.
    async fn open(&mut self) -> Result<(), Reset> {
        self.admit(0).await.map(drop)
    }

    /// Waits until a write of so many bytes passes, and gives the time that it takes.
    async fn admit(&mut self, bytes: usize) -> Result<Duration, Reset> {
        loop {
            match self.now()? {
                Flow::Pass => return Ok(Duration::ZERO),
                Flow::HoldAbove(most) if bytes <= most => return Ok(Duration::ZERO),
                Flow::Lossy(percent) => {
                    let random = RandomState::new();
                    return Ok(retransmission_delay(|attempt| random.hash_one(attempt) % 100 < u64::from(percent)));
                }
                Flow::Delay(time) => return Ok(time),
                Flow::Hold | Flow::HoldAbove(_) | Flow::Cut => self.ways.changed().await.map_err(|_| Reset)?,
            }
        }
    }

    /// Waits until the way's bandwidth has let the first of so many bytes pass, and returns how many.
    async fn transmit(&self, bytes: usize) -> usize {
        let admitted = self.ways.borrow().get(&self.key).and_then(|way| {
            Some(way.bandwidth.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner).admit(bytes, Instant::now()))
        });
        let Some((bytes, sent)) = admitted else { return bytes };
        if sent > Instant::now() {
            tokio::time::sleep_until(sent).await;
        }
        bytes
    }

    /// Resolves when the connection is over by a change of the way.
    async fn reset(&mut self) -> Reset {
        while self.now().is_ok() {
            if self.ways.changed().await.is_err() {
                break;
            }
        }
        Reset
    }

    /// Carries bytes until the end of the stream. The reset of a receiver that is gone travels the `opposite` direction.
    async fn carry(mut self, mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, mut opposite: Self) -> Result<(), Reset> {
        // Delayed pieces travel side by side, as on a long line. An empty piece is the end.
        let (line, mut arriving) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
        let read = async {
            let mut piece = vec![0; PIECE_BYTES];
            loop {
                self.open().await?;
                let read = tokio::select! {
                    read = from.read(&mut piece) => read,
                    reset = self.reset() => return Err(reset),
                };
                // The way may have been closed while nothing was there to read; an end or a reset waits like any byte.
                let takes = self.admit(*read.as_ref().unwrap_or(&0)).await?;
                let read = read?;
                let mut rest = piece.get(..read).unwrap_or_default();
                loop {
                    let (packet, later) = rest.split_at(self.transmit(rest.len()).await);
                    tokio::select! {
                        sent = line.send((Instant::now() + takes, packet.to_vec())) => sent.map_err(|_| Reset)?,
                        reset = self.reset() => return Err(reset),
                    }
                    rest = later;
                    if rest.is_empty() {
                        break;
                    }
                }
                if read == 0 {
                    return Ok(());
                }
            }
        };
        let deliver = async {
            while let Some((at, bytes)) = arriving.recv().await {
                // Even a timer that is due waits for the next millisecond.
                if at > Instant::now() {
                    tokio::time::sleep_until(at).await;
                }
                if bytes.is_empty() {
                    break;
                }
                to.write_all(&bytes).await?;
            }
            to.shutdown().await
        };
        let write = async {
            match deliver.await {
                Ok(()) => Ok(()),
                Err(_) => opposite.open().await.and(Err(Reset)),
            }
        };
        tokio::try_join!(read, write).map(drop)
    }
}

/// The time until the first attempt to send a packet that is not lost.
fn retransmission_delay(is_lost: impl Fn(u32) -> bool) -> Duration {
    let lost = (0..RETRANSMISSIONS_MAX).take_while(|attempt| is_lost(*attempt));
    lost.map(|attempt| RETRANSMISSION_TIMEOUT * 2_u32.pow(attempt)).sum()
}

/// One connection, from the moment it was accepted.
async fn carry(mut stream: TcpStream, peer: SocketAddr, target: String, address: SocketAddrV4, shared: &Shared) {
    let Some(dialler) = dialler(peer, &stream, shared).await else {
        _ = stream.set_zero_linger();
        return;
    };
    let mut there = Direction::new(shared, &dialler, &target);
    let mut back = Direction::new(shared, &target, &dialler);
    *shared
        .carried
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .entry((dialler.clone(), target.clone()))
        .or_default() += 1;
    // A process that is not there refuses at once only if the network carries the question and the answer.
    let reached = async {
        there.open().await?;
        back.open().await?;
        Ok::<_, Reset>(TcpStream::connect(address).await?)
    };
    let Ok(mut target) = reached.await else {
        _ = stream.set_zero_linger();
        return;
    };
    _ = stream.set_nodelay(true);
    _ = target.set_nodelay(true);
    let ended = {
        let ((from_dialler, to_dialler), (from_target, to_target)) = (stream.split(), target.split());
        let sent = there.clone().carry(from_dialler, to_target, back.clone());
        tokio::try_join!(sent, back.carry(from_target, to_dialler, there))
    };
    if ended.is_err() {
        _ = stream.set_zero_linger();
        _ = target.set_zero_linger();
    }
}

/// Name of the process at the other end of a connection that a front has accepted.
async fn dialler(peer: SocketAddr, accepted: &TcpStream, shared: &Shared) -> Option<String> {
    let (SocketAddr::V4(peer), SocketAddr::V4(front)) = (peer, accepted.local_addr().ok()?) else { return None };
    let deadline = Instant::now() + IDENTIFY_LIMIT;
    loop {
        let names = shared.names.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let homes = shared.homes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let found = perennial_base::spawn_blocking(move || {
            let socket = Socket::find(peer, front).ok()?;
            let executors =
                homes.iter().flat_map(|(name, home)| executors_below(home).map(|(_, pid)| (pid, name.clone())));
            names.into_iter().chain(executors).find(|(pid, _)| socket.is_held_by(*pid)).map(|(_, name)| name)
        });
        match found.await {
            Ok(Some(name)) => return Some(name),
            // A probe closes its connection at once, and no later search could find its process.
            _ if Socket::find(peer, front).is_ok_and(Socket::is_closed) => return None,
            _ if Instant::now() >= deadline => return None,
            _ => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::wait_for;

    const LIMIT: Duration = Duration::from_secs(60);
    /// Long enough for bytes that nothing holds, on any machine that is not asleep.
    const SILENCE: Duration = Duration::from_millis(100);

    /// A target that answers each byte with the next higher one, and this process as `here`.
    fn echo() -> (Proxy, u16) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let Ok(mut stream) = stream else { return };
                std::thread::spawn(move || {
                    let mut byte = [0];
                    while stream.read_exact(&mut byte).is_ok() {
                        if stream.write_all(&[byte[0] + 1]).is_err() {
                            return;
                        }
                    }
                });
            }
        });
        let proxy = Proxy::start(&[("there".to_owned(), port)]).unwrap();
        proxy.know(std::process::id(), "here");
        let front = proxy.front("there").unwrap();
        (proxy, front)
    }

    fn dial(front: u16) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", front)).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        stream
    }

    fn ask(stream: &mut TcpStream, byte: u8) -> io::Result<u8> {
        stream.write_all(&[byte])?;
        hear(stream)
    }

    fn hear(stream: &mut TcpStream) -> io::Result<u8> {
        let mut answer = [0];
        stream.read_exact(&mut answer)?;
        Ok(answer[0])
    }

    fn silent(stream: &mut TcpStream) -> bool {
        stream.set_read_timeout(Some(SILENCE)).unwrap();
        let heard = hear(stream);
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        matches!(heard, Err(error) if error.kind() == io::ErrorKind::WouldBlock)
    }

    #[test]
    fn bytes_pass_and_connections_are_counted_by_who_dialled() {
        let (proxy, front) = echo();
        let mut stream = dial(front);
        assert_eq!(ask(&mut stream, 1).unwrap(), 2);
        assert_eq!(proxy.carried("here", "there"), 1);
        assert_eq!(proxy.carried("there", "here"), 0);
    }

    /// Each way alone: held bytes do not arrive, then arrive in order on the same connection.
    #[test]
    fn held_bytes_arrive_in_order_when_the_way_is_open_again() {
        for (from, to) in [("here", "there"), ("there", "here")] {
            let (proxy, front) = echo();
            let mut stream = dial(front);
            assert_eq!(ask(&mut stream, 1).unwrap(), 2);
            proxy.set(from, to, Flow::Hold);
            stream.write_all(&[10, 20]).unwrap();
            assert!(silent(&mut stream), "{from} to {to}");
            proxy.heal(Held::Arrives);
            assert_eq!([hear(&mut stream).unwrap(), hear(&mut stream).unwrap()], [11, 21]);
        }
    }

    #[test]
    fn a_connection_made_while_the_way_is_held_is_served_later() {
        let (proxy, front) = echo();
        proxy.between("here", "there", Flow::Hold);
        let mut stream = dial(front);
        stream.write_all(&[1]).unwrap();
        assert!(silent(&mut stream));
        proxy.set("here", "there", Flow::Pass);
        assert!(silent(&mut stream), "the way back is held");
        proxy.heal(Held::Arrives);
        assert_eq!(hear(&mut stream).unwrap(), 2);
    }

    #[test]
    fn held_connections_are_reset_when_the_silence_was_long() {
        let (proxy, front) = echo();
        let (mut held, mut other) = (dial(front), dial(front));
        assert_eq!(ask(&mut held, 1).unwrap(), 2);
        assert_eq!(ask(&mut other, 1).unwrap(), 2);
        proxy.set("there", "here", Flow::Hold);
        held.write_all(&[1]).unwrap();
        proxy.heal(Held::IsReset);
        assert!(hear(&mut held).is_err());
        assert_eq!(ask(&mut dial(front), 1).unwrap(), 2, "a new connection is not meant");
    }

    #[test]
    fn a_large_write_stalls_its_connection_and_no_other() {
        let (proxy, front) = echo();
        proxy.set("here", "there", Flow::HoldAbove(2));
        let mut stream = dial(front);
        stream.write_all(&[1, 2]).unwrap();
        assert_eq!([hear(&mut stream).unwrap(), hear(&mut stream).unwrap()], [2, 3]);
        stream.write_all(&[10, 20, 30]).unwrap();
        assert!(silent(&mut stream));
        stream.write_all(&[40]).unwrap();
        assert!(silent(&mut stream), "a small write does not overtake");
        assert_eq!(ask(&mut dial(front), 1).unwrap(), 2);
        proxy.heal(Held::Arrives);
        assert_eq!([(); 4].map(|()| hear(&mut stream).unwrap()), [11, 21, 31, 41]);
    }

    /// The target closes with unread bytes, which resets its connection, and then gets more.
    #[test]
    fn a_reset_does_not_pass_a_held_way() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy::start(&[("there".to_owned(), listener.local_addr().unwrap().port())]).unwrap();
        proxy.know(std::process::id(), "here");
        let mut stream = dial(proxy.front("there").unwrap());
        stream.write_all(&[1]).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        accepted.peek(&mut [0]).unwrap();
        proxy.set("there", "here", Flow::Hold);
        drop(accepted);
        assert!(silent(&mut stream));
        stream.write_all(&[2]).unwrap();
        assert!(silent(&mut stream));
        proxy.heal(Held::Arrives);
        assert!(hear(&mut stream).is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock));
    }

    /// This process is the executor at both ends, and is known only by its record.
    #[test]
    fn data_connections_belong_to_the_taskmanagers_of_their_executors() {
        let (proxy, homes) = (Proxy::start(&[("jm".to_owned(), 1)]).unwrap(), tempfile::tempdir().unwrap());
        let executor = homes.path().join("here/executors/job");
        let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
        let start_ticks: u64 = stat.rsplit_once(") ").unwrap().1.split(' ').nth(19).unwrap().parse().unwrap();
        let record = serde_json::json!({"pid": std::process::id(), "start_ticks": start_ticks});
        std::fs::create_dir_all(&executor).unwrap();
        std::fs::write(executor.join("executor.json"), record.to_string()).unwrap();
        let [here, there] =
            ["here", "there"].map(|name| proxy.add_taskmanager(name, &homes.path().join(name)).unwrap());
        assert_ne!(here, there);
        let host = there.iter().find_map(|option| option.strip_prefix("taskmanager.host=")).unwrap();
        let listener = TcpListener::bind((host, DATA_PORT + 1)).unwrap();
        let mut stream = TcpStream::connect((host, DATA_FRONT + 1)).unwrap();
        let (mut accepted, _) = listener.accept().unwrap();
        assert_eq!(proxy.carried("here", "there"), 1);
        proxy.set("here", "there", Flow::Hold);
        stream.write_all(&[1]).unwrap();
        assert!(silent(&mut accepted));
        proxy.heal(Held::Arrives);
        assert_eq!(hear(&mut accepted).unwrap(), 1);
    }

    #[test]
    fn delayed_bytes_arrive_late_and_in_order() {
        let (proxy, front) = echo();
        proxy.between("here", "there", Flow::Delay(SILENCE));
        let (mut stream, start) = (dial(front), std::time::Instant::now());
        stream.write_all(&[10]).unwrap();
        assert_eq!([ask(&mut stream, 20).unwrap(), hear(&mut stream).unwrap()], [11, 21]);
        assert!(start.elapsed() >= 2 * SILENCE);
    }

    #[test]
    fn connections_share_a_limited_bandwidth_until_the_way_is_restored() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = Proxy::start(&[("there".to_owned(), listener.local_addr().unwrap().port())]).unwrap();
        proxy.know(std::process::id(), "here");
        let sent = Vec::from_iter((0..10_000_u32).map(|number| (number % 251) as u8));
        let send = || {
            let mut stream = dial(proxy.front("there").unwrap());
            stream.write_all(&sent).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            stream
        };
        let receive = || {
            let (mut stream, mut received) = (listener.accept().unwrap().0, Vec::new());
            stream.set_read_timeout(Some(LIMIT)).unwrap();
            stream.read_to_end(&mut received).unwrap();
            assert!(received == sent);
        };
        let start = std::time::Instant::now();
        proxy.limit("here", "there", NonZeroU64::new(400_000).unwrap());
        let senders = [send(), send()];
        senders.iter().for_each(|_| receive());
        assert!(start.elapsed() >= Duration::from_millis(400));
        proxy.limit("here", "there", NonZeroU64::MIN);
        proxy.heal(Held::Arrives);
        let _sender = send();
        receive();
    }

    #[test]
    fn lost_packets_are_retransmitted_with_a_back_off() {
        let delays = [0, 1, 2, 99].map(|losses| retransmission_delay(|attempt| attempt < losses).as_millis());
        assert_eq!(delays, [0, 200, 600, 6200]);
        let (proxy, front) = echo();
        let mut stream = dial(front);
        assert_eq!(ask(&mut stream, 1).unwrap(), 2);
        proxy.set("here", "there", Flow::Lossy(100));
        stream.write_all(&[1]).unwrap();
        assert!(silent(&mut stream));
    }

    #[test]
    fn a_cut_resets_what_is_there_and_what_comes() {
        let (proxy, front) = echo();
        let mut stream = dial(front);
        assert_eq!(ask(&mut stream, 1).unwrap(), 2);
        proxy.set("here", "there", Flow::Cut);
        assert!(hear(&mut stream).is_err());
        assert!(ask(&mut dial(front), 1).is_err());
        proxy.heal(Held::Arrives);
        assert_eq!(ask(&mut dial(front), 1).unwrap(), 2);
    }

    #[test]
    fn ways_of_others_are_not_touched() {
        let (proxy, front) = echo();
        for flow in [Flow::Hold, Flow::Cut] {
            proxy.between("somebody", "there", flow);
            assert_eq!(ask(&mut dial(front), 1).unwrap(), 2);
        }
    }

    #[test]
    fn a_process_is_recognised_as_soon_as_its_name_is_known() {
        let (proxy, front) = echo();
        proxy.know(u32::MAX, "here");
        let mut stream = dial(front);
        stream.write_all(&[1]).unwrap();
        assert!(silent(&mut stream));
        proxy.know(std::process::id(), "here");
        assert_eq!(hear(&mut stream).unwrap(), 2);
    }

    #[test]
    fn a_target_that_is_not_there_is_a_reset_and_an_end_is_an_end() {
        let gone = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let proxy = Proxy::start(&[("gone".to_owned(), gone)]).unwrap();
        proxy.know(std::process::id(), "here");
        assert!(ask(&mut dial(proxy.front("gone").unwrap()), 1).is_err());

        let (_proxy, front) = echo();
        let mut stream = dial(front);
        assert_eq!(ask(&mut stream, 1).unwrap(), 2);
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        wait_for("the end to come back", LIMIT, || match stream.read(&mut [0])? {
            0 => Ok(()),
            bytes => anyhow::bail!("{bytes} bytes came"),
        })
        .unwrap();
    }
}
