//! What a job emits for a table that it captures in upsert mode.

use std::path::Path;
use std::time::{Duration, Instant};

use perennial::testing::{Savepoint, TestJob};
use perennial::{Args, StreamExecutionEnvironment};
use perennial_test_servers::postgres::Server;
use perennial_types::error_chain;

use super::postgres_cdc::with;

/// A job that writes the changes of `item`, and those that the test has seen.
struct Changelog<'a> {
    server: &'a Server,
    directory: &'a Path,
    seen: Vec<String>,
}

impl Changelog<'_> {
    /// Reads the tables that match `name`, which have these columns. A restore changes the parallelism.
    fn start(&self, name: &str, columns: &str, item: &str, mode: &str, from: Option<&Savepoint>) -> TestJob {
        let script = format!(
            "CREATE TABLE t ({columns}) WITH ({}, 'changelog-mode' = '{mode}');
            CREATE TABLE changes (item STRING) WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = 'debezium-json');
            INSERT INTO changes SELECT {item} FROM t",
            with(self.server.directory().to_str().unwrap(), name),
            self.directory.display()
        );
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(if from.is_some() { 2 } else { 3 }).enable_checkpointing(Duration::from_secs(3600));
        env.set_option("execution.state-recovery.ignore-unclaimed-state", "true");
        perennial_sql::job::build(&env, &Args::new(vec!["--script".into(), script])).unwrap();
        from.map_or_else(|| TestJob::start(&env), |savepoint| TestJob::start_from(savepoint, &env)).unwrap()
    }

    fn committed(&self) -> Vec<String> {
        let files = std::fs::read_dir(self.directory).into_iter().flatten().map(Result::unwrap);
        let parts = files.filter(|file| file.file_name().to_string_lossy().starts_with("part-"));
        let text = String::from_iter(parts.map(|part| std::fs::read_to_string(part.path()).unwrap()));
        let changes = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let describe = |change: serde_json::Value| {
            let item = |(path, sign)| Some(format!("{sign}{}", change.pointer(path)?.as_str()?));
            [("/after/item", '+'), ("/before/item", '-')].into_iter().find_map(item).unwrap()
        };
        let mut changes = Vec::from_iter(changes.map(describe));
        changes.sort();
        changes
    }

    /// Runs statements, and waits until the job has emitted exactly these further changes.
    #[track_caller]
    fn expect(&mut self, job: &TestJob, statements: &str, changes: &str) {
        self.server.sql(&format!("SET search_path = shop; {statements}"));
        self.seen.extend(changes.split(' ').map(str::to_owned));
        self.seen.sort();
        let deadline = Instant::now() + Duration::from_secs(120);
        while self.committed() != self.seen {
            assert!(Instant::now() < deadline, "{:?} instead of {:?}", self.committed(), self.seen);
            job.checkpoint().unwrap();
        }
    }
}

