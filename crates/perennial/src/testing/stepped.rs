//! A job that runs by steps, and whose cluster may die between two of them: for the tests of connectors.

pub use perennial_runtime::local::{ClientError, Moment, Remembered, Snapshot, Stalls, SteppedRun};

use perennial_runtime::local::LocalRun;
use perennial_types::{ShipStrategy, VertexId};

use crate::{JobError, StreamExecutionEnvironment};

/// Starts what was built, or goes on with a job whose cluster has died.
pub fn start(env: &StreamExecutionEnvironment, remembered: Option<Remembered>) -> Result<SteppedRun, JobError> {
    start_stalled(env, remembered, 0, Box::new(|_| false))
}

/// The same at a processing time in ms since 1970, and with tasks that are stalled from the beginning.
pub fn start_stalled(
    env: &StreamExecutionEnvironment,
    remembered: Option<Remembered>,
    now_ms: i64,
    stalls: Stalls,
) -> Result<SteppedRun, JobError> {
    let run = LocalRun::new(env.effective_options());
    let run = match remembered {
        Some(remembered) => run.going_on(remembered),
        None => run,
    };
    Ok(SteppedRun::start_stalled(run, &env.executable()?, now_ms, stalls)?)
}

/// The vertices with a keyed input.
pub fn keyed_vertices(env: &StreamExecutionEnvironment) -> Result<Vec<VertexId>, JobError> {
    let graph = env.job_graph()?;
    let keyed = graph.edges.iter().filter(|edge| edge.ship == ShipStrategy::Hash);
    Ok(keyed.filter_map(|edge| Some(graph.vertices.get(edge.target)?.id)).collect())
}
