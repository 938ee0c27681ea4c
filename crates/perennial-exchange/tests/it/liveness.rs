//! Connections that stay open and deliver nothing.

#![expect(clippy::indexing_slicing, clippy::unwrap_used, reason = "helpers of tests")]

use std::cell::RefCell;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use perennial_exchange::{
    ChannelKey, Element, ExchangeError, Gate, Network, OutChannel, Peer, RemoteSender, Room, Signal,
};
use perennial_security::Members;
use perennial_types::JobId;

use crate::exchange::certificate;

const KEY: ChannelKey = ChannelKey { edge: 0, producer: (0, 0), consumer: (0, 0) };

/// One direction of a proxy.
#[derive(Default)]
struct Direction {
    drops: AtomicBool,
    reads: AtomicUsize,
}

impl Direction {
    /// Never passes on the end of the connection: each side has to notice the fault by itself.
    fn forward(self: Arc<Self>, mut from: TcpStream, mut to: TcpStream) {
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                self.reads.fetch_add(1, Ordering::SeqCst);
                if !self.drops.load(Ordering::SeqCst) {
                    _ = to.write_all(&buffer[..count]);
                }
            }
        });
    }
}

/// A channel from `a` to `b` through a proxy. Its consumer reads nothing.
struct Link {
    room: Arc<Room>,
    gate: Arc<Gate>,
    data: Arc<Direction>,
    credit: Arc<Direction>,
    _open: (RemoteSender, [TcpStream; 2]),
}

fn network(job: JobId, name: &str, members: Option<Arc<Members>>) -> (Network, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (Network::start(listener, job, name.to_owned(), 2, members, Duration::from_secs(2)).unwrap(), address)
}

fn open(from: &Network, listener: &TcpListener) -> (RemoteSender, Arc<Room>) {
    let peer = Peer { name: "b".to_owned(), address: listener.local_addr().unwrap().to_string() };
    let room = Arc::new(Room::new(Arc::new(Signal::new())));
    (from.open(&peer, &KEY, Arc::clone(&room)).unwrap(), room)
}

fn link(members: Option<Arc<Members>>) -> Link {
    let job = JobId::random();
    let ((a, _), (b, address)) = (network(job, "a", members.clone()), network(job, "b", members));
    let gate = Arc::new(Gate::new(1));
    b.register_input(KEY, Arc::clone(&gate), 0);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let (sender, room) = open(&a, &proxy);
    let (near, far) = (proxy.accept().unwrap().0, TcpStream::connect(address).unwrap());
    let (data, credit) = (Arc::<Direction>::default(), Arc::<Direction>::default());
    Arc::clone(&data).forward(near.try_clone().unwrap(), far.try_clone().unwrap());
    Arc::clone(&credit).forward(far.try_clone().unwrap(), near.try_clone().unwrap());
    wait_for("credit", || room.is_free());
    Link { room, gate, data, credit, _open: (sender, [near, far]) }
}

fn wait_for(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timeout while waiting for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn unreachable(error: &ExchangeError) -> Option<&str> {
    error.unreachable.as_deref()
}

#[test]
#[ignore = "depends on real time"]
fn both_ends_notice_a_loss_in_either_direction() {
    let links = [link(None), link(None), link(Some(certificate())), link(Some(certificate()))];
    for (index, link) in links.iter().enumerate() {
        [&link.data, &link.credit][index % 2].drops.store(true, Ordering::SeqCst);
    }
    for link in &links {
        wait_for("both failures", || link.room.failure().is_some() && link.gate.failure().is_some());
        let (producer, consumer) = (link.room.failure().unwrap(), link.gate.failure().unwrap());
        assert_eq!((unreachable(producer), unreachable(consumer)), (Some("b"), Some("a")), "{producer}; {consumer}");
        assert!(producer.reason.starts_with("a cannot reach it"), "{producer}");
    }
}

/// Under back-pressure neither data nor credit is sent, as here.
#[test]
#[ignore = "depends on real time"]
fn a_connection_without_data_and_credit_stays_open() {
    for link in [link(None), link(Some(certificate()))] {
        // The timeout is six intervals.
        wait_for("heartbeats for twice the timeout", || link.data.reads.load(Ordering::SeqCst) > 16);
        assert_eq!((link.room.failure(), link.gate.failure()), (None, None));
    }
}

#[test]
fn a_peer_that_never_answers_is_unreachable() {
    let (a, _) = network(JobId::random(), "a", None);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (_sender, room) = open(&a, &silent);
    wait_for("the failure", || room.failure().is_some());
    assert_eq!(unreachable(room.failure().unwrap()), Some("b"), "{:?}", room.failure());
}

#[test]
#[ignore = "depends on real time"]
fn the_end_of_a_finished_producer_arrives_after_an_outage() {
    let job = JobId::random();
    let (a, _) = network(job, "a", None);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    OutChannel::Remote(open(&a, &listener).0).end();
    // The first attempt takes the whole timeout. A second one shows that the sender has not given up.
    listener.set_nonblocking(true).unwrap();
    let attempts = RefCell::new(Vec::new());
    wait_for("another attempt", || {
        attempts.borrow_mut().extend(listener.accept());
        attempts.borrow().len() > 1
    });
    drop(attempts);
    listener.set_nonblocking(false).unwrap();
    let b = Network::start(listener, job, "b".to_owned(), 2, None, Duration::from_secs(2)).unwrap();
    let gate = Arc::new(Gate::new(1));
    b.register_input(KEY, Arc::clone(&gate), 0);
    wait_for("the end", || matches!(gate.take(), Some((_, Element::End))));
}
