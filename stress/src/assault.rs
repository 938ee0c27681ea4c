//! A job that works with a server, while the cluster's processes and the server are killed.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use perennial_tests::{Cluster, Report, Submission};

use crate::interrupt;
use crate::strikes::Strikes;
use perennial_chaos::Random;

/// Time from one end of the server to the next, in milliseconds.
const SERVER_MS: std::ops::Range<u64> = 10_000..30_000;

/// A job that is not done after so long will not be: some times what it takes without strikes.
const PATIENCE: Duration = Duration::from_secs(3600);

/// A server beside the cluster.
pub(crate) trait Server {
    /// What reports call it.
    const NAME: &str;

    /// Kills it, and starts it again with its data.
    fn crash_and_restart(&mut self) -> Result<()>;
}

/// Strikes until the job has ended, and reports how it did. A server that is given is killed, too.
pub(crate) fn until_end<S: Server>(
    cluster: &mut Cluster,
    job: &Submission,
    mut strikes: Strikes,
    seed: u64,
    mut server: Option<&mut S>,
) -> Result<Report> {
    let (begun, mut random, mut crashes) = (Instant::now(), Random::new(seed), 0);
    let mut crash_at = begun + Duration::from_millis(random.within(SERVER_MS));
    let mut state = String::new();
    while !["FINISHED", "FAILED", "CANCELED"].contains(&state.as_str()) {
        interrupt::check()?;
        strikes.strike_if_due(cluster, job)?;
        if let Some(server) = server.as_mut().filter(|_| Instant::now() >= crash_at) {
            server.crash_and_restart()?;
            crashes += 1;
            crash_at = Instant::now() + Duration::from_millis(random.within(SERVER_MS));
        }
        if begun.elapsed() > PATIENCE {
            bail!("the job has not finished; it is {:?}", cluster.job(job));
        }
        std::thread::sleep(Duration::from_millis(50));
        // Nobody may lead just now.
        state = cluster.job_state(job).unwrap_or_default();
    }
    let seconds = begun.elapsed().as_secs_f64();
    strikes.end(cluster)?;
    cluster.wait_ready()?;

    let mut report = Report::default();
    for (victim, count) in strikes.killed() {
        report.information(format!("struck: {victim}"), count.to_string());
    }
    report.information(format!("struck: {}", S::NAME), crashes.to_string());
    report.information("job", format!("{} restarts, {seconds:.0} s", cluster.restarts(job)?));
    report.row("state of the job", "FINISHED", &state, state == "FINISHED");
    Ok(report)
}
