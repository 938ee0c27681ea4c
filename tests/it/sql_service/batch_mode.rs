//! A job in batch mode writes each final row once, whatever happens to it before its input ends.

use anyhow::{Context, Result, ensure};
use perennial_tests::wait_for;
use serde_json::Value;

use super::client::Session;
use super::{cluster, refusal};
use crate::LIMIT;

/// The input ends in time only at a higher rate than the first job's.
fn input(rows_per_second: u32) -> String {
    format!(
        "CREATE TABLE t (n INT) WITH ('connector' = 'datagen', 'rows-per-second' = '{rows_per_second}', \
         'fields.n.kind' = 'sequence', 'fields.n.start' = '1', 'fields.n.end' = '20000')"
    )
}

#[test]
#[ignore = "slow: real processes"]
fn final_rows_are_written_once_after_a_failover_a_rescale_and_a_stop() -> Result<()> {
    let mut cluster = cluster().taskmanagers(1, 3).start()?;
    let output = cluster.dir().join("counts");
    let declarations = format!(
        "SET 'execution.runtime-mode' = 'batch'; SET 'parallelism.default' = '2'; CREATE TABLE counts (k INT, n BIGINT) \
         WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'csv')",
        output.display()
    );
    let script = |rows_per_second| {
        let insert = "INSERT INTO counts SELECT MOD(n, 2), COUNT(*) FROM t GROUP BY ROLLUP (MOD(n, 2))";
        format!("{declarations}; {}; {insert}", input(rows_per_second))
    };
    let field = |json: String, name: &str| -> Result<String> {
        Ok(serde_json::from_str::<Value>(&json)?.get(name).and_then(Value::as_str).context(json.clone())?.to_owned())
    };
    let job = field(cluster.run_cli(&["sql", "-o", "json", "--execute", &script(20)])?, "job")?;
    wait_for("a checkpoint", LIMIT, || cluster.run_cli(&["checkpoint", &job]))?;
    cluster.kill_whole_taskmanager(0)?;
    cluster.start_taskmanager(0)?;
    wait_for("a checkpoint after the failover", LIMIT, || cluster.run_cli(&["checkpoint", &job]))?;
    cluster.run_cli(&["rescale", "--parallelism", "3", &job])?;

    let said = refusal(cluster.run_cli(&["stop", "--drain", &job]))?;
    ensure!(said.contains("runs in batch mode"), "{said}");
    let savepoint = field(cluster.run_cli(&["stop", "-o", "json", &job])?, "location")?;
    cluster.run_cli(&["sql", "--wait", "-s", &savepoint, "--execute", &script(1_000_000)])?;

    let rows = Session::open(&cluster, "")?.run(&format!("{declarations}; SELECT * FROM counts ORDER BY k DESC"))?;
    ensure!(rows == "[[1,10000],[0,10000],[null,20000]]", "{rows}");
    Ok(())
}
