//! What Prometheus is shown, held against its text format, the documentation and the dashboard.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_tests::{Endpoint, free_ports, wait_for};
use serde_json::Value;

use crate::security::certificates;
use crate::{LIMIT, cluster, root};

/// One line with a value.
#[derive(Debug)]
struct Sample {
    name: String,
    labels: BTreeMap<String, String>,
    value: f64,
}

/// A name as Prometheus takes it.
fn name(text: &str) -> Result<String> {
    let allowed = |char: char| char.is_ascii_alphanumeric() || matches!(char, '_' | ':');
    let is_name = text.chars().all(allowed) && text.chars().next().is_some_and(|first| !first.is_ascii_digit());
    ensure!(is_name, "`{text}` is no name");
    Ok(text.to_owned())
}

fn sample(line: &str) -> Result<Sample> {
    let (series, value) = line.rsplit_once(' ').context("no value")?;
    let (metric, mut rest) = match series.split_once('{') {
        Some((metric, rest)) => (metric, rest.strip_suffix('}').context("labels without an end")?),
        None => (series, ""),
    };
    let mut labels = BTreeMap::new();
    while !rest.is_empty() {
        let (label, behind) = rest.split_once("=\"").context("a label without a value")?;
        let (value, behind) = behind.split_once('"').context("a label's value without an end")?;
        ensure!(!value.contains(['\\', '\n']), "nothing has to be escaped in `{value}`");
        ensure!(labels.insert(name(label)?, value.to_owned()).is_none(), "label {label} is there twice");
        rest = behind.strip_prefix(',').unwrap_or(behind);
        ensure!(behind.is_empty() != behind.starts_with(','), "labels are parted by commas");
    }
    let value = value.parse().with_context(|| format!("`{value}` is no number"))?;
    Ok(Sample { name: name(metric)?, labels, value })
}

/// Reads the text format as strictly as it is written down: the samples of each metric stand together behind its help and its type, and
/// no series is there twice.
fn parse(text: &str) -> Result<BTreeMap<String, Vec<Sample>>> {
    ensure!(text.ends_with('\n'), "the last line has no end");
    let mut all = BTreeMap::<String, Vec<Sample>>::new();
    let (mut family, mut kind, mut seen) = (String::new(), "", BTreeSet::new());
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            family = name(help.split_once(' ').context("help without a text")?.0)?;
            let about =
                lines.next().and_then(|line| line.strip_prefix("# TYPE ")).context("no type behind the help")?;
            let (of, named) = about.split_once(' ').context("no type")?;
            ensure!(of == family && ["gauge", "counter", "histogram"].contains(&named), "{about}");
            kind = named;
            ensure!(all.insert(family.clone(), Vec::new()).is_none(), "{family} is there twice");
            continue;
        }
        let sample = sample(line).with_context(|| line.to_owned())?;
        let part = sample.name.strip_prefix(&family).with_context(|| format!("{line} stands below {family}"))?;
        let expected: &[&str] = if kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
        ensure!(expected.contains(&part), "{line} stands below {family}");
        ensure!(seen.insert(line.rsplit_once(' ').map(|(series, _)| series)), "{line} is there twice");
        all.entry(family.clone()).or_default().push(sample);
    }
    ensure!(all.values().all(|samples| !samples.is_empty()), "a metric has no samples");
    Ok(all)
}

/// The metrics of `docs/metrics.md`, under the names that Prometheus sees.
fn documented() -> Result<BTreeSet<String>> {
    let mut prefix = None;
    let mut all = BTreeSet::new();
    for line in fs::read_to_string(root().join("docs/metrics.md"))?.lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            prefix = Some(heading.trim_matches('`').to_owned());
        }
        let cell = line.strip_prefix("| `").and_then(|row| row.split_once("` |"));
        for name in cell.into_iter().flat_map(|(names, _)| names.split("`, `")) {
            let prefix = prefix.as_ref().context("a metric without a scope")?;
            all.insert(format!("{prefix}{}", name.replace('.', "_")));
        }
    }
    Ok(all)
}

/// Metrics of connectors: only jobs that have them show them.
const OF_CONNECTORS: [&str; 6] = [
    "pendingRecords",
    "oldestTransactionAge",
    "retainedWalBytes",
    "numRecordsSendErrors",
    "numRejectedRows",
    "numFutureTimestamps",
];

