//! Advice for SQL jobs, where that of a rule names the Rust API.

use perennial_types::JobGraph;
use perennial_types::config::options::PIPELINE_SQL_SCRIPT;

use super::Cause;

pub(super) fn is_sql(graph: &JobGraph) -> bool {
    graph.config.contains_key(PIPELINE_SQL_SCRIPT.key)
}

/// The next step for a cause, or `None` if it is the same in both languages. `job` is the id as commands take it.
pub(super) fn next_step(cause: &Cause, job: &str) -> Option<String> {
    let rescale = format!("`perennial rescale {job} -p N` gives the operator more subtasks.");
    let advice = match cause.kind.as_str() {
        "time-unit" => {
            "Check how the WATERMARK column is computed: `TO_TIMESTAMP_LTZ(n, 0)` takes seconds, `TO_TIMESTAMP_LTZ(n, 3)` milliseconds."
        }
        "future" => {
            "Correct the future timestamps in the input. If event time is ahead by whole hours, check \
             `table.local-time-zone`."
        }
        "idle-input" => {
            "Add `SET 'table.exec.source.idle-timeout' = '1 min'`, so that event time advances without idle inputs."
        }
        "no-watermarks" => {
            "Check that the table's WATERMARK column is not null, and that `pipeline.auto-watermark-interval` is not 0."
        }
        "open-window" => {
            "Only later rows advance the watermark. For earlier results, use a CUMULATE window, or a window over `PROCTIME()`."
        }
        "no-output" => "Check the query's conditions: a WHERE clause may match no row, and a join needs matching keys.",
        "hung-function" => {
            "Check the systems that the query's tables connect to, and any expensive expression. The TaskManager's \
             log (`perennial log tail NAME`) shows whether the task is computing or waiting."
        }
        "skewed-key" => {
            "More subtasks do not help a hot key. Aggregate in two steps: first GROUP BY the key and another column, then by the key."
        }
        "slow-lookup" => {
            return Some(format!(
                "Create a database index on the lookup key, or cache rows with the table option `lookup.cache`. \
                 {rescale}"
            ));
        }
        "bottleneck" | "busy" => return Some(rescale),
        _ => return None,
    };
    Some(advice.to_owned())
}
