use std::fs;

use anyhow::{Context, Result, ensure};
use perennial_test_servers::postgres::{Server, Session};
use perennial_tests::{Cluster, ClusterBuilder, wait_for};

use super::{Database, deploy, migrations, script, stays_exact_under_faults, tables};
use crate::backup::RESTORE_FROM;
use crate::bad_input::refused;
use crate::{LIMIT, binary};

const TABLES: &str = r#"CREATE TABLE items (k varchar COLLATE "und-x-icu" PRIMARY KEY, grp int, version bigint);
    ALTER TABLE items REPLICA IDENTITY FULL; CREATE TABLE totals (grp int PRIMARY KEY, n bigint, total bigint);"#;

const SOURCE: &str =
    "'connector' = 'postgres-cdc', 'database-name' = 'postgres', 'table-name' = 'items', 'slot.name' = 'items'";

struct Postgres {
    session: Option<Session>,
    server: Server,
}

impl Database for Postgres {
    fn sql(&mut self, statements: &str) -> String {
        self.session.get_or_insert_with(|| self.server.session()).sql(statements)
    }

    fn crash(&mut self) {
        self.session = None;
        self.server.kill();
        self.server.restart();
    }

    fn source_options(&self) -> String {
        format!("{SOURCE}, 'hostname' = '{}', 'username' = 'postgres'", self.server.directory().display())
    }

    fn sink_options(&self) -> String {
        format!("'connector' = 'jdbc', 'url' = 'jdbc:{}', 'table-name' = 'totals'", self.server.address())
    }

    fn log_old_rows(&mut self, table: &str) {
        self.sql(&format!("ALTER TABLE {table} REPLICA IDENTITY FULL"));
    }

    fn reader_count(&mut self) -> String {
        self.sql("SELECT count(*) FROM pg_replication_slots")
    }

    fn discard_log(&mut self) {
        while self.reader_count() != "0" {
            self.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active");
        }
    }
}

