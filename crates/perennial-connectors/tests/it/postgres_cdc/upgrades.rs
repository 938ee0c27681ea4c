//! A restore follows a changed option or table, or says why it cannot.

use perennial_connectors::StartupMode;

use super::*;

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn state_without_a_snapshot_is_refused_in_the_initial_mode() {
    let server = &Server::start_logical();
    let latest = |table| source(server, table).with_startup_mode(StartupMode::LatestOffset);
    sql(server, "skipped", PLAIN);
    let replica = Replica::start(latest("skipped"));
    replica.job.checkpoint().unwrap();
    let saved = Replica::restore(&replica.stop(), latest("skipped")).stop();
    Replica::restore(&saved, source(server, "skipped")).assert_fails("the startup mode `latest-offset`");

    let saved = Replica::of_new(server, "whole", PLAIN).stop();
    let saved = Replica::restore(&saved, latest("whole")).stop();
    server.sql("INSERT INTO whole VALUES (2, 'b')");
    Replica::restore(&saved, source(server, "whole")).catch_up(server, "whole");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_source_without_a_checksum_fails_in_doubt_until_the_job_accepts_that() {
    let server = &Server::start_logical();
    sql(server, "t", &PLAIN.replace("v text", "v int").replace("'a'", "1"));
    let mut replica = Replica::start(source(server, "t").skip_truncates());
    replica.catch_up(server, "t");
    let saved = replica.stop();
    server.sql("ALTER TABLE t ALTER v TYPE bigint; UPDATE t SET v = 2");
    Replica::restore(&saved, source(server, "t").skip_truncates()).assert_fails("has no checksum");
    Replica::restore(&saved, source(server, "t")).assert_fails("accept-inexact-output");

    let accepting = env();
    accepting.set_option("execution.state-recovery.accept-inexact-output", "true");
    let mut replica = Replica::restore_in(&accepting, &saved, source(server, "t"));
    replica.catch_up(server, "t");
    // The source has a checksum from now on.
    let mut replica = Replica::restore(&replica.stop(), source(server, "t"));
    server.sql("ALTER TABLE t ALTER v TYPE numeric; UPDATE t SET v = 3");
    replica.catch_up(server, "t");
    let mut replica = Replica::restore(&replica.stop(), source(server, "t"));
    server.sql("UPDATE t SET v = 4");
    replica.catch_up(server, "t");
    server.sql("ALTER TABLE t ALTER v TYPE numeric USING v * 100");
    replica.assert_fails("the table's rows now differ");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_pattern_reads_inheritance_children_and_verifies_each_alone() {
    let server = &Server::start_logical();
    let add_child = |key: u32| {
        server.sql(&format!(
            "BEGIN; CREATE TABLE t_{key} (PRIMARY KEY (k)) INHERITS (t); ALTER TABLE t_{key} REPLICA IDENTITY FULL;
            INSERT INTO t_{key} VALUES ({key}, 'b'); COMMIT"
        ))
    };
    sql(server, "t", PLAIN);
    add_child(2);
    let all = || source(server, "t(_[0-9])?").with_slot("t");
    let mut replica = Replica::start(all());
    replica.catch_up(server, "t");
    add_child(3);
    replica.catch_up(server, "t");
    let saved = replica.stop();
    server.sql("VACUUM FULL t_2; UPDATE t SET v = 'c'");
    let mut replica = Replica::restore(&saved, all());
    replica.catch_up(server, "t");
    server.sql("CREATE TABLE other () INHERITS (t_3)");
    replica.assert_fails("inheritance child public.other");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn an_existing_slot_becomes_a_failover_slot() {
    let Some(server) = &Server::start_logical_18() else { return };
    let saved = Replica::of_new(server, "t", PLAIN).stop();
    server.sql("UPDATE t SET v = 'b'");
    Replica::restore(&saved, source(server, "t").with_slot_failover()).catch_up(server, "t");
    assert_eq!(server.sql("SELECT failover FROM pg_replication_slots WHERE slot_name = 't'"), "t");
}
