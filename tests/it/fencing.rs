//! A replaced attempt does not overwrite its successor, and sinks write through failures of JobManagers.
//!
//! `PERENNIAL_RUNS` above 1 runs the long form, with so many faults of each kind and a minute without a quorum.

mod stores;

use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use perennial_test_seeds::runs_or;
use perennial_test_servers::postgres;
use perennial_tests::{Cluster, ClusterBuilder, Flow, Held, Submission, send_signal, wait_for, write_atomically};
use rustix::process::Signal;
use serde_json::Value;

use self::stores::{Kind, Rows, Store, in_other_servers, in_postgres};
use crate::checkpoints::more;
use crate::taskmanagers::subtasks;
use crate::{LIMIT, cluster, stall_tolerant_cluster};

const KEYS: u64 = 12;

/// Longer than a lease, and than a sink's wait for the leader after a pause.
const BEYOND_LEASE: Duration = Duration::from_millis(3200);

fn long_form_rounds() -> Option<u64> {
    Some(runs_or(1)).filter(|rounds| *rounds > 1)
}

/// Each input file inserts a third of its keys, updates a third, and deletes a third.
fn aggregate(table: &str) -> String {
    format!("SELECT k, COUNT(*) FROM {table} GROUP BY k HAVING MOD(k + COUNT(*), 3) <> 0")
}

/// A cluster whose job writes the aggregate to all stores.
struct Run {
    cluster: Cluster,
    job: Submission,
    stores: Vec<Store>,
    counts: Rows,
    files: u64,
}

impl Run {
    fn start(builder: ClusterBuilder, stores: Vec<Store>) -> Result<Self> {
        let cluster = builder.start()?;
        fs::create_dir(cluster.dir().join("input"))?;
        let job = submit(&cluster, &stores)?;
        Ok(Self { cluster, job, stores, counts: Rows::new(), files: 0 })
    }

    /// Continues with the same tables in a new cluster.
    fn restart(self, builder: ClusterBuilder) -> Result<Self> {
        drop(self.cluster);
        Ok(Self { counts: self.counts, ..Self::start(builder, self.stores)? })
    }

    fn add_file(&mut self, keys: Range<u64>) -> Result<PathBuf> {
        self.files += 1;
        let path = self.cluster.dir().join(format!("input/{}.csv", self.files));
        write_atomically(&path, String::from_iter(keys.map(|key| format!("{key}\n"))))?;
        Ok(path)
    }

    fn feed(&mut self, keys: Range<u64>) -> Result<()> {
        keys.clone().for_each(|key| *self.counts.entry(key).or_default() += 1);
        self.add_file(keys).map(drop)
    }

    fn wait_exact(&mut self, is_checked: impl Fn(Kind) -> bool) -> Result<()> {
        let mut expected = self.counts.clone();
        expected.retain(|key, count| !(*key + *count).is_multiple_of(3));
        wait_for("the tables to equal the batch result", LIMIT, || {
            let mut wrong = Vec::new();
            for store in self.stores.iter_mut().filter(|store| is_checked(store.kind)) {
                let rows = (store.read)()?;
                wrong.extend((rows != expected).then_some((store.name, rows)));
            }
            ensure!(wrong.is_empty(), "{wrong:?} instead of {expected:?}");
            Ok(())
        })
    }

    /// Waits until all tasks run on one of these TaskManagers, and returns it.
    fn wait_running_on(&self, candidates: &[usize]) -> Result<usize> {
        wait_for("the tasks to run", LIMIT, || {
            let seen = subtasks(&self.cluster, &self.job)?;
            let has_all = |index: &usize| seen.iter().all(|(at, _, state)| *at == name(*index) && state == "RUNNING");
            candidates.iter().copied().find(has_all).with_context(|| format!("{seen:?}"))
        })
    }

    fn signal_executors(&self, taskmanager: usize, signal: Signal) {
        // The executor of an earlier round may be exiting.
        self.cluster.executors_on(taskmanager).into_iter().for_each(|pid| _ = send_signal(pid, signal));
    }

    fn signal_machine(&mut self, taskmanager: usize, signal: Signal) -> Result<()> {
        self.signal_executors(taskmanager, signal);
        self.cluster.taskmanager(taskmanager)?.signal(signal)
    }

