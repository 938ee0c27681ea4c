//! Jobs of a release have captured the table `orders`. Those of `mysql` and `postgres` have stopped at the sum 60, after the snapshot and one
//! change.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use perennial_test_servers::{mysql, postgres};
use perennial_tests::{Process, wait_for};
use serde_json::{Value, json};

use super::sql_job::{restore_locally, wait_refused, write_script};
use super::{cluster_in, ensure_kept, releases_with};
use crate::LIMIT;

fn write_mysql_script(dir: &Path, server: &mysql::Server) -> Result<()> {
    let (host, port) = (server.address().ip().to_string(), server.address().port().to_string());
    write_script(dir, &[("${HOST}", &host), ("${PORT}", &port), ("${PASSWORD}", mysql::PASSWORD)])
}

/// Waits until a local job has printed exactly these changes, in any order.
fn wait_printed(job: &mut Process, expected: &[&str]) -> Result<()> {
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    wait_for("the job's changes", LIMIT, || {
        job.check_alive()?;
        let log = job.log();
        let lines = log.lines().map(|line| line.split_once("> ").map_or(line, |(_, change)| change));
        let mut changes = Vec::from_iter(lines.filter(|line| line.starts_with(['+', '-']) && line.ends_with(']')));
        changes.sort_unstable();
        ensure!(changes == expected, "{log}");
        Ok(())
    })
}

/// A new server gets the rows and GTIDs of the original. It has no log of those, so an earlier position would fail the job, and another
/// snapshot would count the rows twice.
#[test]
#[ignore = "needs MySQL"]
fn capture_continues_from_a_mysql_position_of_a_release() -> Result<()> {
    for release in releases_with("mysql.tar.gz")? {
        let (files, server) = (release.unpacked("mysql")?, mysql::Server::mysql());
        server.sql(&fs::read_to_string(files.path().join("server.sql"))?);
        server.sql("INSERT INTO orders VALUES (4, 5)");
        write_mysql_script(files.path(), &server)?;
        let job = restore_locally(files.path(), "mysql", &[])?;
        job.wait_said(&["-U[60.00]", "+U[65.00]"], LIMIT)?;
    }
    Ok(())
}

/// A new server gets the UUID and the binary log of the original. The log ends with the commit of an XA transaction, which fails a job that
/// does not know it as prepared.
#[test]
#[ignore = "needs MySQL"]
fn capture_continues_from_a_mysql_file_offset_of_a_release() -> Result<()> {
    for release in releases_with("mysql-offsets.tar.gz")? {
        let (files, mut server) = (release.unpacked("mysql-offsets")?, mysql::Server::mysql_with_defaults());
        server.sql(&fs::read_to_string(files.path().join("server.sql"))?);
        let data = PathBuf::from(server.sql("SELECT @@datadir"));
        server.kill();
        for name in ["auto.cnf", "binlog.000001"] {
            // The server purges a log whose modification time is old.
            fs::write(data.join(name), fs::read(files.path().join(name))?)?;
        }
        server.restart();
        write_mysql_script(files.path(), &server)?;

        // The column has had two and then four fractional digits. Only the stored widening shows that three are fewer.
        let retype = |ty| server.sql(&format!("SET sql_log_bin = 0; ALTER TABLE orders MODIFY total {ty}"));
        retype("DECIMAL(12, 3)");
        wait_refused(restore_locally(files.path(), "narrowed", &[])?, "the column `total` has changed its type")?;
        retype("DECIMAL(12, 4)");

        // The log has no column names, and the catalog has them in other positions than the update does.
        server.sql("UPDATE orders SET status = 'paid' WHERE id = 1");
        server.sql("ALTER TABLE orders ADD note INT FIRST; INSERT INTO orders VALUES (7, 4, 'new', 0.125)");
        let expected = ["-U[1, new, 10.00]", "+U[1, paid, 10.00]", "+I[4, new, 0.125]"];
        wait_printed(&mut restore_locally(files.path(), "mysql", &[])?, &expected)?;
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
        let job = restore_locally(files.path(), "postgres", &["execution.checkpointing.interval=1h"])?;
        wait_refused(job, "belongs to another database cluster")?;
    }
    Ok(())
}

/// The job's copy has (1, 10), (2, 21) and (3, 30) of the first shard, and (2, 2) and (3, 3) of the second. On another server, the job repairs
/// both and emits only the differences. It finds deleted rows by the stored generation of their shard.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_repair_compares_with_the_table_copy_of_a_release() -> Result<()> {
    const SOCKET: &str = ".s.PGSQL.5432";
    for release in releases_with("postgres-upserts.tar.gz")? {
        let (files, server) = (release.unpacked("postgres-upserts")?, postgres::Server::start_logical());
        server.sql(
            "CREATE TABLE orders_1 (id bigint PRIMARY KEY, total numeric(10, 2)); CREATE TABLE orders_2 (LIKE orders_1 INCLUDING ALL);
            INSERT INTO orders_1 VALUES (1, 10), (2, 22), (4, 40); INSERT INTO orders_2 VALUES (1, 1), (2, 2)",
        );
        symlink(server.directory().join(SOCKET), files.path().join(SOCKET))?;
        let options = ["execution.checkpointing.interval=200ms", "parallelism.default=3"];
        let differences = [
            "-U[orders_1, 2, 21.00]",
            "+U[orders_1, 2, 22.00]",
            "-D[orders_1, 3, 30.00]",
            "+I[orders_1, 4, 40.00]",
            "+I[orders_2, 1, 1.00]",
            "-D[orders_2, 3, 3.00]",
        ];
        wait_printed(&mut restore_locally(files.path(), "upserts", &options)?, &differences)?;
    }
    Ok(())
}

/// The slot's address is a socket in the working directory. No server listens there, so only the stored job graph can refuse another reader.
#[test]
#[ignore = "slow: real processes"]
fn a_deployment_of_a_release_keeps_its_replication_slot() -> Result<()> {
    for release in releases_with("replication-slot.tar.gz")? {
        let (data, files) = (release.unpacked("replication-slot")?, release.unpacked("postgres-upserts")?);
        let cluster = cluster_in(data.path()).taskmanagers(0, 1).start()?;
        let deployment: Value =
            serde_json::from_str(&cluster.run_cli(&["deployment", "get", "orders", "-o", "json"])?)?;
        let slot =
            json!({"name": "orders", "servers": ["/proc/self/cwd:5432"], "commit_delay": 7, "is_replaceable": true});
        ensure_kept(&json!({"replication_slots": [slot]}), &deployment)?;

        let script = files.path().join("job.sql").display().to_string();
        let output = cluster.cli(&["sql", "-D", "execution.checkpointing.interval=1h", "-f", &script]).output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && error.contains("belongs to the deployment orders"), "{error}");
    }
    Ok(())
}
