//! Large files on the disk of a log: the log comes first.
//!
//! A sync waits for whatever the disk was given before. So large files get there in pieces, one at a time, each with a sync of its own, and
//! then the disk has a pause as long as the piece took. While the log's own syncs stay about as quick as in quiet times, pieces grow and
//! pauses shrink.

mod history;

use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_types::lock;

use self::history::History;
use crate::spawn_blocking;

/// Bytes of the smallest piece, and of the largest.
const PIECE_BYTES: usize = 256 << 10;
const PIECE_BYTES_MAX: usize = 1 << 20;

/// Less than this does not wait for its turn: to sync it costs the disk no more than a sync of the log.
const SMALL_BYTES: usize = 64 << 10;

/// What a sync of the log takes in quiet times, as long as nobody has seen it; and the shortest time that makes a difference to anybody.
const QUIET_AT_FIRST: Duration = Duration::from_millis(5);
const QUIET_MIN: Duration = Duration::from_millis(2);

/// Enough for the log to start a sync ahead of the next piece. A longer pause would only halve the throughput of a slow disk.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A log that has not synced for so long is at rest.
const REST: Duration = Duration::from_secs(1);

/// Lets writers onto the disk one after the other, as long as the log does not suffer. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DiskGate(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    turn: Arc<tokio::sync::Mutex<()>>,
    pace: Mutex<Pace>,
    times: Mutex<Times>,
}

#[derive(Debug, Default)]
struct Times {
    log: History,
    files: History,
    /// When the writes in progress began, the oldest first.
    writes: Vec<Instant>,
}

impl Default for DiskGate {
    fn default() -> Self {
        Self(Arc::new(Inner {
            turn: Arc::default(),
            times: Mutex::default(),
            pace: Mutex::new(Pace::new(Instant::now())),
        }))
    }
}

impl DiskGate {
    /// The log has synced, which took so long.
    pub fn log_synced(&self, took: Duration) {
        let now = Instant::now();
        lock(&self.0.pace).log_synced(took, now);
        lock(&self.0.times).log.record(took, now);
    }

    /// How long the latest syncs of the log took; empty if there were too few lately.
    pub fn log_sync_times(&self) -> Vec<Duration> {
        lock(&self.0.times).log.samples(Instant::now())
    }

    /// The same for the writes of files, without the wait for their turn.
    pub fn write_times(&self) -> Vec<Duration> {
        lock(&self.0.times).files.samples(Instant::now())
    }

    /// The age of the oldest write in progress; zero without one.
    pub fn oldest_write(&self) -> Duration {
        lock(&self.0.times).writes.first().map(Instant::elapsed).unwrap_or_default()
    }

    fn timed<T>(&self, write: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        lock(&self.0.times).writes.push(began);
        let written = write();
        let (now, mut times) = (Instant::now(), lock(&self.0.times));
        times.writes.retain(|other| *other != began);
        times.files.record(now - began, now);
        written
    }

    /// How many bytes to gather for the next piece of a file. The first one is large: most files are over with it, and wait for one sync.
    pub fn piece_bytes(&self, is_first: bool) -> usize {
        if is_first { PIECE_BYTES_MAX } else { lock(&self.0.pace).piece_bytes }
    }

    /// Waits for its turn, then does what writes so many bytes and syncs them.
    pub async fn write<T: Send + 'static>(
        &self,
        bytes: usize,
        write: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let gate = self.clone();
        if bytes < SMALL_BYTES {
            return spawn_blocking(move || gate.timed(write)).await.map_err(io::Error::other)?;
        }
        let turn = Arc::clone(&self.0.turn).lock_owned().await;
        let free = lock(&self.0.pace).free;
        tokio::time::sleep_until(free.into()).await;
        let written = spawn_blocking(move || {
            // The thread holds the turn. Otherwise each cancelled caller would leave another thread on a hanging disk.
            let (_turn, began) = (turn, Instant::now());
            lock(&gate.0.pace).writing = true;
            let written = gate.timed(write);
            lock(&gate.0.pace).wrote(began, Instant::now());
            written
        });
        written.await.map_err(io::Error::other)?
    }
}