    /// Replaces the job's tasks, and then gives the old ones input that their successors never see. No later update touches these
    /// keys, so a single late write stays wrong.
    fn replace_tasks(&mut self, fault: Fault, keys: Range<u64>) -> Result<()> {
        self.feed(keys.clone())?;
        self.wait_exact(|_| true)?;
        // A replay of all three files in one batch would skip a deletion, whatever the old tasks do.
        more(&mut self.cluster, 2)?;
        let old = self.wait_running_on(&[0, 1])?;
        self.feed(keys.clone())?;
        match fault {
            Fault::Pause => self.signal_machine(old, Signal::STOP)?,
            Fault::Partition => self.cluster.proxy()?.between("jm-1", &name(old), Flow::Hold),
        }
        let new = self.wait_running_on(&[1 - old])?;
        // The old TaskManager stays away, so nothing cancels its tasks.
        self.signal_executors(old, Signal::CONT);
        let resumed = Instant::now();
        self.feed(keys.clone())?;
        self.wait_exact(|_| true)?;
        // After these, a restart of the successors would not write the keys again.
        more(&mut self.cluster, 2)?;
        thread::sleep(BEYOND_LEASE.saturating_sub(resumed.elapsed()));

        self.signal_machine(new, Signal::STOP)?;
        // On busy cores, a source's thread can run on for long enough after the signal to open the file.
        wait_for("the successors to be paused", LIMIT, || {
            self.cluster.executors_on(new).into_iter().try_for_each(ensure_paused)
        })?;
        let unseen = self.add_file(keys)?;
        thread::sleep(Duration::from_secs(1));
        fs::remove_file(unseen)?;
        self.signal_machine(new, Signal::CONT)?;

        let replaced = self.cluster.executors_on(old);
        ensure!(!replaced.is_empty(), "the old tasks had no chance to write");
        self.cluster.taskmanager(old)?.signal(Signal::CONT)?;
        self.cluster.proxy()?.heal(Held::IsReset);
        wait_for("the old tasks to be stopped", LIMIT, || {
            ensure!(self.cluster.executors_on(old) != replaced, "their executor runs");
            Ok(())
        })?;
        self.wait_exact(|_| true)
    }
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Pause,
    Partition,
}

fn ensure_paused(pid: u32) -> Result<()> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let status = fs::read_to_string(thread?.path().join("status"))?;
        ensure!(status.contains("T (stopped)"), "a thread of process {pid} runs");
    }
    Ok(())
}

fn name(taskmanager: usize) -> String {
    format!("tm-{}", taskmanager + 1)
}

fn submit(cluster: &Cluster, stores: &[Store]) -> Result<Submission> {
    let (mut tables, mut inserts) = (String::new(), String::new());
    for Store { name, kind, options, .. } in stores {
        let (key, query) = match kind {
            Kind::Appending => ("", "SELECT k, k FROM i".to_owned()),
            Kind::Fenced | Kind::Leased => ("PRIMARY KEY NOT ENFORCED", aggregate("i")),
        };
        tables += &format!("CREATE TABLE {name} (k BIGINT {key}, n BIGINT) WITH ({options});");
        inserts += &format!("INSERT INTO {name} {query};");
    }
    let script = format!(
        "SET 'execution.checkpointing.interval' = '500 ms'; SET 'parallelism.default' = '1';
        SET 'pipeline.allow-duplicate' = 'true';
        CREATE TABLE i (k BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '100 ms');
        {tables} EXECUTE STATEMENT SET BEGIN {inserts} END;",
        cluster.dir().join("input").display()
    );
    let answer: Value = serde_json::from_str(&cluster.run_cli(&["sql", "-o", "json", "--execute", &script])?)?;
    Ok(Submission { job: answer.get("job").and_then(Value::as_str).context("no job")?.to_owned() })
}

