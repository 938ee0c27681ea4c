//! Up to 0.1.5, a job could store its checkpoints in a directory that only a single JobManager has.

use anyhow::{Result, ensure};

use super::{JOBS, checkpoint_in, releases};
use crate::checkpoint_files::files;
use crate::golden::sorted_lines;
use crate::single_jobmanager::{request, with_private_directory};
use crate::{LIMIT, cluster};

#[test]
#[ignore = "slow: real processes"]
fn checkpoints_that_only_the_jobmanager_has_are_restored() -> Result<()> {
    for release in releases()? {
        let (state, path) = (release.unpacked("state")?, tempfile::tempdir()?);
        let builder = cluster().taskmanagers(1, 6);
        let Some(mut cluster) = with_private_directory(builder, state.path(), path.path())? else { return Ok(()) };
        for (name, arguments, expected) in JOBS {
            let checkpoint = checkpoint_in(&state.path().join(name).join("checkpoints"))?;
            let checkpoint = path.path().join(checkpoint.strip_prefix(state.path())?);
            let out = cluster.dir().join(name);
            let [from, directory] = [&checkpoint, &out].map(|path| path.display().to_string());
            let words = Vec::from_iter(arguments.split(' ').chain(["--out", directory.as_str()]));
            let flags = ["-D", "execution.checkpointing.interval=100ms", "--fromSavepoint", &from];
            let job = cluster.submit_with(name, 3, &flags, &words)?;
            cluster.wait_state(&job, "FINISHED", LIMIT)?;
            ensure!(sorted_lines(&out)? == expected(), "{name} has written other lines");
            assert_eq!(request(&cluster, "GET", &checkpoint, "/_metadata", b"")?.0, 404, "the job has ended");
        }
        ensure!(files(path.path()).is_empty(), "the TaskManager has written to the directory");
    }
    Ok(())
}
