//! A broker in this process with Kafka's rules for transactions, a clock that is set, and clients that can be dead.
//!
//! It speaks as much of Kafka's protocol as the sink does. The same sequences are run against a real broker: what holds here holds there.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use perennial_kafka::records::Batches;

use super::wire::{Answer, Request};

/// The only topic.
pub(super) const TOPIC: &str = "out";
const PARTITIONS: i32 = 2;

/// After so long Kafka forgets a transactional id that nobody uses.
pub(super) const EXPIRATION_MS: i64 = 7 * 24 * 3_600_000;

/// Requests that are answered: number, and the only version.
const APIS: [(i16, i16); 13] =
    [(0, 7), (3, 4), (9, 5), (10, 2), (18, 3), (22, 1), (24, 0), (25, 0), (26, 2), (28, 2), (61, 0), (65, 0), (66, 0)];

mod code {
    pub(super) const INVALID_TXN_STATE: i16 = 48;
    pub(super) const INVALID_PRODUCER_ID_MAPPING: i16 = 49;
    pub(super) const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
    pub(super) const PRODUCER_FENCED: i16 = 90;
    pub(super) const TRANSACTIONAL_ID_NOT_FOUND: i16 = 105;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Empty,
    Ongoing,
    CompleteCommit,
    CompleteAbort,
}

/// What is known under a transactional id.
#[derive(Debug)]
struct Transaction {
    producer: i64,
    epoch: i16,
    state: State,
    timeout_ms: i64,
    /// When it was begun, or ended.
    since_ms: i64,
    /// Offsets that count once it is committed.
    offsets: BTreeMap<(String, i32), (i64, String)>,
}

/// Records in a partition.
#[derive(Debug)]
struct Batch {
    producer: i64,
    epoch: i16,
    values: Vec<Vec<u8>>,
    /// Whether they count; nothing as long as their transaction is open.
    committed: Option<bool>,
}

#[derive(Debug, Default)]
struct Cluster {
    now_ms: i64,
    producers: i64,
    transactions: BTreeMap<String, Transaction>,
    partitions: BTreeMap<i32, Vec<Batch>>,
    /// Offsets of groups, each with its note.
    offsets: BTreeMap<(String, i32), (i64, String)>,
    /// Clients whose processes are dead.
    dead: BTreeSet<String>,
    /// Like Kafka before 3.0, it neither lists nor describes transactions.
    is_old: bool,
    /// Nobody connects any more.
    closed: bool,
}

impl Cluster {
    fn init(&mut self, id: &str, timeout_ms: i32) -> (i16, i64, i16) {
        self.producers += 1;
        let (now, producer) = (self.now_ms, self.producers);
        let new = Transaction {
            producer,
            epoch: -1,
            state: State::Empty,
            timeout_ms: 0,
            since_ms: now,
            offsets: BTreeMap::new(),
        };
        if self.transactions.get(id).is_some_and(|known| known.state == State::Ongoing) {
            self.end(id, false, true);
        }
        let known = self.transactions.entry(id.to_owned()).or_insert(new);
        (known.epoch, known.state) = (known.epoch + 1, State::Empty);
        (known.timeout_ms, known.since_ms) = (i64::from(timeout_ms), now);
        (0, known.producer, known.epoch)
    }

    /// Whether a producer may go on with its transaction.
    fn check(&self, id: &str, producer: i64, epoch: i16) -> i16 {
        match self.transactions.get(id) {
            Some(known) if known.producer == producer && known.epoch == epoch => 0,
            Some(known) if known.producer == producer => code::PRODUCER_FENCED,
            _ => code::INVALID_PRODUCER_ID_MAPPING,
        }
    }

    fn begin(&mut self, id: &str, producer: i64, epoch: i16) -> i16 {
        let refused = self.check(id, producer, epoch);
        if let (0, Some(known)) = (refused, self.transactions.get_mut(id))
            && known.state != State::Ongoing
        {
            (known.state, known.since_ms) = (State::Ongoing, self.now_ms);
        }
        refused
    }

    /// Ends a transaction for a client.
    fn end_for(&mut self, id: &str, producer: i64, epoch: i16, commits: bool) -> i16 {
        let refused = self.check(id, producer, epoch);
        let state = self.transactions.get(id).map(|known| known.state);
        match (refused, state, commits) {
            (0, Some(State::Ongoing), _) => {
                self.end(id, commits, false);
                0
            }
            (0, Some(State::CompleteCommit), true) | (0, Some(State::CompleteAbort), false) => 0,
            (0, ..) => code::INVALID_TXN_STATE,
            _ => refused,
        }
    }

