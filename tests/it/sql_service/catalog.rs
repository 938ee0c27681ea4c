//! The catalog's secrets, roles and backups, with a real database.

use std::fs;
use std::io::Read;

use anyhow::{Context, Result, ensure};
use perennial_test_servers::postgres::Server;
use perennial_tests::{Cluster, wait_for};
use serde_json::{Value, json};

use super::client::Session;
use super::{cluster, refusal};
use crate::LIMIT;
use crate::backup::{RESTORE_FROM, destroy};

const REVENUE: &str = "CREATE OR ALTER MATERIALIZED TABLE revenue (PRIMARY KEY (k) NOT ENFORCED) USING CONNECTION shop \
    WITH ('table-name' = 'revenue') FRESHNESS = INTERVAL '1' SECOND AS SELECT 1 AS k, COUNT(*) AS n FROM orders";

/// Standard output and error of statements in the cluster's catalog.
fn shell(cluster: &Cluster, token: &str, statements: &str) -> Result<String> {
    let script = format!("USE CATALOG cluster; {statements}");
    let output = cluster.cli(&["sql", "-o", "json", "-e", &script]).env("PERENNIAL_TOKEN", token).output()?;
    let said = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success(), "{said}");
    Ok(said)
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_catalog_survives_a_total_loss_and_shows_no_password() -> Result<()> {
    let (postgres, archive) = (Server::start(), tempfile::tempdir()?);
    postgres.sql("CREATE TABLE revenue (k int PRIMARY KEY, n bigint)");
    let url = format!("jdbc:{}", postgres.address().replace("postgres:secret@", ""));
    let count = || postgres.sql("SELECT coalesce(max(n), 0) FROM revenue").trim().parse::<u64>();
    let grows = || {
        let before = count()?;
        wait_for("a higher count", LIMIT, || (count()? > before).then_some(()).context("it is the same"))
    };
    let builder =
        cluster().taskmanagers(1, 2).config("jobmanager.archive.fs.dir", &archive.path().display().to_string());
    let mut cluster = builder.start()?;
    let path = |name: &str| archive.path().join(name).display().to_string();
    let mut shown = shell(&cluster, "", &format!(
        "CREATE CONNECTION shop WITH ('connector' = 'jdbc', 'url' = '{url}', 'username' = 'postgres', 'password' = 'hunter2');
         CREATE TABLE orders (id INT) WITH ('connector' = 'datagen', 'rows-per-second' = '20'); {REVENUE}; {REVENUE}"
    ))?;
    ensure!(shown.contains("revision 1 of `revenue` is up to date"), "{shown}");
    grows()?;
    shown += &shell(&cluster, "", &format!("ALTER CONNECTION shop SET ('password' = 'hunter22'); {REVENUE}"))?;
    // The job gets a new password when it needs one, but no other option.
    ensure!(
        !shown.contains("keeps the connection's old") && shown.contains("revision 2 of `revenue` is deployed"),
        "{shown}"
    );
    let change = format!("ALTER CONNECTION shop SET ('connection.max-retry-timeout' = '45 s'); {REVENUE}");
    shown += &shell(&cluster, "", &change)?;
    ensure!(
        shown.contains("(revenue) keeps the connection's old") && shown.contains("revision 3 of `revenue` is deployed"),
        "{shown}"
    );
    fs::write(
        cluster.dir().join("job.yaml"),
        format!("{{name: revenue, artifact: {}, entry: idle}}", crate::artifact()),
    )?;
    ensure!(refusal(cluster.run_cli(&["deploy", "job.yaml"]))?.contains("belongs to a materialized table"));

    let listing = "SHOW TABLES; SHOW CREATE CONNECTION shop; SHOW CREATE MATERIALIZED TABLE revenue; DESCRIBE revenue";
    let (before, session) = (shell(&cluster, "", listing)?, Session::open(&cluster, "")?);
    cluster.run_cli(&["backup", "create", "backups"])?;
    cluster.processes().for_each(|process| shown += &process.log());
    destroy(&mut cluster)?;
    cluster.set_config(RESTORE_FROM, &cluster.dir().join("backups").display().to_string());
    cluster.start_all()?;
    cluster.wait_ready()?;
    ensure!(shell(&cluster, "", listing)? == before);
    wait_for("the end of the old cluster's session", LIMIT, || refusal(session.get(&session.path)))?;
    grows()?;
    cluster.run_cli(&["debug", "bundle", "-o", "bundle.tar.gz"])?;
    let mut bundle = Vec::new();
    flate2::read::GzDecoder::new(fs::File::open(cluster.dir().join("bundle.tar.gz"))?).read_to_end(&mut bundle)?;
    shown += &String::from_utf8_lossy(&bundle);

    let create = |role| cluster.run_cli(&["token", "create", role, "--role", role, "--file", &path("tokens")]);
    let (viewer, submitter) = (create("viewer")?, create("submitter")?);
    cluster.set_config("security.tokens.file", &path("tokens"));
    cluster.take_jobmanager(0)?.kill()?;
    cluster.start_jobmanager(0)?;
    let (mut viewer, submitter) = (Session::open(&cluster, viewer.trim())?, Session::open(&cluster, submitter.trim())?);
    shown += &shell(&cluster, &viewer.token, listing)?;
    ensure!(refusal(shell(&cluster, &viewer.token, "DROP MATERIALIZED TABLE revenue"))?.contains("submitter"));
    for session in [&viewer, &submitter] {
        for statement in
            ["USE CATALOG cluster", "SET", "EXPLAIN SELECT * FROM revenue"].into_iter().chain(listing.split(';'))
        {
            shown += &session.run(statement)?;
        }
        shown += &refusal(session.run("CREATE CONNECTION c WITH ('password' = 'hunter2',)"))?;
        shown += &session.get(&session.path)?.to_string();
    }
    for statement in
        ["SELECT * FROM revenue", "ALTER MATERIALIZED TABLE revenue SUSPEND", "STOP JOB 'any'", "CREATE DATABASE d"]
    {
        ensure!(refusal(viewer.run(statement))?.contains("needs the role submitter"), "{statement}");
    }
    let discovery = "CREATE CATALOG lake WITH ('type' = 'iceberg', 'catalog-type' = 'rest', 'uri' = 'http://127.0.0.1:1', 'credential' = 'a:hunter2');
        EXPLAIN INSERT INTO lake.db.t VALUES (1)";
    for (session, expected) in [(&viewer, "must declare the columns"), (&submitter, "the Iceberg catalog failed")] {
        shown += &refusal(session.run(discovery))?;
        ensure!(shown.contains(expected), "{expected}");
    }
    ensure!(
        submitter.run("ALTER MATERIALIZED TABLE revenue SUSPEND; SELECT n FROM revenue")?
            == json!([[count()?]]).to_string()
    );
    submitter.run("ALTER MATERIALIZED TABLE revenue RESUME")?;
    grows()?;
    viewer.path.clone_from(&submitter.path);
    ensure!(refusal(viewer.run("SHOW TABLES"))?.contains("404"));

    let jobs = viewer.get("/jobs")?;
    let jobs = Vec::from_iter(
        jobs.get("jobs").and_then(Value::as_array).into_iter().flatten().filter_map(|job| job.get("id")?.as_str()),
    );
    let of_job = |job| {
        [format!("/jobs/{job}/config"), format!("/cluster/jobs/{job}"), format!("/ui/jobs/{job}?tab=configuration")]
    };
    let pages = ["/ui/sql", "/ui/deployments/revenue", "/cluster/deployments"].map(str::to_owned);
    for page in jobs.iter().flat_map(of_job).chain(pages) {
        shown += &viewer.get(&page)?.to_string();
    }
    ensure!(submitter.run("DROP MATERIALIZED TABLE revenue; SHOW TABLES")? == r#"[["orders"]]"#);
    for job in jobs {
        shown += &wait_for("the job's archive", LIMIT, || Ok(fs::read_to_string(path(job))?))?;
    }
    cluster.processes().for_each(|process| shown += &process.log());
    let leak = shown.lines().find(|line| line.contains("hunter2"));
    ensure!(shown.contains("'password' = '******'") && leak.is_none() && count()? > 0, "{leak:?}");
    Ok(())
}
