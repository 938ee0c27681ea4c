//! Attempts and servers are killed, and every row is there once.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use perennial::testing::TestJob;
use perennial::{
    CheckpointId, JobOrigin, PreparedOutput, Reopened, RuntimeContext, SinkInit, StreamExecutionEnvironment,
    SuppressRestarts, TwoPhaseSink, UserError,
};
use perennial_test_seeds::seed_or;
use perennial_test_servers::postgres::Server;
use perennial_types::JobId;

use crate::DeliveryGuarantee;
use crate::postgres::exactly_once::Postgres;
use crate::postgres::sink::Settings;
use crate::postgres::{PostgresSink, PostgresSinks};
use crate::resumable::Resumable;
use crate::transactional::{ExactlyOnceSink, StagedTransaction};

/// A job with one subtask, whose source counts.
struct Job {
    settings: Arc<Settings<(u64,)>>,
    attempt: u32,
    sink: Resumable<ExactlyOnceSink<Postgres<(u64,)>>>,
    /// The next number of the source.
    next: u64,
    /// What is prepared and not known to be committed.
    prepared: Vec<StagedTransaction>,
    newest: u64,
    /// The newest complete checkpoint: its number, the source's position and the sink's state.
    complete: (u64, u64, Vec<StagedTransaction>),
}

impl Job {
    fn start(settings: Settings<(u64,)>) -> Self {
        let settings = Arc::new(settings);
        let sink = attempt(&settings, 0);
        let mut job =
            Self { settings, attempt: 0, sink, next: 0, prepared: Vec::new(), newest: 0, complete: (0, 0, Vec::new()) };
        job.sink.initialize(SinkInit::new(&RuntimeContext::for_tests(), None, Vec::new())).unwrap();
        job
    }

    fn write(&mut self, count: u64) {
        let numbers = self.next..self.next + count;
        self.sink.write(&mut numbers.map(|number| (number,)).collect()).unwrap();
        self.next += count;
    }

    /// Takes a checkpoint, whose part of the sink is not committed yet.
    fn checkpoint(&mut self) {
        self.newest += 1;
        self.prepared.extend(self.sink.prepare(CheckpointId(self.newest), false).unwrap().map(|one| one.transaction));
        self.complete = (self.newest, self.next, self.prepared.clone());
    }

    fn commit(&mut self) {
        for transaction in self.prepared.drain(..) {
            self.sink.commit(&transaction).unwrap();
        }
    }

    /// Goes on from the newest complete checkpoint with another attempt. What is left of the one before may wake up later.
    fn restore(&mut self) -> Resumable<ExactlyOnceSink<Postgres<(u64,)>>> {
        self.attempt += 1;
        let before = std::mem::replace(&mut self.sink, attempt(&self.settings, self.attempt));
        let (checkpoint, next, transactions) = &self.complete;
        let reopened = Reopened { checkpoint: CheckpointId(*checkpoint), job_went_on: false, transactions };
        let reopened = (*checkpoint > 0).then_some(reopened);
        self.sink.initialize(SinkInit::new(&RuntimeContext::for_tests(), reopened, Vec::new())).unwrap();
        transactions.iter().for_each(|transaction| self.sink.commit(transaction).unwrap());
        (self.next, self.prepared) = (*next, Vec::new());
        before
    }
}

fn attempt(settings: &Arc<Settings<(u64,)>>, attempt: u32) -> Resumable<ExactlyOnceSink<Postgres<(u64,)>>> {
    let context = RuntimeContext::for_tests();
    let mut task = context.task().clone();
    task.attempt.attempt = attempt;
    Resumable(ExactlyOnceSink::new(Postgres::new(Arc::clone(settings)).unwrap(), &task))
}

fn settings(server: &Server) -> Settings<(u64,)> {
    let sink = PostgresSink::table(&server.address(), "numbers", ["number"])
        .with_batch_size(100)
        .with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce);
    sink.build().unwrap()
}

