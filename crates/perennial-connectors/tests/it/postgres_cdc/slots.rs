//! What the source does to its slot and its server.

use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::RwLock;
use std::{fs, io};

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
    // The job's own first checkpoint must not count as a fourth one below. It begins before the first of these two, or between them.
    (0..2).for_each(|_| replica.job.checkpoint().unwrap());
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
        scope.spawn(|| a_frozen_reader_loses_its_slot(server));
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
    wait_until("a retry", || fs::read_to_string(&log).unwrap().matches("slot_name = 'held'").count() > 1);
    first.job.cancel().unwrap();
    second.catch_up(server, "held");
}

/// The address of a proxy that never closes a connection. To the server, a client that has ended looks frozen.
fn proxy_that_stays_connected(server: &Server) -> String {
    const SOCKET: &str = ".s.PGSQL.5432";
    let (directory, target) = (server.directory().join("proxy"), server.directory().join(SOCKET));
    fs::create_dir(&directory).unwrap();
    let listener = UnixListener::bind(directory.join(SOCKET)).unwrap();
    thread::spawn(move || {
        for client in listener.incoming() {
            let (mut client, mut upstream) = (client.unwrap(), UnixStream::connect(&target).unwrap());
            let (mut from, mut to) = (client.try_clone().unwrap(), upstream.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut from, &mut to));
            thread::spawn(move || {
                io::copy(&mut upstream, &mut client).or_else(|_| io::copy(&mut upstream, &mut io::sink()))
            });
        }
    });
    format!("{}%2Fproxy/postgres", server.address().trim_end_matches("/postgres"))
}

fn a_frozen_reader_loses_its_slot(server: &Server) {
    // Only the timeout that the source sets can end this user's connection.
    sql(server, "frozen", &format!("{PLAIN} CREATE ROLE @ LOGIN SUPERUSER; ALTER ROLE @ SET wal_sender_timeout = 0"));
    let address = proxy_that_stays_connected(server).replace("postgres:", "frozen:");
    let mut first = Replica::start(source_at(&address, "frozen", || ()));
    first.catch_up(server, "frozen");
    wait_until("the stream", || sender_has(server, "frozen", "state = 'streaming'"));
    let saved = first.stop();
    server.sql("UPDATE frozen SET v = 'b'");
    let mut second = Replica::restore(&saved, source(server, "frozen"));
    // An earlier checkpoint would time out.
    wait_until("the second reader", || sender_has(server, "frozen", "usename = 'postgres'"));
    second.catch_up(server, "frozen");
    assert!(fs::read_to_string(server.directory().join("log")).unwrap().contains("due to replication timeout"));
}

#[test]
#[ignore = "needs PostgreSQL 18; tests/run runs it"]
fn a_running_job_follows_a_synchronized_slot_to_the_promoted_standby() {
    let Some(mut primary) = Server::start_logical_18() else { return };
    // The copy is older than the source's slot, so only synchronization can give it that slot.
    let standby = primary.disconnected_standby();
    primary.sql(
        "SELECT pg_create_physical_replication_slot('standby', true);
        ALTER SYSTEM SET synchronized_standby_slots = 'standby'; SELECT pg_reload_conf()",
    );
    standby.sql(&format!(
        "ALTER SYSTEM SET primary_conninfo = 'host={} user=postgres dbname=postgres'; ALTER SYSTEM SET primary_slot_name = 'standby';
        ALTER SYSTEM SET hot_standby_feedback = on; ALTER SYSTEM SET wal_retrieve_retry_interval = 100; SELECT pg_reload_conf()",
        primary.directory().display()
    ));
    sql(&primary, "t", PLAIN);
    let both =
        format!("{},{}", primary.address().trim_end_matches("/postgres"), standby.address().split_once('@').unwrap().1);
    let mut replica = Replica::start(source_at(&both, "t", || ()).with_slot_failover());
    replica.catch_up(&primary, "t");
    standby.sql("ALTER SYSTEM SET sync_replication_slots = on; SELECT pg_reload_conf()");
    replica.checkpoint_until("the synchronized slot", |_| {
        // The standby keeps its copy only once the slot has advanced, which takes such records.
        primary.sql("SELECT pg_log_standby_snapshot()");
        slot(&standby, "t", "synced AND NOT temporary") == "t"
    });
    primary.sql("INSERT INTO t VALUES (2, 'b')");
    replica.catch_up(&primary, "t");
    // This may or may not reach the standby, but it never reaches the job alone.
    primary.sql("INSERT INTO t SELECT generate_series(3, 400)");
    primary.kill();
    standby.sql("SELECT pg_promote(); UPDATE t SET v = 'promoted'");
    replica.catch_up(&standby, "t");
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
