//! Writes numbers at a steady rate, each with the time at which it was sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use perennial_bench::stats::unix_us;
use perennial_kafka::producer::Producer;
use perennial_kafka::records::NewRecord;
use perennial_kafka::settings::Settings;

use crate::jobs::INPUT;
use crate::topic::{PATIENCE, cluster, send, value};

/// Time between two bursts of records.
const BURST_EVERY: Duration = Duration::from_millis(1);

/// A thread that writes.
pub(crate) struct Load {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Result<u64>>,
}

impl Load {
    /// Begins with number 0.
    pub(crate) fn start(settings: &Settings, per_second: u64) -> Result<Self> {
        let producer = Producer::start(cluster(settings), settings.producer.clone())?;
        let is_over = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_over);
        let thread = thread::spawn(move || {
            let (start, mut number) = (Instant::now(), 0);
            while !seen.load(Ordering::Relaxed) {
                let due = (start.elapsed().as_secs_f64() * per_second as f64) as u64;
                while number < due {
                    let sent_us = unix_us();
                    let (value, timestamp) = (value([number, sent_us]), (sent_us / 1000) as i64);
                    let record = NewRecord { timestamp, value: Some(&value), ..NewRecord::default() };
                    send(&producer, INPUT, None, &record)?;
                    number += 1;
                }
                thread::sleep(BURST_EVERY);
            }
            producer.flush().wait(PATIENCE)?;
            Ok(number)
        });
        Ok(Self { is_over, thread })
    }

    /// Ends it. Gives how many records were written.
    pub(crate) fn end(self) -> Result<u64> {
        self.is_over.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow!("the thread that writes has panicked"))?
    }
}
