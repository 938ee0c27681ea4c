//! One job writes Iceberg and OpenSearch through faults.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_test_seeds::runs_or;
use perennial_test_servers::iceberg::{self, Catalog};
use perennial_test_servers::opensearch::Server;
use perennial_tests::{Cluster, ClusterBuilder, wait_for};
use serde_json::{Value, json};

use crate::binary;

/// Covers the sinks' back-off after a server's restart.
const LIMIT: Duration = Duration::from_secs(180);

const FILE_ROWS: u64 = 100;
const GROUPS: u64 = 37;

#[derive(Clone, Copy, Debug)]
enum Fault {
    LoseCommitResponses,
    LoseTaskManager,
    KillLeader,
    AppendAndExpire,
    Rescale,
    CrashOpenSearch,
    Upgrade,
}

/// Each round injects each fault once, until the fault has reached this count.
const FAULTS: [(Fault, usize); 7] = [
    (Fault::LoseCommitResponses, 10),
    (Fault::LoseTaskManager, 10),
    (Fault::KillLeader, 20),
    (Fault::AppendAndExpire, 5),
    (Fault::Rescale, 4),
    (Fault::CrashOpenSearch, 2),
    (Fault::Upgrade, 3),
];

/// Another writer appends the row -1, and expires all snapshots before it.
const APPEND_AND_EXPIRE: &str = "
    import pyarrow as pa
    from pyiceberg.exceptions import CommitFailedException
    from tenacity import retry, retry_if_exception_type, stop_after_attempt
    retried = retry(retry=retry_if_exception_type(CommitFailedException), stop=stop_after_attempt(100))
    load = lambda: catalog.load_table('db.events')
    retried(lambda: load().append(pa.table({'n': [-1], 'part': [0]})))()
    t = load()
    t.maintenance.expire_snapshots().by_ids([s.snapshot_id for s in t.snapshots() if s != t.current_snapshot()]).commit()";

fn script(cluster: &Cluster, catalog: &Catalog, search: &Server) -> String {
    format!(
        "SET 'execution.checkpointing.interval' = '300 ms';
        CREATE TABLE numbers (n BIGINT) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv', 'source.monitor-interval' = '50 ms');
        CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = '{}', 'token' = 'hunter2');
        CREATE TABLE lake.db.events (n BIGINT, part BIGINT) PARTITIONED BY (part);
        CREATE TABLE totals (k BIGINT PRIMARY KEY NOT ENFORCED, total BIGINT) WITH ('connector' = 'opensearch', 'hosts' = '{}', 'index' = 'totals');
        EXECUTE STATEMENT SET BEGIN
            INSERT INTO lake.db.events SELECT n, MOD(n, 2) FROM numbers;
            INSERT INTO totals SELECT MOD(n, {GROUPS}), SUM(n) FROM numbers GROUP BY MOD(n, {GROUPS});
        END;",
        cluster.dir().join("input").display(),
        catalog.uri(),
        search.url()
    )
}

fn deploy(cluster: &Cluster, name: &str) -> Result<String> {
    fs::write(
        cluster.dir().join("job.yaml"),
        format!("name: sinks\nsql: job.sql\nparallelism: 2\noptions: {{pipeline.name: {name}}}\n"),
    )?;
    let answer: Value = serde_json::from_str(&cluster.run_cli(&["deploy", "job.yaml", "-o", "json"])?)?;
    answer.get("job").and_then(Value::as_str).map(str::to_owned).context(answer)
}

/// Adds a file with the next numbers.
fn add_input(cluster: &Cluster, rows: &mut u64) -> Result<()> {
    let staged = cluster.dir().join("staged");
    fs::write(&staged, String::from_iter((*rows..*rows + FILE_ROWS).map(|n| format!("{n}\n"))))?;
    *rows += FILE_ROWS;
    Ok(fs::rename(staged, cluster.dir().join(format!("input/{rows}.csv")))?)
}