/// The metrics that the dashboard and the alerts ask for.
fn charted() -> Result<BTreeSet<String>> {
    let dashboard: Value = serde_json::from_str(&fs::read_to_string(root().join("deploy/grafana/perennial.json"))?)?;
    let panels = dashboard.get("panels").and_then(Value::as_array).context("no panels")?;
    let targets = panels.iter().filter_map(|panel| panel.get("targets")?.as_array()).flatten();
    let variables = dashboard.pointer("/templating/list").and_then(Value::as_array).context("no variables")?;
    let texts =
        targets.filter_map(|target| target.get("expr")).chain(variables.iter().filter_map(|one| one.get("query")));
    let words = |text: &str| {
        let is_part = |char: char| char.is_ascii_alphanumeric() || char == '_';
        text.split(move |char| !is_part(char)).map(str::to_owned).collect::<Vec<_>>()
    };
    let alerts = fs::read_to_string(root().join("deploy/prometheus/alerts.yml"))?;
    let words = texts.filter_map(Value::as_str).flat_map(words).chain(words(&alerts));
    let is_shown = |word: &String| !OF_CONNECTORS.iter().any(|name| word.ends_with(name));
    Ok(words.filter(|word| word.starts_with("flink_") || word.starts_with("perennial_")).filter(is_shown).collect())
}

/// Two JobManagers, two TaskManagers and a job with checkpoints: together they show what is documented and nothing else, and all that
/// the dashboard charts. Several processes of one machine take one port each.
#[test]
#[ignore = "slow: real processes"]
fn all_that_is_documented_is_shown_and_the_dashboard_finds_it() -> Result<()> {
    let ports = free_ports(4)?;
    let list = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
    let tls = certificates()?;
    let builder = cluster().jobmanagers(2).taskmanagers(2, 1).config("metrics.reporter.prom.port", &list);
    let backups = tempfile::tempdir()?;
    let builder = builder.config("jobmanager.backup.dir", &backups.path().display().to_string());
    let mut cluster = builder.config("security.ssl.dir", &tls.path().display().to_string()).start()?;
    let out = cluster.dir().join("out").display().to_string();
    let options = ["-D", "execution.checkpointing.interval=200ms"];
    let job = cluster.submit_with("exactly_once", 2, &options, &["--keys", "100", "--rate", "1000", "--out", &out])?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;
    let (documented, charted) = (documented()?, charted()?);
    ensure!(documented.len() > 70 && charted.len() > 20, "{} and {}", documented.len(), charted.len());
    wait_for("every process to show what is documented", LIMIT, || {
        let mut all = BTreeMap::<String, Vec<Sample>>::new();
        for port in &ports {
            let (status, head, body) = Endpoint::at(*port).answer("GET", "/metrics", LIMIT)?;
            ensure!(status == 200 && head.to_ascii_lowercase().contains("text/plain; version=0.0.4"), "{head}");
            for (family, samples) in parse(&body).with_context(|| format!("port {port}"))? {
                all.entry(family).or_default().extend(samples);
            }
        }
        let shown: BTreeSet<String> = all.keys().cloned().collect();
        let (missing, more) = (documented.difference(&shown), shown.difference(&documented));
        let (missing, more): (Vec<_>, Vec<_>) = (missing.collect(), more.collect());
        ensure!(missing.is_empty() && more.is_empty(), "not shown: {missing:?}; not documented: {more:?}");
        let series: BTreeSet<&String> = all.values().flatten().map(|sample| &sample.name).collect();
        let unknown: Vec<_> = charted.iter().filter(|name| !series.contains(name)).collect();
        ensure!(unknown.is_empty(), "the dashboard asks for {unknown:?}");
        let sum = |name: &str, label: (&str, &str)| -> Result<f64> {
            let samples = all.get(name).with_context(|| name.to_owned())?.iter();
            let of_label = samples.filter(|sample| sample.labels.get(label.0).is_some_and(|value| value == label.1));
            Ok(of_label.map(|sample| sample.value).sum())
        };
        ensure!(sum("perennial_raft_role", ("role", "leader"))? == 1.0, "one leads");
        ensure!(sum("perennial_health", ("verdict", "healthy"))? == 1.0, "{:?}", all.get("perennial_health_reasons"));
        ensure!(sum("perennial_member_healthy", ("member", "jm-2"))? == 1.0, "jm-2 is not healthy");
        ensure!(sum("flink_jobmanager_job_numberOfCompletedCheckpoints", ("job_id", &job.job))? > 0.0, "no checkpoint");
        for subtask in ["0", "1"] {
            let label = ("subtask_index", subtask);
            ensure!(sum("flink_taskmanager_job_task_numRecordsIn", label)? > 0.0, "subtask {subtask} reads nothing");
            ensure!(
                sum("flink_taskmanager_job_task_operator_numRecordsOut", label)? > 0.0,
                "its operators write nothing"
            );
        }
        let cpu = all.get("flink_taskmanager_Status_JVM_CPU_Time").context("no processor time")?;
        ensure!(cpu.len() == 2 && cpu.iter().all(|sample| sample.value > 0.0), "{cpu:?}");
        let tasks = all.get("flink_taskmanager_job_task_numRecordsIn").into_iter().flatten();
        let labels: BTreeSet<&str> = tasks.flat_map(|sample| sample.labels.keys()).map(String::as_str).collect();
        let expected = "host job_id job_name subtask_index task_attempt_id task_attempt_num task_id task_name tm_id";
        ensure!(labels.into_iter().collect::<Vec<_>>().join(" ") == expected, "{all:?}");
        Ok(())
    })
}

