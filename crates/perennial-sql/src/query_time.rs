//! The one current time of a batch query.
//!
//! It is an option of the planned graph, which the job stores and hands to each executor. Deployments compare only what a graph was
//! planned from, so the same script is unchanged when it is deployed again. Definitions carry the time into checkpoints, and a job that
//! restores one with another time is planned again.

use std::time::UNIX_EPOCH;

use perennial::StreamExecutionEnvironment;
use perennial_sql_expr::functions::reads_query_time;
use perennial_sql_planner::physical::Plan;
use perennial_types::config::options::PIPELINE_SQL_QUERY_TIME;

use crate::connect::is_bounded;
use crate::definition::guards::expressions;

/// The plan with the job's time, which is now unless the job has one. Input that never ends is a stream in any mode.
pub(crate) fn fix(env: &StreamExecutionEnvironment, plan: &Plan) -> Plan {
    let mut plan = plan.clone();
    if plan.settings.is_batch && is_bounded(&plan) {
        let stored = env.option(PIPELINE_SQL_QUERY_TIME.key).and_then(|millis| millis.trim().parse().ok());
        let millis = plan
            .settings
            .query_time_ms
            .or(stored)
            .unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64);
        env.set_option(PIPELINE_SQL_QUERY_TIME.key, &millis.to_string());
        plan.settings.query_time_ms = Some(millis);
    }
    plan
}

/// The job's time, if its results depend on it.
pub(crate) fn if_read(plan: &Plan) -> Option<i64> {
    let mut operators = plan.steps.iter().map(|step| step.operator.clone());
    let millis = plan.settings.query_time_ms?;
    operators.any(|mut operator| expressions(&mut operator).iter().any(|expr| reads_query_time(expr))).then_some(millis)
}
