//! Watermark alignment between TaskManagers.

use anyhow::{Result, ensure};
use perennial_tests::wait_for;

use crate::metrics::sum;
use crate::{LIMIT, cluster};

/// Each source has a TaskManager of its own, so only the leader can tell one how far the other is.
#[test]
#[ignore = "slow: real processes"]
fn a_source_waits_for_one_on_another_taskmanager() -> Result<()> {
    let cluster = cluster().taskmanagers(2, 1).start()?;
    let job = cluster.submit("aligned", 1, &[])?;
    wait_for("the source that is ahead to pause", LIMIT, || {
        let drift = sum(&cluster, &job, "Ahead", "Watermarks.watermarkAlignmentDrift")?;
        ensure!(drift > 20_000.0, "it is {drift} ms ahead");
        let rate = |source| sum(&cluster, &job, source, "numRecordsInPerSecond");
        let (ahead, behind) = (rate("Ahead")?, rate("Behind")?);
        ensure!(ahead == 0.0 && behind > 0.0, "the sources read {ahead} and {behind} records per second");
        Ok(())
    })
}
