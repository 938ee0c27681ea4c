//! With default options, no cancellation, second submission or restore loses or repeats output.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_test_servers::kafka::broker;
use perennial_tests::{Cluster, ClusterBuilder, send_signal, wait_for, write_atomically};
use rustix::process::Signal;
use serde_json::Value;

use crate::bad_input::refused;
use crate::{LIMIT, binary, cluster};

/// The leader's deadline for a final commit.
const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

const ROWS: usize = 20;

/// A script that copies [`ROWS`] rows to the directory `out`, whose default rolling policy keeps them hidden.
fn script(cluster: &Cluster, out: &str) -> Result<String> {
    let (input, out) = (cluster.dir().join("input"), cluster.dir().join(out));
    if !input.exists() {
        fs::create_dir(&input)?;
        write_atomically(input.join("rows.csv"), Vec::from_iter((0..ROWS).map(|id| format!("{id}\n"))).concat())?;
    }
    let files = "'connector' = 'filesystem', 'format' = 'csv'";
    Ok(format!(
        "CREATE TABLE input (id INT) WITH ({files}, 'path' = '{}', 'source.monitor-interval' = '100 ms');
         CREATE TABLE copy (id INT) WITH ({files}, 'path' = '{}');
         CREATE TABLE nowhere (id INT) WITH ('connector' = 'blackhole');
         INSERT INTO copy SELECT id FROM input;",
        input.display(),
        out.display()
    ))
}

fn json(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.run_cli(&[args, &["-o", "json"]].concat())?)?)
}

fn text_at(value: &Value, pointer: &str) -> Result<String> {
    value.pointer(pointer).and_then(Value::as_str).map(str::to_owned).with_context(|| format!("{pointer} of {value}"))
}

fn submit(cluster: &Cluster, script: &str) -> Result<String> {
    text_at(&json(cluster, &["sql", "--execute", script])?, "/job")
}

/// The rows in the hidden or in the visible files of `out`.
fn rows(cluster: &Cluster, out: &str, hidden: bool) -> Result<usize> {
    let mut count = 0;
    for entry in fs::read_dir(cluster.dir().join(out))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.contains("part-") && name.starts_with('.') == hidden {
            count += fs::read_to_string(entry.path())?.lines().count();
        }
    }
    Ok(count)
}

/// Submits the script, and waits until a checkpoint holds all its rows.
fn start(cluster: &Cluster, out: &str) -> Result<String> {
    let job = submit(cluster, &script(cluster, out)?)?;
    wait_for("a checkpoint with all rows", LIMIT, || {
        cluster.run_cli(&["checkpoint", &job])?;
        ensure!(rows(cluster, out, true)? == ROWS && rows(cluster, out, false)? == 0);
        Ok(())
    })?;
    cluster.run_cli(&["checkpoint", &job])?;
    Ok(job)
}

fn wait_state(cluster: &Cluster, job: &str, expected: &str) -> Result<()> {
    wait_for("the job's state", LIMIT + FINAL_COMMIT_TIMEOUT, || {
        let state = text_at(&cluster.rest(&format!("/jobs/{job}"))?, "/state")?;
        ensure!(state == expected, "{state}");
        Ok(())
    })
}

