//! What some processes send to others and how much CPU time they take, as the kernel counts it.

use std::collections::HashMap;
use std::fmt;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_tests::usage_of;

/// What the senders used during some time.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cost {
    /// TCP segments with data.
    pub(crate) packets: f64,
    pub(crate) bytes: f64,
    pub(crate) cpu_seconds: f64,
    pub(crate) seconds: f64,
}

impl Cost {
    /// The cost of one of `count` equal parts.
    pub(crate) fn per(self, count: f64) -> Self {
        Self {
            packets: self.packets / count,
            bytes: self.bytes / count,
            cpu_seconds: self.cpu_seconds / count,
            seconds: self.seconds / count,
        }
    }

    /// Without what `background` would have cost in the same time.
    pub(crate) fn without(self, background: Self) -> Self {
        self.minus(background.per(background.seconds / self.seconds))
    }

    fn minus(self, other: Self) -> Self {
        Self {
            packets: self.packets - other.packets,
            bytes: self.bytes - other.bytes,
            cpu_seconds: self.cpu_seconds - other.cpu_seconds,
            ..self
        }
    }
}

impl fmt::Display for Cost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0} packets, {:.0} KB, {:.0} ms of CPU", self.packets, self.bytes / 1e3, self.cpu_seconds * 1e3)
    }
}

/// Measures processes, by pid. Only connections that stay open are counted.
pub(crate) struct Meter {
    pub(crate) senders: Vec<u32>,
    pub(crate) receivers: Vec<u32>,
}

impl Meter {
    pub(crate) fn among(pids: Vec<u32>) -> Self {
        Self { senders: pids.clone(), receivers: pids }
    }

    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Cost)> {
        let before = self.totals()?;
        let start = Instant::now();
        let result = work()?;
        let cost = self.totals()?.minus(before);
        ensure!(cost.bytes >= 0.0, "a connection was closed during the measurement");
        Ok((result, Cost { seconds: start.elapsed().as_secs_f64(), ..cost }))
    }

    /// The cost of one second, averaged over `time`.
    pub(crate) fn rate(&self, time: Duration) -> Result<Cost> {
        let ((), cost) = self.measure(|| {
            std::thread::sleep(time);
            Ok(())
        })?;
        Ok(cost.per(cost.seconds))
    }

    fn totals(&self) -> Result<Cost> {
        let output = Command::new("ss").args(["-tinpHO", "src", "127.0.0.1"]).output();
        let output = output.context("cannot run `ss` (Debian: apt install iproute2)")?;
        ensure!(output.status.success(), "`ss` failed: {}", String::from_utf8_lossy(&output.stderr));
        let listing = String::from_utf8_lossy(&output.stdout);
        let sockets: HashMap<_, _> = listing.lines().filter_map(|line| Some((addresses(line)?, line))).collect();
        let is_of = |pids: &[u32], line| pids.contains(&(number(line, "pid=") as u32));
        let mut totals = Cost::default();
        for (&(own, peer), &line) in &sockets {
            if is_of(&self.senders, line)
                && sockets.get(&(peer, own)).is_some_and(|other| is_of(&self.receivers, other))
            {
                totals.packets += number(line, "data_segs_out:") as f64;
                totals.bytes += number(line, "bytes_sent:") as f64;
            }
        }
        for pid in &self.senders {
            totals.cpu_seconds += usage_of(*pid)?.cpu_seconds;
        }
        Ok(totals)
    }
}

/// The local and the peer address in a line of `ss`.
fn addresses(line: &str) -> Option<(&str, &str)> {
    let mut columns = line.split_whitespace().skip(3);
    columns.next().zip(columns.next())
}

/// The number after `label`, or 0: `ss` omits counters that are zero.
pub(crate) fn number(text: &str, label: &str) -> u64 {
    let digits = text.split_once(label).and_then(|(_, rest)| rest.trim_start().split([' ', ',']).next());
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

pub(crate) fn megabytes(kib: u64) -> f64 {
    kib as f64 * 1024.0 / 1e6
}
