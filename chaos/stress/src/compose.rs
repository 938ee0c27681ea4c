//! The image and the compose files of `deploy/`, run as a user would run them. Needs a Docker engine, compose and Debian's packages.
//!
//! `ha.yml` comes up, a job is submitted from inside a container, and then the leader is cut off, all are restarted one after
//! the other, and containers are destroyed with their volumes. Then files for Flink come up with only the image changed.

mod engine;
mod flink;
mod ha;
mod image;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use perennial_tests::{Report, verify_exactly_once};
use serde_json::Value;

use crate::interrupt::{self, wait_for};
use crate::ms;
use engine::{Container, Project, docker, output_of};
use image::{Image, deploy};

/// Longest wait for what takes seconds on a quiet machine.
const LIMIT: Duration = Duration::from_secs(60);

/// Records of the sample in `application.yml`.
const RECORDS: usize = 200_000;

/// Size limit of the image with a release binary.
const IMAGE_BYTES_MAX: u64 = 130_000_000;

#[derive(Args)]
pub(crate) struct Options {
    /// How many containers of `ha.yml` are destroyed with their volumes, one after the other.
    #[arg(long, default_value_t = 20)]
    losses: usize,
}

pub(crate) fn run(binary: &Path, options: &Options) -> Result<Report> {
    interrupt::listen()?;
    let scratch = std::env::temp_dir().join(format!("perennial-compose-{}", std::process::id()));
    fs::create_dir_all(&scratch)?;
    let mut report = Report::default();
    let ran = run_in(binary, options, &scratch, &mut report);
    _ = fs::remove_dir_all(&scratch);
    if ran.is_err() {
        // What was measured until then.
        print!("{report}");
    }
    ran.map(|()| report)
}