    /// Ends a transaction. Its producer is fenced if that was not its own wish.
    fn end(&mut self, id: &str, commits: bool, fences: bool) {
        let Some(known) = self.transactions.get_mut(id) else { return };
        let batches = self.partitions.values_mut().flatten();
        let own = batches.filter(|batch| (batch.producer, batch.epoch) == (known.producer, known.epoch));
        own.filter(|batch| batch.committed.is_none()).for_each(|batch| batch.committed = Some(commits));
        let offsets = std::mem::take(&mut known.offsets);
        self.offsets.extend(offsets.into_iter().filter(|_| commits));
        known.state = if commits { State::CompleteCommit } else { State::CompleteAbort };
        (known.since_ms, known.epoch) = (self.now_ms, known.epoch + i16::from(fences));
    }

    fn append(&mut self, id: &str, partition: i32, records: &[u8]) -> i16 {
        for batch in Batches::new(records) {
            let batch = batch.unwrap();
            let refused = self.check(id, batch.producer_id, batch.producer_epoch);
            if refused != 0 {
                return refused;
            }
            if self.transactions.get(id).is_none_or(|known| known.state != State::Ongoing) {
                return code::INVALID_TXN_STATE;
            }
            let mut unpacked = Vec::new();
            let values = batch.records(&mut unpacked).unwrap();
            let values = values.map(|record| record.unwrap().value.unwrap_or_default().to_vec()).collect();
            let (producer, epoch) = (batch.producer_id, batch.producer_epoch);
            self.partitions.entry(partition).or_default().push(Batch { producer, epoch, values, committed: None });
        }
        0
    }

    fn set_time(&mut self, now_ms: i64) {
        self.now_ms = now_ms;
        let is_late = |known: &Transaction| known.state == State::Ongoing && now_ms - known.since_ms > known.timeout_ms;
        let late: Vec<_> =
            self.transactions.iter().filter(|(_, known)| is_late(known)).map(|(id, _)| id.clone()).collect();
        late.iter().for_each(|id| self.end(id, false, true));
        self.transactions.retain(|_, known| known.state == State::Ongoing || now_ms - known.since_ms <= EXPIRATION_MS);
    }
}

/// The broker. Dropped, it is gone.
pub(super) struct Broker {
    cluster: Arc<Mutex<Cluster>>,
    pub(super) address: String,
    port: u16,
}

impl Broker {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let cluster = Arc::<Mutex<Cluster>>::default();
        let shared = Arc::clone(&cluster);
        thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept()
                && !shared.lock().unwrap().closed
            {
                let cluster = Arc::clone(&shared);
                thread::spawn(move || serve(stream, &cluster, port));
            }
        });
        Self { cluster, address: format!("127.0.0.1:{port}"), port }
    }

    pub(super) fn before_3_0() -> Self {
        let broker = Self::start();
        broker.cluster().is_old = true;
        broker
    }

    /// The offsets of all groups, as a lag monitor sees them.
    pub(super) fn group_offsets(&self) -> BTreeSet<i64> {
        self.cluster().offsets.values().map(|(offset, _)| *offset).collect()
    }

    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().unwrap()
    }

    /// A client's process is dead: nothing that comes from it does anything.
    pub(super) fn cut_off(&self, client: &str) {
        self.cluster().dead.insert(client.to_owned());
    }

    /// Moves the clock on, and ends what is too old.
    pub(super) fn pass(&self, time_ms: i64) {
        let mut cluster = self.cluster();
        let now_ms = cluster.now_ms + time_ms;
        cluster.set_time(now_ms);
    }

    /// What a reader of committed records gets: in each partition those before the first transaction that is open.
    pub(super) fn committed(&self) -> Vec<Vec<u8>> {
        let cluster = self.cluster();
        let readable = cluster
            .partitions
            .values()
            .flat_map(|batches| batches.iter().take_while(|batch| batch.committed.is_some()));
        readable.filter(|batch| batch.committed == Some(true)).flat_map(|batch| batch.values.iter().cloned()).collect()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.cluster().closed = true;
        // The listener wakes up.
        drop(TcpStream::connect(("127.0.0.1", self.port)));
    }
}

