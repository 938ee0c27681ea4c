//! A session of a release's SQL gateway has filled the catalog, suspended a materialized table at the sum 30, and shown each object.
//! `session.json` has its statements with their results.

use anyhow::{Context, Result, ensure};
use perennial_tests::{Cluster, wait_for};
use serde_json::{Value, json};

use super::sql_job::{printed_changes, write_input};
use super::{cluster_in, ensure_kept, items, releases_with, text_at};
use crate::LIMIT;

/// The columns and rows of a result page, once it is ready.
fn results(cluster: &Cluster, page: &str) -> Result<Value> {
    wait_for(page, 4 * LIMIT, || cluster.rest(page)?.get("results").cloned().context("the statement still runs"))
}

fn run(cluster: &Cluster, session: &str, statement: &str) -> Result<Value> {
    let (status, body) = cluster.post(&format!("{session}/statements"), &json!({ "statement": statement }))?;
    ensure!(status == 200, "{statement}: {status} {body}");
    let operation = text_at(&serde_json::from_str(&body)?, "/operationHandle")?;
    results(cluster, &format!("{session}/operations/{operation}/result/0"))
}

fn deployment(cluster: &Cluster) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.run_cli(&["deployment", "get", "shop.total", "-o", "json"])?)?)
}

#[test]
#[ignore = "slow: real processes"]
fn a_session_of_a_release_keeps_its_results_and_its_catalog() -> Result<()> {
    for release in releases_with("catalog.tar.gz")? {
        let (data, recorded) = (release.unpacked("catalog")?, release.said("session")?);
        let cluster = cluster_in(data.path()).taskmanagers(0, 1).start()?;
        let session = text_at(&recorded, "/path")?;
        ensure_kept(&recorded["config"], &cluster.rest(&session)?)?;
        for operation in items(&recorded["operations"])? {
            let (statement, expected) = (text_at(operation, "/statement")?, &operation["results"]);
            ensure_kept(expected, &results(&cluster, &text_at(operation, "/path")?)?).context(statement.clone())?;
            if statement.starts_with("SHOW") {
                ensure_kept(expected, &run(&cluster, &session, &statement)?).context(statement)?;
            }
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow: real processes"]
fn a_materialized_table_of_a_release_resumes_with_its_state() -> Result<()> {
    for release in releases_with("catalog.tar.gz")? {
        let data = release.unpacked("catalog")?;
        let cluster = cluster_in(data.path()).start()?;
        ensure_kept(&release.said("materialized-table")?, &deployment(&cluster)?)?;
        write_input(&cluster.dir().join("tm-1"), 11..=12)?;

        // The fixture lacks the release's binary. Repeating the definition upgrades the table to today's.
        let session = text_at(&release.said("session")?, "/path")?;
        let definition = run(&cluster, &session, "SHOW CREATE MATERIALIZED TABLE total")?;
        run(&cluster, &session, &text_at(&definition, "/data/0/fields/0")?)?;
        run(&cluster, &session, "ALTER MATERIALIZED TABLE total RESUME")?;
        let job = text_at(&deployment(&cluster)?, "/job")?;
        wait_for("the sum of all even numbers", LIMIT, || {
            let printed = printed_changes(&cluster, &job)?;
            ensure!(printed == ["-U[30]", "+U[42]"], "{printed:?}");
            Ok(())
        })?;
    }
    Ok(())
}
