//! A release has materialized sums of the numbers up to 10 in PostgreSQL, by their remainder of 3. The fixture has its JobManager's directory
//! and a dump of the database. `tests/released/writers/rebuild` describes the tables.

use std::fs;
use std::os::unix::fs::symlink;

use anyhow::{Context, Result, ensure};
use perennial_client::{Client, request};
use perennial_rpc::dispatcher::request::SendRequest;
use perennial_test_servers::postgres::Server;
use perennial_tests::{Cluster, wait_for, write_atomically};
use perennial_types::sql_catalog::{ConnectionSecret, DEFAULT_DATABASE, Name};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{cluster_in, ensure_kept, releases_with, text_at};
use crate::LIMIT;

fn run(cluster: &Cluster, statements: &str) -> Result<String> {
    let script = format!("USE CATALOG cluster; {statements}");
    cluster.run_cli(&["sql", "-D", "pipeline.max-parallelism=16", "-o", "json", "-e", &script])
}

fn deployment(cluster: &Cluster, name: &str) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.run_cli(&["deployment", "get", name, "-o", "json"])?)?)
}

fn wait_for_rows(server: &Server, table: &str, expected: &str) -> Result<()> {
    let mut session = server.session();
    wait_for(&format!("the rows of {table}"), LIMIT, || {
        let rows = session.sql(&format!("SELECT string_agg(k || ':' || total, ' ' ORDER BY k) FROM {table}"));
        ensure!(rows == expected, "{rows} instead of {expected}");
        Ok(())
    })
}

/// The query of `rebuilt` or `swapped`. The fixture lacks the release's binary, and repeating the query upgrades a table to today's.
fn sums_by_remainder(divisor: u32) -> String {
    format!("SELECT MOD(n, {divisor}) AS k, SUM(n) AS total FROM numbers GROUP BY MOD(n, {divisor})")
}

/// The view that `counted` reads has changed since its job was planned, and the job has the password of the connection `db`.
fn ensure_inputs_kept(cluster: &Cluster) -> Result<()> {
    let runtime = Runtime::new()?;
    let _entered = runtime.enter();
    let catalog = runtime.block_on(Client::new(&[cluster.endpoints()], LIMIT)?.request(request::Catalog))?;
    let relation = |name: &str| Name::Relation(DEFAULT_DATABASE.to_owned(), name.to_owned());
    let table = catalog.entry(&relation("counted")).context("the catalog lacks the table")?;
    ensure!(Vec::from_iter(catalog.changed_inputs(table)) == [&relation("remainders")], "{table:?}");
    let connection = Name::Connection(DEFAULT_DATABASE.to_owned(), "db".to_owned());
    ensure!(table.connection_secrets == [ConnectionSecret { position: 0, connection, index: 0 }], "{table:?}");
    Ok(())
}

/// The job of the backfill cannot run without its artifact, so the rebuild has to end without a commit. The next job commits the swap.
fn complete_swap(cluster: &Cluster, server: &Server) -> Result<()> {
    wait_for_rows(server, "swapped", "0:18 1:22 2:15")?;
    // The command reports that the new version stays. A day after the fixture was written, the leader gives up by itself.
    cluster.cli(&["deployment", "abort", "swapped"]).output()?;
    wait_for("the end of the rebuild", LIMIT, || {
        let found = deployment(cluster, "swapped")?;
        // Unlike an upgrade, a rebuild leaves no version to return to.
        ensure_kept(&json!({ "revision": 2, "phase": null, "previous_revisions": [] }), &found)
            .with_context(|| found.to_string())
    })?;
    run(cluster, &format!("ALTER MATERIALIZED TABLE swapped AS {}", sums_by_remainder(2)))?;
    wait_for_rows(server, "swapped", "0:30 1:25")
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rebuilds_of_a_release_are_continued() -> Result<()> {
    for release in releases_with("rebuild.tar.gz")? {
        let (files, server) = (release.unpacked("rebuild")?, Server::start());
        server.sql(&fs::read_to_string(files.path().join("server.sql"))?);
        let mut cluster = cluster_in(files.path()).prepare()?;
        // The stored paths of the input and of the server's socket begin with `/proc/self/cwd`.
        for dir in ["", "jm-1", "tm-1"].map(|process| cluster.dir().join(process)) {
            fs::create_dir_all(&dir)?;
            symlink(files.path().join("input"), dir.join("input"))?;
            symlink(server.directory(), dir.join("postgres"))?;
        }
        cluster.start_all()?;
        cluster.wait_ready()?;
        ensure_kept(&release.said("rebuild")?, &deployment(&cluster, "captured")?)?;
        ensure_inputs_kept(&cluster)?;
        complete_swap(&cluster, &server)?;

        // Without the release's count of the rows, this would need FORCE.
        run(&cluster, "ALTER MATERIALIZED TABLE counted REBUILD")?;
        wait_for_rows(&server, "counted", "0:12 1:15 2:18 3:10")?;

        // Only its generation makes `rebuilt` write in transactions.
        let upgrade = format!("ALTER MATERIALIZED TABLE rebuilt AS {}", sums_by_remainder(3));
        run(&cluster, &format!("{upgrade}; ALTER MATERIALIZED TABLE rebuilt RESUME"))?;
        write_atomically(files.path().join("input/2"), "11\n12\n")?;
        wait_for_rows(&server, "rebuilt", "0:30 1:22 2:26")?;
        wait_for_rows(&server, "swapped", "0:42 1:36")?;
        let job = text_at(&deployment(&cluster, "rebuilt")?, "/job")?;
        let has_committed = format!("SELECT sum(transaction) > 0 FROM perennial_commits WHERE job = '{job}'");
        ensure!(server.sql(&has_committed) == "t", "the job {job} has committed no transaction");
    }
    Ok(())
}