fn serve(mut stream: TcpStream, cluster: &Mutex<Cluster>, port: u16) {
    let _ = stream.set_nodelay(true);
    let mut length = [0; 4];
    let mut request = Vec::new();
    while stream.read_exact(&mut length).is_ok() {
        request.resize(u32::from_be_bytes(length) as usize, 0);
        if stream.read_exact(&mut request).is_err() {
            break;
        }
        let mut answer = Answer::default();
        answer.i32(0);
        respond(Request::new(&request), &mut answer, &mut cluster.lock().unwrap(), port);
        let length = answer.bytes.len() as u32 - 4;
        answer.bytes[..4].copy_from_slice(&length.to_be_bytes());
        if stream.write_all(&answer.bytes).is_err() {
            break;
        }
    }
    let _ = stream.shutdown(Shutdown::Both);
}

fn respond(mut request: Request<'_>, answer: &mut Answer, cluster: &mut Cluster, port: u16) {
    let (api, _version, correlation) = (request.i16(), request.i16(), request.i32());
    let client = request.string();
    answer.i32(correlation);
    let dead = if cluster.dead.contains(&client) { code::TRANSACTIONAL_ID_AUTHORIZATION_FAILED } else { 0 };
    // Between what only the living may do and what is asked for.
    let allowed = |act: &mut dyn FnMut() -> i16| if dead == 0 { act() } else { dead };
    match api {
        0 => {
            let (id, _acks, _timeout) = (request.string(), request.i16(), request.i32());
            let topics = request.list(|request| {
                let topic = request.string();
                let partitions = request.list(|request| {
                    let (partition, records) = (request.i32(), request.bytes());
                    (partition, allowed(&mut || cluster.append(&id, partition, records)))
                });
                (topic, partitions)
            });
            let topics = answer.list(&topics, |answer, (topic, partitions)| {
                answer.string(topic).list(partitions, |answer, (partition, code)| {
                    answer.i32(*partition).i16(*code).i64(0).i64(-1).i64(0);
                });
            });
            topics.i32(0);
        }
        3 => {
            answer.i32(0).list(&[()], |answer, ()| {
                answer.i32(0).string("127.0.0.1").i32(i32::from(port)).absent();
            });
            answer.absent().i32(0).list(&[()], |answer, ()| {
                let partitions: Vec<i32> = (0..PARTITIONS).collect();
                answer.i16(0).string(TOPIC).i8(0).list(&partitions, |answer, partition| {
                    answer.i16(0).i32(*partition).i32(0);
                    // Replicas, and those in sync.
                    answer.i32(1).i32(0).i32(1).i32(0);
                });
            });
        }
        9 => {
            let group = request.string();
            let topics = request.list(|request| (request.string(), request.list(Request::i32)));
            let topics = answer.i32(0).list(&topics, |answer, (topic, partitions)| {
                answer.string(topic).list(partitions, |answer, partition| {
                    let known = cluster.offsets.get(&(group.clone(), *partition));
                    let (offset, note) = known.map_or((-1, ""), |(offset, note)| (*offset, note));
                    answer.i32(*partition).i64(offset).i32(-1).string(note).i16(0);
                });
            });
            topics.i16(0);
        }
        10 => {
            answer.i32(0).i16(0).absent().i32(0).string("127.0.0.1").i32(i32::from(port));
        }
        18 => {
            let apis: Vec<_> = APIS.into_iter().filter(|(api, _)| !cluster.is_old || *api < 61).collect();
            answer
                .flexible()
                .i16(0)
                .list(&apis, |answer, (api, version)| answer.i16(*api).i16(*version).i16(*version).tags());
            answer.i32(0).tags();
        }
        22 => {
            let (id, timeout_ms) = (request.string(), request.i32());
            let (code, producer, epoch) = if dead == 0 { cluster.init(&id, timeout_ms) } else { (dead, -1, -1) };
            answer.i32(0).i16(code).i64(producer).i16(epoch);
        }
        24 => {
            let (id, producer, epoch) = (request.string(), request.i64(), request.i16());
            let code = allowed(&mut || cluster.begin(&id, producer, epoch));
            let topics = request.list(|request| (request.string(), request.list(Request::i32)));
            answer.i32(0).list(&topics, |answer, (topic, partitions)| {
                answer.string(topic).list(partitions, |answer, partition| {
                    answer.i32(*partition).i16(code);
                });
            });
        }
        25 => {
            let (id, producer, epoch) = (request.string(), request.i64(), request.i16());
            answer.i32(0).i16(allowed(&mut || cluster.begin(&id, producer, epoch)));
        }
        26 => {
            let (id, producer, epoch, commits) = (request.string(), request.i64(), request.i16(), request.i8() == 1);
            answer.i32(0).i16(allowed(&mut || cluster.end_for(&id, producer, epoch, commits)));
        }
        28 => {
            let (id, group, producer, epoch) = (request.string(), request.string(), request.i64(), request.i16());
            let code = allowed(&mut || cluster.check(&id, producer, epoch));
            let topics = request.list(|request| {
                let topic = request.string();
                let partitions = request.list(|request| {
                    let (partition, offset, _epoch, note) =
                        (request.i32(), request.i64(), request.i32(), request.string());
                    if let Some(known) = cluster.transactions.get_mut(&id).filter(|_| code == 0) {
                        known.offsets.insert((group.clone(), partition), (offset, note));
                    }
                    partition
                });
                (topic, partitions)
            });
            answer.i32(0).list(&topics, |answer, (topic, partitions)| {
                answer.string(topic).list(partitions, |answer, partition| {
                    answer.i32(*partition).i16(code);
                });
            });
        }
        61 => describe_producers(request, answer, cluster),
        65 => describe_transactions(request, answer, cluster),
        66 => list_transactions(request, answer, cluster),
        _ => unreachable!("the client does not ask for what is not offered"),
    }
}

