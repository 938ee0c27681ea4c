//! Subtasks of an exactly-once sink beside a real broker, with all that people and failures do to them.

mod republish;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial::{
    CheckpointId, JobOrigin, Reopened, RuntimeContext, SinkInit, StreamExecutionEnvironment, SuppressRestarts,
    TwoPhaseSink, UserError,
};
use perennial_formats::Text;
use perennial_kafka::producer::{EndError, await_commits};
use perennial_test_servers::kafka::{Broker, broker};
use perennial_types::{ClusterId, JobId};

use super::exactly_once::ExactlyOnceSink;
use super::transaction::KafkaTransaction;
use super::{KafkaSink, KafkaSource, KafkaSources, WithValue, cluster};
use crate::resumable::{Resumable, ResumableSink};

type Subtask = Resumable<ExactlyOnceSink<WithValue<Text>>>;

const PATIENCE: Duration = Duration::from_secs(60);

/// The only subtask of a sink, in a job of a cluster. Cluster 0 is none.
fn context(cluster: u8, job: u8, attempt: u32, accepts: bool) -> RuntimeContext {
    let any = RuntimeContext::for_tests();
    let mut task = any.task().clone();
    task.cluster = (cluster > 0).then(|| ClusterId::from_bytes([cluster; 16]));
    task.job = JobId::from_bytes([job; 16]);
    task.attempt.attempt = attempt;
    let option = "execution.state-recovery.accept-inexact-output".to_owned();
    task.config = Arc::new(BTreeMap::from([(option, accepts.to_string())]));
    RuntimeContext::new(task, any.operator(), any.metrics().clone(), any.waker())
}

/// What a checkpoint has of a sink.
#[derive(Clone)]
struct Taken {
    checkpoint: CheckpointId,
    transactions: Vec<KafkaTransaction>,
    notes: Vec<Vec<u8>>,
}

fn open(broker: &Broker, topic: &str, context: &RuntimeContext, from: Option<&Taken>) -> Result<Subtask, UserError> {
    open_sink(KafkaSink::new(&broker.address, topic, Text), context, from)
}

fn open_sink(
    sink: KafkaSink<WithValue<Text>>,
    context: &RuntimeContext,
    from: Option<&Taken>,
) -> Result<Subtask, UserError> {
    let (plan, schema) = sink.plan();
    let mut subtask = Resumable(ExactlyOnceSink::new(Arc::new(plan?), schema, context.task())?);
    let notes = from.map(|from| from.notes.clone()).unwrap_or_default();
    let reopened = from.map(|Taken { checkpoint, transactions, .. }| Reopened {
        checkpoint: *checkpoint,
        job_went_on: false,
        transactions,
    });
    TwoPhaseSink::<String>::initialize(&mut subtask, SinkInit::new(context, reopened, notes))?;
    from.into_iter()
        .flat_map(|from| &from.transactions)
        .try_for_each(|transaction| commit(&mut subtask, transaction))?;
    Ok(subtask)
}

fn write(subtask: &mut Subtask, numbers: std::ops::Range<u32>) {
    subtask.write(&mut numbers.map(|number| format!("{number:04}")).collect()).unwrap();
}

fn take(subtask: &mut Subtask, checkpoint: u64) -> Taken {
    let checkpoint = CheckpointId(checkpoint);
    let prepared = TwoPhaseSink::<String>::prepare(subtask, checkpoint, false).unwrap();
    let transactions = prepared.map(|prepared| prepared.transaction).into_iter().collect();
    Taken { checkpoint, transactions, notes: TwoPhaseSink::<String>::note(subtask).into_iter().collect() }
}

fn commit(subtask: &mut Subtask, transaction: &KafkaTransaction) -> Result<(), UserError> {
    TwoPhaseSink::<String>::commit(subtask, transaction)
}

fn commit_all(subtask: &mut Subtask, taken: &Taken) {
    taken.transactions.iter().for_each(|transaction| commit(subtask, transaction).unwrap());
}

/// What readers of committed records see.
fn committed(broker: &Broker, topic: &str) -> Vec<String> {
    let mut lines = in_log_order(broker, topic);
    lines.sort();
    lines
}