impl Postgres {
    fn start() -> Self {
        Self { session: None, server: Server::start_logical() }
    }
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn many_tables_stay_exact_through_one_slot() -> Result<()> {
    tables::stay_exact_under_faults(Postgres::start())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn each_commit_has_whole_transfers() -> Result<()> {
    tables::commits_have_whole_transfers(Postgres::start())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn upsert_mode_follows_migrations() -> Result<()> {
    migrations::are_followed(Postgres::start(), &migrations::POSTGRES)
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn results_stay_exact_under_faults() -> Result<()> {
    let server = Server::start_logical();
    server.sql(TABLES);
    stays_exact_under_faults(Postgres { session: None, server })
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn an_upgrade_that_cannot_reach_the_database_is_rolled_back() -> Result<()> {
    let database = Postgres { session: None, server: Server::start_logical() };
    let server = &database.server;
    server.sql(&format!("{TABLES} INSERT INTO items VALUES ('a', 1, 1)"));
    let await_totals = |expected: &str| {
        wait_for("the totals", LIMIT, || {
            let totals = server.sql("SELECT n, total FROM totals");
            (totals == expected).then_some(()).context(totals)
        })
    };
    let cluster = ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?;
    let (path, script) = (cluster.dir().join("totals.sql"), script(&database, &cluster.dir().join("changes")));
    fs::write(&path, &script)?;
    deploy(&cluster, "first")?;
    await_totals("1|1")?;

    // The server's directory has no socket for this port. Submission accepts that, since tasks may reach what the client cannot.
    fs::write(&path, script.replace("'hostname'", "'port' = '5433', 'hostname'"))?;
    server.sql("INSERT INTO items VALUES ('b', 1, 2)");
    refused(
        &cluster,
        &["deploy", "job.yaml"],
        &["was rolled back", "cannot capture changes to the table public.items"],
    )?;
    server.sql("UPDATE items SET version = version + 10");
    await_totals("2|23")
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn submission_checks_the_server_and_a_job_over_tls_keeps_its_connection_through_a_failover() -> Result<()> {
    let mut server = Server::start();
    server.sql(&format!(
        "{TABLES} CREATE PUBLICATION perennial_public_items FOR TABLE items; GRANT SELECT ON items TO PUBLIC;
        CREATE ROLE etl LOGIN REPLICATION PASSWORD 'hunter2@/?';
        SET password_encryption = md5; CREATE ROLE app LOGIN PASSWORD 'hunter2@/?'"
    ));
    // The method `md5` uses SCRAM where the stored password allows it.
    fs::write(server.directory().join("data/pg_hba.conf"), "local all all trust\nhostssl all all 127.0.0.1/32 md5\n")?;
    let address = server.listen_with_tls();
    let port = address.rsplit([':', '/']).nth(1).context("no port")?;
    let certificate = server.directory().join("data/server.crt");
    let cluster = ClusterBuilder::new(binary()).environment("SSL_CERT_FILE", &certificate);
    let mut cluster = cluster.jobmanagers(3).taskmanagers(1, 2).start()?;
    let submit = |option: &str, expected: &str| {
        let script = format!(
            "CREATE TABLE items (k STRING) WITH ({SOURCE}, 'hostname' = '127.0.0.1', 'port' = '{port}', 'username' = 'etl', 'password' = 'hunter2@/?');
            CREATE TABLE sink (k STRING) WITH ('connector' = 'blackhole'); INSERT INTO sink SELECT * FROM items /*+ OPTIONS({option}) */"
        );
        let output = cluster.cli(&["sql", "--execute", &script]).env("SSL_CERT_FILE", &certificate).output()?;
        let text = String::from_utf8([output.stderr, output.stdout].concat())?;
        ensure!(text.contains(expected) && !text.contains("hunter2"), "{option}: {text}");
        Ok(text)
    };
    let verified = "'debezium.database.sslmode' = 'verify-full'";
    submit(verified, "ALTER SYSTEM SET wal_level = logical")?;
    server.sql("ALTER SYSTEM SET wal_level = logical");
    server.stop();
    server.restart();
    submit("'password' = 'hunter22'", "password authentication failed")?;
    submit("'username' = 'app'", "SQLSTATE 42501")?;
    submit("'hostname' = 'localhost'", "invalid peer certificate")?;
    submit("'table-name' = 'Items'", "no such table")?;
    ensure!(cluster.rest("/jobs")?.pointer("/jobs/0").is_none(), "a refused job was submitted");

    let submitted = submit(verified, "submitted with JobID")?;
    let job = submitted.split_whitespace().last().context("no job id")?;
    let reader = || {
        server.sql("SELECT pid FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) WHERE ssl AND state = 'streaming'")
    };
    let pid: u32 = wait_for("the stream", LIMIT, || Ok(reader().parse()?))?;
    let details = cluster.rest(&format!("/jobs/{job}"))?;
    let vertex = details.pointer("/vertices/0/id").and_then(|id| id.as_str()).context("no vertex")?;
    wait_for("the metric", LIMIT, || {
        let metrics = cluster.rest(&format!("/jobs/{job}/vertices/{vertex}/metrics"))?.to_string();
        metrics.find("retainedWalBytes").context(metrics)
    })?;
    wait_for("the advice on dropping the slot", LIMIT, || {
        cluster
            .processes()
            .find(|it| it.log().contains("pg_drop_replication_slot('items')"))
            .map(drop)
            .context("no log has it")
    })?;
    ensure!(!cluster.rest(&format!("/jobs/{job}/config"))?.to_string().contains("hunter2"));
    submit(verified, &format!("belongs to the job {job}"))?;
    // Only the database can tell that another address is the same server.
    submit(&format!("'hostname' = '{}'", server.directory().display()), "submitted with JobID")?;
    wait_for("the refusal of the second job", LIMIT, || {
        cluster
            .processes()
            .find(|it| it.log().contains("another job uses the replication slot"))
            .map(drop)
            .context("no log has it")
    })?;
    let (leader, _) = cluster.leader(LIMIT)?;
    cluster.jobmanager(leader)?.kill()?;
    wait_for("a checkpoint of the next leader", LIMIT, || cluster.run_cli(&["checkpoint", job]))?;
    ensure!(reader() == pid.to_string(), "the source has reconnected");
    Ok(())
}

/// Writes `NAME.yaml`, a deployment that reads `items` once through each slot.
fn write_deployment(cluster: &Cluster, server: &Server, name: &str, slots: &[&str], fields: &str) -> Result<()> {
    let host = server.directory().display();
    let statements = slots.iter().map(|slot| {
        let options = SOURCE.replace("'slot.name' = 'items'", &format!("'slot.name' = '{slot}'"));
        let table = format!(
            "CREATE TABLE {slot} (grp TINYINT) WITH ({options}, 'hostname' = '{host}', 'username' = 'postgres');"
        );
        (table, format!("INSERT INTO sink SELECT * FROM {slot};"))
    });
    let (tables, inserts): (String, String) = statements.unzip();
    let script = format!(
        "SET 'execution.checkpointing.interval' = '200 ms'; {tables}
        CREATE TABLE sink (grp TINYINT) WITH ('connector' = 'blackhole'); EXECUTE STATEMENT SET BEGIN {inserts} END;"
    );
    fs::write(cluster.dir().join(format!("{name}.sql")), script)?;
    let file = format!("name: {name}\nsql: {name}.sql\nparallelism: 1\n{fields}");
    Ok(fs::write(cluster.dir().join(format!("{name}.yaml")), file)?)
}

/// Runs a command that has to succeed and print this text.
fn prints(cluster: &Cluster, args: &[&str], expected: &str) -> Result<()> {
    let output = cluster.cli(args).output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(output.status.success() && text.contains(expected), "`{expected}` is not in: {text}");
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_slot_belongs_to_its_deployment_and_is_named_when_it_is_left_behind() -> Result<()> {
    let server = &Server::start_logical();
    server.sql(TABLES);
    let cluster = &ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?;
    write_deployment(cluster, server, "first", &["a", "b"], "")?;
    cluster.run_cli(&["deploy", "first.yaml"])?;
    write_deployment(cluster, server, "first", &["a"], "allow-non-restored-state: true")?;
    prints(cluster, &["deploy", "first.yaml"], "pg_drop_replication_slot('b')")?;
    write_deployment(cluster, server, "first", &["a"], "state: suspended")?;
    cluster.run_cli(&["deploy", "first.yaml"])?;
    prints(cluster, &["status"], "does not read its replication slot")?;
    wait_for("the retained bytes", LIMIT, || prints(cluster, &["status"], "MB of the database's log"))?;

    write_deployment(cluster, server, "second", &["a"], "")?;
    refused(cluster, &["deploy", "second.yaml"], &["belongs to the deployment first"])?;
    refused(cluster, &["sql", "--file", "second.sql"], &["belongs to the deployment first"])?;
    prints(cluster, &["deployment", "delete", "first"], "pg_drop_replication_slot('a')")?;
    cluster.run_cli(&["deploy", "second.yaml"])?;
    prints(cluster, &["deployment", "delete", "second", "--drop-slots"], "Dropped replication slot `a`")?;
    ensure!(server.sql("SELECT slot_name FROM pg_replication_slots") == "b");

    // The first row does not fit its declared type, so no checkpoint can have a position.
    server.sql("INSERT INTO items VALUES ('k', 1000, 1)");
    for (slot, left) in [("b", "b"), ("d", "b")] {
        write_deployment(cluster, server, "misdeclared", &[slot], "")?;
        cluster.cli(&["deploy", "misdeclared.yaml"]).output()?;
        wait_for("the failure", LIMIT, || prints(cluster, &["deployment", "get", "misdeclared"], "FAILED"))?;
        ensure!(server.sql("SELECT slot_name FROM pg_replication_slots") == left, "{slot}");
        cluster.run_cli(&["deployment", "delete", "misdeclared"])?;
    }

    // No server has this port, which only the task reports.
    write_deployment(cluster, server, "failing", &["c"], "")?;
    let script = cluster.dir().join("failing.sql");
    fs::write(&script, fs::read_to_string(&script)?.replace("'username'", "'port' = '5433', 'username'"))?;
    refused(cluster, &["deploy", "failing.yaml"], &["pg_drop_replication_slot('c')"])
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn submission_counts_the_slots_and_senders_of_the_whole_job() -> Result<()> {
    let mut server = Server::start_logical();
    server.sql(TABLES);
    let cluster = &ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?;
    write_deployment(cluster, &server, "wide", &["a", "b", "c"], "")?;
    for (slots, senders, expected) in [(3, 9, "needs 4 more replication slots"), (4, 2, "needs 3 WAL senders")] {
        server.sql(&format!(
            "ALTER SYSTEM SET max_replication_slots = {slots}; ALTER SYSTEM SET max_wal_senders = {senders}"
        ));
        server.stop();
        server.restart();
        refused(cluster, &["deploy", "wide.yaml"], &[expected])?;
    }
    ensure!(server.sql("SELECT count(*) FROM pg_replication_slots") == "0");
    Ok(())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_backup_and_its_drill_name_a_slot_that_has_moved_on() -> Result<()> {
    let server = &Server::start_logical();
    server.sql(TABLES);
    let builder = || ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2);
    let mut original = builder().start()?;
    write_deployment(&original, server, "first", &["a"], "")?;
    original.run_cli(&["deploy", "first.yaml"])?;
    let backups = original.dir().join("backups").display().to_string();
    prints(&original, &["backup", "create", &backups], "replication slot `a`")?;
    crate::checkpoints::more(&mut original, 6)?;

    let drill = builder().config(RESTORE_FROM, &backups).config("jobmanager.backup.drill", "true").start()?;
    wait_for("the drill to fail", LIMIT, || {
        let output = drill.cli(&["status"]).output()?;
        let text = String::from_utf8(output.stdout)?;
        ensure!(!output.status.success() && text.contains("replication slot `a`"), "{text}");
        Ok(())
    })
}
