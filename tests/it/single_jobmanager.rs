//! A JobManager without peers stores checkpoints as a group does. Its route `/v1/checkpoints` remains for what older releases have stored.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, ClusterBuilder, needs, remove_directory, verify_exactly_once, wait_for};

use crate::checkpoint_files::files;
use crate::checkpoints::{judge_keys, more, submit_with};
use crate::members::take_in;
use crate::{LIMIT, cluster};

/// Too many for their state to be inlined in the metadata.
const KEYS: u64 = 20_000;

const INTERVAL: [&str; 2] = ["-D", "execution.checkpointing.interval=200ms"];

const PEERS: &str = "jobmanager.raft.peers";

/// Prepares a cluster whose JobManager has no peer list.
fn without_peers(builder: ClusterBuilder) -> Result<Cluster> {
    let mut cluster = builder.config(PEERS, "").prepare()?;
    cluster.set_config("taskmanager.jobmanagers", &cluster.rpc_address(0)?);
    Ok(cluster)
}

/// Starts such a cluster. Only its JobManager finds the files of `private` at `path`. Returns none without the right to mount.
pub(crate) fn with_private_directory(builder: ClusterBuilder, private: &Path, path: &Path) -> Result<Option<Cluster>> {
    if !rustix::process::geteuid().is_root() {
        needs::leave_out("root, to hide a directory");
        return Ok(None);
    }
    let mut cluster = without_peers(builder)?;
    start_with_private_directory(&mut cluster, private, path)?;
    cluster.start_taskmanager(0)?;
    cluster.wait_ready()?;
    Ok(Some(cluster))
}

fn start_with_private_directory(cluster: &mut Cluster, private: &Path, path: &Path) -> Result<()> {
    let script = "mount --bind \"$0\" \"$1\" && shift && exec \"$@\"";
    let [private, path] = [private, path].map(|directory| directory.display().to_string());
    cluster.start_jobmanager_under(0, &["unshare", "--mount", "sh", "-c", script, &private, &path].map(str::to_owned))
}

/// Sends a request as an executor of 0.1.5 does, and returns the status and the body.
pub(crate) fn request(
    cluster: &Cluster,
    method: &str,
    directory: &Path,
    rest: &str,
    body: &[u8],
) -> Result<(u16, String)> {
    let path = format!("/v1/checkpoints{}{rest}", directory.display());
    let (status, _, body) = cluster.endpoint(0)?.send_with(method, &path, ("Accept", "*/*"), body, LIMIT)?;
    Ok((status, body))
}

#[test]
#[ignore = "slow: real processes"]
fn members_that_join_later_get_what_a_single_jobmanager_has_stored() -> Result<()> {
    let mut cluster = without_peers(cluster().taskmanagers(1, 2))?;
    cluster.start_all()?;
    cluster.wait_ready()?;
    let out = cluster.dir().join("out");
    let job = submit_with(&cluster, &out, &INTERVAL, KEYS)?;
    more(&mut cluster, 3)?;
    let stopped = cluster.run_cli(&["stop", &job.job])?;
    let savepoint = stopped.split_whitespace().find(|word| word.starts_with("cluster:/"));
    let savepoint = savepoint.with_context(|| stopped.clone())?;

    cluster.remove_config(PEERS);
    cluster.remove_config("taskmanager.jobmanagers");
    take_in(&mut cluster)?;
    take_in(&mut cluster)?;
    cluster.run_cli(&["raft", "transfer-leader", "jm-2"])?;
    wait_for("the first member to be removed", LIMIT, || cluster.run_cli(&["member", "remove", "jm-1"]))?;
    drop(cluster.take_jobmanager(0)?);
    drop(cluster.take_taskmanager(0)?);
    remove_directory(cluster.dir().join("jm-1"))?;
    remove_directory(cluster.dir().join("tm-1"))?;
    cluster.start_taskmanager(0)?;

    let job = submit_with(&cluster, &out, &[&INTERVAL[..], &["-s", savepoint]].concat(), KEYS)?;
    more(&mut cluster, 2)?;
    judge_keys(&mut cluster, &job, &out, KEYS)
}

