//! How many frames a writer sends to a peer.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use perennial_exchange::EventTime::{Idle, Watermark};
use perennial_exchange::{
    ChannelKey, Counters, Element, Gate, OutChannel, Peer, Room, Route, Writer, WriterControl, WriterSettings,
};
use perennial_types::{JobId, MaxParallelism};

use crate::barriers::barrier;
use crate::exchange::{network_with, wait_for};

const WATERMARK_FRAME: u64 = 28;
const BARRIER_FRAME: u64 = 38;

/// A writer whose consumers alternate between two peers, which it knows by host name.
fn writer(consumers: u32) -> (Writer<u64>, Vec<Arc<Gate>>, Arc<Counters>) {
    let job = JobId::random();
    let [(from, _), peers @ ..] = ["a", "b", "c"].map(|name| network_with(job, name, 2, None));
    let room = Arc::new(Room::new(Arc::default()));
    let ends = (0..consumers).zip(peers.iter().cycle()).map(|(consumer, (to, peer))| {
        let key = ChannelKey { edge: 0, producer: (0, 0), consumer: (consumer, 0) };
        let gate = Arc::new(Gate::new(1));
        to.register_input(key, Arc::clone(&gate), 0);
        let peer = Peer { address: peer.address.replace("127.0.0.1", "localhost"), ..peer.clone() };
        (OutChannel::Remote(from.open(&peer, &key, Arc::clone(&room)).unwrap()), gate)
    });
    let (channels, gates) = ends.unzip();
    wait_for("credit", || room.is_free());
    let counters = Arc::<Counters>::default();
    let settings = WriterSettings { segment_bytes: 1024, credit: 2 };
    (
        Writer::new(channels, Route::Global, MaxParallelism::default_for(1), settings, Arc::clone(&counters)),
        gates,
        counters,
    )
}

#[test]
fn a_watermark_or_barrier_is_one_frame_per_peer_at_any_parallelism() {
    for consumers in [8, 32, 128] {
        let (mut writer, gates, counters) = writer(consumers);
        writer.watermark(Watermark(5)).unwrap();
        writer.barrier(barrier(1)).unwrap();
        assert_eq!(counters.remote_bytes_out.load(Ordering::Relaxed), 2 * (WATERMARK_FRAME + BARRIER_FRAME));
        wait_for("both at each consumer", || gates.iter().all(|gate| gate.waiting() == 2));
    }
}

#[test]
fn a_burst_of_watermarks_is_merged_and_its_last_one_arrives() {
    let (writer, gates, counters) = writer(32);
    let mut writer = writer.with_watermark_interval(Duration::from_millis(200));
    let start = std::time::Instant::now();
    (0..=1000).for_each(|time| writer.watermark(Watermark(time)).unwrap());
    let allowed = 2 + start.elapsed().as_millis() as u64 / 100;
    wait_for("the held watermark", || writer.flush().unwrap());
    assert!(counters.remote_bytes_out.load(Ordering::Relaxed) <= allowed * 2 * WATERMARK_FRAME);
    for gate in gates {
        wait_for("the last watermark", || matches!(gate.take(), Some((_, Element::Watermark(Watermark(1000))))));
    }
}

#[test]
fn the_watermark_that_catches_up_after_idleness_is_not_held() {
    let mut writer = writer(8).0.with_watermark_interval(Duration::from_secs(1));
    for time in [Watermark(1), Idle, Watermark(1), Watermark(9)] {
        writer.watermark(time).unwrap();
        assert_eq!(writer.watermark_due(), None);
    }
}
