//! Several tables through one slot.

use super::*;

/// Reads tables through the slot `shared`. Each key begins with the name of its table.
fn plan(
    server: &Server,
    tables: &[&str],
    adjust: fn(Source) -> Source,
) -> (StreamExecutionEnvironment, Collected<Change>) {
    let source = |table: &&str| {
        let source = PostgresCdcSource::new(&server.address(), "public", table, ["k", "v"], |row| {
            Ok((row.kind(), format!("{}/{}", row.table_name(), row.require::<String>(0)?), row.require(1)?))
        });
        adjust(source.with_slot("shared"))
    };
    let env = env();
    let streams = PostgresCdcSource::read_together(&env, tables.iter().map(source).collect());
    let streams = Vec::from_iter(streams.iter().zip(tables).map(|(stream, table)| stream.uid(table)));
    let (first, others) = streams.split_first().unwrap();
    let changes = first.union(others).map(|change| change).uid("all").collect();
    (env, changes)
}

fn start(server: &Server, tables: &[&str], saved: Option<&(Savepoint, Rows)>, adjust: fn(Source) -> Source) -> Replica {
    let (env, changes) = plan(server, tables, adjust);
    let job = saved.map_or_else(|| TestJob::start(&env), |(savepoint, _)| TestJob::start_from(savepoint, &env));
    Replica { job: job.unwrap(), changes, rows: saved.map(|(_, rows)| rows.clone()).unwrap_or_default() }
}

#[track_caller]
fn catch_up(replica: &mut Replica, server: &Server, tables: &[&str]) {
    let lines = String::from_iter(tables.iter().map(|table| sql(server, table, "SELECT '@/' || k, v FROM @") + "\n"));
    let expected =
        Rows::from_iter(lines.lines().filter_map(|line| line.split_once('|')).map(|(k, v)| (k.into(), v.into())));
    replica.checkpoint_until("all tables", |rows| *rows == expected);
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn an_upgrade_adds_a_table_whose_publication_is_younger_than_the_position() {
    let server = &Server::start_logical();
    ["a", "b"].iter().for_each(|table| _ = sql(server, table, PLAIN));
    let mut replica = start(server, &["a"], None, |source| source);
    catch_up(&mut replica, server, &["a"]);
    let saved = replica.stop();
    server.sql("UPDATE a SET v = 'before'; UPDATE b SET v = 'before'");
    let mut replica = start(server, &["b", "a"], Some(&saved), |source| source);
    catch_up(&mut replica, server, &["a", "b"]);
    server.sql("BEGIN; UPDATE a SET k = 2; UPDATE b SET k = 3; COMMIT");
    replica.job.fail_all().unwrap();
    catch_up(&mut replica, server, &["a", "b"]);
    assert_eq!(server.sql("SELECT slot_name FROM pg_replication_slots"), "shared");
    server.sql("TRUNCATE a");
    replica.assert_fails("public.a from");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_pattern_reads_each_shard_once_and_tables_can_share_a_new_publication() {
    let server = &Server::start_logical();
    sql(server, "shard_1", PLAIN);
    sql(server, "shard_2", PARTITIONED);
    server.sql(&PLAIN.replace('@', "\"odd (name\""));
    let mut replica = start(server, &["shard_.*"], None, |source| source);
    catch_up(&mut replica, server, &["shard_1", "shard_2"]);
    sql(server, "shard_3", PLAIN);
    server.sql("UPDATE shard_1 SET v = 'b'; UPDATE shard_2 SET v = 'c'; UPDATE shard_3 SET v = 'd'");
    catch_up(&mut replica, server, &["shard_1", "shard_2", "shard_3"]);
    let saved = replica.stop();
    server.sql("DROP TABLE shard_3");
    start(server, &["shard_.*"], Some(&saved), |source| source).assert_fails("public.shard_3");

    start(server, &["shard_2", "shard_2_1"], None, |source| source).assert_fails("is a partition of shard_2");
    let mut replica = start(server, &["shard_1", "odd (name"], None, |source| source.with_publication("both"));
    replica.checkpoint_until("both tables", |rows| rows.keys().eq(["odd (name/1", "shard_1/1"]));
    assert_eq!(server.sql("SELECT count(*) FROM pg_publication_tables WHERE pubname = 'both'"), "2");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_task_that_ends_before_any_checkpoint_drops_only_a_slot_that_it_created() {
    let server = &Server::start_logical();
    sql(server, "t", &format!("{PLAIN} UPDATE @ SET v = NULL"));
    let slots = || server.sql("SELECT count(*) FROM pg_replication_slots");
    start(server, &["t"], None, |source| source).assert_fails("is null");
    assert_eq!(slots(), "0");
    server.sql("SELECT pg_create_logical_replication_slot('shared', 'pgoutput')");
    start(server, &["t"], None, |source| source).assert_fails("is null");
    assert_eq!(slots(), "1");
}
