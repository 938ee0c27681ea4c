//! `perennial chaos` as a command: its files, its exit codes, and what it leaves behind. `tests/chaos` runs the scenarios.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Process, descendants, runs, wait_for};
use rustix::process::Signal;

use crate::{LIMIT, artifact, binary, cluster};

fn chaos(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.current_dir(directory).env("TMPDIR", directory).arg("chaos").args(args);
    command
}

/// Runs a command that has to end with this code, and gives all that it has printed.
fn ends_with(code: i32, mut command: Command) -> Result<String> {
    let output = command.output()?;
    let said = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "{}: {said}", output.status);
    Ok(said)
}

#[test]
#[ignore = "slow: real processes"]
fn a_stored_run_is_judged_again_and_changed_evidence_fails_it() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let chaos = |args: &[&str]| chaos(directory.path(), args);
    let said = ends_with(0, chaos(&["run", "--fault", "kill leader", "--seed", "7", "--rate", "2000"]))?;
    ensure!(said.contains("PASS faults, seed 7") && said.contains("scenario.yaml --seed 7 --rate 2000"), "{said}");
    ensure!(said.contains("faults sets for the cluster: taskmanager.numberOfTaskSlots="), "{said}");
    ensure!(said.contains("faults sets for the job: execution.checkpointing.interval=250ms\n"), "{said}");
    let run = directory.path().join("chaos-runs/faults-7");
    let page = fs::read_to_string(run.join("report.html"))?;
    ensure!(page.contains(", the leader") && !page.contains("http"), "the page needs a network");
    ensure!(fs::read_dir(directory.path())?.count() == 1, "something is left beside the runs");
    ends_with(0, chaos(&["check", "chaos-runs/faults-7"]))?;

    let expected = fs::read_to_string(run.join("expected.txt"))?;
    let (first, rest) = expected.split_once('\n').context("a line")?;
    fs::write(run.join("expected.txt"), rest)?;
    let said = ends_with(1, chaos(&["report", "chaos-runs/faults-7"]))?;
    ensure!(said.contains(&format!("`{first}` is wrong in checkpoint")), "{said}");
    ensure!(fs::read_to_string(run.join("junit.xml"))?.contains("<failure message="));
    ensure!(fs::read_to_string(run.join("result.json"))?.contains(r#""verdict": "FAIL""#));
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_run_uses_the_options_but_neither_the_directories_nor_the_savepoint_of_an_installation() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let production = directory.path().join("production");
    let option = |key: &str| format!("{key}: {}/{key}\n", production.display());
    let config =
        ["jobmanager.data-dir", "execution.checkpointing.dir", "execution.state-recovery.path"].map(option).concat();
    fs::write(directory.path().join("config.yaml"), config)?;
    let defaults = directory.path().join("defaults.yaml");
    fs::write(&defaults, option("env.log.dir"))?;
    let steps = "[let one = leader, sh grep -qa heartbeat.timeout=20s /proc/$one_pid/cmdline, kill follower]";
    fs::write(directory.path().join("mine.yaml"), format!("about: x\nsteps: {steps}"))?;
    let mut command = chaos(directory.path(), &["run", "mine.yaml", "--rate", "500", "--untimed"]);
    command.args(["--config", "config.yaml", "-D", "heartbeat.timeout=20s"]);
    command.env("FLINK_CONF_DIR", directory.path()).env("PERENNIAL_DEFAULTS", defaults);
    let said = ends_with(0, command)?;
    ensure!(said.contains("not applied, because") && said.contains(" -D heartbeat.timeout=20s --rate"), "{said}");
    ensure!(!production.exists());
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_run_that_shows_nothing_is_no_pass() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let chaos = |args: &[&str]| chaos(directory.path(), args);
    ensure!(ends_with(10, chaos(&["run", "upgrade", "--seed", "1"]))?.contains("the scenario needs --released BINARY"));
    ensure!(ends_with(10, chaos(&["replay", "chaos-runs/upgrade-1"]))?.contains("chaos-runs/upgrade-1-2/report.html"));
    ensure!(ends_with(11, chaos(&["run", "--job", artifact()]))?.contains("has no job `chaos`"));
    ensure!(ends_with(2, chaos(&["run", "--fault", "kill everybody"]))?.contains("`everybody` is not a valid target"));
    fs::write(directory.path().join("typo.yaml"), "about: x\nsteps: [arm complted, crash]")?;
    ensure!(ends_with(2, chaos(&["validate", "typo.yaml"]))?.contains("did you mean `completed`?"));
    Ok(())
}

/// The input has a relative path, and would be read in one second at the scenario's rate.
#[test]
#[ignore = "slow: real processes"]
fn a_sql_job_passes_without_flags_and_leaves_its_sinks_alone() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let script = "
        SET 'state.checkpoints.dir' = 'OUT/checkpoints';
        CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'filesystem', 'path' = 'numbers.csv', 'format' = 'csv');
        CREATE TABLE copied (n BIGINT) WITH ('connector' = 'filesystem', 'path' = 'OUT/copied', 'format' = 'json');
        CREATE TABLE sums (total BIGINT, k BIGINT) WITH ('connector' = 'filesystem', 'path' = 'OUT/sums', 'format' = 'debezium-json');
        EXECUTE STATEMENT SET BEGIN
          INSERT INTO copied SELECT n FROM numbers;
          INSERT INTO sums SELECT SUM(n), MOD(n, 7) FROM numbers GROUP BY MOD(n, 7);
        END;";
    let out = directory.path().join("out");
    fs::write(directory.path().join("job.sql"), script.replace("OUT", &out.to_string_lossy()))?;
    fs::write(directory.path().join("numbers.csv"), (0..2000).map(|n| n.to_string() + "\n").collect::<String>())?;
    let args = ["run", "--job", "job.sql", "--fault", "kill executor", "--untimed", "-o", "json"];
    let output = chaos(directory.path(), &args).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && said.contains("reading the results from the sink tables"), "{said}");
    let printed: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    ensure!(printed["verdict"] == "PASS", "{printed}");
    let run = directory.path().join(printed["runs"][0]["directory"].as_str().context("a directory")?);
    assert_eq!(fs::read_to_string(run.join("sink.txt"))?.lines().count(), 2007);
    ensure!(!out.exists() && fs::read_dir(directory.path())?.count() == 3, "something is left beside the runs");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_sql_job_whose_input_is_endless_or_tiny_is_refused_at_once() -> Result<()> {
    let directory = tempfile::tempdir()?;
    for (option, expected) in [("rows-per-second", "the table `numbers` is unbounded"), ("number-of-rows", "has 1 row")]
    {
        let script = format!(
            "CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', '{option}' = '1');
             CREATE TABLE dropped (n INT) WITH ('connector' = 'blackhole');
             INSERT INTO dropped SELECT n FROM numbers;"
        );
        fs::write(directory.path().join("job.sql"), script)?;
        let said = ends_with(2, chaos(directory.path(), &["run", "--job", "job.sql"]))?;
        ensure!(said.contains(expected) && !directory.path().join("chaos-runs").exists(), "{said}");
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn ctrl_c_leaves_no_process_and_no_directory() -> Result<()> {
    let (directory, logs) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let command = chaos(directory.path(), &["run", "--fault", "pause all for 1h", "--rate", "2000"]);
    let mut process = Process::start("chaos", command, &logs.path().join("said"))?;
    process.wait_said(&["pause jm-1"], 2 * LIMIT)?;
    let started = descendants(process.pid());
    ensure!(started.len() >= 7, "{started:?}");
    process.signal(Signal::INT)?;
    ensure!(process.wait(LIMIT)?.code() == Some(130) && process.log().contains("INCONCLUSIVE"), "{}", process.log());
    ensure!(fs::read_dir(directory.path())?.count() == 1, "something is left beside the runs");
    wait_for("its processes to end", LIMIT, || {
        (!started.iter().any(|pid| runs(*pid))).then_some(()).context("some run")
    })
}

/// The driver pauses and resumes by pid. The page of the cluster shows the fault, and Ctrl-C heals it.
#[test]
#[ignore = "slow: real processes"]
fn a_cluster_that_runs_is_asked_for_and_healed() -> Result<()> {
    let (mut cluster, directory) = (cluster().jobmanagers(3).taskmanagers(1, 2).start()?, tempfile::tempdir()?);
    let (driver, endpoints) = (directory.path().join("driver"), cluster.endpoints());
    let pid = cluster.jobmanager(2)?.pid();
    let script = format!(
        "#!/bin/sh\necho \"$*\" >>calls\ncase $1 in pause) kill -STOP {pid} ;; resume) kill -CONT {pid} ;; esac\n"
    );
    fs::write(&driver, script)?;
    fs::set_permissions(&driver, fs::Permissions::from_mode(0o755))?;
    let args = ["run", "--cluster", &endpoints, "--driver", "driver", "--fault", "pause jm-3 for 1h", "--rate", "2000"];
    ensure!(ends_with(1, chaos(directory.path(), &args))?.contains("Continue? [y/N]"));
    ensure!(cluster.rest("/jobs")?["jobs"] == serde_json::json!([]), "a job was submitted without consent");

    let command = chaos(directory.path(), &[&args[..], &["--yes"]].concat());
    let mut process = Process::start("chaos", command, &directory.path().join("said"))?;
    wait_for("the page to show the fault", 2 * LIMIT, || {
        ensure!(cluster.rest_of(0, "/ui/cluster")?.1.contains("pause jm-3"), "{}", process.log());
        Ok(())
    })?;
    process.signal(Signal::INT)?;
    ensure!(process.wait(2 * LIMIT)?.code() == Some(130), "{}", process.log());
    assert_eq!(fs::read_to_string(directory.path().join("calls"))?, "pause jobmanager jm-3\nresume jobmanager jm-3\n");
    // The command ends when the leader has accepted the cancellations, which may be before the tasks have stopped.
    wait_for("all jobs to be cancelled", LIMIT, || {
        let jobs = cluster.rest("/jobs")?;
        ensure!(jobs["jobs"].as_array().context("a list")?.iter().all(|job| job["status"] == "CANCELED"), "{jobs}");
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn a_driver_that_does_nothing_gets_no_pass() -> Result<()> {
    let cluster = cluster().taskmanagers(1, 2).start()?;
    let directory = tempfile::tempdir()?;
    let mut command = chaos(directory.path(), &["run", "--fault", "kill executor", "--rate", "500", "--untimed"]);
    command.args(["--cluster", &cluster.endpoints(), "--driver", "/bin/true", "--yes"]);
    let said = ends_with(10, command)?;
    ensure!(said.contains("had no visible effect"), "{said}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn explore_shrinks_a_failure_to_a_scenario_that_repeats_it() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let chaos = |line: &str| chaos(directory.path(), &Vec::from_iter(line.split(' ')));
    // No process is that small, so the failure needs none of the generated faults.
    let said = ends_with(1, chaos("explore --seed 2 --parallel 1 --max-memory 1mb"))?;
    ensure!(said.contains("FAIL explore, seed 2") && !said.contains("seed 3"), "{said}");
    let repeat = said.lines().find_map(|line| line.strip_prefix("repeat: perennial chaos ")).context(said.clone())?;
    let shrunk = fs::read_to_string(directory.path().join(repeat.split(' ').nth(1).context("a file")?))?;
    ensure!(shrunk.contains("steps:\n  - heal\nexpect:"), "{shrunk}");
    let said = ends_with(1, chaos(repeat))?;
    ensure!(said.contains("too much memory: "), "{said}");
    Ok(())
}