/// Public monitoring rules for Flink use this name.
#[test]
#[ignore = "slow: real processes"]
fn a_job_with_watermarks_exports_its_event_time_lag() -> Result<()> {
    let port = free_ports(1)?.into_iter().next().context("a port")?;
    let mut cluster = cluster().taskmanagers(1, 1).prepare()?;
    cluster.start_jobmanager(0)?;
    cluster.set_config("metrics.reporter.prom.port", &port.to_string());
    cluster.start_taskmanager(0)?;
    cluster.wait_ready()?;
    let out = cluster.dir().join("out").display().to_string();
    cluster.submit("window_count", 1, &["--rate", "100", "--out", &out])?;
    wait_for("the lag", LIMIT, || {
        let (_, body) = Endpoint::at(port).request("GET", "/metrics", LIMIT)?;
        let lag = parse(&body)?.remove("flink_taskmanager_job_task_operator_currentEmitEventTimeLag");
        ensure!(lag.iter().flatten().any(|sample| sample.value > 0.0), "{lag:?}");
        Ok(())
    })
}

/// A port that is taken keeps no process from its work.
#[test]
#[ignore = "slow: real processes"]
fn a_process_without_a_free_port_works_all_the_same() -> Result<()> {
    let taken = std::net::TcpListener::bind("0.0.0.0:0")?;
    let port = taken.local_addr()?.port().to_string();
    let mut cluster = cluster().config("metrics.reporter.prom.port", &port).start()?;
    cluster.jobmanager(0)?.wait_said(&["no port of metrics.reporter.prom.port is free"], LIMIT)
}

/// Kubernetes asks a TaskManager at Flink's port for it whether it lives.
#[test]
#[ignore = "slow: real processes"]
fn a_taskmanager_answers_probes() -> Result<()> {
    let port = free_ports(1)?.into_iter().next().context("a port")?;
    let cluster = cluster().config("taskmanager.rpc.port", &port.to_string()).start()?;
    let probe = |path| -> Result<()> {
        let (status, answer) = Endpoint::at(port).request("GET", path, LIMIT)?;
        ensure!(status == 200, "{path}: {answer}");
        Ok(())
    };
    probe("/")?;
    // The leader lists a TaskManager before its acceptance has arrived there.
    wait_for("the TaskManager to be ready", LIMIT, || probe("/readyz"))?;
    cluster.rest("/overview").map(drop)
}

#[test]
fn what_prometheus_would_refuse_is_refused() {
    let family = "# HELP a b\n# TYPE a gauge\n";
    assert!(parse(&format!("{family}a{{x=\"1\",y=\"2\"}} 1\na -9.5e18\n")).is_ok());
    for wrong in ["a 1", "a one\n", "b 1\n", "a{x=1} 1\n", "a{x=\"1\" y=\"2\"} 1\n", "a 1\na 2\n", "1a 1\n", ""] {
        assert!(parse(&format!("{family}{wrong}")).is_err(), "{wrong}");
    }
}
