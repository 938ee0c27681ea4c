//! The planner's warnings about a statement, for the shell and the SQL gateway.

use perennial_commands::sql::warning_lines;
use perennial_sql::{interval_warnings, is_bounded, warnings};
use perennial_sql_planner::physical::{Operator, Source};
use perennial_sql_planner::{Action, Job, Session};
use perennial_types::Configuration;
use perennial_types::config::options;

const NOT_REFRESHED: &str = "all inputs of the materialized table are bounded, so its job finishes and the table is not refreshed \
    after that. A `jdbc` table is read once, and so is a `filesystem` table without 'source.monitor-interval'";

/// The lines for the session's last statement. `config` has the options that a job does not set itself.
pub(super) fn of(action: &Action, session: &Session, config: &Configuration) -> Vec<String> {
    let of_jobs = action.jobs().into_iter().flat_map(|job| of_job(job, config));
    let own = if let Action::Warn(warning) = action { Some(warning) } else { None };
    of_jobs.chain(own.into_iter().chain(session.warnings()).map(|warning| format!("warning: {warning}"))).collect()
}

fn of_job(job: &Job, config: &Configuration) -> Vec<String> {
    let is_materialized = job.plan.settings.materialized_table.is_some();
    let config = super::with_options(config.clone(), &job.options);
    let own = job.plan.steps.iter().filter_map(|step| match &step.operator {
        Operator::Source(Source { table, .. }) => table.option("scan.parallelism")?.value.trim().parse().ok(),
        _ => None,
    });
    let parallelism = own.fold(config.get(&options::PARALLELISM_DEFAULT).get(), u32::max);
    let mut warnings = warnings(&job.plan);
    if is_materialized && is_bounded(&job.plan) {
        warnings.push(NOT_REFRESHED.to_owned());
    }
    // The interval of a materialized table is the freshness that its author has asked for.
    if let Some(interval) = config.checkpointing_interval().filter(|_| !is_materialized) {
        warnings.extend(interval_warnings(&job.plan, interval));
    }
    warning_lines(&warnings, parallelism, &config)
}