#[derive(Debug)]
struct Pace {
    piece_bytes: usize,
    /// How long a pause is, as a part of the time that the piece before it took.
    pause: f64,
    /// No piece is written before.
    free: Instant,
    writing: bool,
    /// What 99 of 100 syncs of the log take at most while no piece is written.
    quiet: Duration,
    log_synced: Instant,
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self { piece_bytes: PIECE_BYTES, pause: 1.0, free: now, writing: false, quiet: QUIET_AT_FIRST, log_synced: now }
    }

    fn log_synced(&mut self, took: Duration, now: Instant) {
        self.log_synced = now;
        let alone = !self.writing && now.checked_sub(took).is_some_and(|began| began >= self.free);
        if alone {
            // In balance, one sync in a hundred takes longer.
            let by = if took > self.quiet { 1.1 } else { 0.999 };
            self.quiet = self.quiet.mul_f64(by).max(QUIET_MIN);
        } else if took > self.quiet * 2 {
            (self.piece_bytes, self.pause) = (PIECE_BYTES, 1.0);
        } else {
            self.grow();
        }
    }

    fn wrote(&mut self, began: Instant, now: Instant) {
        self.writing = false;
        if now.duration_since(self.log_synced) >= REST {
            self.grow();
        }
        self.free = now + now.duration_since(began).mul_f64(self.pause).min(PAUSE_MAX);
    }

    /// Pieces first, then the share of the time in which they are written.
    fn grow(&mut self) {
        if self.piece_bytes < PIECE_BYTES_MAX {
            self.piece_bytes = (self.piece_bytes + PIECE_BYTES / 4).min(PIECE_BYTES_MAX);
        } else {
            self.pause = (self.pause - 0.05).max(0.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Writes a piece for so long, while the log syncs for so long.
    fn write(pace: &mut Pace, now: &mut Instant, piece: Duration, sync: Option<Duration>) {
        let began = (*now).max(pace.free);
        pace.writing = true;
        *now = began + piece;
        if let Some(sync) = sync {
            pace.log_synced(sync, *now);
        }
        pace.wrote(began, *now);
    }

    #[test]
    fn pieces_grow_and_pauses_shrink_until_the_log_suffers() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        write(&mut pace, &mut now, 4 * MS, None);
        assert_eq!((pace.piece_bytes, pace.free - now), (PIECE_BYTES, 4 * MS));
        for _ in 0..100 {
            write(&mut pace, &mut now, 4 * MS, Some(5 * MS));
        }
        assert_eq!((pace.piece_bytes, pace.free - now), (PIECE_BYTES_MAX, Duration::ZERO));
        write(&mut pace, &mut now, 4 * MS, Some(11 * MS));
        assert_eq!((pace.piece_bytes, pace.free - now), (PIECE_BYTES, 4 * MS));
    }

    #[test]
    fn a_log_at_rest_leaves_the_disk_to_others() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        now += REST;
        for _ in 0..100 {
            write(&mut pace, &mut now, 4 * MS, None);
        }
        assert_eq!((pace.piece_bytes, pace.free - now), (PIECE_BYTES_MAX, Duration::ZERO));
    }

    #[test]
    fn what_is_quick_depends_on_the_disk() {
        let mut now = Instant::now();
        let mut pace = Pace::new(now);
        for _ in 0..1000 {
            now += 100 * MS;
            pace.log_synced(30 * MS, now);
        }
        assert!(pace.quiet >= 30 * MS && pace.quiet < 40 * MS, "{:?}", pace.quiet);
        write(&mut pace, &mut now, 40 * MS, Some(50 * MS));
        assert!(pace.piece_bytes > PIECE_BYTES);
    }

    #[test]
    fn a_slow_disk_does_not_idle_for_seconds() {
        let began = Instant::now();
        let ended = began + Duration::from_secs(2);
        let mut pace = Pace::new(began);
        pace.wrote(began, ended);
        assert_eq!(pace.free - ended, PAUSE_MAX);
    }
}