fn await_totals(search: &Server, rows: u64) -> Result<()> {
    let total = |k| (k..rows).step_by(GROUPS as usize).sum::<u64>();
    let expected = BTreeMap::from_iter((0..GROUPS).map(|k| (k.to_string(), json!({"k": k, "total": total(k)}))));
    wait_for("the index to equal the batch result", LIMIT, || {
        search.request("POST", "totals/_refresh", "");
        let response: Value = serde_json::from_str(&search.request("GET", "totals/_search?size=100", ""))?;
        let hits = response.pointer("/hits/hits").and_then(Value::as_array).context("no index")?;
        let document = |hit: &Value| Some((hit.get("_id")?.as_str()?.to_owned(), hit.get("_source")?.clone()));
        ensure!(BTreeMap::from_iter(hits.iter().filter_map(document)) == expected, "{response}");
        Ok(())
    })
}

#[test]
#[ignore = "needs Apache Iceberg and OpenSearch; tests/run runs it"]
fn iceberg_and_opensearch_equal_the_input_after_faults() -> Result<()> {
    let rounds = usize::try_from(runs_or(1))?;
    let (catalog, mut search) = (Catalog::start(), Server::start());
    let mut cluster = ClusterBuilder::new(binary()).jobmanagers(3).taskmanagers(2, 3).start()?;
    fs::create_dir(cluster.dir().join("input"))?;
    fs::write(cluster.dir().join("job.sql"), script(&cluster, &catalog, &search))?;
    catalog.require_token("hunter2");
    let (mut job, mut rows, mut foreign_rows) = (deploy(&cluster, "first")?, 0, 0);
    for round in 0..rounds {
        for (fault, _) in FAULTS.into_iter().filter(|(_, count)| round < *count) {
            // The fault meets the commit of the first file, and the second file in flight.
            add_input(&cluster, &mut rows)?;
            await_totals(&search, rows)?;
            add_input(&cluster, &mut rows)?;
            println!("{fault:?} at {rows} rows");
            match fault {
                Fault::LoseCommitResponses => {
                    use iceberg::Fault::{ApplyLate, LoseResponse, Unavailable};
                    catalog.fail_next_commits(&[Unavailable, LoseResponse, ApplyLate, LoseResponse]);
                }
                Fault::LoseTaskManager => {
                    let is_busy = |index: &usize| !cluster.executors_on(*index).is_empty();
                    let index = [round % 2, 1 - round % 2].into_iter().find(is_busy).context("no executor")?;
                    cluster.kill_whole_taskmanager(index)?;
                    cluster.start_taskmanager(index)?;
                }
                Fault::KillLeader => {
                    let (leader, _) = cluster.leader(LIMIT)?;
                    cluster.jobmanager(leader)?.kill()?;
                    cluster.start_jobmanager(leader)?;
                }
                Fault::AppendAndExpire => {
                    catalog.python(APPEND_AND_EXPIRE);
                    foreign_rows += 1;
                }
                Fault::Rescale => {
                    _ = cluster.run_cli(&["rescale", &job, "-p", if round % 2 == 0 { "3" } else { "1" }])?
                }
                Fault::CrashOpenSearch => {
                    search.kill();
                    add_input(&cluster, &mut rows)?;
                    search.restart();
                }
                Fault::Upgrade => job = deploy(&cluster, &format!("round-{round}"))?,
            }
            wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &job]))?;
        }
    }
    await_totals(&search, rows)?;
    for path in [format!("/jobs/{job}/config"), "/cluster/deployments/sinks".to_owned()] {
        ensure!(!wait_for("REST", LIMIT, || cluster.rest(&path))?.to_string().contains("hunter2"), "{path}");
    }
    wait_for("the table to have each row once", LIMIT, || {
        let read = catalog.python(&format!(
            "numbers = sorted(catalog.load_table('db.events').scan().to_arrow()['n'].to_pylist())
print(numbers == [-1] * {foreign_rows} + list(range({rows})), len(numbers))"
        ));
        ensure!(read.starts_with("True"), "{read} of {rows}");
        Ok(())
    })?;
    ensure!(catalog.pending_faults() == 0);
    Ok(())
}