#[test]
#[ignore = "slow: real processes"]
fn every_way_to_cancel_publishes_the_checkpointed_rows() -> Result<()> {
    let cluster = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 1).start()?;
    for way in ["command", "rest", "statement"] {
        let job = start(&cluster, way)?;
        match way {
            "command" => _ = cluster.run_cli(&["cancel", &job])?,
            "rest" => ensure!(cluster.request("PATCH", 0, &format!("/jobs/{job}?mode=cancel"), LIMIT)?.0 == 202),
            _ => _ = cluster.run_cli(&["sql", "--execute", &format!("STOP JOB '{job}'")])?,
        }
        wait_state(&cluster, &job, "CANCELED")?;
        ensure!((rows(&cluster, way, false)?, rows(&cluster, way, true)?) == (ROWS, 0), "{way}");
    }
    let retained = json(&cluster, &["savepoint", "list"])?;
    ensure!(retained.pointer("/snapshots/0").is_none(), "{retained}");
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn the_next_leader_cancels_a_stuck_job_and_only_a_job_with_its_sink_restores_it() -> Result<()> {
    // The TaskManager must not replace the paused executor before the deadline.
    let builder = ClusterBuilder::new(binary()).config("heartbeat.timeout", "5 min");
    let mut cluster = builder.jobmanagers(1).taskmanagers(1, 1).start()?;
    let (job, executors) = (start(&cluster, "out")?, cluster.executors());
    executors.iter().try_for_each(|pid| send_signal(*pid, Signal::STOP))?;
    let (leader, _) = cluster.leader(LIMIT)?;
    ensure!(cluster.request("PATCH", leader, &format!("/jobs/{job}?mode=cancel"), LIMIT)?.0 == 202);
    cluster.jobmanager(leader)?.kill()?;
    cluster.start_jobmanager(leader)?;
    wait_state(&cluster, &job, "CANCELLING")?;
    executors.into_iter().try_for_each(|pid| send_signal(pid, Signal::KILL))?;
    wait_state(&cluster, &job, "CANCELED")?;
    let retained = json(&cluster, &["savepoint", "list"])?;
    text_at(&retained, "/snapshots/0/uncommitted-sinks/0")?;
    ensure!(rows(&cluster, "out", false)? == 0);

    let location = text_at(&retained, "/snapshots/0/location")?;
    let restoring = format!("SET 'execution.state-recovery.path' = '{location}'; {}", script(&cluster, "out")?);
    let without_sink = restoring.replace("INSERT INTO copy", "INSERT INTO nowhere");
    let without_sink = format!("SET 'execution.state-recovery.ignore-unclaimed-state' = 'true'; {without_sink}");
    refused(&cluster, &["sql", "--execute", &without_sink], &["uncommitted rows", "accept-inexact-output"])?;
    let restored = submit(&cluster, &restoring)?;
    wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &restored]))?;
    cluster.run_cli(&["cancel", &restored])?;
    ensure!(rows(&cluster, "out", false)? == ROWS);
    submit(&cluster, &format!("SET 'execution.state-recovery.accept-inexact-output' = 'true'; {without_sink}"))
        .map(drop)
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_start_at_the_groups_offsets_does_not_miss_the_open_windows_of_an_ended_job() -> Result<()> {
    const TOPIC: &str = "open-windows";
    broker().make_topic(TOPIC, 1 << 20);
    let builder = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 1);
    let cluster = builder.config("jobstore.max-capacity", "1").start()?;
    let tables = format!(
        "CREATE TABLE events (s BIGINT, ts AS TO_TIMESTAMP_LTZ(s, 0), WATERMARK FOR ts AS ts) WITH ('connector' = 'kafka',
            'topic' = '{TOPIC}', 'properties.bootstrap.servers' = '{}', 'format' = 'json', 'properties.group.id' = '{TOPIC}',
            'properties.auto.offset.reset' = 'earliest');
         CREATE TABLE counts (n BIGINT) WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{}');",
        broker().address,
        cluster.dir().join("counts").display()
    );
    let script = format!(
        "{tables} INSERT INTO counts SELECT COUNT(*) FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '10' SECOND))
         GROUP BY window_start, window_end"
    );
    let write = || {
        let job = submit(&cluster, &format!("{tables} INSERT INTO events VALUES (1), (2), (3)"))?;
        wait_state(&cluster, &job, "FINISHED").map(|()| job)
    };
    write()?;
    let checkpointed = |script: &str| {
        let job = submit(&cluster, script)?;
        wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &job])).map(|_| job)
    };
    let cancel = |job: &str| cluster.run_cli(&["cancel", job]).and_then(|_| wait_state(&cluster, job, "CANCELED"));
    let assert_refused = |job: &str| refused(&cluster, &["sql", "--execute", &script], &["open windows", job]);

    let external = cluster.dir().join("drained").display().to_string();
    // Nothing but an earlier job's snapshot keeps the drained job in the log.
    let drain_and_expire = |job: &str| {
        cluster.run_cli(&["stop", "--drain", "--savepointPath", &external, job])?;
        wait_state(&cluster, job, "FINISHED")?;
        let later = write()?;
        write()?;
        wait_for("a later job to be forgotten", LIMIT, || {
            ensure!(!cluster.run_cli(&["list", "--all", "-o", "json"])?.contains(&later));
            Ok(())
        })
    };
    let restoring = |job: &str| -> Result<String> {
        let listed = json(&cluster, &["savepoint", "list"])?;
        let snapshot = listed["snapshots"].as_array().into_iter().flatten().find(|it| it.to_string().contains(job));
        let location = text_at(snapshot.context("a snapshot of the job")?, "/location")?;
        checkpointed(&format!("SET 'execution.state-recovery.path' = '{location}'; {script}"))
    };

    let first = checkpointed(&script)?;
    cancel(&first)?;
    assert_refused(&first)?;
    let second = restoring(&first)?;
    cluster.run_cli(&["stop", &second])?;
    wait_state(&cluster, &second, "FINISHED")?;
    assert_refused(&second)?;
    let third = checkpointed(&format!("SET 'execution.state-recovery.accept-inexact-output' = 'true'; {script}"))?;
    drain_and_expire(&third)?;
    let fourth = checkpointed(&script)?;
    cancel(&fourth)?;
    drain_and_expire(&restoring(&fourth)?)?;
    submit(&cluster, &script).map(drop)
}

