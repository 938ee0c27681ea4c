//! A SQL join and `GROUP BY` from Kafka to PostgreSQL end with the batch result, through leader kills, lost TaskManagers and rescales.
//!
//! `PERENNIAL_RUNS` is the number of leader kills. Each other fault happens a quarter as often.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial::StreamExecutionEnvironment;
use perennial_connectors::prelude::*;
use perennial_test_seeds::{runs_or, seed_or};
use perennial_test_servers::kafka::broker;
use perennial_test_servers::postgres::Server;
use perennial_tests::{Cluster, ClusterBuilder, Submission, optimized_binary, wait_for};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(180);
const CUSTOMERS: u32 = 300;
/// Enough that many regions lose their last customer, and their row.
const REGIONS: u32 = 150;

/// Runs unchanged on both engines.
const QUERY: &str = "SELECT region, COUNT(*), SUM(cents), MAX(cents), COUNT(DISTINCT customer)
    FROM orders JOIN customers ON customer = id GROUP BY region";
const TOTALS: &str = "region INT, orders BIGINT, cents BIGINT, largest BIGINT, customers BIGINT, PRIMARY KEY (region)";

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillLeader,
    LoseTaskManager,
    Rescale,
}

#[test]
#[ignore = "needs Apache Kafka and PostgreSQL; tests/run runs it"]
fn a_join_and_group_by_equal_the_batch_result_after_faults() -> Result<()> {
    let faults = faults()?;
    let broker = broker();
    let database = Server::start();
    database.sql(&format!(
        "CREATE TABLE orders (customer INT, cents BIGINT); CREATE TABLE customers (id INT PRIMARY KEY, region INT);
         CREATE TABLE totals ({TOTALS})"
    ));
    let mut input =
        Input { brokers: &broker.address, database: &database, random: fastrand::Rng::with_seed(seed_or(1)) };
    input.write(CUSTOMERS as usize)?;

    let binary = optimized_binary().context("set PERENNIAL_TEST_BINARY, as `tests/run tools` does")?;
    let mut cluster = ClusterBuilder::new(binary).jobmanagers(3).taskmanagers(3, 1).start()?;
    let job = submit(&cluster, &broker.address, &database.address())?;
    thread::scope(|scope| {
        let (running, stopped) = mpsc::sync_channel::<()>(0);
        let writer = scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                input.write(10)?;
            }
            Ok(())
        });
        let outcome = faults.iter().try_for_each(|fault| {
            wait_for_progress(&cluster, &job, &database)?;
            inject(*fault, &mut cluster, &job, &database).with_context(|| format!("{fault:?}"))
        });
        drop(running);
        writer.join().unwrap().and(outcome)
    })?;

    let differences = format!("(({QUERY}) EXCEPT TABLE totals) UNION ALL (TABLE totals EXCEPT ({QUERY})) ORDER BY 1");
    wait_for("the batch result", LIMIT, || {
        let rows = database.sql(&differences);
        ensure!(rows.is_empty(), "these rows are in only one of the results:\n{rows}");
        Ok(())
    })?;
    let totals = database.sql("SELECT SUM(orders) || ' joined orders in ' || COUNT(*) || ' regions' FROM totals");
    ensure!(!totals.is_empty(), "both results are empty");
    println!("{} faults, {} restarts, {totals}", faults.len(), cluster.restarts(&job)?);
    Ok(())
}

fn faults() -> Result<Vec<Fault>> {
    let kills = usize::try_from(runs_or(1))?;
    let others = kills.div_ceil(4);
    let mut faults =
        [vec![Fault::KillLeader; kills], vec![Fault::LoseTaskManager; others], vec![Fault::Rescale; others]].concat();
    fastrand::Rng::with_seed(seed_or(1) + 1).shuffle(&mut faults);
    Ok(faults)
}

fn submit(cluster: &Cluster, brokers: &str, database: &str) -> Result<Submission> {
    let script = format!(
        "SET 'parallelism.default' = '2';
         SET 'execution.checkpointing.interval' = '300 ms';
         SET 'restart-strategy.type' = 'fixed-delay';
         SET 'restart-strategy.fixed-delay.attempts' = '1000';
         SET 'restart-strategy.fixed-delay.delay' = '100 ms';
         CREATE TABLE orders (customer INT, cents BIGINT) WITH ('connector' = 'kafka', 'topic' = 'orders',
           'properties.bootstrap.servers' = '{brokers}', 'scan.startup.mode' = 'earliest-offset', 'format' = 'json');
         CREATE TABLE customers (id INT PRIMARY KEY NOT ENFORCED, region INT) WITH ('connector' = 'upsert-kafka',
           'topic' = 'customers', 'properties.bootstrap.servers' = '{brokers}', 'key.format' = 'json', 'value.format' = 'json');
         CREATE TABLE totals ({TOTALS} NOT ENFORCED) WITH ('connector' = 'jdbc', 'url' = 'jdbc:{database}',
           'table-name' = 'totals', 'sink.delivery-guarantee' = 'exactly-once');
         INSERT INTO totals {QUERY};"
    );
    let output = cluster.run_cli(&["sql", "--execute", &script])?;
    let job = output.split(|letter: char| !letter.is_ascii_hexdigit()).find(|word| word.len() == 32);
    Ok(Submission { job: job.with_context(|| format!("no job ID in: {output}"))?.to_owned() })
}

