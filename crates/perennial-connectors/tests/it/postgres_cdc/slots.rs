//! What the source does to its slot and its server.

use std::sync::RwLock;

use super::*;

/// An expression over the slot's row of `pg_replication_slots`.
pub(super) fn slot(server: &Server, name: &str, expression: &str) -> String {
    server.sql(&format!("SELECT {expression} FROM pg_replication_slots WHERE slot_name = '{name}'"))
}

/// A condition on the slot's row of `pg_stat_replication`.
fn sender_has(server: &Server, name: &str, condition: &str) -> bool {
    slot(server, name, &format!("(SELECT {condition} FROM pg_stat_replication WHERE pid = active_pid)")) == "t"
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn the_slot_follows_checkpoints_and_is_checked_on_restore() {
    let server = &Server::start_logical();
    let old = Replica::of_new(server, "t", PLAIN).stop();
    let mut replica = Replica::restore(&old, source(server, "t"));
    // The table is idle while another database writes.
    let end = server.sql("\\c template1\nCREATE TABLE other AS SELECT 1; SELECT pg_current_wal_lsn()");
    let is_confirmed = || slot(server, "t", &format!("confirmed_flush_lsn >= '{end}'")) == "t";
    wait_until("the reader's status", || sender_has(server, "t", &format!("write_lsn >= '{end}'")));
    (0..3).for_each(|_| replica.job.checkpoint().unwrap());
    let later = server.sql("CREATE TABLE other AS SELECT 1; SELECT pg_current_wal_lsn()");
    wait_until("a later status", || sender_has(server, "t", &format!("write_lsn >= '{later}'")));
    assert!(!is_confirmed(), "the log is released within the commit delay");
    replica.checkpoint_until("the confirmation", |_| is_confirmed());
    let new = replica.stop();

    let expired = Replica::restore(&old, source(server, "t"));
    assert!(expired.job.checkpoint().is_err(), "a checkpoint would make an upgrade final");
    Replica::restore(&old, source(server, "t")).assert_fails("ahead of the job's position");
    server.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf()");
    wait_until("the purge", || {
        server.sql("UPDATE t SET v = 'b'; SELECT pg_switch_wal(); CHECKPOINT");
        slot(server, "t", "wal_status = 'lost' AND NOT active") == "t"
    });
    Replica::restore(&new, source(server, "t")).assert_fails("purged its log");
    server.sql("SELECT pg_drop_replication_slot('t')");
    Replica::restore(&new, source(server, "t")).assert_fails("no longer exists");
    assert_eq!(slot(server, "t", "count(*)"), "0");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_blocked_reader_keeps_its_slot_and_a_second_one_waits() {
    let server = &Server::start_logical();
    thread::scope(|scope| {
        scope.spawn(|| a_held_slot_is_awaited(server));
        scope.spawn(|| a_blocked_snapshot_yields_to_ddl(server));
        sql(server, "t", PLAIN);
        let gate = Arc::new(RwLock::new(()));
        let shared = Arc::clone(&gate);
        let mut replica = Replica::start(source_at(&server.address(), "t", move || drop(shared.read())));
        wait_until("the stream", || sender_has(server, "t", "state = 'streaming'"));
        let (closed, pid) = (gate.write(), slot(server, "t", "active_pid"));
        // The subject is the server's timeout of 10 s.
        server.sql("INSERT INTO t SELECT generate_series(2, 30000); SELECT pg_sleep(12)");
        drop(closed);
        replica.catch_up(server, "t");
        assert_eq!(slot(server, "t", "active_pid"), pid);
    });
}

fn a_blocked_snapshot_yields_to_ddl(server: &Server) {
    sql(server, "ddl", &format!("{PLAIN} INSERT INTO @ SELECT generate_series(2, 10000)"));
    let gate = Arc::new(RwLock::new(()));
    let (shared, closed) = (Arc::clone(&gate), gate.write());
    let mut replica = Replica::start(source_at(&server.address(), "ddl", move || drop(shared.read())));
    let readers = "SELECT count(*) FROM pg_locks JOIN pg_stat_replication USING (pid) WHERE relation = 'ddl'::regclass";
    wait_until("the snapshot's lock", || server.sql(readers) != "0");
    server.sql("SET lock_timeout = '100s'; ALTER TABLE ddl ADD unread float DEFAULT random(); DELETE FROM ddl WHERE k % 100 = 0");
    drop(closed);
    replica.catch_up(server, "ddl");
}

fn a_held_slot_is_awaited(server: &Server) {
    let saved = Replica::of_new(server, "held", PLAIN).stop();
    let mut first = Replica::restore(&saved, source(server, "held").with_commit_delay(usize::MAX));
    server.sql("INSERT INTO held VALUES (2, 'b')");
    first.catch_up(server, "held");
    server.sql("CREATE ROLE second LOGIN SUPERUSER; ALTER ROLE second SET log_statement = 'all'");
    let mut second =
        Replica::restore(&saved, source_at(&server.address().replace("postgres:", "second:"), "held", || ()));
    let log = server.directory().join("log");
    wait_until("a retry", || std::fs::read_to_string(&log).unwrap().matches("slot_name = 'held'").count() > 1);
    first.job.cancel().unwrap();
    second.catch_up(server, "held");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn the_reader_survives_restarts_and_delays_no_shutdown() {
    let mut server = Server::start_logical();
    let mut replica = Replica::of_new(&server, "t", PLAIN);
    for stop in [Server::stop, Server::kill] {
        let before = slot(&server, "t", "pg_current_wal_lsn()");
        server.sql("UPDATE t SET k = k + 1");
        replica.checkpoint_until("a confirmation", |_| {
            slot(&server, "t", &format!("confirmed_flush_lsn > '{before}'")) == "t"
        });
        // Only a client with a flushed position can become a synchronous standby.
        wait_until("a status without one", || sender_has(&server, "t", "flush_lsn IS NULL"));
        server.sql("UPDATE t SET k = k + 1");
        stop(&mut server);
        server.restart();
        server.sql("UPDATE t SET k = k + 1");
        replica.catch_up(&server, "t");
    }
}
