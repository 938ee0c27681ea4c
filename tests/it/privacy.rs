//! Passwords and state stay private, and users' text does not control terminals.

use std::collections::{BTreeSet, VecDeque};
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use flate2::read::GzDecoder;
use perennial_tests::{Cluster, Submission, free_ports, wait_for};
use perennial_web::operations::OPERATIONS;
use rustix::fs::Mode;
use serde_json::{Value, json};

use crate::{LIMIT, binary, cluster};

const PASSWORD: &str = "CLASSIFIED";

/// Links combine tabs, vertices and filters, so there is no end to them.
const PAGES_MAX: usize = 300;

/// Runs a command that must succeed, and returns its standard output followed by its standard error.
fn printed(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
}

fn job_id(printed: &str) -> Result<String> {
    let id = printed.split_once("JobID ").and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(id.with_context(|| format!("no job id in {printed}"))?.to_owned())
}

/// A script whose job fails with an error that quotes `row`.
fn failing_script(directory: &Path, row: &str) -> Result<String> {
    let input = directory.join("input");
    fs::write(&input, format!("{row}\n"))?;
    Ok(format!(
        "SET 'restart-strategy.type' = 'none';
         CREATE TABLE texts (s STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'raw');
         CREATE TABLE numbers (n INT) WITH ('connector' = 'blackhole');
         INSERT INTO numbers SELECT CAST(s AS INT) FROM texts",
        input.display()
    ))
}

/// Every file below a directory, and whether other users can reach and read it.
fn files(directory: &Path, is_reachable: bool) -> Result<Vec<(PathBuf, bool)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let mode = metadata.permissions().mode();
        if metadata.is_dir() {
            found.extend(files(&entry.path(), is_reachable && mode & 0o001 != 0)?);
        } else if metadata.is_file() {
            found.push((entry.path(), is_reachable && mode & 0o004 != 0));
        }
    }
    Ok(found)
}

/// The response to a `GET` with a token, which must not have the password.
fn get(cluster: &Cluster, token: &str, path: &str) -> Result<String> {
    let bearer = format!("Bearer {token}");
    let (_, headers, body) = cluster.endpoint(0)?.send_with("GET", path, ("authorization", &bearer), &[], LIMIT)?;
    ensure!(!headers.contains(PASSWORD) && !body.contains(PASSWORD), "{path} shows the password: {headers}\n{body}");
    Ok(body)
}

/// Requests every `GET` operation for a job.
fn walk_operations(cluster: &Cluster, token: &str, job: &str) -> Result<()> {
    let details: Value = serde_json::from_str(&get(cluster, token, &format!("/jobs/{job}"))?)?;
    let vertex = details.pointer("/vertices/0/id").and_then(Value::as_str).context("the job has no vertex")?;
    let fill = |part| match part {
        "{jobid}" => job,
        "{vertexid}" => vertex,
        "{taskmanagerid}" => "tm-1",
        "{name}" => "orders",
        "{checkpointid}" => "1",
        _ if part.starts_with('{') => "0",
        _ => part,
    };
    for operation in OPERATIONS.iter().filter(|operation| operation.method == "GET") {
        get(cluster, token, &Vec::from_iter(operation.path.split('/').map(fill)).join("/"))?;
    }
    Ok(())
}

/// Follows the links of the web UI, and returns the text of all pages.
fn walk_pages(cluster: &Cluster, token: &str) -> Result<String> {
    let (mut next, mut seen, mut all) = (VecDeque::from(["jobs".to_owned()]), BTreeSet::new(), String::new());
    while let Some(page) = next.pop_front().filter(|_| seen.len() < PAGES_MAX) {
        if page.starts_with("assets/") || !seen.insert(page.clone()) {
            continue;
        }
        let html = get(cluster, token, &format!("/ui/{page}"))?;
        let links = html.split("href=\"ui/").skip(1).filter_map(|rest| rest.split(['"', '#']).next());
        next.extend(links.map(|link| link.replace("&amp;", "&")));
        all += &html;
    }
    Ok(all)
}

