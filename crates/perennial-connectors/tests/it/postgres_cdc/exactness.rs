//! The changes add up to the table.

use perennial_connectors::StartupMode;

use super::*;

/// Rows with higher numbers only keep the snapshot busy.
const CHANGED_ROWS: usize = 2000;
const ROWS: usize = 30_000;

/// `@_key` maps a number to a key.
const RANDOM_TRANSACTIONS: &str = "DO $$ DECLARE a int; b int; BEGIN FOR i IN 1..400 LOOP
    a := random() * 2000; b := random() * 2000;
    CASE i % 4
        WHEN 0 THEN DELETE FROM @ WHERE k = @_key(a);
        WHEN 1 THEN INSERT INTO @ VALUES (@_key(a), random()) ON CONFLICT DO NOTHING;
        WHEN 2 THEN UPDATE @ SET v = random() WHERE k IN (@_key(a), @_key(b));
        ELSE DELETE FROM @ WHERE k = @_key(b); UPDATE @ SET k = @_key(b) WHERE k = @_key(a);
    END CASE;
    IF random() < 0.05 THEN ROLLBACK; ELSIF random() < 0.5 THEN COMMIT; END IF;
    END LOOP; END $$";

fn interrupt_snapshot(server: &Server, table: &str, ty: &str, key: &str, primary_key: &str) {
    let returned = ty.split(' ').next().unwrap();
    let definition = format!(
        "CREATE FUNCTION @_key(n int) RETURNS {returned} IMMUTABLE RETURN {key};
        CREATE TABLE @ (k {ty} UNIQUE, v text, day date DEFAULT '2025-01-02', PRIMARY KEY ({primary_key})); ALTER TABLE @ REPLICA IDENTITY FULL;
        INSERT INTO @ SELECT @_key(n), n FROM generate_series(1, {ROWS}) n;"
    );
    sql(server, table, &definition);
    let change = |seed: usize| {
        sql(
            server,
            table,
            &format!("SET search_path = public, hidden; SELECT setseed(0.{seed}); {RANDOM_TRANSACTIONS}"),
        )
    };
    let (source, delay) = throttled(server, table);
    let mut replica = Replica::start(source);
    for round in 0..3 {
        let before = replica.rows.len();
        thread::scope(|scope| {
            scope.spawn(|| change(round));
            replica.checkpoint_until("more of the snapshot", |rows| rows.len() > before);
        });
        change(round + 3);
        replica.job.fail_all().unwrap();
    }
    assert!(replica.rows.len() < ROWS - CHANGED_ROWS, "the snapshot was not interrupted");
    delay.store(0, Ordering::Relaxed);
    replica.checkpoint_until("the end of the snapshot", |rows| rows.len() > ROWS - CHANGED_ROWS);
    replica.job.fail_all().unwrap();
    change(9);
    replica.catch_up(server, table);
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn an_interrupted_snapshot_joins_the_stream_in_the_order_of_the_server() {
    let server = &Server::start_logical();
    server.sql("CREATE SCHEMA hidden; CREATE EXTENSION citext SCHEMA hidden");
    let text = format!(
        r"CASE WHEN n > {CHANGED_ROWS} THEN 'zz' ELSE (ARRAY['a', 'B', 'ä', 'A''', 'c\', '_'])[n % 6 + 1] END || n"
    );
    thread::scope(|scope| {
        scope.spawn(|| interrupt_snapshot(server, "integers", "int", "n - 500", "k"));
        scope.spawn(|| interrupt_snapshot(server, "icu", "text COLLATE \"und-x-icu\"", &text, "day, k"));
        scope.spawn(|| interrupt_snapshot(server, "extension", "hidden.citext", &text, "k"));
    });
}

/// One test, because a server takes seconds to start.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn the_stream_is_exact() {
    let server = &Server::start_logical();
    thread::scope(|scope| {
        scope.spawn(|| a_transaction_is_resumed_among_rows_with_one_lsn(server));
        scope.spawn(|| large_values_and_unread_columns_do_not_matter(server));
        scope.spawn(|| rows_move_to_new_partitions(server));
        scope.spawn(|| other_startup_modes_read_one_half(server));
        scope.spawn(|| no_row_of_the_snapshot_is_late(server));
    });
}

fn a_transaction_is_resumed_among_rows_with_one_lsn(server: &Server) {
    sql(server, "copied", PLAIN);
    let (source, delay) = throttled(server, "copied");
    let mut replica = Replica::start(source.with_commit_delay(0));
    replica.catch_up(server, "copied");
    server
        .sql(&format!("COPY copied (k) FROM STDIN;\n{}\\.\n", String::from_iter((2..=ROWS).map(|k| format!("{k}\n")))));
    for _ in 0..2 {
        let before = replica.rows.len();
        replica.checkpoint_until("a part of the transaction", |rows| rows.len() > before + 800);
        replica.job.fail_all().unwrap();
    }
    assert!(replica.rows.len() < ROWS);
    delay.store(0, Ordering::Relaxed);
    replica.catch_up(server, "copied");
}

