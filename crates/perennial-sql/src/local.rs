//! Runs a statement in this process.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use perennial::testing::TestJob;
use perennial::{BadRecordCounts, JobError, JobResult, Sink, StreamExecutionEnvironment, UserError};
use perennial_sql_expr::{Field, Row, Zone};
use perennial_sql_planner::physical::Plan;
use perennial_sql_planner::{Action, Job, Session, SqlError};
use perennial_types::config::options::{CHECKPOINTING_INTERVAL, MANAGED_MEMORY_SIZE, PARALLELISM_DEFAULT};
use perennial_types::error_chain;
use perennial_types::layout::OlderPlan;

use crate::job::only_insert;
use crate::{Error, execute, graph};

/// Batches that wait for the reader of a result. A slow reader then slows the query down.
const QUEUED_BATCHES: usize = 4;

/// How soon the end of a job, or the wish to cancel it, is noticed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// State beyond this part of the available memory goes to disk. A script may run several jobs, beside the user's other programs.
const STATE_MEMORY_DIVISOR: u64 = 8;
const STATE_MEMORY_BYTES_MIN: u64 = 256 << 20;

/// Without checkpoints, an endless `INSERT` would never commit.
const CHECKPOINT_INTERVAL: &str = "10 s";

/// A query ignores these: a restart would repeat its rows, and the session's savepoint belongs to an `INSERT`.
const RECOVERY_OPTIONS: [&str; 3] = ["execution.checkpointing.", "execution.state-recovery.", "restart-strategy."];

struct ResultSink(SyncSender<Vec<Row>>);

impl Sink<Row> for ResultSink {
    fn write(&mut self, batch: &mut Vec<Row>) -> Result<(), UserError> {
        // Without a reader, the job is being cancelled.
        _ = self.0.send(std::mem::take(batch));
        Ok(())
    }
}

pub(crate) fn remove_recovery_options(options: &mut BTreeMap<String, String>) {
    options.retain(|key, _| !RECOVERY_OPTIONS.iter().any(|prefix| key.starts_with(prefix)));
}

pub(crate) fn environment(options: &BTreeMap<String, String>) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_option(PARALLELISM_DEFAULT.key, PARALLELISM_DEFAULT.default).set_option(
        MANAGED_MEMORY_SIZE.key,
        &(perennial_base::memory::available() / STATE_MEMORY_DIVISOR).max(STATE_MEMORY_BYTES_MIN).to_string(),
    );
    options.iter().for_each(|(key, value)| _ = env.set_option(key, value));
    env
}

/// Runs a job to its end, to the `LIMIT` of a query, or until `receive` returns false. `receive` gets the rows of a query, and empty batches while
/// there are none. The job's own options override `options`.
pub fn run_local(
    job: &Job,
    mut options: BTreeMap<String, String>,
    receive: &mut dyn FnMut(Vec<Row>) -> bool,
) -> Result<BadRecordCounts, SqlError> {
    options.extend(job.options.clone());
    options.entry(CHECKPOINTING_INTERVAL.key.to_owned()).or_insert_with(|| CHECKPOINT_INTERVAL.to_owned());
    if job.result_columns().is_some() {
        remove_recovery_options(&mut options);
    }
    let mut ended = run_plan(job, &job.plan, &options, receive)?;
    let mut older = Vec::new();
    while let Err(JobError::Run(error)) = &ended
        && let Some(needed) = error.older_plan().filter(|needed| !older.contains(needed))
    {
        older.push(needed);
        ended = run_plan(job, &plan_for_state(job, &older)?, &options, receive)?;
    }
    ended.map(|result| result.bad_records).map_err(|error| SqlError::new(job.span, error_chain(&error)))
}

/// Plans an `INSERT` again, as its savepoint requires.
fn plan_for_state(job: &Job, older: &[OlderPlan]) -> Result<Plan, SqlError> {
    let truncates_times = older.contains(&OlderPlan::TruncatedTimes);
    let mut session = if truncates_times { Session::truncating_parsed_times() } else { Session::new() };
    session.accept_misspellings();
    session.defer_refusals();
    let is_first_version = older.contains(&OlderPlan::FirstPlanner);
    if is_first_version || older.contains(&OlderPlan::SecondPlanner) {
        session.use_second_version();
    }
    let planned = only_insert(&mut session, &job.name, &job.script);
    let mut plan = planned.map_err(|error| SqlError::new(job.span, error.message))?.plan;
    for needed in older {
        match needed {
            OlderPlan::TimeZone(name) => {
                Zone::parse(name).into_iter().for_each(|zone| plan.settings.take_zone_of_state(zone));
            }
            OlderPlan::QueryTime(millis) => plan.settings.query_time_ms = Some(*millis),
            _ => {}
        }
    }
    Ok(if is_first_version { plan.of_first_version() } else { plan })
}

/// Builds the job of a plan, and returns how it has ended.
fn run_plan(
    job: &Job,
    plan: &Plan,
    options: &BTreeMap<String, String>,
    receive: &mut dyn FnMut(Vec<Row>) -> bool,
) -> Result<Result<JobResult, JobError>, SqlError> {
    let env = environment(options);
    let (sender, batches) = sync_channel(QUEUED_BATCHES);
    if let Some(rows) = graph::build(env.set_job_name(&job.name), plan, None)? {
        let sender = sender.clone();
        rows.sink_to(move |_| ResultSink(sender.clone())).name("Result").set_parallelism(1);
    }
    Ok(TestJob::start(&env).and_then(|running| forward_rows(job, plan, running, batches, receive)))
}

fn forward_rows(
    job: &Job,
    plan: &Plan,
    running: TestJob,
    batches: Receiver<Vec<Row>>,
    receive: &mut dyn FnMut(Vec<Row>) -> bool,
) -> Result<JobResult, JobError> {
    let is_query = job.result_columns().is_some();
    let mut missing = plan.result_limit();
    while !running.has_ended() {
        let batch = batches.recv_timeout(POLL_INTERVAL).unwrap_or_default();
        missing = missing.map(|rows| rows.saturating_sub(batch.len() as u64));
        if !receive(batch) || missing == Some(0) {
            // Releases a sink that waits for the queue.
            drop(batches);
            // Stopping commits what the sinks have written.
            return if is_query { running.cancel() } else { running.stop_with_result().map(|(_, result)| result) };
        }
    }
    batches.try_iter().all(receive);
    running.wait()
}

/// All changes of one `SELECT`.
#[derive(Debug)]
pub struct QueryResult {
    /// Its columns.
    pub columns: Vec<Field>,
    /// In the order of arrival.
    pub rows: Vec<Row>,
    /// The session's time zone.
    pub zone: Zone,
}

/// Runs the queries and inserts of a script in this process, and keeps the results in memory. Errors call it `script.sql`.
pub fn run_script(script: &str) -> Result<Vec<QueryResult>, Error> {
    let mut session = Session::new();
    collect_results(&mut session, script).map_err(|error| Error::rendered(&session, &error))
}

fn collect_results(session: &mut Session, script: &str) -> Result<Vec<QueryResult>, SqlError> {
    let mut results = Vec::new();
    for statement in session.load("script.sql", script)? {
        let (Action::Query(job) | Action::Insert(job)) = execute(session, &statement)? else { continue };
        let mut rows = Vec::new();
        run_local(&job, BTreeMap::new(), &mut |batch| {
            rows.extend(batch);
            true
        })?;
        let zone = job.plan.settings.zone.clone();
        results.extend(job.result_columns().map(|columns| QueryResult { columns: columns.to_vec(), rows, zone }));
    }
    Ok(results)
}
