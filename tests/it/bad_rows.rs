//! A SQL job gets 1 % of bad rows for each stage, from Kafka and from change capture, through faults. Its sinks equal the query over the
//! good rows, and the rejects table has each bad row once. `PERENNIAL_RUNS=10` injects all faults.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use perennial_kafka::connection::Dial;
use perennial_kafka::producer::{Producer, ProducerOptions};
use perennial_kafka::records::NewRecord;
use perennial_test_seeds::{runs_or, seed_or};
use perennial_test_servers::kafka::broker;
use perennial_test_servers::postgres::{Server, Session};
use perennial_tests::{Cluster, ClusterBuilder, wait_for};
use serde_json::{Value, json};

use crate::binary;
use crate::change_capture::{kill_leader, lose_taskmanager, under_load};

const LIMIT: Duration = Duration::from_secs(180);

/// Each round kills the leader, and every second round also loses a TaskManager.
const ROUNDS_MAX: u64 = 10;

const TOPIC: &str = "bad-rows";
const PARTITIONS: u64 = 4;

/// The event time of the click with the id 0. Each later one is 10 ms younger.
const START_MS: u64 = 1_600_000_000_000;

const ROWS_PER_WRITE: usize = 20;

const TABLES: &str = "
    CREATE TABLE orders (k int PRIMARY KEY, grp int, cents bigint, quantity int, note text); ALTER TABLE orders REPLICA IDENTITY FULL;
    CREATE TABLE totals (grp int PRIMARY KEY, n bigint, total bigint); CREATE TABLE notes (k int PRIMARY KEY, note varchar(12));
    CREATE TABLE seconds (second bigint, n bigint, total bigint); CREATE TABLE labels (id bigint, label varchar(12));
    CREATE TABLE rejects (stage text, table_name text, kind text, raw_row text, error text);";

fn script(server: &Server, setting: &str) -> String {
    let jdbc =
        |name: &str| format!("'connector' = 'jdbc', 'url' = 'jdbc:{}', 'table-name' = '{name}'", server.address());
    let [totals, notes, seconds, labels, rejects] = ["totals", "notes", "seconds", "labels", "rejects"].map(jdbc);
    format!(
        "SET 'execution.checkpointing.interval' = '300 ms'; SET 'table.local-time-zone' = 'UTC';
        CREATE TABLE clicks (id BIGINT, divisor INT, label STRING, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), WATERMARK FOR ts AS ts)
            WITH ('connector' = 'kafka', 'topic' = '{TOPIC}', 'properties.bootstrap.servers' = '{}', 'format' = 'json',
                'scan.startup.mode' = 'earliest-offset');
        CREATE TABLE orders (k INT PRIMARY KEY NOT ENFORCED, grp INT, cents INT, quantity INT, note STRING)
            WITH ('connector' = 'postgres-cdc', 'hostname' = '{}', 'username' = 'postgres', 'database-name' = 'postgres',
                'table-name' = 'orders', 'slot.name' = 'orders');
        CREATE TABLE totals (grp INT PRIMARY KEY NOT ENFORCED, n BIGINT, total BIGINT) WITH ({totals});
        CREATE TABLE notes (k INT PRIMARY KEY NOT ENFORCED, note STRING) WITH ({notes});
        CREATE TABLE seconds (`second` BIGINT, n BIGINT, total BIGINT) WITH ({seconds});
        CREATE TABLE labels (id BIGINT, label STRING) WITH ({labels});
        CREATE TABLE rejects (stage STRING, table_name STRING, kind STRING, raw_row STRING, error STRING) WITH ({rejects});
        {setting}
        EXECUTE STATEMENT SET BEGIN
            INSERT INTO totals SELECT grp, COUNT(*), SUM(cents / quantity) FROM orders GROUP BY grp;
            INSERT INTO notes SELECT k, note FROM orders;
            INSERT INTO seconds SELECT MIN(ms) / 1000, COUNT(*), SUM(id / divisor)
                FROM TABLE(TUMBLE(TABLE clicks, DESCRIPTOR(ts), INTERVAL '1' SECOND)) GROUP BY window_start, window_end;
            INSERT INTO labels SELECT id, label FROM clicks;
        END;",
        broker().address,
        server.directory().display()
    )
}

/// The stage that rejects a row.
#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    Decoding,
    Expression,
    Sink,
    EventTime,
    Late,
}

/// Writes both inputs, and keeps what the clicks must give. Each bad row has a number that no other row has.
struct Load {
    producer: Producer,
    database: Session,
    random: Rng,
    clicks: u64,
    versions: u64,
    /// Count and total of each window.
    seconds: BTreeMap<u64, (u64, u64)>,
    labels: Vec<u64>,
    /// By stage and table.
    rejected: BTreeMap<&'static str, u64>,
}