fn name(state: State) -> &'static str {
    match state {
        State::Empty => "Empty",
        State::Ongoing => "Ongoing",
        State::CompleteCommit => "CompleteCommit",
        State::CompleteAbort => "CompleteAbort",
    }
}

fn list_transactions(mut request: Request<'_>, answer: &mut Answer, cluster: &Cluster) {
    request.flexible();
    request.tags();
    let (states, producers) = (request.list(Request::string), request.list(Request::i64));
    let is_wanted = |known: &Transaction| {
        (states.is_empty() || states.iter().any(|state| state == name(known.state)))
            && (producers.is_empty() || producers.contains(&known.producer))
    };
    let wanted: Vec<_> = cluster.transactions.iter().filter(|(_, known)| is_wanted(known)).collect();
    answer.flexible().tags();
    answer.i32(0).i16(0).list(&[], |_, ()| {}).list(&wanted, |answer, (id, known)| {
        answer.string(id).i64(known.producer).string(name(known.state)).tags();
    });
    answer.tags();
}

fn describe_transactions(mut request: Request<'_>, answer: &mut Answer, cluster: &Cluster) {
    request.flexible();
    request.tags();
    let ids = request.list(Request::string);
    answer.flexible().tags();
    answer.i32(0).list(&ids, |answer, id| {
        match cluster.transactions.get(id) {
            Some(known) => {
                answer.i16(0).string(id).string(name(known.state)).i32(known.timeout_ms as i32).i64(known.since_ms);
                answer.i64(known.producer).i16(known.epoch);
            }
            None => {
                answer.i16(code::TRANSACTIONAL_ID_NOT_FOUND).string(id).string("").i32(0).i64(0).i64(-1).i16(-1);
            }
        }
        answer.list(&[], |_, ()| {}).tags();
    });
    answer.tags();
}

fn describe_producers(mut request: Request<'_>, answer: &mut Answer, cluster: &Cluster) {
    request.flexible();
    request.tags();
    let topics = request.list(|request| {
        let topic = (request.string(), request.list(Request::i32));
        request.tags();
        topic
    });
    answer.flexible().tags();
    answer.i32(0).list(&topics, |answer, (topic, partitions)| {
        let partitions = answer.string(topic).list(partitions, |answer, partition| {
            let batches = cluster.partitions.get(partition).into_iter().flatten().enumerate();
            let open: Vec<_> = batches.filter(|(_, batch)| batch.committed.is_none()).collect();
            let open = answer.i32(*partition).i16(0).absent().list(&open, |answer, (at, batch)| {
                answer.i64(batch.producer).i32(i32::from(batch.epoch)).i32(0).i64(0).i32(0).i64(*at as i64).tags();
            });
            open.tags();
        });
        partitions.tags();
    });
    answer.tags();
}