fn inject(fault: Fault, cluster: &mut Cluster, job: &Submission, database: &Server) -> Result<()> {
    let tasks = cluster.placed(job)?;
    let restarts = cluster.restarts(job)?;
    match fault {
        Fault::KillLeader => {
            let (leader, _) = cluster.leader(LIMIT)?;
            cluster.take_jobmanager(leader)?.kill()?;
            wait_for_progress(cluster, job, database)?;
            cluster.start_jobmanager(leader)?;
            cluster.wait_ready()?;
            ensure!(cluster.placed(job)? == tasks && cluster.restarts(job)? == restarts, "tasks were restarted");
        }
        Fault::LoseTaskManager => {
            let name = &tasks.first().context("the job has no tasks")?.taskmanager;
            let index = (0..3).find(|index| cluster.taskmanager(*index).is_ok_and(|process| process.name() == name));
            let index = index.with_context(|| format!("no TaskManager is named {name}"))?;
            cluster.kill_whole_taskmanager(index)?;
            cluster.start_taskmanager(index)?;
            wait_for("a restart", LIMIT, || {
                ensure!(cluster.restarts(job)? > restarts, "none so far");
                Ok(())
            })?;
            cluster.wait_ready()?;
        }
        Fault::Rescale => {
            let wanted = parallelism(cluster, job)? % 3 + 1;
            cluster.run_cli(&["rescale", &job.job, "-p", &wanted.to_string()])?;
            wait_for("the new parallelism", LIMIT, || {
                ensure!(parallelism(cluster, job)? == wanted, "it is not {wanted}");
                Ok(())
            })?;
        }
    }
    Ok(())
}

fn parallelism(cluster: &Cluster, job: &Submission) -> Result<u64> {
    cluster.placed(job)?.iter().map(|task| task.subtask + 1).max().context("the job has no tasks")
}

/// Waits until the job has completed another checkpoint and changed its table.
fn wait_for_progress(cluster: &Cluster, job: &Submission, database: &Server) -> Result<()> {
    let checkpoints = cluster.completed_checkpoints()?.len();
    let table = || database.sql("SELECT SUM(cents) FROM totals");
    let before = table();
    wait_for("the job to make progress", LIMIT, || {
        ensure!(cluster.completed_checkpoints()?.len() > checkpoints, "no checkpoint: {}", cluster.exceptions(job)?);
        ensure!(cluster.job_state(job)? == "RUNNING" && table() != before, "no output");
        Ok(())
    })
}

/// Writes the same rows to Kafka for the job, and to PostgreSQL for the batch query.
struct Input<'a> {
    brokers: &'a str,
    database: &'a Server,
    random: fastrand::Rng,
}

impl Input<'_> {
    /// Adds orders, and moves this many customers to another region.
    fn write(&mut self, moves: usize) -> Result<()> {
        let random = &mut self.random;
        let orders: Vec<_> =
            (0..500).map(|_| json!({"customer": random.u32(..CUSTOMERS), "cents": random.u32(..1_000_000)})).collect();
        let moved = random.choose_multiple(0..CUSTOMERS, moves);
        let customers: Vec<_> = moved.iter().map(|id| json!({"id": id, "region": random.u32(..REGIONS)})).collect();

        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1);
        for (topic, key, rows) in [("orders", "cents", &orders), ("customers", "id", &customers)] {
            let messages = rows.iter().map(|row| (json!({key: row.get(key)}).to_string(), row.to_string()));
            let sink =
                KafkaSink::for_records(self.brokers, topic, |message: &(String, String), out: &mut ProducerRecord| {
                    out.key().extend_from_slice(message.0.as_bytes());
                    out.value().extend_from_slice(message.1.as_bytes());
                    Ok(())
                });
            env.from_collection(messages.collect::<Vec<_>>())
                .sink_to_kafka(sink.with_delivery_guarantee(DeliveryGuarantee::AtLeastOnce));
        }
        env.execute("input")?;
        self.database.sql(&format!(
            "INSERT INTO orders SELECT * FROM json_populate_recordset(NULL::orders, '{}');
             INSERT INTO customers SELECT * FROM json_populate_recordset(NULL::customers, '{}')
             ON CONFLICT (id) DO UPDATE SET region = excluded.region",
            Value::Array(orders),
            Value::Array(customers),
        ));
        Ok(())
    }
}