fn failure(job: TestJob) -> String {
    error_chain(&job.wait().unwrap_err())
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_repair_emits_only_the_differences() {
    let (server, directory) = (&Server::start_logical(), tempfile::tempdir().unwrap());
    let mut log = Changelog { server, directory: directory.path(), seen: Vec::new() };
    server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (k int PRIMARY KEY, v text, big text, later text DEFAULT 'x');
        ALTER TABLE shop.t ALTER big SET STORAGE EXTERNAL;
        INSERT INTO shop.t VALUES (1, 'a', repeat('x', 9000)), (2, 'b', ''), (3, 'c', '')",
    );
    let (columns, item) =
        ("k INT PRIMARY KEY NOT ENFORCED, v STRING, big STRING", "v || CAST(CHAR_LENGTH(big) AS STRING)");
    let job = log.start("t", columns, item, "upsert", None);
    log.expect(&job, "", "+a9000 +b0 +c0");
    // The log has neither old rows nor the large value.
    log.expect(&job, "UPDATE t SET v = 'd' WHERE k = 1; DELETE FROM t WHERE k = 2", "-a9000 +d9000 -b0");
    log.expect(&job, "UPDATE t SET k = 4 WHERE k = 1", "-d9000 +d9000");
    let reload = "BEGIN; TRUNCATE t; INSERT INTO t VALUES (3, 'c', ''), (5, 'e', ''); COMMIT";
    log.expect(&job, reload, "-d9000 +e0");

    // For a moment, two rows have the key 5.
    let shift = "ALTER TABLE t REPLICA IDENTITY FULL; BEGIN; ALTER TABLE t DROP CONSTRAINT t_pkey;
        UPDATE t SET k = 5, v = 'e' WHERE k = 3; DELETE FROM t WHERE ctid = (SELECT max(ctid) FROM t);
        ALTER TABLE t ADD PRIMARY KEY (k); COMMIT";
    log.expect(&job, shift, "-c0 -e0 +e0");
    log.expect(&job, "INSERT INTO t VALUES (3, 'c', '')", "+c0");

    let savepoint = job.stop().unwrap();
    assert!(failure(log.start("t", columns, item, "all", Some(&savepoint))).contains("another 'changelog-mode'"));
    server.sql("SELECT pg_drop_replication_slot('named'); UPDATE shop.t SET v = 'f' WHERE k = 5");
    let job = log.start("t", &columns.replace("k INT", "k BIGINT"), item, "upsert", Some(&savepoint));
    log.expect(&job, "", "-e0 +f0");

    let savepoint = job.stop().unwrap();
    let (columns, item) = (format!("later STRING, {columns}"), format!("{item} || COALESCE(later, '')"));
    let job = log.start("t", &columns, &item, "upsert", Some(&savepoint));
    log.expect(&job, "", "-c0 +c0x -f0 +f0x");

    let (savepoint, other) = (job.stop().unwrap(), Server::start_logical());
    other.sql("CREATE SCHEMA shop; CREATE TABLE shop.t AS SELECT 3 k, 'c' v, '' big, 'x' later; ALTER TABLE shop.t ADD PRIMARY KEY (k)");
    log.server = &other;
    other.sql("ALTER TABLE shop.t ADD further text");
    // A further column starts a repair before the source connects.
    for (columns, item) in [(&columns, &item), (&format!("further STRING, {columns}"), &format!("{item} || further"))] {
        assert!(
            failure(log.start("t", columns, item, "upsert", Some(&savepoint))).contains("another database cluster")
        );
    }
    let job = log.start("t", &columns, &item, "upsert', 'scan.changed-server' = 'repair", Some(&savepoint));
    log.expect(&job, "", "-f0x");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_repaired_row_is_no_older_than_the_row_that_it_replaces() {
    let (server, directory) = (&Server::start_logical(), tempfile::tempdir().unwrap());
    let mut log = Changelog { server, directory: directory.path(), seen: Vec::new() };
    server.sql(
        "CREATE SCHEMA shop; CREATE TABLE shop.t (k int PRIMARY KEY, v text) PARTITION BY LIST (k);
        CREATE TABLE shop.t1 PARTITION OF shop.t FOR VALUES IN (1); INSERT INTO shop.t VALUES (1, 'a')",
    );
    let columns = "k INT PRIMARY KEY NOT ENFORCED, v STRING, op_ts TIMESTAMP_LTZ(3) METADATA VIRTUAL, WATERMARK FOR op_ts AS op_ts";
    let job =
        log.start("t", columns, "v || IF(op_ts > TO_TIMESTAMP_LTZ(1700000000000, 3), ':new', ':old')", "upsert", None);
    let attach = "BEGIN; CREATE TABLE t2 (LIKE t); SAVEPOINT s; INSERT INTO t2 VALUES (2, 'z'); RELEASE s;
        ALTER TABLE t ATTACH PARTITION t2 DEFAULT; COMMIT";
    log.expect(&job, "", "+a:old");
    log.expect(&job, attach, "+z:old");
    log.expect(&job, "UPDATE t SET v = 'b' WHERE k = 1", "-a:new +b:new");
    log.expect(&job, "ALTER TABLE t ALTER v TYPE text USING upper(v)", "-b:new +B:new -z:old +Z:old");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn shards_come_and_go() {
    let (server, directory) = (&Server::start_logical(), tempfile::tempdir().unwrap());
    let mut log = Changelog { server, directory: directory.path(), seen: Vec::new() };
    let create =
        |name: &str| format!("CREATE TABLE shop.{name} (k int PRIMARY KEY); INSERT INTO shop.{name} VALUES (1);");
    server.sql(&format!("CREATE SCHEMA shop; {} {}", create("t1"), create("t2")));
    let columns = |key| format!("k INT, table_name STRING METADATA VIRTUAL, PRIMARY KEY ({key}) NOT ENFORCED");
    let merged = log.start("t[0-9]", &columns("k"), "table_name", "upsert", None);
    assert!(failure(merged).contains("add a column with the metadata `table_name`"));
    let job = log.start("t[0-9]", &columns("table_name, k"), "table_name", "upsert", None);
    log.expect(&job, "", "+t1 +t2");
    log.expect(&job, &format!("{} DROP TABLE t1", create("t3")), "+t3 -t1");
    log.expect(&job, &format!("{} DELETE FROM t2", create("t1")), "+t1 -t2");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_repair_from_an_older_state_is_refused() {
    let (server, directory) = (&Server::start_logical(), tempfile::tempdir().unwrap());
    let mut log = Changelog { server, directory: directory.path(), seen: Vec::new() };
    server
        .sql("CREATE SCHEMA shop; CREATE TABLE shop.t (k int PRIMARY KEY, v text); INSERT INTO shop.t VALUES (1, 'a')");
    let columns = "k INT PRIMARY KEY NOT ENFORCED, v STRING";
    let job = log.start("t", columns, "v", "upsert", None);
    log.expect(&job, "", "+a");
    let older = job.stop().unwrap();
    let job = log.start("t", columns, "v", "upsert", Some(&older));
    log.expect(&job, "INSERT INTO t VALUES (2, 'b')", "+b");
    let end = server.sql("SELECT pg_current_wal_lsn()");
    let deadline = Instant::now() + Duration::from_secs(120);
    while server.sql(&format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots")) != "t" {
        assert!(Instant::now() < deadline);
        job.checkpoint().unwrap();
    }
    job.stop().unwrap();
    server.sql("DELETE FROM shop.t WHERE k = 2");

    // The file sink would refuse its own later output.
    let other = tempfile::tempdir().unwrap();
    log.directory = other.path();
    let job = log.start("t", columns, "v", "upsert", Some(&older));
    while !job.has_ended() {
        assert!(Instant::now() < deadline, "the job has not failed");
        std::thread::sleep(Duration::from_millis(50));
    }
    let error = failure(job);
    assert!(error.contains("would leave later rows in its sinks") && error.contains("REBUILD"), "{error}");
}
