//! Threads and memory of wide exchanges. They are measured for the whole process, so this binary has a single test.

#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_exchange::{
    ChannelKey, Cork, Gate, Network, OutChannel, Peer, Room, Route, Writer, WriterControl, WriterSettings,
};
use perennial_types::{JobId, MaxParallelism};

/// The defaults.
const SETTINGS: WriterSettings = WriterSettings { segment_bytes: 64 << 10, credit: 8 };

fn status(field: &str) -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    status.split_whitespace().skip_while(|word| *word != field).nth(1).unwrap().parse().unwrap()
}

fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timeout while waiting for {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn network(name: usize) -> (Network, Peer) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = Peer { name: name.to_string(), address: listener.local_addr().unwrap().to_string() };
    let job = JobId::from_bytes([1; 16]);
    (Network::start(listener, job, name.to_string(), SETTINGS.credit, None, Duration::from_secs(60)).unwrap(), peer)
}

/// One writer and one gate with `width` remote channels between them: what a slot holds for one shuffle.
struct Shuffle {
    writer: Writer<(u32, String)>,
    gate: Arc<Gate>,
    room: Arc<Room>,
}

fn shuffle(from: &Network, (to, peer): &(Network, Peer), edge: u32, width: u32) -> Shuffle {
    let gate = Arc::new(Gate::new(width as usize));
    let room = Arc::new(Room::new(Arc::default()));
    let cork = Cork::begin();
    let channels = (0..width).map(|index| {
        let key = ChannelKey { edge, producer: (index, 0), consumer: (0, 0) };
        to.register_input(key, Arc::clone(&gate), index as usize);
        OutChannel::Remote(from.open(peer, &key, Arc::clone(&room)).unwrap())
    });
    let route = Route::Custom(Box::new(|row: &(u32, String), _| row.0));
    let writer = Writer::new(channels.collect(), route, MaxParallelism::default_for(1), SETTINGS, Arc::default());
    drop(cork);
    wait_for("credit", || room.is_free());
    Shuffle { writer: writer.with_gate_channels(width as usize), gate, room }
}

fn an_executor_has_one_network_thread() {
    let before = status("Threads:");
    let executors: Vec<_> = (0..8).map(network).collect();
    let pairs = executors.iter().flat_map(|from| executors.iter().map(move |to| (from, to)));
    let _connected: Vec<_> = pairs.zip(0..).map(|(((from, _), to), edge)| shuffle(from, to, edge, 1)).collect();
    assert_eq!(status("Threads:") - before, executors.len());
}

fn two_full_shuffles_take_less_than_64_mb() {
    let [(from, _), to] = [0, 1].map(network);
    // Kept, so that a later case does not reuse their memory.
    let mut full = Vec::new();
    for (width, text_bytes) in [(256, 80), (1600, 80), (1600, 3000)] {
        let before = status("RssAnon:");
        for _ in 0..2 {
            let mut shuffle = shuffle(&from, &to, full.len() as u32, width);
            while shuffle.room.is_free() {
                let _cork = Cork::begin();
                shuffle.writer.push(&mut (0..width).map(|index| (index, "x".repeat(text_bytes))).collect()).unwrap();
            }
            shuffle.writer.end().unwrap();
            wait_for("all batches", || shuffle.gate.has_ended(width as usize - 1));
            full.push(shuffle);
        }
        let kb = status("RssAnon:").saturating_sub(before);
        println!("{width} channels, texts of {text_bytes} bytes: {kb} KB");
        assert!(kb <= 64 << 10);
    }
}

fn oversized_records_share_the_reserve() {
    let [(from, _), to] = [0, 1].map(network);
    let Shuffle { mut writer, gate, .. } = shuffle(&from, &to, 0, 256);
    writer.push(&mut (0..12).map(|index| (index, "x".repeat(1_000_000))).collect()).unwrap();
    for round in 0..3 {
        let mut taken = Vec::new();
        wait_for("four records", || {
            writer.drain().unwrap();
            taken.extend(std::iter::from_fn(|| gate.take()).map(|(channel, _)| channel));
            taken.len() >= 4
        });
        assert_eq!((taken.len(), writer.drain().unwrap()), (4, round == 2));
        taken.into_iter().for_each(|channel| gate.worked_off(channel, None));
    }
}

#[test]
fn threads_and_memory_do_not_grow_with_the_job() {
    an_executor_has_one_network_thread();
    two_full_shuffles_take_less_than_64_mb();
    oversized_records_share_the_reserve();
}
