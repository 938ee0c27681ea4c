//! A cluster of a release was restored from a backup, and saw the original alive. The fixtures are its JobManager's directory before and
//! after `backup take-over`, and after a snapshot that includes the takeover.

use anyhow::{Result, ensure};
use perennial_tests::wait_for;

use super::{cluster_in, releases_with, text_at};
use crate::LIMIT;

#[test]
#[ignore = "slow: real processes"]
fn a_takeover_of_a_release_stays_pending_or_final() -> Result<()> {
    for (fixture, expected) in
        [("takeover-pending", "was seen alive"), ("takeover", "slot"), ("takeover-snapshot", "slot")]
    {
        for release in releases_with(&format!("{fixture}.tar.gz"))? {
            let data = release.unpacked(fixture)?;
            let cluster = cluster_in(data.path()).taskmanagers(0, 1).start()?;
            wait_for(&format!("the reason why the job of {fixture} waits"), LIMIT, || {
                let jobs = serde_json::from_str(&cluster.run_cli(&["list", "-o", "json"])?)?;
                ensure!(text_at(&jobs, "/0/waiting-for")?.contains(expected), "{jobs}");
                Ok(())
            })?;
        }
    }
    Ok(())
}
