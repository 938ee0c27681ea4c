use super::failures::assert_fails;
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

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn an_online_schema_change_is_verified() {
    for server in [&Server::mysql(), &Server::mysql_with_defaults()] {
        server.sql("CREATE TABLE t (k int PRIMARY KEY, v decimal(5, 1)); INSERT INTO t VALUES (1, 1), (2, 2)");
        let swap = |clauses: &str, copied: &str, then: &str| {
            server.sql(&format!(
                "CREATE TABLE _t_gho LIKE t; ALTER TABLE _t_gho {clauses}; INSERT INTO _t_gho (k, v) SELECT k, v FROM t WHERE {copied};
                RENAME /* gh-ost */ TABLE shop.t TO shop._t_del, shop._t_gho TO shop.t; DROP TABLE _t_del; {then}"
            ))
        };
        let (mirror, source) = (Mirror::default(), || source(server, "k, v"));
        let job = mirror.await_rows(mirror.start(source(), None), "1|1.0\n2|2.0");
        swap("ADD a int DEFAULT 7 AFTER k, MODIFY v decimal(9, 3)", "true", "UPDATE t SET v = 3 WHERE k = 1");
        let savepoint = mirror.await_rows(job, "1|3.0\n2|2.0").stop().unwrap();

        server.sql("UPDATE t SET v = 4 WHERE k = 2");
        swap("MODIFY a int FIRST", "true", "UPDATE t SET v = v + 1");
        let job = mirror.await_rows(mirror.start(source(), Some(&savepoint)), "1|4.0\n2|5.0");

        // A new unique index makes these tools leave rows out.
        swap("ADD UNIQUE (a)", "k = 1", "UPDATE t SET v = 9");
        assert_fails(job, "the table's rows now differ");
        assert!(mirror.rows.lock().unwrap().iter().eq(["1|4.0", "2|5.0"]));
    }
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn a_statement_that_keeps_a_type_fails_the_job_only_if_it_changes_values() {
    let server = Server::mysql();
    for (column, value, keeping, changing) in [
        ("varchar(9)", "a", "char(9)", "char(9) AS ('b') STORED"),
        ("enum('a', 'b')", "a", "enum('a')", "enum('A')"),
        ("varchar(9)", "abc", "varchar(3)", "varchar(2)"),
    ] {
        server.sql(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t (k int PRIMARY KEY, v {column}); INSERT INTO t VALUES (1, '{value}')"
        ));
        let mirror = Mirror::default();
        let job = mirror.await_rows(mirror.start(source(&server, "k, v"), None), &format!("1|{value}"));
        server.sql(&format!("SET sql_mode = ''; ALTER TABLE t MODIFY v {keeping}; UPDATE t SET k = 2"));
        let job = mirror.await_rows(job, &format!("2|{value}"));
        server.sql(&format!("SET sql_mode = ''; ALTER TABLE t MODIFY v {changing}"));
        assert_fails(job, "the table's rows now differ");
    }
}