/// Attempts end at any point, old ones commit late, and the server is killed in the middle of all that.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn every_row_is_there_once_whatever_is_killed() {
    let mut server = Server::start();
    server.sql("CREATE TABLE numbers (number bigint)");
    let mut job = Job::start(settings(&server));
    let mut random = 0x9e37_79b9_7f4a_7c15 ^ seed_or(0);
    let mut below = |bound: u64| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random % bound
    };
    for step in 0..100 {
        let (action, pause) = (below(10), Duration::from_millis(below(30)));
        let count = below(500);
        thread::scope(|scope| {
            if step % 20 == 19 {
                let server = &mut server;
                scope.spawn(move || {
                    thread::sleep(pause);
                    server.kill();
                    server.restart();
                });
            }
            match action {
                0..4 => job.write(count),
                4..6 => job.checkpoint(),
                6..8 => job.commit(),
                8 => drop(job.restore()),
                _ => {
                    let late = job.complete.2.clone();
                    let mut before = job.restore();
                    late.iter().for_each(|transaction| before.commit(transaction).unwrap());
                }
            }
        });
    }
    job.checkpoint();
    job.commit();
    let found = server.sql("SELECT count(*), count(DISTINCT number), min(number), max(number) FROM numbers");
    assert_eq!(found, format!("{0}|{0}|0|{1}", job.next, job.next - 1));

    // What dead attempts have staged goes with the first commit of a later one.
    job.restore();
    job.write(1);
    job.checkpoint();
    job.commit();
    assert_eq!(server.sql("SELECT count(*) FROM perennial_staged"), "0");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_savepoint_does_not_write_rows_twice_and_another_database_is_noticed() {
    let server = Server::start();
    server.sql("CREATE TABLE numbers (number bigint)");
    let mut job = Job::start(settings(&server));
    job.write(5);
    job.checkpoint();
    let (savepoint, transactions) = (CheckpointId(job.complete.0), job.complete.2.clone());
    job.commit();
    let (settings, note) = (Arc::clone(&job.settings), job.sink.note().unwrap());
    let start = |job: u8, checkpoint, transactions: &[StagedTransaction], note: &[u8]| {
        let any = RuntimeContext::for_tests();
        let mut task = any.task().clone();
        task.job = JobId::from_bytes([job; 16]);
        let context = RuntimeContext::new(task, any.operator(), any.metrics().clone(), any.waker());
        let mut sink = Resumable(ExactlyOnceSink::new(Postgres::new(Arc::clone(&settings)).unwrap(), context.task()));
        let context = context.starting_from(Some(JobOrigin::default()));
        let reopened = Reopened { checkpoint, job_went_on: true, transactions };
        sink.initialize(SinkInit::new(&context, Some(reopened), vec![note.to_vec()])).map(|()| sink)
    };
    let reopen = |transactions: &[StagedTransaction]| start(1, savepoint, transactions, &note);
    let mut sink = reopen(&transactions).unwrap();
    sink.commit(&transactions[0]).unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM numbers"), "5");

    job.write(5);
    job.checkpoint();
    job.commit();
    let error = reopen(&transactions).err().unwrap().to_string();
    assert!(error.starts_with("the job continued after checkpoint 1 and wrote rows"), "{error}");
    let parts = [": numbers in ", " has 5 of them", "accept-inexact-output=true"];
    assert!(parts.iter().all(|part| error.contains(part)), "{error}");

    // Another job has written what the newest checkpoint has not committed: that has the same number.
    let newest = job.complete.2.clone();
    let (checkpoint, note) = (CheckpointId(job.complete.0), job.sink.note().unwrap());
    let [mut second, mut third] = [2, 3].map(|number| start(number, checkpoint, &newest, &note).unwrap());
    let [of_second, of_third] = [&mut second, &mut third].map(|sink| {
        sink.write(&mut vec![(10,)]).unwrap();
        let next = CheckpointId(checkpoint.0 + 1);
        (vec![sink.prepare(next, false).unwrap().unwrap().transaction], sink.note().unwrap(), next)
    });
    second.commit(&of_second.0[0]).unwrap();
    for (transactions, note, checkpoint) in [(&newest, &note, checkpoint), (&of_third.0, &of_third.1, of_third.2)] {
        let error = start(4, checkpoint, transactions, note).err().unwrap().to_string();
        assert!(error.starts_with("job 02020202020202020202020202020202 has written rows since checkpoint"), "{error}");
        assert!(error.contains(" has 1 of them"), "{error}");
    }
    start(4, of_second.2, &of_second.0, &of_second.1).unwrap();
    assert_eq!(server.sql("SELECT count(*) FROM numbers"), "11");

    server.sql("TRUNCATE perennial_commits");
    let error = sink.commit(&transactions[0]).unwrap_err().to_string();
    assert!(error.contains("does not have the rows that checkpoint 1 has prepared: 5 for numbers"), "{error}");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_restart_without_checkpoints_does_not_repeat_the_rows_of_a_finished_subtask() {
    let server = Server::start();
    server.sql("CREATE TABLE numbers (number bigint)");
    let mut job = Job::start(settings(&server));
    job.write(150);
    // A restart before the end has nothing to repeat.
    job.restore();
    job.write(150);
    let last = job.sink.prepare(CheckpointId(0), true).unwrap().unwrap().transaction;
    job.sink.commit(&last).unwrap();
    let context = RuntimeContext::for_tests();
    let error = attempt(&job.settings, 2).initialize(SinkInit::new(&context, None, Vec::new())).unwrap_err();
    assert!(error.is::<SuppressRestarts>() && error.to_string().contains("would be duplicated"), "{error}");
    assert_eq!(server.sql("SELECT count(*) FROM numbers"), "150");
}

/// Copies all tables, and returns what puts the copies back: a failover to a replica that stopped following here.
fn replica(server: &Server) -> impl FnOnce() + '_ {
    let for_tables =
        |sql: &str| ["numbers", "perennial_staged", "perennial_commits"].map(|table| sql.replace('#', table)).concat();
    server.sql(&for_tables("CREATE TABLE #_copy AS TABLE #;"));
    move || drop(server.sql(&for_tables("TRUNCATE #; INSERT INTO # TABLE #_copy; DROP TABLE #_copy;")))
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_database_that_went_back_is_repaired_or_its_missing_rows_are_counted() {
    let server = Server::start();
    server.sql("CREATE TABLE numbers (number bigint)");
    let rows = || server.sql("SELECT count(*), count(DISTINCT number) FROM numbers");
    let committed = |job: &mut Job, count| {
        job.write(count);
        job.checkpoint();
        job.commit();
    };
    let mut job = Job::start(settings(&server));
    job.write(150);
    job.checkpoint();
    let fail_over = replica(&server);
    job.commit();
    fail_over();
    committed(&mut job, 10);
    assert_eq!(rows(), "160|160", "only a commit was lost");

    let fail_over = replica(&server);
    committed(&mut job, 7);
    fail_over();
    let assert_counted = |result: Result<(), UserError>| {
        let error = result.unwrap_err();
        assert!(error.is::<SuppressRestarts>() && error.to_string().starts_with("7 rows of "), "{error}");
    };
    let settings = Arc::clone(&job.settings);
    let restore = |context: &RuntimeContext, job: &Job, transactions: &[StagedTransaction]| {
        let mut sink = attempt(&settings, 1);
        let reopened = Reopened { checkpoint: CheckpointId(job.newest), job_went_on: false, transactions };
        sink.initialize(SinkInit::new(context, Some(reopened), vec![job.sink.note().unwrap()]))?;
        transactions.iter().try_for_each(|transaction| sink.commit(transaction))
    };
    let stopped = JobOrigin { output: PreparedOutput::Committed, ..JobOrigin::default() };
    let stopped = RuntimeContext::for_tests().starting_from(Some(stopped));
    assert_counted(restore(&stopped, &job, &[]));
    // Idle, and with new rows.
    for count in [0, 3] {
        job.prepared.clear();
        job.write(count);
        job.checkpoint();
        assert_counted(job.sink.commit(&job.prepared[0]));
        assert_counted(restore(&RuntimeContext::for_tests(), &job, &job.prepared));
    }
    assert_eq!(rows(), "160|160");
    let accepts = RuntimeContext::for_tests().with_option("execution.state-recovery.accept-inexact-output", "true");
    restore(&accepts, &job, &job.prepared).unwrap();
    restore(&RuntimeContext::for_tests(), &job, &job.prepared).unwrap();
    assert_eq!(rows(), "163|163");

    // A job that accepts losses keeps writing to a database that has never heard of it.
    let fail_over = replica(&server);
    job.sink = attempt(&settings, 2);
    job.sink.initialize(SinkInit::new(&accepts, None, Vec::new())).unwrap();
    committed(&mut job, 5);
    fail_over();
    committed(&mut job, 2);
    assert_eq!(rows(), "165|165");

    // The commit of a restored transaction is lost, and its new attempt is idle.
    job = Job::start(self::settings(&server));
    job.next = 1000;
    job.write(4);
    job.checkpoint();
    job.sink = attempt(&settings, 1);
    let reopened = Reopened { checkpoint: CheckpointId(1), job_went_on: false, transactions: &job.prepared };
    job.sink.initialize(SinkInit::new(&RuntimeContext::for_tests(), Some(reopened), Vec::new())).unwrap();
    let fail_over = replica(&server);
    job.commit();
    fail_over();
    committed(&mut job, 0);
    assert_eq!(rows(), "169|169");

    // A writer loses all its rows. A lost batch that no checkpoint has yet only causes a restart.
    let fail_over = replica(&server);
    committed(&mut job, 7);
    job.write(100);
    fail_over();
    assert_counted(restore(&stopped, &job, &[]));
    assert!(!job.sink.prepare(CheckpointId(4), false).err().unwrap().is::<SuppressRestarts>());
}

/// The server is killed whenever some thousand rows have come, and tasks fail between checkpoints.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_job_writes_every_row_once_whatever_is_killed() {
    let mut server = Server::start();
    server.sql("CREATE TABLE numbers (number bigint)");
    let address = server.address();
    let mut kills = 0;
    thread::scope(|scope| {
        let job = scope.spawn(move || write_and_fail(&address));
        let (mut before, mut rows) = (0, 0);
        while !job.is_finished() {
            if rows >= before + 5000 {
                server.kill();
                server.restart();
                (before, kills) = (rows, kills + 1);
            }
            thread::sleep(Duration::from_millis(20));
            rows = server.sql("SELECT count(*) FROM numbers").parse().unwrap();
        }
        job.join().unwrap();
    });
    assert!(kills > 0);
    assert_eq!(server.sql("SELECT count(*), count(DISTINCT number), max(number) FROM numbers"), "30000|30000|29999");
}