fn large_values_and_unread_columns_do_not_matter(server: &Server) {
    let definition =
        "CREATE TABLE @ (unread int, v varchar(400000), k int PRIMARY KEY); ALTER TABLE @ REPLICA IDENTITY FULL;
        INSERT INTO @ SELECT 0, string_agg(md5(n::text), ''), 1 FROM generate_series(1, 10000) n";
    let mut replica = Replica::of_new(server, "toast", definition);
    let changes = "UPDATE @ SET unread = 1; ALTER TABLE @ DROP unread, ADD later int DEFAULT 7, ALTER v TYPE text;
        VACUUM FULL @; UPDATE @ SET k = 2";
    sql(server, "toast", changes);
    replica.job.fail_all().unwrap();
    replica.catch_up(server, "toast");
}

fn rows_move_to_new_partitions(server: &Server) {
    let mut replica = Replica::of_new(server, "parts", PARTITIONED);
    let changes = "CREATE TABLE @_2 (v text, k int NOT NULL); ALTER TABLE @ ATTACH PARTITION @_2 DEFAULT; INSERT INTO @ VALUES (3, NULL);
        ALTER TABLE @_2 REPLICA IDENTITY FULL; UPDATE @ SET v = 'b' WHERE k = 3; UPDATE @ SET k = 2 WHERE k = 1";
    sql(server, "parts", changes);
    replica.catch_up(server, "parts");
    replica.job.fail_all().unwrap();
    server.sql("DELETE FROM parts");
    replica.catch_up(server, "parts");
}

fn other_startup_modes_read_one_half(server: &Server) {
    sql(server, "modes", PLAIN);
    let env = env();
    let rows = env.read_postgres_changes(source(server, "modes").with_startup_mode(StartupMode::Snapshot)).collect();
    env.execute("snapshot").unwrap();
    assert_eq!(rows.take(), [(ChangeKind::Insert, "1".to_owned(), "a".to_owned())]);
    assert_eq!(slots::slot(server, "modes", "count(*)"), "0");

    let mut replica = Replica::start(source(server, "modes").with_startup_mode(StartupMode::LatestOffset));
    wait_until("the slot", || !slots::slot(server, "modes", "confirmed_flush_lsn").is_empty());
    server.sql("INSERT INTO modes VALUES (2, 'b')");
    // Before the first checkpoint, only the slot knows where the job began.
    replica.job.fail_all().unwrap();
    replica.checkpoint_until("the new row alone", |rows| rows.keys().eq(["2"]));
}

fn no_row_of_the_snapshot_is_late(server: &Server) {
    sql(
        server,
        "timed",
        &format!("{PLAIN} UPDATE @ SET v = 5000; INSERT INTO @ SELECT n, 1 FROM generate_series(2, 1001) n"),
    );
    let env = env();
    env.set_auto_watermark_interval(Duration::from_millis(1));
    let strategy = WatermarkStrategy::for_monotonous_timestamps()
        .with_timestamp_assigner(|change: &Change| change.2.parse().unwrap())
        .with_idleness(Duration::from_millis(1));
    let sums = env
        .read_postgres_changes(throttled(server, "timed").0)
        .assign_timestamps_and_watermarks(strategy)
        .key_by(|_: &Change| 0_u8)
        .window(TumblingEventTimeWindows::of(Duration::from_secs(1)))
        .count()
        .collect();
    let job = TestJob::start(&env).unwrap();
    wait_until("the first window", || {
        job.checkpoint().unwrap();
        sums.take().first().inspect(|window| assert_eq!(window.1, 1000)).is_some()
    });
}

#[test]
#[ignore = "needs PostgreSQL 18; tests/run runs it"]
fn version_18_publishes_generated_columns_and_has_failover_slots() {
    let Some(server) = &Server::start_logical_18() else { return };
    let definition = |kind| {
        format!(
            "CREATE TABLE @ (k int PRIMARY KEY, v int GENERATED ALWAYS AS (k * 2) {kind}); ALTER TABLE @ REPLICA IDENTITY FULL;
            INSERT INTO @ VALUES (1)"
        )
    };
    sql(server, "stored", &definition("STORED"));
    let mut replica = Replica::start(source(server, "stored").with_slot_failover());
    replica.catch_up(server, "stored");
    server.sql("UPDATE stored SET k = 2");
    replica.catch_up(server, "stored");
    assert_eq!(slots::slot(server, "stored", "failover"), "t");

    sql(server, "virtual", &definition("VIRTUAL"));
    Replica::start(source(server, "virtual")).assert_fails("make it a STORED column");
    server.sql("UPDATE virtual SET k = 2");
    rows_move_to_new_partitions(server);
    large_values_and_unread_columns_do_not_matter(server);
    interrupt_snapshot(server, "uuids", "uuid", "lpad(to_hex(n), 32, '0')::uuid", "k");
}
