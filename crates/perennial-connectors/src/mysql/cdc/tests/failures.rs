use super::*;

const TABLE: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t (k int PRIMARY KEY, v decimal(5, 1), j json); INSERT INTO t VALUES (1, 1, '[1, 2, 3, 4, 5, 6]')";

#[track_caller]
pub(super) fn assert_fails(job: TestJob, expected: &str) {
    let error = failure(job);
    assert!(error.contains(expected) && !error.contains(PASSWORD), "`{expected}` is not in: {error}");
}

#[test]
#[ignore = "needs MySQL and MariaDB; tests/run runs it"]
fn unsuitable_servers_tables_and_users_are_refused() {
    let refuses = |source, expected| assert_fails(Mirror::default().start(source, None), expected);
    refuses(source(&Server::mariadb(), "k"), "MariaDB");
    let server = Server::mysql();
    server.sql("CREATE TABLE parents (k int PRIMARY KEY)");
    refuses(source(&server, "k"), "does not exist");
    for (definition, expected) in [
        ("(k int)", "no primary key"),
        ("(id int PRIMARY KEY)", "no column `k`"),
        ("(k int PRIMARY KEY) ENGINE = MyISAM", "InnoDB"),
        ("(k char(1) CHARSET sjis PRIMARY KEY)", "utf8mb4"),
        (
            "(k int PRIMARY KEY, CONSTRAINT up FOREIGN KEY (k) REFERENCES parents (k) ON DELETE CASCADE)",
            "CONSTRAINT `up`",
        ),
        ("(id int PRIMARY KEY, k int, FOREIGN KEY (k) REFERENCES parents (k) ON DELETE SET NULL)", "cascading"),
        (
            "(id int PRIMARY KEY, up int, a int AS (up), k int AS (a), FOREIGN KEY (up) REFERENCES parents (k) ON UPDATE CASCADE)",
            "cascading",
        ),
    ] {
        server.sql(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t {definition}"));
        refuses(source(&server, "k"), expected);
    }
    server.sql(TABLE);
    refuses(CdcSource { expected_key: vec!["v".to_owned()], ..source(&server, "v") }, "primary key is (k)");
    for (wrong, right) in
        [("binlog_row_image=NOBLOB", "binlog_row_image=FULL"), ("binlog_format=MIXED", "binlog_format=ROW")]
    {
        server.sql(&format!("SET GLOBAL {wrong}"));
        refuses(source(&server, "k"), right);
        server.sql(&format!("SET GLOBAL {}", right.replace('=', "='") + "'"));
    }
    server.sql("REVOKE ALL ON *.* FROM etl");
    for (expected, right) in [
        ("command denied", "SELECT ON t"),
        ("REPLICATION CLIENT", "REPLICATION CLIENT ON *.*"),
        ("GRANT REPLICATION SLAVE", "REPLICATION SLAVE ON *.*"),
    ] {
        refuses(source(&server, "k"), expected);
        server.sql(&format!("GRANT {right} TO etl"));
    }
    refuses(CdcSource { locks_table: true, ..source(&server, "k") }, "GRANT LOCK TABLES");
    let (mirror, job) = running(&server);
    let savepoint = job.stop().unwrap();
    server.sql("SET GLOBAL gtid_mode = ON_PERMISSIVE");
    assert_fails(mirror.start(source(&server, "k, v"), Some(&savepoint)), "gtid_mode=ON");
}

/// A job that has read a new table and one change of it.
pub(super) fn running(server: &Server) -> (Mirror, TestJob) {
    server.sql(TABLE);
    let mirror = Mirror::default();
    let job = mirror.await_rows(mirror.start(source(server, "k, v"), None), "1|1.0");
    server.sql("UPDATE t SET v = 2");
    let job = mirror.await_rows(job, "1|2.0");
    (mirror, job)
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_gap_is_a_named_failure() {
    let server = Server::mysql();
    server.sql("CREATE TABLE parents (k int PRIMARY KEY); INSERT INTO parents VALUES (1)");
    for (statements, expected) in [
        ("/* nightly */ TRUNCATE t", "truncated"),
        ("ALTER TABLE t PARTITION BY HASH (k); ALTER TABLE t TRUNCATE PARTITION ALL", "truncated"),
        ("DROP TABLE t", "dropped"),
        ("CREATE TABLE u LIKE t; RENAME TABLE t TO old, u TO t", "renamed"),
        ("ALTER TABLE t DROP v", "the column `v` was dropped"),
        ("ALTER TABLE t MODIFY k decimal(12, 2)", "the column `k` has changed its type"),
        ("ALTER TABLE t MODIFY v int", "the column `v` has changed its type"),
        ("ALTER TABLE t ADD FOREIGN KEY (k) REFERENCES parents (k) ON UPDATE CASCADE", "cascading"),
        ("SET binlog_format = STATEMENT; DELETE FROM t", "binlog_format"),
        ("SET binlog_row_image = MINIMAL; DELETE FROM t", "binlog_row_image"),
        (
            "SET binlog_row_value_options = PARTIAL_JSON; UPDATE t SET j = JSON_SET(j, '$[0]', 2)",
            "PARTIAL_JSON, and partial JSON updates are unsupported; set binlog_row_value_options to ''",
        ),
        ("XA START 'x'; DELETE FROM t; XA END 'x'; XA PREPARE 'x'; XA ROLLBACK 'x'", "XA transaction"),
    ] {
        let (_, job) = running(&server);
        server.sql(statements);
        assert_fails(job, expected);
    }
    // These happen while the job is stopped.
    for (statements, expected) in [
        ("ALTER TABLE t DROP v; ALTER TABLE t ADD v decimal(5, 1)", "the column `v` was dropped"),
        ("ALTER TABLE t MODIFY v decimal(5, 0)", "changed its type"),
        (
            "ALTER TABLE t MODIFY v decimal(9, 3); UPDATE t SET v = 1.234; ALTER TABLE t MODIFY v decimal(9, 2)",
            "changed its type",
        ),
        (
            "SET sql_log_bin = 0; ALTER TABLE t ADD w int FIRST; SET sql_log_bin = 1;
            SET GLOBAL binlog_row_metadata = MINIMAL; DELETE FROM t; SET GLOBAL binlog_row_metadata = FULL",
            "binlog_row_metadata",
        ),
        // As a server that has lost the end of its log in a power failure, and has committed as much since.
        (&format!("RESET BINARY LOGS AND GTIDS; {TABLE}; UPDATE t SET v = 3"), "reused their GTIDs"),
    ] {
        server.sql("RESET BINARY LOGS AND GTIDS");
        let (mirror, job) = running(&server);
        let savepoint = job.stop().unwrap();
        server.sql(statements);
        assert_fails(mirror.start(source(&server, "k, v"), Some(&savepoint)), expected);
    }
    let (mirror, job) = running(&server);
    let savepoint = job.stop().unwrap();
    server.sql("UPDATE t SET v = 3; ALTER TABLE t ADD w int");
    assert_fails(mirror.start(source(&server, "k, v, w"), Some(&savepoint)), "if the column is new");
    let status = server.sql("FLUSH BINARY LOGS; SHOW BINARY LOG STATUS");
    // The server keeps a file that it still sends to a job that has ended.
    let purge = format!("PURGE BINARY LOGS TO '{}'; SHOW BINARY LOGS", status.split('|').next().unwrap());
    wait_until(|| server.sql(&purge).lines().count() == 1);
    assert_fails(mirror.start(source(&server, "k, v"), Some(&savepoint)), "purged");

    let (mirror, job) = running(&server);
    let savepoint = job.stop().unwrap();
    server.sql("TRUNCATE t; INSERT INTO t (k) VALUES (2)");
    let job = mirror.start(CdcSource { skips_truncates: true, ..source(&server, "k, v") }, Some(&savepoint));
    mirror.await_rows(job, "1|2.0\n2|NULL").cancel().unwrap();
}

/// A primary, and a replica that is stopped.
fn replicated_servers() -> (Server, Server) {
    let (primary, replica) = (Server::mysql(), Server::mysql());
    let address = primary.address();
    replica.sql(&format!(
        "RESET BINARY LOGS AND GTIDS; SET GLOBAL server_id = 2; SET GLOBAL gtid_purged = '{}';
        CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{}', SOURCE_PORT = {}, SOURCE_USER = 'etl', SOURCE_PASSWORD = '{PASSWORD}',
        SOURCE_SSL = 1, SOURCE_AUTO_POSITION = 1",
        primary.sql("SELECT @@gtid_executed"), address.ip(), address.port()
    ));
    (primary, replica)
}

fn replicate(primary: &Server, replica: &Server) {
    let executed = primary.sql("SELECT @@gtid_executed");
    assert_eq!(
        replica.sql(&format!("START REPLICA; SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', 60); STOP REPLICA")),
        "0"
    );
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_running_job_follows_a_promoted_replica_or_says_what_it_lacks() {
    let (mut primary, replica) = replicated_servers();
    primary.sql(TABLE);
    let mut either = source(&primary, "k, v");
    either.table.address.hosts.push((replica.address().ip().to_string(), replica.address().port()));
    let mirror = Mirror::default();
    let job = mirror.start(either.clone(), None);
    let job = mirror.await_rows(job, "1|1.0");
    primary.sql("UPDATE t SET v = 2");
    let job = mirror.await_rows(job, "1|2.0");
    replicate(&primary, &replica);
    primary.kill();
    replica.sql("UPDATE t SET v = 3");
    mirror.await_rows(job, "1|3.0").cancel().unwrap();

    primary.restart();
    primary.sql("UPDATE t SET v = 4");
    let mirror = Mirror::default();
    let job = mirror.await_rows(mirror.start(either, None), "1|4.0");
    primary.kill();
    assert_fails(job, "lacks the transactions");
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_promoted_replica_continues_only_if_it_has_all_that_was_read() {
    let (primary, replica) = replicated_servers();
    let catch_up = || replicate(&primary, &replica);
    let (mirror, job) = running(&primary);
    catch_up();
    primary.sql("UPDATE t SET v = 3");
    let savepoint = mirror.await_rows(job, "1|3.0").stop().unwrap();
    assert_fails(mirror.start(source(&replica, "k, v"), Some(&savepoint)), "lacks the transactions");
    catch_up();
    replica.sql("UPDATE t SET v = 4");
    mirror.await_rows(mirror.start(source(&replica, "k, v"), Some(&savepoint)), "1|4.0").cancel().unwrap();
}