#[test]
#[ignore = "slow: real processes"]
fn a_password_reaches_no_viewer_no_log_no_archive_and_no_other_user() -> Result<()> {
    rustix::process::umask(Mode::from_raw_mode(0o022));
    let inputs = tempfile::tempdir()?;
    let tokens = inputs.path().join("tokens").display().to_string();
    let create = |role: &str| -> Result<String> {
        let output =
            Command::new(binary()).args(["token", "create", role, "--role", role, "--file", &tokens]).output()?;
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    };
    let (viewer, operator) = (create("viewer")?, create("operator")?);
    let url = format!("http://me:{PASSWORD}@localhost/rows?token={PASSWORD}");
    let builder = cluster().taskmanagers(1, 3).config("security.tokens.file", &tokens);
    let mut cluster = builder.config("s3.endpoint", &url).config("s3.secret-key", PASSWORD).prepare()?;
    let directory = cluster.dir().to_owned();
    let path = |name: &str| directory.join(name).display().to_string();
    cluster.set_config("jobmanager.archive.fs.dir", &path("archives"));
    cluster.start_all()?;
    let run = |args: &[&str]| printed(cluster.cli(args).env("PERENNIAL_TOKEN", &operator));
    wait_for("the TaskManager", LIMIT, || {
        let listed = get(&cluster, &viewer, "/taskmanagers")?;
        ensure!(listed.contains("tm-1"), "{listed}");
        Ok(())
    })?;

    let (out, flag, pair) = (path("out"), format!("--db.password={PASSWORD}"), format!("secret={PASSWORD}"));
    let file = json!({
        "name": "orders",
        "artifact": cluster.artifact(),
        "entry": "exactly_once",
        "arguments": ["--keys", "10", "--rate", "100", "--out", out, "--password", PASSWORD, flag, pair, "--url", url],
        "options": {
            "execution.checkpointing.interval": "200ms",
            "execution.checkpointing.dir": path("checkpoints"),
            "security.ssl.rest.truststore-password": PASSWORD,
        },
    });
    let job_file = inputs.path().join("orders.yaml").display().to_string();
    fs::write(&job_file, file.to_string())?;
    let mut said = run(&["deploy", &job_file])?;
    let deployed = run(&["list", "-o", "name"])?.lines().next().context("no job runs")?.to_owned();
    said += &run(&["savepoint", &deployed, &path("savepoints")])?;
    let again = run(&["deploy", &job_file])?;
    ensure!(again.to_lowercase().contains("unchanged"), "the cluster has not kept the real values: {again}");
    let failed = job_id(&run(&["sql", "--execute", &failing_script(inputs.path(), &url)?])?)?;
    let archived =
        |job: &str| wait_for("an archive", LIMIT, || Ok(fs::metadata(directory.join("archives").join(job))?));
    archived(&failed)?;
    // No database listens there, so the connector's own error is stored too.
    let script = format!(
        "SET 'restart-strategy.type' = 'none';
         CREATE TABLE stored (n INT) WITH ('connector' = 'jdbc', 'table-name' = 't', 'username' = 'me', 'password' = '{PASSWORD}',
             'url' = 'jdbc:postgresql://127.0.0.1:{}/db?password={PASSWORD}');
         CREATE TABLE numbers (n INT) WITH ('connector' = 'blackhole');
         INSERT INTO numbers SELECT n FROM stored",
        free_ports(1)?[0]
    );
    let submitted = run(&["sql", "--execute", &script])?;
    let refused = job_id(&submitted)?;
    archived(&refused)?;
    said += &submitted;

    let exceptions = run(&["exceptions", &failed])?;
    ensure!(exceptions.contains("http://me:******@localhost/rows?token=******"), "{exceptions}");
    said += &run(&["config", "show", "-D", &format!("s3.endpoint={url}")])?;
    said += &run(&["list", "-a"])?;
    ensure!(!said.contains(PASSWORD), "{said}");
    [&deployed, &failed, &refused].into_iter().try_for_each(|job| walk_operations(&cluster, &viewer, job))?;
    ensure!(walk_pages(&cluster, &viewer)?.contains("--db.password=******"), "no page shows the job's arguments");

    run(&["debug", "bundle", "-o", &path("bundle.tar.gz")])?;
    let mut bundle = Vec::new();
    GzDecoder::new(File::open(path("bundle.tar.gz"))?).read_to_end(&mut bundle)?;
    ensure!(!String::from_utf8_lossy(&bundle).contains(PASSWORD), "the debug bundle has the password");
    run(&["deployment", "delete", "orders"])?;
    archived(&deployed)?;

    // Processes still remove files of the ended job.
    let all = wait_for("a listing of all files", LIMIT, || files(&directory, true))?;
    ensure!(all.iter().any(|(file, is_readable)| file.starts_with(&out) && *is_readable), "the output is private");
    let readable = Vec::from_iter(all.iter().filter(|(file, is_readable)| *is_readable && !file.starts_with(&out)));
    ensure!(readable.is_empty(), "other users can read {readable:?}");
    for (file, _) in &all {
        if file.starts_with(path("archives")) || file.extension().is_some_and(|end| end == "log" || end == "out") {
            ensure!(
                !String::from_utf8_lossy(&fs::read(file)?).contains(PASSWORD),
                "{} has the password",
                file.display()
            );
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn escape_sequences_in_names_and_rows_are_printed_as_text() -> Result<()> {
    const HOSTILE: &str = "a\x1b[2J\x07\u{9b}\u{202e}b";
    const ESCAPED: &str = r"a\u001b[2J\u0007\u009b\u202eb";
    let mut cluster = cluster().taskmanagers(1, 2).start()?;
    let named = cluster.submit_with("idle", 1, &["-D", &format!("pipeline.name={HOSTILE}")], &[])?;
    cluster.wait_state(&named, "RUNNING", LIMIT)?;
    let script = failing_script(cluster.dir(), HOSTILE)?;
    let failed = Submission { job: job_id(&cluster.run_cli(&["sql", "--execute", &script])?)? };
    cluster.wait_state(&failed, "FAILED", LIMIT)?;
    let backups = cluster.dir().join("backups").display().to_string();
    let has_control = |text: &str| text.contains(['\x1b', '\x07', '\u{9b}', '\u{202e}']);
    for args in [
        &["list", "-a"][..],
        &["list", "-o", "wide"],
        &["list", "-o", "json"],
        &["exceptions", &failed.job],
        &["backup", "create", &backups],
        &["sql", "--execute", "SHOW JOBS"],
    ] {
        let text = printed(&mut cluster.cli(args))?;
        ensure!(text.contains(ESCAPED) && !has_control(&text), "{args:?}: {text:?}");
    }
    let listed: Value = serde_json::from_str(&cluster.run_cli(&["list", "-o", "json"])?)?;
    ensure!(listed.to_string().contains(&json!(HOSTILE).to_string()), "{listed}");
    let log = cluster.jobmanager(0)?.log();
    ensure!(!has_control(&log), "{log:?}");
    Ok(())
}