/// The same, in the order of each partition.
fn in_log_order(broker: &Broker, topic: &str) -> Vec<String> {
    let (plan, _) = KafkaSink::new(&broker.address, topic, Text).plan();
    // Kafka confirms a commit before every partition has its marker.
    await_commits(&mut cluster(&plan.unwrap().settings), PATIENCE, |_| true).unwrap();
    let source = KafkaSource::new(&broker.address, [topic], Text).bounded();
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1);
    env.read_kafka::<String, _>(source).execute_and_collect().unwrap()
}

fn lines(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{number:04}")).collect()
}

/// Why a sink refuses to go on. No restart would help.
fn refused<T>(result: Result<T, UserError>) -> String {
    let error = result.err().expect("the sink goes on");
    assert!(error.is::<SuppressRestarts>(), "{error:?}");
    perennial_types::error_chain(&*error)
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn jobs_with_one_id_in_two_clusters_leave_each_other_alone() {
    let (topic, broker) = ("two-clusters", broker());
    let mut here = open(broker, topic, &context(1, 0, 0, false), None).unwrap();
    write(&mut here, 0..10);
    let prepared = take(&mut here, 1);
    write(&mut here, 10..20);
    let mut there = open(broker, topic, &context(2, 0, 0, false), None).unwrap();
    write(&mut there, 100..110);
    let of_there = take(&mut there, 1);
    commit_all(&mut there, &of_there);
    commit_all(&mut here, &prepared);
    let prepared = take(&mut here, 2);
    commit_all(&mut here, &prepared);
    assert_eq!(committed(broker, topic), [lines(0..20), lines(100..110)].concat());

    // The job moves to a third cluster with its last checkpoint. What it has left open would keep readers waiting.
    write(&mut here, 20..30);
    let lost = take(&mut here, 3);
    std::mem::forget(here);
    let mut moved = open(broker, topic, &context(3, 0, 0, false), Some(&prepared)).unwrap();
    write(&mut moved, 20..40);
    let first = take(&mut moved, 3);
    commit_all(&mut moved, &first);
    assert!(commit(&mut moved, lost.transactions.first().unwrap()).is_err(), "it is aborted");
    assert_eq!(committed(broker, topic), [lines(0..40), lines(100..110)].concat());
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_transaction_that_the_next_attempt_missed_at_its_start_blocks_no_reader() {
    let (topic, broker) = ("missed-transaction", broker());
    let mut old = open(broker, topic, &context(1, 41, 0, false), None).unwrap();
    write(&mut old, 0..10);
    let restored = take(&mut old, 1);
    let mut new = open(broker, topic, &context(1, 41, 1, false), Some(&restored)).unwrap();
    write(&mut old, 10..20);
    let missed = take(&mut old, 2);
    write(&mut new, 10..20);
    let taken = take(&mut new, 3);
    commit_all(&mut new, &taken);
    let (plan, _) = KafkaSink::new(&broker.address, topic, Text).plan();
    let answer = missed.transactions[0].prepared().unwrap().commit(&mut cluster(&plan.unwrap().settings), PATIENCE);
    assert!(matches!(answer, Err(EndError::Lost { .. })), "{answer:?}");
    assert_eq!(committed(broker, topic), lines(0..20));
}

/// By its number, attempt 12 could also be the fourth before attempt 0.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn an_attempt_that_is_believed_dead_aborts_nothing_of_a_much_later_one() {
    let (topic, broker) = ("much-later-attempt", broker());
    let mut old = open(broker, topic, &context(1, 42, 0, false), None).unwrap();
    let mut new = open(broker, topic, &context(1, 42, 12, false), None).unwrap();
    write(&mut new, 0..10);
    let taken = take(&mut new, 2);
    take(&mut old, 1);
    commit_all(&mut new, &taken);
    assert_eq!(committed(broker, topic), lines(0..10));
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_start_that_would_write_records_again_is_refused() {
    let (topic, broker) = ("older-savepoint", broker());
    let mut first = open(broker, topic, &context(1, 1, 0, false), None).unwrap();
    let mut taken = Vec::new();
    for checkpoint in 1..=4 {
        let from = checkpoint as u32 * 10;
        write(&mut first, from..from + 10);
        let prepared = take(&mut first, checkpoint);
        commit_all(&mut first, &prepared);
        taken.push(prepared);
    }
    drop(first);
    let older = taken.first().unwrap();
    let text = refused(open(broker, topic, &context(1, 2, 0, false), Some(older)));
    for part in ["the topic older-savepoint has 30 records", "checkpoint 1 of job 0101", "accept-inexact-output"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_eq!(committed(broker, topic), lines(10..50), "nothing is written");

    // From the newest one a job goes on, and later nobody can start from that one again.
    let newest = taken.last().unwrap();
    let mut second = open(broker, topic, &context(1, 2, 0, false), Some(newest)).unwrap();
    write(&mut second, 50..55);
    let prepared = take(&mut second, 5);
    commit_all(&mut second, &prepared);
    drop(second);
    assert!(refused(open(broker, topic, &context(1, 3, 0, false), Some(newest))).contains("has at least 5 records"));
    assert!(refused(open(broker, topic, &context(1, 3, 0, false), Some(older))).contains("has at least 35 records"));
    let mut all_the_same = open(broker, topic, &context(1, 3, 0, true), Some(newest)).unwrap();
    write(&mut all_the_same, 50..60);
    let prepared = take(&mut all_the_same, 5);
    commit_all(&mut all_the_same, &prepared);
    assert_eq!(committed(broker, topic).len(), 55);
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_new_prefix_finds_the_transactions_and_notes_from_before() {
    let topic = "prefixed";
    let broker = broker();
    let prefixed = |job, from: &Taken| {
        let sink = KafkaSink::new(&broker.address, topic, Text).with_transactional_id_prefix("team-a");
        open_sink(sink, &context(1, job, 0, false), Some(from))
    };
    let mut old = open(broker, topic, &context(1, 7, 0, false), None).unwrap();
    let [older, committed_last, pending, abandoned] = [1, 2, 3, 4].map(|checkpoint| {
        write(&mut old, checkpoint * 10..checkpoint * 10 + 10);
        let taken = take(&mut old, checkpoint.into());
        if checkpoint <= 2 {
            commit_all(&mut old, &taken);
        }
        taken
    });
    std::mem::forget(old);
    assert!(refused(prefixed(8, &older)).contains("has 10 records from after checkpoint 1 of job 0707"));
    prefixed(8, &committed_last).unwrap();

    let mut new = prefixed(7, &pending).unwrap();
    write(&mut new, 40..45);
    let newest = take(&mut new, 4);
    commit_all(&mut new, &newest);
    assert!(newest.transactions[0].prepared().unwrap().transactional_id.starts_with("team-a-0707"));
    assert!(commit(&mut new, &abandoned.transactions[0]).is_err(), "it is aborted");
    for start in [prefixed(8, &pending), open(broker, topic, &context(1, 8, 0, false), Some(&pending))] {
        assert!(refused(start).contains("has 5 records from after checkpoint 3"));
    }
    let next = prefixed(8, &newest).unwrap();
    assert!(ResumableSink::<String>::state(&next.0).board.group.starts_with("team-a-0707"));
    assert_eq!(committed(broker, topic), lines(10..45));
}

/// Both have written as many records, which are not the same.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_snapshot_behind_which_another_job_has_written_is_refused() {
    let (topic, broker) = ("two-branches", broker());
    let mut first = open(broker, topic, &context(1, 1, 0, false), None).unwrap();
    write(&mut first, 0..10);
    let older = take(&mut first, 1);
    commit_all(&mut first, &older);
    write(&mut first, 10..15);
    let newer = take(&mut first, 2);
    std::mem::forget(first);
    let mut second = open(broker, topic, &context(1, 2, 0, false), Some(&older)).unwrap();
    write(&mut second, 12..17);
    let prepared = take(&mut second, 2);
    commit_all(&mut second, &prepared);
    drop(second);
    let text = refused(open(broker, topic, &context(1, 3, 0, false), Some(&newer)));
    assert!(
        text.contains("has at least 5 records from after checkpoint 2 of job 0101")
            && text.contains("written by job 0202"),
        "{text}"
    );
    open(broker, topic, &context(1, 3, 0, false), Some(&prepared)).unwrap();
}

/// Snapshots of released versions come without notes.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_released_snapshot_is_refused_only_if_records_were_written_since() {
    let (topic, broker) = ("released", broker());
    let mut first = Resumable(open(broker, topic, &context(0, 1, 0, false), None).unwrap().0.without_notes());
    let taken = [1, 2, 3].map(|checkpoint| {
        write(&mut first, checkpoint * 10..checkpoint * 10 + 10);
        let prepared = take(&mut first, checkpoint.into());
        commit_all(&mut first, &prepared);
        Taken { notes: Vec::new(), ..prepared }
    });
    drop(first);
    let start = |job, from| {
        let origin = JobOrigin { job: Some(JobId::from_bytes([1; 16])), ..JobOrigin::default() };
        open(broker, topic, &context(1, job, 0, false).starting_from(Some(origin)), Some(from))
    };
    for older in &taken[..2] {
        let text = refused(start(2, older));
        assert!(text.contains("the topic released has records from after checkpoint"), "{text}");
    }
    // The job goes on at another parallelism, from what it has left open.
    let rescaled = {
        let context = context(0, 1, 1, false);
        let mut task = context.task().clone();
        task.parallelism = 2;
        RuntimeContext::new(task, context.operator(), context.metrics().clone(), context.waker())
    };
    let mut first = Resumable(open(broker, topic, &rescaled, Some(&taken[2])).unwrap().0.without_notes());
    write(&mut first, 40..50);
    let newest = take(&mut first, 4);
    let newest = Taken { notes: Vec::new(), ..newest };
    std::mem::forget(first);
    drop(start(2, &taken[2]).unwrap());
    let mut second = start(2, &newest).unwrap();
    let text = refused(start(2, &taken[2]));
    assert!(text.contains("the topic released has records from after checkpoint 3"), "{text}");
    write(&mut second, 50..60);
    let prepared = take(&mut second, 5);
    commit_all(&mut second, &prepared);
    drop(second);
    let text = refused(start(3, &newest));
    assert!(text.contains("some of them written by job 0202"), "{text}");
    assert_eq!(committed(broker, topic), lines(10..60));
}

/// After the end of a transaction Kafka forgets its name, which takes a week unless the broker is told otherwise.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_forgotten_transaction_is_published_again_only_if_it_was_aborted() {
    let (topic, broker) = ("forgotten", Broker::start());
    let mut first = open(&broker, topic, &context(1, 1, 0, false), None).unwrap();
    write(&mut first, 0..10);
    let done = take(&mut first, 1);
    commit_all(&mut first, &done);
    write(&mut first, 10..17);
    let lost = take(&mut first, 2);
    std::mem::forget(first);
    // Only now: on a busy machine, the names would otherwise expire before the first write.
    broker.crash_and_restart_after(
        r#"printf '%s\n' transactional.id.expiration.ms=1000 transaction.remove.expired.transaction.cleanup.interval.ms=200 >>"$1/server.properties""#,
    );
    let (plan, _) = KafkaSink::new(&broker.address, topic, Text).plan();
    let mut cluster = cluster(&plan.unwrap().settings);
    for taken in [&done, &lost] {
        let transaction = taken.transactions.first().and_then(KafkaTransaction::prepared).unwrap();
        let started = Instant::now();
        while !matches!(transaction.abort(&mut cluster, PATIENCE), Err(EndError::Forgotten { .. })) {
            assert!(started.elapsed() < PATIENCE, "Kafka remembers {transaction:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    open(&broker, topic, &context(1, 1, 1, false), Some(&done)).unwrap();
    for attempt in [2, 3] {
        open(&broker, topic, &context(1, 1, attempt, false), Some(&lost)).unwrap();
        assert_eq!(committed(&broker, topic), lines(0..17));
    }
}
