//! A release has stopped a job that captures the table `orders` at the sum 60, after the snapshot and one change.

use std::fs;

use anyhow::{Result, ensure};
use perennial_test_servers::{mysql, postgres};

use super::releases_with;
use super::sql_job::{restore_locally, write_script};
use crate::LIMIT;

/// A new server gets the rows and GTIDs of the original. It has no log of those, so an earlier position would fail the job, and another
/// snapshot would count the rows twice.
#[test]
#[ignore = "needs MySQL"]
fn capture_continues_from_a_mysql_position_of_a_release() -> Result<()> {
    for release in releases_with("mysql.tar.gz")? {
        let (files, server) = (release.unpacked("mysql")?, mysql::Server::mysql());
        server.sql(&fs::read_to_string(files.path().join("server.sql"))?);
        server.sql("INSERT INTO orders VALUES (4, 5)");
        let (host, port) = (server.address().ip().to_string(), server.address().port().to_string());
        write_script(files.path(), &[("${HOST}", &host), ("${PORT}", &port), ("${PASSWORD}", mysql::PASSWORD)])?;
        let job = restore_locally(files.path(), "mysql", &[])?;
        job.wait_said(&["-U[60.00]", "+U[65.00]"], LIMIT)?;
    }
    Ok(())
}

/// Only the original server can continue. To notice another one, the job has to accept the savepoint and decode the source's state.
/// `postgres/cdc/released.rs` in `perennial-connectors` checks the decoded values.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_postgres_position_of_a_release_identifies_its_server() -> Result<()> {
    for release in releases_with("postgres.tar.gz")? {
        let (files, server) = (release.unpacked("postgres")?, postgres::Server::start_logical());
        server.sql(&fs::read_to_string(files.path().join("server.sql"))?);
        let host = server.directory().display().to_string();
        write_script(files.path(), &[("${HOST}", &host), ("${PORT}", "5432"), ("${PASSWORD}", "secret")])?;
        let mut job = restore_locally(files.path(), "postgres", &["execution.checkpointing.interval=1h"])?;
        let (status, log) = (job.wait(LIMIT)?, job.log());
        ensure!(!status.success() && log.contains("belongs to another database cluster"), "{status}: {log}");
    }
    Ok(())
}
