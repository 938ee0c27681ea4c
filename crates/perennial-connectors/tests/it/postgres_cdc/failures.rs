//! A source that cannot be exact fails permanently, and says why.

use super::*;

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn an_unsuitable_table_is_refused_before_anything_is_created() {
    let server = &Server::start_logical();
    server.sql("CREATE ROLE reader LOGIN REPLICATION; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader");
    let cases = [
        (PLAIN, "DROP TABLE @", "no such table"),
        (PLAIN, "ALTER TABLE @ RENAME v TO \"V\"", "no column `v`; the table has the columns k, V"),
        (PLAIN, "ALTER TABLE @ DROP CONSTRAINT @_pkey", "no primary key"),
        (PLAIN, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (k) DEFERRABLE", "NOT DEFERRABLE"),
        (PLAIN, "ALTER TABLE @ REPLICA IDENTITY NOTHING", "run ALTER TABLE @ REPLICA IDENTITY FULL"),
        (PARTITIONED, "ALTER TABLE @_1 REPLICA IDENTITY DEFAULT", "run ALTER TABLE @_1 REPLICA IDENTITY FULL"),
        (PLAIN, "CREATE TABLE @_child () INHERITS (@)", "inheritance child public.@_child"),
        (PLAIN, "ALTER TABLE @ SET UNLOGGED", "SET LOGGED"),
        (PLAIN, "ALTER TABLE @ DROP v, ADD v int GENERATED ALWAYS AS (k) STORED", "generated"),
        (PLAIN, "ALTER TABLE @ ENABLE ROW LEVEL SECURITY", "row-level security"),
        (PLAIN, "REVOKE SELECT ON @ FROM reader", "permission denied"),
        (PLAIN, "", "have the table's owner run CREATE PUBLICATION"),
        (PLAIN, "CREATE PUBLICATION @", "does not include the table"),
        (PARTITIONED, "CREATE PUBLICATION @ FOR TABLE @", "publish_via_partition_root"),
        (PLAIN, "CREATE PUBLICATION @ FOR TABLE @ WHERE (k > 0)", "filters rows"),
        (PLAIN, "CREATE PUBLICATION @ FOR TABLE @ (k)", "omits columns"),
        (PLAIN, "CREATE PUBLICATION @ FOR TABLE @ WITH (publish = 'insert, update, delete')", "omits operations"),
    ];
    let address = server.address().replace("postgres:", "reader:");
    for (number, (definition, change, expected)) in cases.into_iter().enumerate() {
        let table = &format!("t{number}");
        sql(server, table, &format!("{definition} {change}"));
        Replica::start(source_at(&address, table, || ()).with_publication(table))
            .assert_fails(&expected.replace('@', table));
    }

    // Publishing a table without a replica identity would break its updates.
    sql(server, "owned", &format!("{PLAIN} ALTER TABLE @ REPLICA IDENTITY NOTHING"));
    Replica::start(source(server, "owned")).assert_fails("REPLICA IDENTITY FULL");
    server.sql("UPDATE owned SET v = 'b'");
    for (slot, expected) in
        [("owned", "set execution.checkpointing.interval"), ("it's", "not a valid replication slot name")]
    {
        let env = crate::env(1);
        env.read_postgres_changes(source(server, "owned").with_slot(slot)).discard();
        let error = crate::text_of(env.execute("refused").unwrap_err());
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(server.sql("SELECT count(*) FROM pg_replication_slots"), "0");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn ddl_that_hides_changes_fails_a_running_and_a_restored_job() {
    let server = &Server::start_logical();
    let publication = |first, second| {
        format!(
            "ALTER PUBLICATION perennial_public_@ {first}; DELETE FROM @; ALTER PUBLICATION perennial_public_@ {second}"
        )
    };
    let new_partition =
        |then| format!("CREATE TABLE @_2 PARTITION OF @ DEFAULT; INSERT INTO @ VALUES (2, 'b'); {then}");
    let standalone = "CREATE TABLE @_2 (LIKE @ INCLUDING ALL); INSERT INTO @_2 VALUES (2, 'b');";
    let attach = "ALTER TABLE @ ATTACH PARTITION @_2 DEFAULT";
    server.sql("CREATE TABLE loaded_2 (k int PRIMARY KEY, v text); INSERT INTO loaded_2 VALUES (2, 'b')");
    let with_enum = format!("CREATE TYPE @_v AS ENUM ('a', 'running'); {}", PLAIN.replace("v text", "v @_v"));
    let cases = [
        (PLAIN, "TRUNCATE @", "the table was truncated"),
        (PLAIN, "DROP TABLE @", "dropped"),
        (PLAIN, &format!("DROP TABLE @; {PLAIN}"), "dropped"),
        (PLAIN, "ALTER TABLE @ DROP v", "the column `v` was dropped"),
        (PLAIN, "ALTER TABLE @ DROP v, ADD v text", "the column `v` was dropped"),
        (
            PLAIN,
            "ALTER TABLE @ ALTER v TYPE int USING 1; DELETE FROM @; ALTER TABLE @ ALTER v TYPE text",
            "another type",
        ),
        (PLAIN, "ALTER TABLE @ DROP CONSTRAINT @_pkey, ADD PRIMARY KEY (v)", "the primary key has changed"),
        (PLAIN, "ALTER TABLE @ REPLICA IDENTITY DEFAULT; UPDATE @ SET v = 'b'", "lacks its old row"),
        (PLAIN, &publication("DROP TABLE @", "ADD TABLE @"), "was altered"),
        (
            PLAIN,
            &publication("SET (publish = 'insert')", "SET (publish = 'insert, update, delete, truncate')"),
            "was altered",
        ),
        (PLAIN, "DROP PUBLICATION perennial_public_@; DELETE FROM @", "was altered or dropped"),
        (PARTITIONED, "DROP TABLE @_1", "a partition was"),
        (PARTITIONED, "TRUNCATE @_1", "a partition was"),
        (PARTITIONED, &new_partition("DROP TABLE @_2"), "a partition was"),
        (PARTITIONED, &new_partition("COMMIT; BEGIN; TRUNCATE @_2"), "a partition was"),
        (PARTITIONED, &new_partition("DELETE FROM @_2"), "lacks its old row"),
        (PARTITIONED, &format!("{standalone} {attach}"), "_2 was attached with rows"),
        (PARTITIONED, "ALTER TABLE @ ATTACH PARTITION loaded_2 DEFAULT", "_2 was attached with rows"),
        (PLAIN, "ALTER TABLE @ ALTER v TYPE text USING upper(v)", "the column `v` was rewritten"),
        (
            &PLAIN.replace("v text", "v text NOT NULL DEFAULT lower('X')"),
            "ALTER TABLE @ ALTER v TYPE text USING upper(v)",
            "the column `v` was rewritten",
        ),
        (PLAIN, "ALTER TABLE @ ALTER v TYPE varchar USING upper(v)", "the table's rows now differ"),
        (
            &format!("{PLAIN} ALTER TABLE @ DROP v, ADD v text DEFAULT 'a'"),
            "ALTER TABLE @ ALTER v TYPE text USING upper(v)",
            "the column `v` was rewritten",
        ),
        (
            PARTITIONED,
            &format!("{standalone} ALTER TABLE @_2 REPLICA IDENTITY FULL; {attach}; DELETE FROM @_2"),
            "_2 was attached with rows",
        ),
        (PLAIN, "CREATE TABLE @_child () INHERITS (@)", "inheritance child"),
        (&with_enum, "ALTER TYPE @_v RENAME VALUE 'running' TO 'b'", "enum of the column `v` was renamed"),
    ];
    thread::scope(|scope| {
        for (number, (definition, change, expected)) in cases.into_iter().enumerate() {
            scope.spawn(move || {
                let table = &format!("t{number}");
                let saved = Replica::of_new(server, table, definition).stop();
                let mut replica = Replica::restore(&saved, source(server, table).with_commit_delay(usize::MAX));
                sql(server, table, "UPDATE @ SET v = 'running'");
                replica.catch_up(server, table);
                sql(server, table, &format!("BEGIN; {change}; COMMIT"));
                replica.assert_fails(expected);
                Replica::restore(&saved, source(server, table)).assert_fails(expected);
            });
        }
    });

    let saved = Replica::of_new(server, "skipped", PARTITIONED).stop();
    let bounded = source(server, "skipped").with_startup_mode(perennial_connectors::StartupMode::Snapshot);
    Replica::restore(&saved, bounded).assert_fails("no variant `InitialOrLatestOffset`");
    sql(server, "skipped", &format!("TRUNCATE @; DROP TABLE @_1; {}", new_partition("")));
    let mut replica = Replica::restore(&saved, source(server, "skipped").skip_truncates());
    replica.checkpoint_until("the old and the new row", |rows| rows.keys().eq(["1", "2"]));
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn ddl_that_keeps_all_values_stops_neither_a_running_nor_a_restored_job() {
    let server = &Server::start_logical();
    let typed = |ty: &str, value: &str| PLAIN.replace("v text", &format!("v {ty}")).replace("'a'", value);
    let full = "ALTER TABLE @_2 REPLICA IDENTITY FULL; INSERT INTO @ VALUES (2, 'b')";
    let cases = [
        (typed("numeric(10, 2)", "1.5"), "ALTER TABLE @ ALTER v TYPE numeric(12, 2), ALTER k TYPE bigint"),
        (typed("timestamp(3)", "'2024-01-01 00:00:00.5'"), "ALTER TABLE @ ALTER v TYPE timestamp"),
        (typed("int[]", "'{1}'"), "ALTER TABLE @ ALTER v TYPE bigint[]"),
        (PARTITIONED.to_owned(), "ALTER TABLE @ ALTER v TYPE varchar"),
        (PARTITIONED.replace("v text", "v int").replace("'a'", "1"), "ALTER TABLE @ ALTER v TYPE bigint"),
        (PLAIN.to_owned(), "ALTER TABLE @ ALTER v SET NOT NULL, ALTER k SET DEFAULT 1, ADD w float DEFAULT random()"),
        (format!("{PLAIN} ALTER TABLE @ DROP v, ADD v text DEFAULT 'a'"), "VACUUM FULL @"),
        (format!("CREATE TYPE @_v AS ENUM ('a'); {}", typed("@_v", "'a'")), "ALTER TYPE @_v ADD VALUE 'b' BEFORE 'a'"),
        (PARTITIONED.to_owned(), &format!("BEGIN; CREATE TABLE @_2 PARTITION OF @ DEFAULT; {full}; COMMIT")),
        (
            PARTITIONED.to_owned(),
            &format!("CREATE TABLE @_2 (LIKE @); BEGIN; ALTER TABLE @ ATTACH PARTITION @_2 DEFAULT; {full}; COMMIT"),
        ),
        (PLAIN.to_owned(), "ALTER TABLE @ ALTER v SET STORAGE MAIN, ADD w float DEFAULT random()"),
    ];
    thread::scope(|scope| {
        for (number, (definition, change)) in cases.into_iter().enumerate() {
            scope.spawn(move || {
                let table = &format!("t{number}");
                let saved = Replica::of_new(server, table, &definition).stop();
                let restore = |saved: &(Savepoint, Rows)| {
                    Replica::restore(saved, source(server, table).with_commit_delay(usize::MAX))
                };
                let mut replica = restore(&saved);
                let replace_rows = "WITH old AS (DELETE FROM @ RETURNING *) INSERT INTO @ SELECT k + 10, v FROM old";
                let other_partition = "CREATE TABLE @_0 PARTITION OF @ FOR VALUES IN (11, 21); \
                    ALTER TABLE @_0 REPLICA IDENTITY FULL;";
                let first = if definition.contains("PARTITION") { other_partition } else { "" };
                sql(server, table, &format!("{first} {replace_rows}"));
                replica.catch_up(server, table);
                sql(server, table, &format!("{change}; {replace_rows}"));
                replica.catch_up(server, table);
                let later = replica.stop();
                // Each restore compares the catalog with its state.
                for saved in [&later, &saved] {
                    let mut replica = restore(saved);
                    replica.catch_up(server, table);
                    replica.stop();
                }
            });
        }
    });
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_transaction_that_began_before_an_attachment_may_write_to_the_partition() {
    let server = &Server::start_logical();
    let saved = Replica::of_new(server, "t", PARTITIONED).stop();
    // The subtransaction has a higher id than the transaction that inserts the row.
    let change = "BEGIN; CREATE TABLE @_2 (LIKE @); ALTER TABLE @_2 REPLICA IDENTITY FULL; \
        SAVEPOINT s; ALTER TABLE @ ATTACH PARTITION @_2 DEFAULT; RELEASE s; INSERT INTO @ VALUES (2, 'b'); COMMIT";
    sql(server, "t", change);
    let mut replica = Replica::restore(&saved, source(server, "t"));
    replica.checkpoint_until("both rows", |rows| rows.keys().eq(["1", "2"]));
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_promoted_standby_continues_only_if_it_has_all_that_was_read() {
    let mut primary = Server::start_logical();
    let before_fork = Replica::of_new(&primary, "t", PLAIN).stop();
    let standby = primary.disconnected_standby();
    let mut replica = Replica::restore(&before_fork, source(&primary, "t"));
    primary.sql("INSERT INTO t VALUES (2, 'lost')");
    replica.catch_up(&primary, "t");
    let after_fork = replica.stop();

    // The new timeline grows beyond the job's position.
    standby.sql("SELECT pg_promote(); INSERT INTO t SELECT generate_series(3, 400); SELECT pg_switch_wal()");
    Replica::restore(&after_fork, source(&standby, "t")).assert_fails("promoted or restored from an earlier position");
    primary.kill();
    let both =
        format!("{},{}", primary.address().trim_end_matches("/postgres"), standby.address().split_once('@').unwrap().1);
    Replica::restore(&before_fork, source_at(&both, "t", || ())).catch_up(&standby, "t");
    Replica::restore(&before_fork, source(&Server::start_logical(), "t")).assert_fails("another database cluster");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_finished_snapshot_is_not_restored_as_a_source_of_changes() {
    let server = &Server::start_logical();
    sql(server, "t", PLAIN);
    let plan = |source: Source| {
        let env = env();
        // Keeps the job running after the snapshot.
        env.generate(|number| number).rate(10.0).uid("endless").discard();
        let changes = env.read_postgres_changes(source).uid("source").collect();
        (env, changes)
    };
    let (first, changes) = plan(source(server, "t").with_startup_mode(perennial_connectors::StartupMode::Snapshot));
    let mut replica = Replica { job: TestJob::start(&first).unwrap(), changes, rows: Rows::new() };
    replica.catch_up(server, "t");
    let (savepoint, rows) = replica.stop();
    let (second, changes) = plan(source(server, "t"));
    let job = TestJob::start_from(&savepoint, &second).unwrap();
    Replica { job, changes, rows }.assert_fails("no variant `Snapshot`");
}
