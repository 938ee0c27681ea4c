//! The leader rescales an overloaded job, and its successor knows why.

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, Submission, wait_for};
use serde_json::Value;

use crate::{LIMIT, cluster};

const OPTIONS: [&str; 7] = [
    "execution.checkpointing.interval=1s",
    "job.autoscaler.enabled=true",
    "job.autoscaler.stabilization.interval=1s",
    "job.autoscaler.metrics.window=3s",
    "job.autoscaler.utilization.target=0.5",
    "job.autoscaler.utilization.max=0.6",
    "job.autoscaler.scaling.effectiveness.threshold=0.9",
];

/// Waits until the autoscaler finds its last scale-up ineffective, and returns its first one.
fn first_scale_up(cluster: &Cluster, job: &Submission) -> Result<Value> {
    wait_for("an ineffective scale-up", LIMIT, || {
        let report = cluster.rest(&format!("/v1/cluster/jobs/{}/autoscaling", job.job))?;
        ensure!(report.pointer("/current/kind").is_some_and(|kind| kind == "ineffective"), "{report:#}");
        let decisions = report.get("decisions").and_then(Value::as_array).context("there are no decisions")?;
        let first = decisions.iter().rfind(|decision| decision.get("kind").is_some_and(|kind| kind == "scale-up"));
        first.cloned().with_context(|| format!("{report:#}"))
    })
}

/// The sink takes the same number of records at any parallelism.
#[test]
#[ignore = "slow: real processes"]
fn a_scale_up_that_does_not_help_is_undone_and_remembered_across_a_failover() -> Result<()> {
    let mut cluster = cluster().jobmanagers(3).taskmanagers(1, 8).start()?;
    let flags: Vec<&str> = OPTIONS.into_iter().flat_map(|option| ["-D", option]).collect();
    let job = cluster.submit_with("slow_sink", 1, &flags, &["--rate", "200"])?;
    let decision = first_scale_up(&cluster, &job)?;
    let report = cluster.rest(&format!("/v1/cluster/jobs/{}/autoscaling", job.job))?.to_string();
    ensure!(
        report.contains("gained too little from the last scale-up") && report.contains("and was undone"),
        "{report}"
    );

    let (leader, _) = cluster.leader(LIMIT)?;
    drop(cluster.take_jobmanager(leader)?);
    ensure!(first_scale_up(&cluster, &job)? == decision, "the new leader does not show {decision}");
    // One of the two forwards the query to the other.
    for member in (0..3).filter(|member| *member != leader) {
        wait_for("the decision in the web UI", LIMIT, || {
            let (_, page) = cluster.rest_of(member, &format!("/ui/jobs/{}?tab=autoscaling", job.job))?;
            ensure!(page.contains("Parallelism 1 to "), "{page}");
            Ok(())
        })?;
    }
    Ok(())
}