fn write_and_fail(address: &str) {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_millis(50));
    env.set_option("restart-strategy.type", "fixed-delay").set_option("restart-strategy.fixed-delay.delay", "1 ms");
    env.set_option("restart-strategy.fixed-delay.attempts", "100");
    let left = Arc::new(AtomicU32::new(3));
    let numbers = env.generate(|number| number).count(30_000).rate(10_000.0).rebalance().try_map(move |number| {
        let fails = number % 7000 == 6999
            && left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
        if fails { Err("no luck") } else { Ok(number) }
    });
    numbers.sink_to_postgres(PostgresSink::table(address, "numbers", ["number"]));
    env.execute("numbers").unwrap();
}

/// A job fails after its savepoint, goes on, and another one starts from the savepoint: rows with a key end as if nothing had happened.
#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_savepoint_is_good_after_a_failure_of_its_job() {
    const COUNT: u64 = 10_000;
    let server = Server::start();
    server.sql("CREATE TABLE numbers (number bigint PRIMARY KEY)");
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(2).enable_checkpointing(Duration::from_secs(3600));
    let sink = PostgresSink::table(&server.address(), "numbers", ["number"]).with_key(["number"]);
    let numbers = env.generate(|number| (number,)).count(COUNT).rate(5000.0).uid("numbers");
    numbers.sink_to_postgres(sink.with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce)).uid("rows");
    let job = TestJob::start(&env).unwrap();
    job.checkpoint().unwrap();
    let savepoint = job.savepoint().unwrap();
    job.fail_all().unwrap();
    job.checkpoint().unwrap();
    job.stop().unwrap();
    TestJob::start_from(&savepoint, &env).unwrap().wait().unwrap();
    assert_eq!(server.sql("SELECT count(*), max(number) FROM numbers"), format!("{COUNT}|{}", COUNT - 1));
}