#[test]
#[ignore = "slow: real processes"]
fn a_second_job_with_the_same_rows_and_output_needs_an_option() -> Result<()> {
    let cluster = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?;
    let script = script(&cluster, "out")?;
    let job = submit(&cluster, &script)?;
    let refusal = [job.as_str(), "pipeline.allow-duplicate"];
    refused(&cluster, &["sql", "--execute", &format!("SET 'pipeline.name' = 'other'; {script}")], &refusal)?;
    fs::write(cluster.dir().join("copy.sql"), &script)?;
    fs::write(cluster.dir().join("job.yaml"), "name: copy\nsql: copy.sql\n")?;
    refused(&cluster, &["deploy", "-f", "job.yaml"], &refusal)?;
    submit(&cluster, &format!("SET 'pipeline.allow-duplicate' = 'true'; {script}")).map(drop)
}

#[test]
#[ignore = "slow: real processes"]
fn an_unbounded_rust_job_resumes_from_a_default_checkpoint_or_fails_without_one() -> Result<()> {
    let mut cluster = cluster().jobmanagers(1).taskmanagers(1, 1).start()?;
    let off = ["-D", "execution.checkpointing.interval=0"];
    for (name, flags, end) in [("default", &[][..], "RUNNING"), ("off", &off, "FAILED")] {
        let out = cluster.dir().join(name).display().to_string();
        let args = ["--keys", "10", "--rate", "100", "--out", &out];
        let job = cluster.submit_with("exactly_once", 1, flags, &args)?;
        cluster.wait_state(&job, "RUNNING", LIMIT)?;
        let second = cluster.submit_with("exactly_once", 1, flags, &args).err().context("a duplicate is accepted")?;
        ensure!(format!("{second:#}").contains(&job.job), "{second:#}");
        let checkpoints = |cluster: &Cluster, count: &str| {
            wait_for(count, LIMIT, || {
                let statistics = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
                ensure!(
                    statistics.pointer(&format!("/counts/{count}")).and_then(Value::as_u64) > Some(0),
                    "{statistics}"
                );
                Ok(())
            })
        };
        if flags.is_empty() {
            checkpoints(&cluster, "completed")?;
        }
        cluster.executors_of(&job).into_iter().try_for_each(|pid| send_signal(pid, Signal::KILL))?;
        if flags.is_empty() {
            checkpoints(&cluster, "restored")?;
        }
        cluster.wait_state(&job, end, LIMIT)?;
        if flags.is_empty() {
            cluster.run_cli(&["cancel", &job.job])?;
        }
    }
    Ok(())
}
