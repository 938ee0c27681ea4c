//! The same SQL scripts in `perennial sql` and in Flink, over JSON from Kafka: CPU time of the engine's process.

use std::collections::HashMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use perennial_bench::processor::children_seconds;
use perennial_bench::stats::{geometric_mean, median};
use perennial_bench::steady::steady_seconds;
use perennial_test_servers::postgres::Server;
use perennial_tests::{KafkaBroker, Report};

use crate::kafka::{CHECKED_TOPIC, MEASURED_TOPIC, fill_topics, topic_of};
use crate::options::Options;
use crate::peer::Peer;

const QUERIES: &str = include_str!("queries.sql");

/// The geometric mean of events per CPU-second, as a multiple of Flink's.
const MEAN_MIN: f64 = 6.0;
const EACH_MIN: f64 = 3.0;

/// Flink refuses a `ROWS` frame over changes.
const NOT_IN_FLINK: &str = "q6";

/// Its results depend on the clock.
const NOT_COMPARABLE: &str = "q12";

struct Query {
    name: &'static str,
    types: &'static str,
    select: &'static str,
}

impl Query {
    fn all() -> impl Iterator<Item = Self> {
        QUERIES.split("\n\n-- ").skip(1).filter_map(|text| {
            let (head, select) = text.split_once('\n')?;
            let (name, types) = head.split_once(": ")?;
            Some(Self { name, types, select })
        })
    }

    /// Mini-batches affect only operators with state.
    fn has_state(&self) -> bool {
        ["GROUP BY", "JOIN", "OVER"].iter().any(|clause| self.select.contains(clause))
    }

    fn script(&self, tables: &str, topic: &str, connector: &str) -> String {
        let tables = tables.replace("{topic}", topic);
        let columns: Vec<String> = self.types.split(' ').enumerate().map(|(at, ty)| format!("c{at} {ty}")).collect();
        let sink = format!("CREATE TABLE results ({}) WITH ('connector' = '{connector}');", columns.join(", "));
        format!("{tables}\n{sink}\nINSERT INTO results {}\n", self.select)
    }
}

pub(crate) fn run(options: &Options) -> Result<Report> {
    let jobs = options.flink()?;
    let dir = tempfile::tempdir()?;
    let broker = KafkaBroker::start(&dir.path().join("kafka"))?;
    fill_topics(broker.address(), options.events)?;
    let mut database = Server::start();
    let address = database.listen_with_tls();
    database.sql("CREATE TABLE side_input (id BIGINT PRIMARY KEY, label TEXT); INSERT INTO side_input SELECT n, n FROM generate_series(0, 9999) n");
    let tables = QUERIES.split("\n\n").next().unwrap_or_default().replace("{brokers}", broker.address());
    let tables = tables.replace("{database}", address.rsplit('@').next().unwrap_or_default());
    // One JVM for all: Flink generates the classes of each query, and the rest stays warm.
    let mut flink = jobs.as_ref().map(Peer::start).transpose()?;
    let script = dir.path().join("query.sql");
    let printed = dir.path().join("printed");
    let mut report = Report::default();
    let mut ratios = Vec::new();
    for query in Query::all().filter(|query| options.includes(query.name)) {
        let mut flink = flink.as_mut();
        if let Some(flink) = flink.take_if(|_| query.name == NOT_IN_FLINK) {
            fs::write(&script, query.script(&tables, CHECKED_TOPIC, "blackhole"))?;
            let refusal = run_flink(flink, &script, &printed, false).err().context("Flink runs q6 now: compare it")?;
            report.information(format!("{}: Flink", query.name), refusal.to_string());
        }
        if let Some(flink) = flink.as_mut().filter(|_| query.name != NOT_COMPARABLE) {
            fs::write(&script, query.script(&tables, CHECKED_TOPIC, "print"))?;
            let ours = run_ours(&script, &printed).and_then(|_| final_table(&printed)).context(query.name)?;
            let theirs =
                run_flink(flink, &script, &printed, false).and_then(|_| final_table(&printed)).context(query.name)?;
            let seen = format!("{} distinct rows, Flink {}", ours.len(), theirs.len());
            report.row(
                format!("{}: results", query.name),
                "equal to Flink's",
                seen,
                !ours.is_empty() && ours == theirs,
            );
        }
        let steady = |flink: &mut Peer| {
            steady_seconds(&mut |input| {
                fs::write(&script, query.script(&tables, topic_of(input), "blackhole"))?;
                let plain = run_flink(flink, &script, &printed, false)?;
                Ok(if query.has_state() { plain.min(run_flink(flink, &script, &printed, true)?) } else { plain })
            })
        };
        let theirs = flink.map(steady).transpose().context(query.name)?.map(|seconds| options.rate(seconds));
        fs::write(&script, query.script(&tables, MEASURED_TOPIC, "blackhole"))?;
        let runs = (0..options.rounds).map(|_| run_ours(&script, &printed).context(query.name));
        let ours = options.rate(median(runs.collect::<Result<_>>()?));
        let what = format!("{}: events per CPU-second", query.name);
        if let Some(theirs) = theirs {
            let ratio = ours / theirs;
            report.row(
                what,
                format!("≥ {EACH_MIN} times"),
                format!("{ratio:.1} times ({ours:.2} M, Flink {theirs:.2} M)"),
                ratio >= EACH_MIN,
            );
            ratios.push(ratio);
        } else {
            report.information(what, format!("{ours:.2} M"));
        }
    }
    if let Some(mean) = geometric_mean(&ratios) {
        report.row("geometric mean", format!("≥ {MEAN_MIN} times"), format!("{mean:.1} times"), mean >= MEAN_MIN);
    }
    Ok(report)
}

/// Returns CPU seconds. `Sql.java` sets the same options.
fn run_ours(script: &Path, printed: &Path) -> Result<f64> {
    let mut command = Command::new(std::env::current_exe()?.with_file_name("perennial"));
    command.args(["sql", "--local", "-f"]).arg(script).stdout(File::create(printed)?);
    for option in [
        "parallelism.default=2",
        "table.local-time-zone=UTC",
        "execution.checkpointing.interval=60s",
        "taskmanager.memory.managed.size=4gb",
    ] {
        command.args(["-D", option]);
    }
    let before = children_seconds()?;
    let done = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
    Ok(children_seconds()? - before)
}

fn run_flink(flink: &mut Peer, script: &Path, printed: &Path, mini_batches: bool) -> Result<f64> {
    Ok(flink.run(&format!("sql {} {} {mini_batches}", script.display(), printed.display()))?.parse()?)
}

/// The rows that remain after the printed changes, with their counts.
fn final_table(printed: &Path) -> Result<HashMap<String, i64>> {
    let mut table = HashMap::new();
    for (prefix, row) in fs::read_to_string(printed)?.lines().filter_map(|line| line.split_once('[')) {
        let change = match prefix.rsplit(' ').next() {
            Some("+I" | "+U") => 1,
            Some("-U" | "-D") => -1,
            _ => continue,
        };
        *table.entry(row.to_owned()).or_default() += change;
    }
    table.retain(|_, count| *count != 0);
    Ok(table)
}
