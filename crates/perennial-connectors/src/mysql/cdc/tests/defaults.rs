//! On a server whose log has neither GTIDs nor the names of columns.

use super::failures::{assert_fails, running};
use super::*;

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn columns_are_followed_through_statements_that_the_catalog_has_passed() {
    let (server, mirror) = (Server::mysql_with_defaults(), Mirror::default());
    server
        .sql("CREATE TABLE t (k int PRIMARY KEY, a int, v int, e enum('x', 'é')); INSERT INTO t VALUES (1, 2, 3, 'é')");
    let source = || source(&server, "k, v, e");
    let savepoint = mirror.await_rows(mirror.start(source(), None), "1|3|é").stop().unwrap();
    for clauses in [
        "MODIFY v int AFTER k",
        "ADD b int DEFAULT 7 FIRST, DROP a",
        "MODIFY e enum('new', 'é', 'x') FIRST",
        "ADD (c int DEFAULT 8, d set('s') DEFAULT 's'), ADD INDEX ((v * 2)), RENAME COLUMN b TO a",
        "ADD hidden int DEFAULT 9 INVISIBLE AFTER e, CHANGE a b int AFTER v",
    ] {
        server.sql(&format!("ALTER TABLE t {clauses}; UPDATE t SET v = v + 1"));
    }
    let job = mirror.await_rows(mirror.start(source(), Some(&savepoint)), "1|8|é");
    server.sql("UPDATE t SET e = 'new'");
    let savepoint = mirror.await_rows(job, "1|8|new").stop().unwrap();
    server.sql("ALTER TABLE t MODIFY e enum('new', 'gone'); UPDATE t SET v = 0; ALTER TABLE t MODIFY e enum('new')");
    assert_fails(mirror.start(source(), Some(&savepoint)), "cannot tell the labels of the column `e`");
    server.sql("ALTER TABLE t MODIFY e enum('new', '😀')");
    assert_fails(Mirror::default().start(source(), None), "binlog_row_metadata=FULL");
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn an_offset_is_valid_only_in_the_log_that_it_is_from() {
    let mut server = Server::mysql_with_defaults();
    let (mirror, job) = running(&server);
    let old = job.stop().unwrap();
    let other = Server::mysql_with_defaults();
    running(&other).1.cancel().unwrap();
    assert_fails(mirror.start(source(&other, "k, v"), Some(&old)), "another server");

    // The position survives a crash of the server, and the change to GTIDs.
    server.restart();
    server.sql("UPDATE t SET v = 3");
    let anonymous = mirror.await_rows(mirror.start(source(&server, "k, v"), Some(&old)), "1|3.0").stop().unwrap();
    server.sql(
        "SET GLOBAL enforce_gtid_consistency = ON; SET GLOBAL gtid_mode = OFF_PERMISSIVE;
        SET GLOBAL gtid_mode = ON_PERMISSIVE; SET GLOBAL gtid_mode = ON; UPDATE t SET v = 4",
    );
    assert_fails(mirror.start(source(&server, "k, v"), Some(&old)), "GTID_MODE = ON");
    let recent = mirror.await_rows(mirror.start(source(&server, "k, v"), Some(&anonymous)), "1|4.0").stop().unwrap();
    let status = server.sql("SHOW BINARY LOG STATUS");
    // The server keeps a file that it still sends to a job that has ended.
    let purge = format!("PURGE BINARY LOGS TO '{}'; SHOW BINARY LOGS", status.split('|').next().unwrap());
    wait_until(|| server.sql(&purge).lines().count() == 1);
    assert_fails(mirror.start(source(&server, "k, v"), Some(&old)), "purged");
    server.sql("UPDATE t SET v = 5");
    mirror.await_rows(mirror.start(source(&server, "k, v"), Some(&recent)), "1|5.0").cancel().unwrap();
    server.sql("RESET BINARY LOGS AND GTIDS");
    assert_fails(mirror.start(source(&server, "k, v"), Some(&recent)), "has lost a part of its binary log");
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_source_without_a_snapshot_starts_at_the_end_of_the_log() {
    let (server, mirror) = (Server::mysql_with_defaults(), Mirror::default());
    server.sql("CREATE TABLE t (k int AUTO_INCREMENT PRIMARY KEY); INSERT INTO t VALUES (1)");
    let job = mirror.start(CdcSource { mode: StartupMode::LatestOffset, ..source(&server, "k") }, None);
    // The source starts at an unknown moment.
    wait_until(|| server.sql("INSERT INTO t VALUES ()").is_empty() && mirror.changes() > 0);
    job.cancel().unwrap();
    assert!(!mirror.rows.lock().unwrap().contains("1"));
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_misread_statement_never_shifts_columns() {
    let (server, mirror) = (Server::mysql_with_defaults(), Mirror::default());
    server.sql("CREATE TABLE first (k int PRIMARY KEY); CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)");
    let source = || source(&server, "k, v");
    let savepoint = mirror.await_rows(mirror.start(source(), None), "1|1").stop().unwrap();
    // The later statement keeps the catalog from showing the result of the first.
    server.sql(
        r"SET sql_mode = 'NO_BACKSLASH_ESCAPES'; ALTER TABLE t ADD a int COMMENT 'C:\' AFTER k; UPDATE t SET v = 2;
        ALTER TABLE t ADD b int",
    );
    let job = mirror.await_rows(mirror.start(source(), Some(&savepoint)), "1|2");

    // The parser takes this name for the keyword.
    server.sql("ALTER TABLE t ADD c int REFERENCES first; UPDATE t SET v = 3");
    let savepoint = mirror.await_rows(job, "1|3").stop().unwrap();
    server.sql("ALTER TABLE t ADD d int REFERENCES first; UPDATE t SET v = 4; ALTER TABLE t ADD e int");
    assert_fails(mirror.start(source(), Some(&savepoint)), "cannot tell the names of the table's columns");
}
