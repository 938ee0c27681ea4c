//! No role: the job runs in this process, without any server.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_runtime::ExecutableJob;
use perennial_runtime::local::{LocalOutcome, LocalRun};
use perennial_types::config::options;
use perennial_types::{BadRecordCounts, JobGraph, PlanRequest};

use super::{RoleError, log};
use crate::{JobError, JobRegistry};

/// The same as on a cluster.
const CHECKPOINT_INTERVAL: &str = "10 s";

/// How a job that ran in this process went.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobResult {
    /// From the start of the first task to the end of the last.
    pub duration: Duration,
    /// Records its sources read; those of a task that was restarted since then.
    pub records_in: u64,
    /// Records its sinks wrote, counted in the same way.
    pub records_out: u64,
    /// Records that were late, skipped or rejected. A record that is read again after a restart counts again.
    pub bad_records: BadRecordCounts,
}

/// Runs a job in this process.
pub(crate) fn run(job: &ExecutableJob, mut config: BTreeMap<String, String>) -> Result<JobResult, JobError> {
    default_to_checkpoints(&job.graph, &mut config);
    Ok(JobResult::new(&job.graph, &LocalRun::new(config).run(job)?))
}

/// Without checkpoints, the transactions of a job that does not end would never be committed. These checkpoints turn on no restarts.
fn default_to_checkpoints(graph: &JobGraph, config: &mut BTreeMap<String, String>) {
    let interval = options::CHECKPOINTING_INTERVAL.key;
    if graph.has_transactions() && !graph.is_bounded() && !config.contains_key(interval) {
        config.insert(interval.to_owned(), CHECKPOINT_INTERVAL.to_owned());
        config.entry(options::RESTART_STRATEGY.key.to_owned()).or_insert_with(|| "none".to_owned());
    }
}

impl JobResult {
    pub(crate) fn new(graph: &JobGraph, LocalOutcome { duration, tasks, bad_records, .. }: &LocalOutcome) -> Self {
        let mut result = Self { duration: *duration, records_in: 0, records_out: 0, bad_records: *bad_records };
        for task in tasks {
            if graph.edges.iter().all(|edge| edge.target != task.vertex) {
                result.records_in += task.counts.records_in;
            }
            if graph.edges.iter().all(|edge| edge.source != task.vertex) {
                result.records_out += task.counts.records_out;
            }
        }
        result
    }
}

/// Runs one of the registry's jobs and says how it went, on standard error.
pub(super) fn play(registry: &JobRegistry, mut request: PlanRequest) -> Result<(), RoleError> {
    log::to_output(&request.config);
    let processors = std::thread::available_parallelism().map_or(1, |count| count.get());
    let parallelism = options::PARALLELISM_DEFAULT.key.to_owned();
    request.config.entry(parallelism).or_insert_with(|| processors.to_string());
    let env = registry.build(&request, None)?;
    let job = env.executable().map_err(RoleError::Job)?;
    let JobResult { duration, records_in, records_out, bad_records } =
        run(&job, env.effective_options()).map_err(RoleError::Job)?;
    let bad = if bad_records.is_empty() { String::new() } else { format!("; {bad_records}") };
    eprintln!("job `{}` finished in {duration:.3?}: {records_in} records in, {records_out} out{bad}", job.graph.name);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StreamExecutionEnvironment;

    #[test]
    fn only_an_unbounded_job_with_transactions_gets_checkpoints() {
        let key = options::CHECKPOINTING_INTERVAL.key;
        for (is_bounded, has_transactions, chosen, expected) in [
            (false, true, None, Some("10 s")),
            (false, true, Some("0"), Some("0")),
            (true, true, None, None),
            (false, false, None, None),
        ] {
            let env = StreamExecutionEnvironment::local();
            if has_transactions {
                // It makes `collect` a sink with transactions.
                env.enable_checkpointing(Duration::from_secs(1));
            }
            _ = if is_bounded {
                env.from_collection([1_u64]).collect()
            } else {
                env.generate(|number| number).collect()
            };
            let mut config = BTreeMap::from_iter(chosen.map(|value: &str| (key.to_owned(), value.to_owned())));
            default_to_checkpoints(&env.job_graph().unwrap(), &mut config);
            assert_eq!(config.get(key).map(String::as_str), expected, "{is_bounded} {has_transactions}");
        }
    }
}
