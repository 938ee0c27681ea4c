//! The warnings about a statement's job, for the shell and the SQL gateway.

use perennial_commands::sql::warning_lines;
use perennial_sql::{interval_warnings, is_bounded, warnings};
use perennial_sql_planner::physical::{Operator, Source};
use perennial_sql_planner::{Action, Job, Session};
use perennial_types::Configuration;
use perennial_types::config::options;

const NOT_REFRESHED: &str = "all inputs of the materialized table are bounded, so its job finishes and the table is not refreshed \
    after that. A `jdbc` table is read once, and so is a `filesystem` table without 'source.monitor-interval'";

/// What the last statement does to the tables of the cluster's catalog.
pub(super) fn of_catalog(session: &Session) -> Vec<String> {
    session.warnings().iter().map(|warning| format!("warning: {warning}")).collect()
}

/// `config` has the options that the job does not set itself.
pub(super) fn of(action: &Action, config: &Configuration) -> Vec<String> {
    action.jobs().into_iter().flat_map(|job| of_job(job, config)).collect()
}

fn of_job(job: &Job, config: &Configuration) -> Vec<String> {
    let is_materialized = job.plan.settings.materialized_table.is_some();
    let mut config = config.clone();
    // Submission reports an invalid value.
    _ = super::set_job_options(&mut config, &job.options);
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