#[test]
#[ignore = "needs PostgreSQL, MySQL, Apache Kafka and OpenSearch; tests/run runs it"]
fn paused_and_cut_off_tasks_do_not_overwrite_their_successors() -> Result<()> {
    let server = postgres::Server::start();
    let mut stores = Vec::from([Kind::Fenced, Kind::Leased].map(|kind| in_postgres(&server, kind)));
    stores.extend(in_other_servers()?);
    let builder = || cluster().taskmanagers(2, 1).proxied();
    let mut run = Run::start(builder(), stores)?;
    let faults = [Fault::Pause, Fault::Partition].into_iter().cycle();
    for (number, fault) in (0..2 * runs_or(1)).zip(faults) {
        // Each suspicion doubles a TaskManager's timeout. Only in a new cluster do tasks move while the old ones still have their lease.
        if number > 0 && number.is_multiple_of(2) {
            run = run.restart(builder())?;
        }
        println!("fault {number}: {fault:?}");
        run.replace_tasks(fault, number * KEYS..(number + 1) * KEYS)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn sinks_write_through_a_failover_and_only_leased_ones_wait_for_a_quorum() -> Result<()> {
    let (server, rounds) = (postgres::Server::start(), long_form_rounds());
    let mut stores = Vec::from([Kind::Fenced, Kind::Leased, Kind::Appending].map(|kind| in_postgres(&server, kind)));
    stores.extend(rounds.map(|_| in_other_servers()).transpose()?.into_iter().flatten());
    // A sink that waits holds up its whole job by back-pressure, so the leased ones get a job of their own.
    let (leased, others): (Vec<_>, Vec<_>) = stores.into_iter().partition(|store| store.kind == Kind::Leased);
    let mut run = Run::start(stall_tolerant_cluster().jobmanagers(3).taskmanagers(1, 2), others)?;
    let leased_job = submit(&run.cluster, &leased)?;
    run.stores.extend(leased);
    let write_for = |run: &mut Run, time: Duration, is_checked: fn(Kind) -> bool| -> Result<Duration> {
        let (begun, mut longest) = (Instant::now(), Duration::ZERO);
        loop {
            let fed = Instant::now();
            run.feed(0..KEYS)?;
            run.wait_exact(is_checked)?;
            longest = longest.max(fed.elapsed());
            if fed >= begun + time {
                return Ok(longest);
            }
        }
    };
    write_for(&mut run, Duration::ZERO, |_| true)?;

    for _ in 0..rounds.unwrap_or(1) {
        let (leader, _) = run.cluster.leader(LIMIT)?;
        run.cluster.jobmanager(leader)?.kill()?;
        let longest = write_for(&mut run, BEYOND_LEASE, |_| true)?;
        println!("leader killed: at most {longest:?} from the input to all tables");
        run.cluster.start_jobmanager(leader)?;
    }

    let (leader, _) = run.cluster.leader(LIMIT)?;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    followers.into_iter().try_for_each(|index| run.cluster.jobmanager(index)?.kill().map(drop))?;
    let outage = rounds.map_or(BEYOND_LEASE, |_| Duration::from_secs(60));
    let longest = write_for(&mut run, outage, |kind| kind != Kind::Leased)?;
    println!("no quorum: at most {longest:?} from the input to the fenced and appended tables");
    for store in run.stores.iter_mut().filter(|store| store.kind == Kind::Leased) {
        ensure!((store.read)()?.values().all(|count| *count < run.files), "{} writes without a lease", store.name);
    }
    followers.into_iter().try_for_each(|index| run.cluster.start_jobmanager(index))?;
    run.wait_exact(|_| true)?;
    for job in [&run.job, &leased_job] {
        ensure!(wait_for("the job's status", LIMIT, || run.cluster.restarts(job))? == 0);
    }
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_job_whose_session_is_ended_by_another_writer_of_its_table_continues() -> Result<()> {
    let server = postgres::Server::start();
    let mut run = Run::start(stall_tolerant_cluster().taskmanagers(1, 2), vec![in_postgres(&server, Kind::Fenced)])?;
    run.feed(0..KEYS)?;
    run.wait_exact(|_| true)?;
    server.sql("TRUNCATE postgres_fenced");
    let second = submit(&run.cluster, &run.stores)?;
    run.wait_exact(|_| true)?;
    run.cluster.run_cli(&["cancel", &second.job])?;
    run.feed(0..KEYS)?;
    run.wait_exact(|_| true)?;
    ensure!(run.cluster.restarts(&run.job)? == 0);
    Ok(())
}
