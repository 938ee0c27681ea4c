//! The planner's warnings about a statement, for the shell and the SQL gateway.

use perennial_commands::sql::applicable_warnings;
use perennial_sql::{interval_warnings, is_bounded, warnings};
use perennial_sql_planner::physical::{Operator, Source};
use perennial_sql_planner::{Action, Job, Session};
use perennial_types::config::options;
use perennial_types::{Configuration, Warning, WarningKind};

const NOT_REFRESHED: &str = "all inputs of the materialized table are bounded, so its job finishes and the table is not refreshed \
    after that. A `jdbc` table is read once, and so is a `filesystem` table without 'source.monitor-interval'";

/// The warnings about the session's last statement. `config` has the options that a job does not set itself.
pub fn of(action: &Action, session: &Session, config: &Configuration) -> Vec<Warning> {
    let of_jobs = action.jobs().into_iter().flat_map(|job| of_job(job, config));
    let own = if let Action::Warn(warning) = action { Some(warning) } else { None };
    of_jobs.chain(own.into_iter().chain(session.warnings()).cloned()).collect()
}

fn of_job(job: &Job, config: &Configuration) -> Vec<Warning> {
    let is_materialized = job.plan.settings.materialized_table.is_some();
    let config = crate::with_options(config.clone(), &job.options);
    let own = job.plan.steps.iter().filter_map(|step| match &step.operator {
        Operator::Source(Source { table, .. }) => table.option("scan.parallelism")?.value.trim().parse().ok(),
        _ => None,
    });
    let parallelism = own.fold(config.get(&options::PARALLELISM_DEFAULT).get(), u32::max);
    let mut warnings = warnings(&job.plan);
    if is_materialized && is_bounded(&job.plan) {
        warnings.push(WarningKind::Delay.warning(NOT_REFRESHED));
    }
    // The interval of a materialized table is the freshness that its author has asked for.
    if let Some(interval) = config.checkpointing_interval().filter(|_| !is_materialized) {
        warnings.extend(interval_warnings(&job.plan, interval));
    }
    applicable_warnings(warnings, parallelism, &config)
}