/// Compose files for Flink name such a directory. The job may not restart, so the declined checkpoint must not count as a failure.
#[test]
#[ignore = "slow: real processes"]
fn the_cluster_stores_the_checkpoints_of_a_directory_that_is_not_shared() -> Result<()> {
    let [private, directory] = [tempfile::tempdir()?, tempfile::tempdir()?];
    let builder = cluster().taskmanagers(1, 2).config("state.checkpoints.dir", &directory.path().display().to_string());
    let Some(mut cluster) = with_private_directory(builder, private.path(), directory.path())? else { return Ok(()) };
    let out = cluster.dir().join("out");
    let options = [&INTERVAL[..], &["-D", "restart-strategy.type=none"]].concat();
    let job = submit_with(&cluster, &out, &options, KEYS)?;
    more(&mut cluster, 2)?;

    // A leader that finds the job tries the directory again, also if it has peers by now.
    drop(cluster.take_jobmanager(0)?);
    cluster.remove_config(PEERS);
    start_with_private_directory(&mut cluster, private.path(), directory.path())?;
    more(&mut cluster, 2)?;
    let stopped = cluster.run_cli(&["stop", &job.job])?;
    let savepoint = stopped.split_whitespace().find(|word| word.starts_with("cluster:/"));
    ensure!(savepoint.is_some(), "{stopped}");
    ensure!(!verify_exactly_once(&out)?.keys.is_empty(), "no output is committed");
    let written = [files(private.path()), files(directory.path())].concat();
    ensure!(written.iter().all(|file| file.extension().is_none_or(|it| it != "state")), "{written:?}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn only_the_checkpoint_directory_of_a_running_job_is_served() -> Result<()> {
    let mut cluster = without_peers(cluster().taskmanagers(1, 2))?;
    cluster.start_all()?;
    cluster.wait_ready()?;
    let all = cluster.dir().join("checkpoints");
    let directory = format!("execution.checkpointing.dir={}", all.display());
    let retention = "execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION";
    let options = [&INTERVAL[..], &["-D", &directory, "-D", retention]].concat();
    let job = submit_with(&cluster, &cluster.dir().join("out"), &options, KEYS)?;
    more(&mut cluster, 1)?;
    let of_job = all.join(&job.job);
    let get = |rest| request(&cluster, "GET", &of_job, rest, b"");
    let put = |rest, body: &[u8]| request(&cluster, "PUT", &of_job, rest, body).map(|(status, _)| status);

    // Files of a future checkpoint are not deleted. The first is larger than the default limit of a request.
    let large = [vec![b'7'; 3 << 20], b"end".to_vec()].concat();
    assert_eq!([put("/chk-99999/a", &large)?, put("/chk-99999/b", b"")?], [200, 200]);
    ensure!(get("/chk-99999/a")?.1.as_bytes() == large);
    assert_eq!(get("/chk-99999/b")?, (200, String::new()));
    assert_eq!(get("/chk-99999/a?3145728-3145731")?, (200, "end".to_owned()));
    assert_eq!(get("/chk-99999/a?0-3145732")?.0, 416);
    assert_eq!(get("/chk-99999/c")?.0, 404);
    assert!(matches!(get("/chk-99999?list")?.1.as_str(), "a\nb" | "b\na"));
    assert!(get("?list")?.1.lines().any(|name| name.starts_with("cluster-")));

    fs::write(all.join("other"), "no checkpoint")?;
    assert_eq!(request(&cluster, "GET", &all, "/other", b"")?.0, 404);
    assert_eq!(request(&cluster, "PUT", &all, "/new", b"x")?.0, 404);
    assert_ne!(get("/../other")?.0, 200);
    assert_ne!(put("/../new", b"x")?, 200);
    assert_eq!(request(&cluster, "DELETE", &of_job, "/chk-99999", b"")?.0, 405);
    ensure!(!all.join("new").exists());

    cluster.run_cli(&["cancel", &job.job])?;
    cluster.wait_state(&job, "CANCELED", LIMIT)?;
    ensure!(files(&of_job).iter().any(|file| file.ends_with("_metadata")), "no checkpoint is retained");
    assert_eq!(request(&cluster, "GET", &of_job, "?list", b"")?.0, 404);
    assert_eq!(request(&cluster, "PUT", &of_job, "/chk-99999/a", b"x")?.0, 404);
    Ok(())
}