impl Load {
    /// Each of `flaws` has a chance of 1 %.
    fn flaw(&mut self, flaws: &[Flaw]) -> Option<Flaw> {
        flaws.get(self.random.usize(..100)).copied()
    }

    fn write(&mut self, has_flaws: bool) -> Result<()> {
        use Flaw::{Decoding, EventTime, Expression, Late, Sink};
        let mut statements = String::new();
        for _ in 0..ROWS_PER_WRITE {
            let flaw = self.flaw(&[Decoding, Expression, Sink, EventTime, Late]).filter(|_| has_flaws);
            self.click(flaw)?;
            let flaw = self.flaw(&[Decoding, Expression, Sink]).filter(|_| has_flaws);
            statements += &self.order(flaw);
        }
        self.database.sql(&statements);
        self.producer.flush().wait(LIMIT)?;
        Ok(())
    }

    fn click(&mut self, flaw: Option<Flaw>) -> Result<()> {
        let id = self.clicks;
        self.clicks += 1;
        // The window gets only the quotient and the time, so the quotient has to identify a row without a time.
        let divisor = if flaw == Some(Flaw::EventTime) { 1 } else { self.random.u64(1..5) };
        let ms = START_MS + id * 10;
        let mut click = json!({"id": id, "divisor": divisor, "label": "ok", "ms": ms});
        if let Some(flaw) = flaw {
            let (field, value, stage) = match flaw {
                Flaw::Decoding => ("divisor", json!("many"), "decoding|clicks"),
                Flaw::Expression => ("divisor", json!(0), "expression|clicks"),
                Flaw::Sink => ("label", json!("longer than the column"), "sink|labels"),
                Flaw::EventTime => ("ms", Value::Null, "event-time|clicks"),
                Flaw::Late => ("ms", json!(id), "late|clicks"),
            };
            *click.get_mut(field).context(field)? = value;
            *self.rejected.entry(stage).or_default() += 1;
        }
        if matches!(flaw, None | Some(Flaw::Sink)) {
            let (count, total) = self.seconds.entry(ms / 1000).or_default();
            (*count, *total) = (*count + 1, *total + id / divisor);
        }
        if matches!(flaw, None | Some(Flaw::Expression | Flaw::EventTime | Flaw::Late)) {
            self.labels.push(id);
        }
        let text = click.to_string();
        let timestamp = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
        let record = NewRecord { timestamp, value: Some(text.as_bytes()), ..NewRecord::default() };
        let partition = u32::try_from(id % PARTITIONS)?;
        // The producer takes no record until it knows the topic's partitions.
        wait_for("the producer to take a record", LIMIT, || Ok(self.producer.send(TOPIC, Some(partition), &record)?))
    }

    /// Few keys, so that bad versions replace good ones, and are replaced or deleted in turn.
    fn order(&mut self, flaw: Option<Flaw>) -> String {
        self.versions += 1;
        let (key, group, version) = (self.random.u8(..), self.random.u8(..10), self.versions);
        let (mut cents, mut quantity, mut note) = (version, self.random.u8(1..5), version.to_string());
        match flaw {
            None if self.random.u8(..5) == 0 => return format!("DELETE FROM orders WHERE k = {key};"),
            None | Some(Flaw::EventTime | Flaw::Late) => {}
            Some(Flaw::Decoding) => cents += self.count("decoding|orders", 1 << 32),
            Some(Flaw::Expression) => quantity = self.count("expression|orders", 0),
            Some(Flaw::Sink) => note += self.count("sink|notes", " is longer than the column"),
        }
        format!(
            "INSERT INTO orders VALUES ({key}, {group}, {cents}, {quantity}, '{note}') ON CONFLICT (k)
            DO UPDATE SET grp = {group}, cents = {cents}, quantity = {quantity}, note = '{note}';"
        )
    }

    fn count<T>(&mut self, stage: &'static str, bad_value: T) -> T {
        *self.rejected.entry(stage).or_default() += 1;
        bad_value
    }

