use std::sync::atomic::AtomicBool;

use perennial_test_seeds::seed_or;

use super::*;

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn an_interrupted_snapshot_under_random_transactions_adds_up_to_the_table() {
    an_interrupted_snapshot_adds_up(&Server::mysql());
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn an_interrupted_snapshot_adds_up_with_default_settings() {
    an_interrupted_snapshot_adds_up(&Server::mysql_with_defaults());
}

fn an_interrupted_snapshot_adds_up(server: &Server) {
    // Each key is made of the number `n`. Its order differs from that of its bytes.
    for (definition, key) in [
        ("a bigint, b int", "n % 20 - 10, n"),
        ("a varchar(20), b decimal(9, 1)", "CONCAT(ELT(1 + n % 5, 'a', 'B', 'É', '_''', 'z'), n % 7), n / 2"),
        ("a enum('z', 'B', 'a') CHARSET latin1, b time", "1 + n % 3, SEC_TO_TIME(n * 99 - 400000)"),
    ] {
        server.sql(&format!(
            "DROP TABLE IF EXISTS t, ids; CREATE TABLE t (n int UNIQUE, v int, {definition}, PRIMARY KEY (a, b)); CREATE TABLE ids LIKE t;
            {} INSERT INTO ids SELECT n, 0, {key} FROM numbers; INSERT INTO t SELECT * FROM ids WHERE n % 11 > 2",
            numbers(8000)
        ));
        let (mirror, is_done) = (Mirror::default(), Arc::new(AtomicBool::new(false)));
        let (mut session, stops) = (server.session(), Arc::clone(&is_done));
        let writer = thread::spawn(move || {
            for seed in (seed_or(0)..).take_while(|_| !stops.load(Ordering::SeqCst)) {
                let [a, b, c, d, e] =
                    [0, 1, 2, 3, 4].map(|it| xxhash_rust::xxh3::xxh3_64_with_seed(&[it], seed) % 8000);
                session.sql(&format!(
                    "BEGIN; UPDATE t SET v = v + 1 WHERE n BETWEEN {a} AND {a} + 3; DELETE FROM t WHERE n = {b};
                    UPDATE t, ids SET t.n = ids.n, t.a = ids.a, t.b = ids.b WHERE t.n = {c} AND ids.n = {b};
                    INSERT IGNORE INTO t SELECT * FROM ids WHERE n IN ({c}, {d}); {}; DO SLEEP(0.002)",
                    if e % 9 == 0 { "ROLLBACK" } else { "COMMIT" }
                ));
            }
        });
        let source = || source(server, "v, b, n");
        let first = mirror.read_a_little(source(), None);
        let second = mirror.read_a_little(source(), Some(&first));
        assert!(mirror.changes() < 5000, "the snapshot was not interrupted twice");
        let job = mirror.await_that(mirror.start(source(), Some(&second)), |_| mirror.changes() > 6000);
        is_done.store(true, Ordering::SeqCst);
        writer.join().unwrap();
        mirror.await_rows(job, &server.sql("SELECT v, b, n FROM t")).cancel().unwrap();
    }
}

/// Creates the temporary table `numbers`, with `n` from 1.
fn numbers(count: u32) -> String {
    format!(
        "SET cte_max_recursion_depth = {count}; CREATE TEMPORARY TABLE numbers
        WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < {count}) SELECT n FROM r;"
    )
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn the_log_continues_exactly() {
    all_cases(&Server::mysql());
}

#[test]
#[ignore = "needs MySQL; tests/run runs it"]
fn the_log_continues_exactly_with_default_settings() {
    all_cases(&Server::mysql_with_defaults());
}

fn all_cases(server: &Server) {
    snapshot_and_log_have_the_same_values(server);
    a_waiting_lock_lets_writers_through(server);
    overlapping_writers_do_not_starve_the_snapshot(server);
    a_restore_inside_a_statement_loses_nothing(server);
    harmless_events_are_passed(server);
    a_blocked_snapshot_is_resumed_after(server, |id| format!("KILL QUERY {id}"));
    a_blocked_snapshot_is_resumed_after(server, |_| "SET lock_wait_timeout = 60; ALTER TABLE t ADD c int".to_owned());
    an_open_transaction_does_not_delay_the_snapshot(server);
    a_logged_transaction_that_is_not_yet_visible_is_not_lost(server);
    rows_that_change_while_the_snapshot_begins_are_read_once(server);
}

fn an_open_transaction_does_not_delay_the_snapshot(server: &Server) {
    let (mut open, mirror) = (server.session(), Mirror::default());
    open.sql(
        "DROP TABLE t; CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1); BEGIN; INSERT INTO t VALUES (2)",
    );
    let locks = || server.sql("SHOW GLOBAL STATUS LIKE 'Com_lock_tables'");
    let before = locks();
    let job = mirror.await_rows(mirror.start(source(server, "k"), None), "1");
    open.sql("COMMIT");
    mirror.await_rows(job, "1\n2").cancel().unwrap();
    assert_eq!(locks(), before);
}

/// The delay holds a transaction for a second between the log and its commit.
fn a_logged_transaction_that_is_not_yet_visible_is_not_lost(server: &Server) {
    let (mut admin, mut writer, mirror) = (server.session(), server.session(), Mirror::default());
    let before = admin.sql("SET GLOBAL binlog_group_commit_sync_delay = 1000000; SHOW BINARY LOG STATUS");
    let commit = thread::spawn(move || writer.sql("INSERT INTO t VALUES (3)"));
    wait_until(|| admin.sql("SHOW BINARY LOG STATUS") != before);
    mirror.await_rows(mirror.start(source(server, "k"), None), "1\n2\n3").cancel().unwrap();
    commit.join().unwrap();
    admin.sql("SET GLOBAL binlog_group_commit_sync_delay = 0");
}

/// With the delay, some writer is always about to commit, so each start of the snapshot overlaps transactions.
fn rows_that_change_while_the_snapshot_begins_are_read_once(server: &Server) {
    server.sql(&format!(
        "DROP TABLE t; CREATE TABLE t (k varchar(9) PRIMARY KEY, n int UNIQUE, v int); {}
        INSERT INTO t SELECT CONCAT(ELT(1 + n % 3, 'a', 'B', 'é'), n), n, 0 FROM numbers;
        SET GLOBAL binlog_group_commit_sync_delay = 20000",
        numbers(6000)
    ));
    let (mirror, is_done, source) = (Mirror::default(), Arc::new(AtomicBool::new(false)), || source(server, "k, v"));
    let writers = [0, 1, 2].map(|writer| {
        let (mut session, is_done) = (server.session(), Arc::clone(&is_done));
        thread::spawn(move || {
            for round in (0..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
                let rows = Vec::from_iter((0..20).map(|row| (row * 300 + round % 100 * 3 + writer).to_string())).join(", ");
                session.sql(&format!(
                    "UPDATE t SET v = v + 1, k = IF(n % 2, k, CONCAT(ELT(1 + (n + v) % 3, 'a', 'B', 'é'), n)) WHERE n IN ({rows})"
                ));
            }
        })
    });
    let first = mirror.read_a_little(source(), None);
    let second = mirror.read_a_little(source(), Some(&first));
    let job = mirror.await_that(mirror.start(source(), Some(&second)), |rows| rows.len() > 5900);
    is_done.store(true, Ordering::SeqCst);
    writers.into_iter().for_each(|writer| writer.join().unwrap());
    mirror.await_rows(job, &server.sql("SELECT k, v FROM t")).cancel().unwrap();
}

/// The table is larger than all buffers between the server and the task.
fn a_blocked_snapshot_is_resumed_after(server: &Server, interruption: fn(&str) -> String) {
    server.sql(&format!(
        "DROP TABLE t; CREATE TABLE t (ts timestamp(1), b binary(3), f float, wide text, PRIMARY KEY (ts, b, f)); {}
        INSERT INTO t SELECT FROM_UNIXTIME(1 + n % 3 / 2), CHAR(n % 7 * 40), n / 7, REPEAT('x', 16000) FROM numbers",
        numbers(3000)
    ));
    let (mirror, mut admin) = (Mirror::default(), server.session());
    // After a panic, the guard has to be dropped before the job.
    let job;
    let blocked = mirror.rows.lock().unwrap();
    job = mirror.start(source(server, "f, wide"), None);
    let reader = "SELECT id FROM information_schema.processlist WHERE info LIKE '%`wide`%' AND state = 'Sending to client' AND time > 1";
    let mut id = String::new();
    wait_until(|| {
        id = admin.sql(reader);
        !id.is_empty()
    });
    admin.sql(&format!("DELETE FROM t WHERE f < 99.9; {}", interruption(&id)));
    drop(blocked);
    // Rows that were read before the interruption are retracted. The others are never seen.
    mirror.await_that(job, |rows| rows.len() == 2301 && (2302..3699).contains(&mirror.changes())).cancel().unwrap();
}

/// Types, each with a low and a high value.
const VALUES: &[[&str; 3]] = &[
    ["year", "0", "2155"],
    ["tinyint", "-128", "127"],
    ["bit(9)", "0", "511"],
    ["smallint zerofill", "1", "65535"],
    ["mediumint", "-8388608", "8388607"],
    ["mediumint unsigned", "0", "16777215"],
    ["bigint unsigned", "0", "18446744073709551615"],
    ["decimal(65, 30)", "-0.000000000001", "1000000000000000001.5"],
    ["decimal(20, 0)", "0", "-1000000000"],
    ["decimal(12, 2) zerofill", "0", "7.1"],
    ["decimal(9, 9)", "0", "-0.1"],
    ["float", "-0e0", "1.2345678e30"],
    ["float(7, 2)", "0.1", "12345.67"],
    ["double", "5e-324", "0.1e0 + 0.2e0"],
    ["date", "'0000-00-00'", "'9999-12-31'"],
    ["datetime", "'0001-00-00'", "'2025-03-30 02:30:00'"],
    ["datetime(5)", "0", "'2025-03-30 02:30:00.00999'"],
    ["timestamp(3)", "0", "'2038-01-18 03:14:07.01'"],
    ["time", "'-838:59:59'", "'00:00:00'"],
    ["time(1)", "'-00:00:00.1'", "'23:59:59.9'"],
    ["time(6)", "'-01:00:00.000001'", "'100:00:00.5'"],
    ["point", "POINT(0, 0)", "POINT(1, 2)"],
    ["char(100)", "''", "' a😀 '"],
    ["varchar(9) CHARSET latin1", "x'80819dff'", "'ä '"],
    ["binary(4)", "''", "x'002000'"],
    ["varbinary(300)", "''", "x'ff00'"],
    ["longtext", "x'efbbbf00'", "REPEAT('é', 300)"],
    ["enum('é', 'b') CHARSET latin1", "'invalid'", "'é'"],
    ["set('a', 'b', 'c', 'd', 'e', 'f', 'g', 'h', 'ï')", "''", "'ï,a'"],
    [
        "json",
        "'null'",
        r#"'{"bb": [1.0, 1e15, -1e-7, 1e300, -0.0, 18446744073709551615, true], "c": "1.50\\\\", "é": "\\"2.0\\u001f\\n", "a": {}}'"#,
    ],
    [
        "json",
        "JSON_ARRAY(1.50, 0.00, 12345678901234567890.10, CAST(REPEAT('x', 99) AS BINARY))",
        "JSON_ARRAY(DATE '2025-01-02', TIME '-01:02:03', TIMESTAMP '2025-01-02 03:04:05.6')",
    ],
    ["decimal(18, 7)", "-99999999999.9999999", "1000000000.0000001"],
    ["decimal(4, 0)", "-0.1", "9999"],
    ["varchar(300)", "'a'", "REPEAT('é', 300)"],
    ["int AS (id + 1) VIRTUAL", "DEFAULT", "DEFAULT"],
];

fn snapshot_and_log_have_the_same_values(server: &Server) {
    let list = |item: &dyn Fn(usize, &[&str; 3]) -> String| {
        Vec::from_iter(VALUES.iter().enumerate().map(|(index, it)| item(index, it))).join(", ")
    };
    server.sql(&format!(
        "SET GLOBAL time_zone = '-03:30', SESSION sql_mode = '';
        CREATE TABLE t (id int PRIMARY KEY, {}, INDEX ((id * 2)), INDEX ((CAST(c29 -> '$.no' AS UNSIGNED ARRAY))));
        INSERT INTO t VALUES (1, {}), (2, {}); INSERT INTO t (id) VALUES (3)",
        list(&|index, [ty, ..]| format!("c{index} {ty}")),
        list(&|_, [_, low, _]| (*low).to_owned()),
        list(&|_, [.., high]| (*high).to_owned()),
    ));
    let mirror = Mirror::default();
    let job = mirror.start(source(server, &list(&|index, _| format!("C{index}"))), None);
    let job = mirror.await_that(job, |rows| rows.len() == 3);
    server.sql("UPDATE t SET id = id + 10; DELETE FROM t");
    mirror.await_rows(job, "").cancel().unwrap();
}

fn a_waiting_lock_lets_writers_through(server: &Server) {
    let (mut open, mut other, mirror) = (server.session(), server.session(), Mirror::default());
    open.sql("DROP TABLE t; CREATE TABLE t (k int PRIMARY KEY, v int); BEGIN; INSERT INTO t VALUES (-1, 1)");
    let job = mirror.start(CdcSource { locks_table: true, ..source(server, "k, v") }, None);
    wait_until(|| other.sql("SHOW PROCESSLIST").contains("metadata lock|LOCK TABLES `shop`.`t` WRITE"));
    other.sql("SET lock_wait_timeout = 20; INSERT INTO t VALUES (-2, 2)");
    assert_eq!(mirror.changes(), 0);
    open.sql("COMMIT");
    mirror.await_rows(job, "-1|1\n-2|2").cancel().unwrap();
}

fn overlapping_writers_do_not_starve_the_snapshot(server: &Server) {
    let (mut open, mirror) = (server.session(), Mirror::default());
    open.sql("BEGIN; UPDATE t SET v = v + 1 WHERE k = -1");
    let job = mirror.start(CdcSource { locks_table: true, ..source(server, "k, v") }, None);
    // A transaction stays open for as long as another could overtake the lock, and the next begins at once.
    wait_until(|| {
        if open.sql("SHOW PROCESSLIST").contains("metadata lock|LOCK TABLES `shop`.`t` WRITE") {
            open.sql("COMMIT AND CHAIN; UPDATE t SET v = v + 1 WHERE k = -1");
        }
        mirror.changes() > 0
    });
    mirror.await_rows(job, &open.sql("COMMIT; SELECT k, v FROM t")).cancel().unwrap();
}

/// Only a transaction of more than 10,000 row images can be interrupted.
fn a_restore_inside_a_statement_loses_nothing(server: &Server) {
    server.sql(&format!(
        "{} INSERT INTO t SELECT n, 0 FROM numbers; ALTER TABLE t ADD wide char(50) DEFAULT (REPEAT('x', 50))",
        numbers(9998)
    ));
    let (mirror, source) = (Mirror::default(), || source(server, "k, v"));
    let before = mirror.await_that(mirror.start(source(), None), |rows| rows.len() == 10_000).stop().unwrap();
    server.sql("UPDATE t SET v = v + 1");
    let inside = mirror.read_beyond(10_000, source(), Some(&before));
    assert!(mirror.changes() < 30_000, "the statement was not interrupted");
    mirror.await_rows(mirror.start(source(), Some(&inside)), &server.sql("SELECT k, v FROM t")).cancel().unwrap();
    assert_eq!(mirror.changes(), 30_000);
}

fn harmless_events_are_passed(server: &Server) {
    server.sql("DELETE FROM t WHERE k > 0");
    let [mirror, second] = [(); 2].map(|()| Mirror::default());
    let mut job = mirror.await_that(mirror.start(source(server, "k, v"), None), |rows| rows.len() == 2);
    let second_job = second.start(source(server, "k, v"), None);
    for statements in [
        "ALTER TABLE t ADD first_one text FIRST, DROP wide, MODIFY v bigint",
        "CREATE TABLE u SELECT * FROM t; TRUNCATE u; CREATE DATABASE other; CREATE TABLE other.t SELECT 1; DROP DATABASE other",
        "XA START 'x'; INSERT INTO u (k) VALUES (1); XA END 'x'; XA PREPARE 'x'; XA ROLLBACK 'x'",
        "XA START 'x'; UPDATE t SET v = v + 1; UPDATE t SET v = v + 1; XA END 'x'; XA COMMIT 'x' ONE PHASE",
        "BEGIN; UPDATE t SET v = v + 1; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; COMMIT",
        "OPTIMIZE TABLE t; FLUSH BINARY LOGS; SET binlog_rows_query_log_events = ON",
        "SET binlog_transaction_compression = ON; UPDATE t SET v = v + 1, first_one = REPEAT('x', 999)",
        if server.sql("SELECT @@gtid_mode") == "ON" { "SET gtid_next = 'AUTOMATIC:tagged'" } else { "DO 1" },
    ] {
        server.sql(&format!("{statements}; UPDATE t SET v = v + 1"));
        job = mirror.await_rows(job, &server.sql("SELECT k, v FROM t"));
    }
    second.await_rows(second_job, &server.sql("SELECT k, v FROM t")).cancel().unwrap();
    for id in server.sql("SELECT id FROM information_schema.processlist WHERE user = 'etl'").lines() {
        // A connection may have ended by itself, so the exit code does not count.
        server.client().args(["-e", &format!("KILL {id}")]).output().unwrap();
    }
    mirror.await_rows(job, &server.sql("UPDATE t SET k = k - 9; SELECT k, v FROM t")).cancel().unwrap();
}
