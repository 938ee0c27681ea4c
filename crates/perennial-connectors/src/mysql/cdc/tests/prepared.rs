//! XA transactions that are prepared before a snapshot starts. The log has their rows before the snapshot's position.

use super::failures::assert_fails;
use super::*;

const TABLES: &str = "CREATE TABLE t (k int PRIMARY KEY); CREATE TABLE u LIKE t; INSERT INTO t VALUES (1)";

const FEWEST_RIGHTS: &str =
    "REVOKE ALL ON *.* FROM etl; GRANT SELECT, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO etl";

fn prepare(server: &Server, id: &str, insert: &str) {
    server.sql(&format!("XA START '{id}'; INSERT INTO {insert}; XA END '{id}'; XA PREPARE '{id}'"));
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_snapshot_waits_for_a_prepared_transaction() {
    for server in [Server::mysql, Server::mysql_with_defaults].map(|start| start()) {
        server.sql(TABLES);
        for rights in ["DO 1".to_owned(), format!("{FEWEST_RIGHTS}; GRANT LOCK TABLES ON shop.* TO etl")] {
            server.sql(&format!("{rights}; DELETE FROM t WHERE k > 1; DELETE FROM u"));
            prepare(&server, "captured", "t VALUES (2)");
            prepare(&server, "other", "u VALUES (2)");
            let mirror = Mirror::default();
            let job = mirror.start(source(&server, "k"), None);
            wait_until(|| mirror.changes() > 0 || server.sql("SHOW PROCESSLIST").contains("metadata lock"));
            server.sql("XA COMMIT 'captured'");
            let job = mirror.await_that(job, |rows| !rows.is_empty());
            server.sql("XA COMMIT 'other'; INSERT INTO t VALUES (3)");
            mirror.await_that(job, |rows| rows.contains("3")).cancel().unwrap();
            assert_eq!(Vec::from_iter(mirror.rows.lock().unwrap().iter()), ["1", "2", "3"]);
        }
        server.sql(FEWEST_RIGHTS);
        assert_fails(Mirror::default().start(source(&server, "k"), None), "GRANT LOCK TABLES");
    }
}

/// After a restart, only `XA RECOVER` shows that the server uses XA.
#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn the_commit_of_a_transaction_that_the_snapshot_could_not_see_fails_the_job() {
    let (mut server, mirror) = (Server::mysql_with_defaults(), Mirror::default());
    server.sql(&format!("{TABLES}; {FEWEST_RIGHTS}"));
    prepare(&server, "hidden", "t VALUES (2)");
    server.restart();
    let job = mirror.await_rows(mirror.start(source(&server, "k"), None), "1");

    // Later transactions of other tables are harmless, also across a restore.
    prepare(&server, "committed", "u VALUES (1)");
    prepare(&server, "undone", "u VALUES (2)");
    server.sql("INSERT INTO t VALUES (3)");
    let savepoint = mirror.await_rows(job, "1\n3").stop().unwrap();
    server.sql("XA COMMIT 'committed'; XA ROLLBACK 'undone'; INSERT INTO t VALUES (4)");
    let job = mirror.await_rows(mirror.start(source(&server, "k"), Some(&savepoint)), "1\n3\n4");

    server.sql("XA COMMIT 'hidden'; INSERT INTO t VALUES (5)");
    wait_until(|| job.has_ended() || mirror.changes() > 3);
    assert!(job.has_ended(), "the job has missed a row");
    assert_fails(job, "was prepared before the snapshot");
}
