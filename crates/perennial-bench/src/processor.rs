//! Processor time: what a program takes of it is the same on a busy machine, as far as anything is.

use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use perennial_tests::usage_of;

/// Cores that other processes may use while something is measured.
pub const QUIET_CORES: f64 = 0.15;

/// What this process has taken so far.
pub fn own_seconds() -> f64 {
    usage_of(std::process::id()).map_or(f64::NAN, |usage| usage.cpu_seconds)
}

/// CPU seconds of the child processes that have been waited for.
pub fn children_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").context("/proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').context("/proc/self/stat has no process name")?;
    // cutime and cstime.
    let ticks: u64 = fields.split_whitespace().skip(13).take(2).map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// Runs a program to its end. It prints its processor time last.
pub fn seconds_of(command: &mut Command) -> Result<f64> {
    let done = command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot run {command:?}"))?;
    let printed = String::from_utf8_lossy(&done.stdout);
    let seconds = printed.lines().last().and_then(|line| line.parse().ok()).filter(|_| done.status.success());
    seconds.with_context(|| format!("{command:?} has failed: {printed}"))
}

/// Seconds of processor time that all processors together have spent on anything, or were refused by the host.
pub fn machine_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
    let all = stat
        .lines()
        .next()
        .and_then(|line| line.strip_prefix("cpu "))
        .context("/proc/stat does not begin with `cpu`")?;
    let ticks: Vec<u64> = all.split_whitespace().filter_map(|field| field.parse().ok()).collect();
    // user nice system idle iowait irq softirq steal; guests are in user.
    let busy: u64 = [0, 1, 2, 5, 6, 7].iter().filter_map(|field| ticks.get(*field)).sum();
    Ok(busy as f64 / rustix::param::clock_ticks_per_second() as f64)
}