    /// Each query, with the rows that it must give.
    fn expectations(&mut self) -> Result<[(&'static str, String); 5]> {
        // These clicks close all earlier windows, in every partition.
        let closed = Vec::from_iter(self.seconds.iter().map(|(second, (n, total))| format!("{second}|{n}|{total}")));
        self.clicks = self.clicks.next_multiple_of(100) + 100;
        (0..PARTITIONS).try_for_each(|_| self.click(None))?;
        self.producer.flush().wait(LIMIT)?;
        let decoded = "FROM orders WHERE cents < 2147483648";
        let totals =
            format!("SELECT grp, count(*), sum(cents / quantity) {decoded} AND quantity <> 0 GROUP BY 1 ORDER BY 1");
        let notes = format!("SELECT k, note {decoded} AND length(note) <= 12 ORDER BY 1");
        let rejected = self.rejected.iter().map(|(stage, count)| format!("{stage}|{count}|{count}"));
        Ok([
            ("SELECT * FROM totals ORDER BY 1", self.database.sql(&totals)),
            ("SELECT * FROM notes ORDER BY 1", self.database.sql(&notes)),
            ("SELECT * FROM seconds ORDER BY 1", closed.join("\n")),
            ("SELECT id FROM labels ORDER BY 1", Vec::from_iter(self.labels.iter().map(u64::to_string)).join("\n")),
            (
                r#"SELECT (stage || '|' || table_name) COLLATE "C", count(*), count(DISTINCT raw_row) FROM rejects
                WHERE kind LIKE '+%' GROUP BY 1 ORDER BY 1"#,
                Vec::from_iter(rejected).join("\n"),
            ),
        ])
    }
}

fn deploy(cluster: &Cluster, script: &str) -> Result<String> {
    fs::write(cluster.dir().join("shop.sql"), script)?;
    fs::write(cluster.dir().join("job.yaml"), "name: shop\nsql: shop.sql\nparallelism: 2\n")?;
    let answer: Value = serde_json::from_str(&cluster.run_cli(&["deploy", "job.yaml", "-o", "json"])?)?;
    answer.get("job").and_then(Value::as_str).map(str::to_owned).context(answer)
}

/// Waits until a query gives something else than at first.
fn await_change(server: &Server, query: &str) -> Result<()> {
    let before = server.sql(query);
    wait_for(query, LIMIT, || (server.sql(query) != before).then_some(()).context("its result is unchanged"))
}

#[test]
#[ignore = "needs Apache Kafka and PostgreSQL; tests/run runs it"]
fn each_bad_row_is_rejected_once_and_the_sinks_have_the_good_ones() -> Result<()> {
    let server = Server::start_logical();
    server.sql(TABLES);
    broker().make_topic(TOPIC, 1 << 20);
    let kafka = perennial_kafka::Cluster::new(vec![broker().address.clone()], Dial::default());
    let mut load = Load {
        producer: Producer::start(kafka, ProducerOptions::default())?,
        database: server.session(),
        random: Rng::with_seed(seed_or(1)),
        clicks: 0,
        versions: 0,
        seconds: BTreeMap::new(),
        labels: Vec::new(),
        rejected: BTreeMap::new(),
    };
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(3).taskmanagers(2, 2).start()?;
    let has_flaws = AtomicBool::new(false);
    let write = |load: &mut Load| load.write(has_flaws.load(Ordering::Relaxed)).expect("both servers stay up");

    // A checkpoint has a watermark and the end of the snapshot, so that every later flaw reaches its stage.
    let job = deploy(&cluster, &script(&server, ""))?;
    under_load(
        || write(&mut load),
        || {
            await_change(&server, "SELECT sum(total) FROM totals")?;
            (0..2).try_for_each(|_| await_change(&server, "SELECT count(*) FROM seconds"))?;
            cluster.run_cli(&["checkpoint", &job])
        },
    )?;
    load.click(Some(Flaw::Sink))?;
    write(&mut load);
    wait_for("the job to fail", LIMIT, || {
        let state = cluster.rest(&format!("/jobs/{job}"))?.get("state").cloned();
        ensure!(state == Some(json!("FAILED")), "it is {state:?}");
        Ok(())
    })?;
    let error = cluster.rest(&format!("/jobs/{job}/exceptions"))?.to_string();
    let setting = "SET 'table.exec.errors.table' = 'rejects'";
    ensure!(error.contains("column `label`") && error.contains(setting), "{error}");

    has_flaws.store(true, Ordering::Relaxed);
    under_load(
        || write(&mut load),
        || {
            deploy(&cluster, &script(&server, &format!("{setting};")))?;
            for round in 0..runs_or(1).min(ROUNDS_MAX) {
                await_change(&server, "SELECT count(*) FROM rejects")?;
                kill_leader(&mut cluster)?;
                if round % 2 == 0 {
                    await_change(&server, "SELECT count(*) FROM rejects")?;
                    lose_taskmanager(&mut cluster, usize::from(round % 4 == 0))?;
                }
            }
            await_change(&server, "SELECT count(*) FROM rejects")
        },
    )?;

    ensure!(load.rejected.len() == 8, "not every stage had a bad row: {:?}", load.rejected);
    println!("{} clicks, {} changes of orders, rejected: {:?}", load.clicks, load.versions, load.rejected);
    let expectations = load.expectations()?;
    wait_for("the sinks to equal the query over the good rows", LIMIT, || {
        for (query, expected) in &expectations {
            let found = server.sql(query);
            let difference = found.lines().zip(expected.lines()).find(|(found, expected)| found != expected);
            let counts = [&found, expected].map(|text| text.lines().count());
            ensure!(found == *expected, "{query}: found and expected {counts:?} rows, first difference {difference:?}");
        }
        Ok(())
    })
}
