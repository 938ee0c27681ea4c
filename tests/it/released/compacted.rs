//! A JobManager of a release stores a checkpoint with sorted runs. Release 0.1.4 compacted its checkpoints into a run, with deltas on top;
//! later releases write the changes as runs too. The job has counted the numbers up to 120 twice, and the others up to 1500 once.

use std::fs;

use anyhow::Result;

use super::sql_job::{wait_counts_updated, write_input};
use super::{cluster_in, releases_with, text_at};
use crate::programs::binary;

/// Each number arrives once more, so the job prints every restored count. The parallelism rises from 1 to 2.
#[test]
#[ignore = "slow: real processes"]
fn a_job_continues_from_sorted_runs_in_the_store_of_a_release() -> Result<()> {
    for release in releases_with("compacted.tar.gz")? {
        let data = release.unpacked("compacted")?;
        let cluster = cluster_in(data.path()).artifact(binary()).start()?;
        write_input(&cluster.dir().join("tm-1"), 1..=1500)?;
        let checkpoint = text_at(&release.said("compacted")?, "")?;
        // The fixture lists the release's artifact but lacks its file. With a renamed script, even that binary gives another artifact.
        let script = cluster.dir().join("restored.sql").display().to_string();
        fs::copy(release.0.join("compacted.sql"), &script)?;
        let flags = ["--fromSavepoint", &checkpoint, "--files", &script];
        let job = cluster.submit_with("sql", 2, &flags, &["--file", "restored.sql"])?;
        wait_counts_updated(&cluster, &job.job, 1500, 120)?;
    }
    Ok(())
}
