use super::*;

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn widened_columns_keep_the_text_of_their_values() {
    let server = Server::mysql();
    server.sql(
        "CREATE TABLE t (k int PRIMARY KEY, n int, p decimal(5, 1), ts timestamp, tm time(1), e enum('a', 'b'), b binary(2));
        INSERT INTO t VALUES (1, 10, 2, '2025-01-01 00:00:00+00:00', '10:00:00', 'b', 'x')",
    );
    let (mirror, source) = (Mirror::default(), || source(&server, "k, n, p, ts, tm, e, b"));
    let row = |k, n, p| format!("{k}|{n}|{p}|2025-01-01 00:00:00+00|10:00:00.0|b|\\x7800");
    let job = mirror.await_rows(mirror.start(source(), None), &row(1, "10", "2.0"));
    server.sql(
        "ALTER TABLE t MODIFY n decimal(20, 2), MODIFY p decimal(9, 3), MODIFY ts timestamp(3), MODIFY tm time(6),
        MODIFY e varchar(9), MODIFY b varbinary(9); UPDATE t SET p = 2.25",
    );
    let savepoint = mirror.await_rows(job, &row(1, "10", "2.25")).stop().unwrap();
    server.sql("UPDATE t SET n = 0.5; ALTER TABLE t MODIFY p decimal(20, 6); UPDATE t SET k = 2");
    mirror.await_rows(mirror.start(source(), Some(&savepoint)), &row(2, "0.5", "2.25")).cancel().unwrap();
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn foreign_keys_that_change_other_columns_are_accepted() {
    let (server, mirror) = (Server::mysql(), Mirror::default());
    server.sql(
        "CREATE TABLE parents (k int PRIMARY KEY); INSERT INTO parents VALUES (1);
        CREATE TABLE t (k int PRIMARY KEY, a int, b int, FOREIGN KEY (a) REFERENCES parents (k) ON UPDATE CASCADE);
        INSERT INTO t VALUES (1, 1, 1)",
    );
    let job = mirror.await_rows(mirror.start(source(&server, "k"), None), "1");
    server.sql(
        "ALTER TABLE t ADD FOREIGN KEY (b) REFERENCES parents (k) ON DELETE SET NULL ON UPDATE CASCADE;
        UPDATE parents SET k = 2; UPDATE t SET k = 2",
    );
    let savepoint = mirror.await_rows(job, "2").stop().unwrap();
    server.sql("ALTER TABLE t ADD FOREIGN KEY (k) REFERENCES parents (k) ON DELETE CASCADE; DELETE FROM t");
    let error = failure(mirror.start(source(&server, "k"), Some(&savepoint)));
    assert!(error.contains("'scan.cascading-foreign-keys'") && error.matches("MySQL at").count() == 1, "{error}");
    let job = mirror.start(CdcSource { ignores_cascades: true, ..source(&server, "k") }, Some(&savepoint));
    mirror.await_rows(job, "").cancel().unwrap();
}
