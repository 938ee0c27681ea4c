//! Reads committed results as they come, and says what was seen in some stretch of time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, anyhow};
use perennial_bench::stats::{Samples, unix_us};
use perennial_kafka::settings::Settings;
use perennial_kafka::{Consumer, Event, Start};

use crate::jobs::OUTPUT;
use crate::topic::{numbers, partitions};

/// Longest wait of the reading thread before it looks whether it is to end.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A thread that reads results.
pub(crate) struct Watch {
    is_over: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    thread: JoinHandle<Result<Track>>,
}

/// All results that came.
#[derive(Debug, Default)]
pub(crate) struct Track {
    /// When results came, and when each had been sent, in µs since 1970.
    arrivals: Vec<(u64, u64)>,
    /// The counts of each key.
    counts: BTreeMap<u64, Vec<u64>>,
}

impl Watch {
    pub(crate) fn start(settings: &Settings) -> Result<Self> {
        let Settings { bootstrap, dial, consumer, .. } = settings.clone();
        let consumer = Consumer::new(bootstrap, dial, Vec::new(), consumer, || {})?;
        consumer.assign(partitions(OUTPUT).map(|partition| (partition, Start::Earliest)));
        let (is_over, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (seen, counted) = (Arc::clone(&is_over), Arc::clone(&count));
        let thread = thread::spawn(move || {
            let (mut track, mut unpacked) = (Track::default(), Vec::new());
            while !seen.load(Ordering::Relaxed) {
                let Some(Event::Fetched(mut fetched)) = consumer.wait(LOOK_EVERY)? else { continue };
                let at = unix_us();
                while fetched.read_batch(&mut unpacked, |record| track.add(at, numbers(record.value)))? {}
                counted.store(track.arrivals.len() as u64, Ordering::Relaxed);
            }
            Ok(track)
        });
        Ok(Self { is_over, count, thread })
    }

    /// Results so far.
    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn end(self) -> Result<Track> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("the thread that reads has panicked"))?
    }
}

impl Track {
    fn add(&mut self, at: u64, [key, count, sent]: [u64; 3]) {
        self.arrivals.push((at, sent));
        self.counts.entry(key).or_default().push(count);
    }

    /// How old results were that came between these times.
    pub(crate) fn ages(&self, from: u64, to: u64) -> Samples {
        let within = self.arrivals.iter().filter(|(at, _)| (from..to).contains(at));
        within.map(|(at, sent)| Duration::from_micros(at.saturating_sub(*sent))).collect()
    }

    /// The longest time without results that ended between these times.
    pub(crate) fn standstill(&self, from: u64, to: u64) -> Duration {
        let pauses = self.arrivals.windows(2).filter_map(|pair| match pair {
            [(before, _), (at, _)] if (from..to).contains(at) => Some(at - before),
            _ => None,
        });
        Duration::from_micros(pauses.max().unwrap_or_default())
    }

    /// Results that are missing or there twice: those of each key have to count from 1 on.
    pub(crate) fn wrong(mut self, records: u64) -> u64 {
        let results = self.arrivals.len() as u64;
        let counts = self.counts.values_mut().map(|counts| {
            counts.sort_unstable();
            (1..).zip(counts.iter()).filter(|(expected, count)| expected != *count).count() as u64
        });
        counts.sum::<u64>() + results.abs_diff(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn track(results: &[(u64, [u64; 3])]) -> Track {
        let mut track = Track::default();
        results.iter().for_each(|(at, result)| track.add(*at, *result));
        track
    }

    #[test]
    fn a_pause_counts_where_it_ends() {
        let track = track(&[(100, [0, 1, 90]), (300, [0, 2, 110]), (310, [0, 3, 290])]);
        assert_eq!(track.standstill(0, 300), Duration::ZERO);
        assert_eq!(track.standstill(150, 400), Duration::from_micros(200));
        assert_eq!(track.ages(300, 400).longest(), Duration::from_micros(190));
    }

    #[test]
    fn missing_and_doubled_results_are_seen() {
        let exact = [(1, [0, 2, 0]), (1, [0, 1, 0]), (1, [7, 1, 0])];
        assert_eq!(track(&exact).wrong(3), 0);
        assert_eq!(track(&exact).wrong(4), 1);
        let doubled = [(1, [0, 1, 0]), (1, [0, 1, 0])];
        assert_eq!(track(&doubled).wrong(2), 1);
    }
}