fn run_in(binary: &Path, options: &Options, scratch: &Path, report: &mut Report) -> Result<()> {
    let start = Instant::now();
    let image = Image::build(binary, scratch)?;
    report.information("base and image built", ms(start.elapsed()));
    let bytes = image.bytes()?;
    let megabytes = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
    if binary.parent().is_some_and(|profile| profile.ends_with("debug") || profile.ends_with("gate")) {
        report.information("image size with a test binary", megabytes(bytes));
    } else {
        let limit = format!("≤ {}", megabytes(IMAGE_BYTES_MAX));
        report.row("image size", limit, megabytes(bytes), bytes <= IMAGE_BYTES_MAX);
    }
    verbs(image.name(), report)?;
    read_only(image.name(), scratch, report)?;
    observability(image.name(), report)?;
    ha::run(image.name(), options.losses, scratch, report)?;
    chaos(image.name(), scratch, report)?;
    // They wait most of the time, so they do it together.
    let mut beside = Report::default();
    let (flinks, applications) = std::thread::scope(|scope| {
        let applications = scope.spawn(|| application(image.name(), scratch, &mut beside));
        (flink::run(image.name(), scratch, report), applications.join())
    });
    report.append(beside);
    flinks?;
    applications.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// `perennial chaos` on a temporary copy of `ha.yml`.
fn chaos(image: &str, scratch: &Path, report: &mut Report) -> Result<()> {
    let scenario = scratch.join("faults.yaml");
    fs::write(&scenario, include_str!("compose/faults.yaml"))?;
    let mut command = Command::new(scratch.join("image/perennial"));
    command.args(["chaos", "run", "--untimed", "--backend", "compose", "--compose"]);
    command.arg(deploy().join("compose/ha.yml")).arg(scenario).current_dir(scratch).env("PERENNIAL_IMAGE", image);
    let printed = output_of(&mut command)?;
    let verdict = printed.lines().find(|line| line.starts_with("PASS"));
    report.row("ha.yml: `perennial chaos run --compose`", "PASS", verdict.unwrap_or(&printed), verdict.is_some());
    Ok(())
}

/// Flink's verbs, and anything else.
fn verbs(image: &str, report: &mut Report) -> Result<()> {
    let usage = docker(["run", "--rm", image])?.contains("standalone-job");
    let user = docker(["run", "--rm", image, "id", "-u"])?;
    let history = docker(["run", "--rm", image, "history-server"]).err().map(|error| error.to_string());
    let told =
        history.is_some_and(|error| error.contains("status: 2") && error.contains("historyserver.archive.fs.dir"));
    let seen = format!("usage: {usage}, `id -u`: {user}, history-server asks for archives: {told}");
    report.row("verbs, and anything else as it is", "all", seen, usage && user == "9999" && told);
    Ok(())
}

/// A JobManager whose root and configuration cannot be written, and what it makes of file, variables and flags.
fn read_only(image: &str, scratch: &Path, report: &mut Report) -> Result<()> {
    let file = scratch.join("config.yaml");
    fs::write(&file, "rest:\n  address: from-the-file\nparallelism.default: 3\njobmanager:\n  data-dir: /data\n")?;
    let mount = format!("{}:/opt/flink/conf/config.yaml:ro", file.display());
    let properties = "FLINK_PROPERTIES=\njobmanager:\n  rpc:\n    address: jobmanager\n\npipeline.name: two  words\nparallelism.default: 5\n";
    let container = Container::run(&[
        "--read-only",
        "--tmpfs=/tmp",
        "--volume=/data",
        &format!("--volume={mount}"),
        &format!("--env={properties}"),
        "--env=TASK_MANAGER_NUMBER_OF_TASK_SLOTS=7",
        image,
        "jobmanager",
    ])?;
    let asked = wait_for("a JobManager with a read-only root to serve", LIMIT, || {
        container.exec(&["perennial", "health"])?;
        container.exec(&["perennial", "config", "show", "-o", "json", "-D", "parallelism.default=6"])
    });
    container.docker(&["rm", "--force", "--volumes"])?;
    let shown: Value = serde_json::from_str(&asked?)?;
    let wanted = [
        ("rest.address", "from-the-file"),
        ("jobmanager.rpc.address", "jobmanager"),
        ("pipeline.name", "two  words"),
        ("taskmanager.numberOfTaskSlots", "7"),
        ("parallelism.default", "6"),
    ];
    let wrong = wanted.iter().filter(|(key, value)| option(&shown, key).as_deref() != Some(value));
    let wrong: Vec<String> = wrong.map(|(key, _)| format!("{key} is {:?}", option(&shown, key))).collect();
    let seen = if wrong.is_empty() { "as written".to_owned() } else { wrong.join(", ") };
    report.row("read-only root and configuration: options in force", "as written", seen, wrong.is_empty());
    Ok(())
}

/// The value of an option in the output of `perennial config show -o json`.
fn option(shown: &Value, key: &str) -> Option<String> {
    let entry = shown.as_array()?.iter().find(|entry| entry.get("key").and_then(Value::as_str) == Some(key))?;
    Some(entry.get("value")?.as_str()?.to_owned())
}

/// The file with Prometheus and Grafana fits each of the others. Their images are not there to be run.
fn observability(image: &str, report: &mut Report) -> Result<()> {
    let files = ["session.yml", "ha.yml", "application.yml"];
    for file in files {
        let project = Project::new("perennial-observability", deploy().join("compose").join(file), image);
        let project = project.variable("ARTIFACTS", "/tmp");
        project.compose(&["-f", &deploy().join("compose/observability.yml").display().to_string(), "config", "-q"])?;
    }
    report.row("observability.yml beside each of the other files: understood by compose", "yes", "yes", true);
    Ok(())
}

/// One application: its JobManager is killed and started again, ends with the job, and runs nothing when it is started once more.
fn application(image: &str, scratch: &Path, report: &mut Report) -> Result<()> {
    let project = Project::new("perennial-application", deploy().join("compose/application.yml"), image);
    let artifacts = scratch.join("artifacts");
    fs::create_dir_all(&artifacts)?;
    fs::copy(scratch.join("image/perennial"), artifacts.join("job"))?;
    let project = project.variable("ARTIFACTS", &artifacts.display().to_string());
    project.compose(&["up", "-d"])?;
    let (jobmanager, taskmanager) = (project.container("jobmanager")?, project.container("taskmanager")?);
    let finished = ["sh", "-c", "cat /shared/out/* 2>/dev/null | wc -l"];
    wait_for("the application's first output", LIMIT, || {
        ensure!(taskmanager.exec(&finished)?.trim() != "0", "there is none");
        Ok(())
    })?;
    jobmanager.docker(&["kill"])?;
    jobmanager.docker(&["start"])?;
    let code = jobmanager.docker(&["wait"])?;
    report.row("application.yml: JobManager killed and started, exit code at the job's end", "0", &code, code == "0");
    let out = scratch.join("application");
    taskmanager.copy_out("/shared/out", &out)?;
    let (seen, exact) = match verify_exactly_once(&out) {
        Ok(counted) => (format!("{} records, each once", counted.indices.len()), counted.indices.len() == RECORDS),
        Err(error) => (format!("{error:#}"), false),
    };
    report.row("application.yml: output", format!("{RECORDS} records, each once"), seen, exact);
    jobmanager.docker(&["start"])?;
    let code = jobmanager.docker(&["wait"])?;
    let runs = jobmanager.log()?.matches("the application's job is submitted").count();
    let seen = format!("{runs} submission, exit code {code}");
    report.row(
        "application.yml: started again after its end",
        "1 submission, exit code 0",
        seen,
        runs == 1 && code == "0",
    );
    Ok(())
}
