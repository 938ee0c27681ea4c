//! From relational algebra to streaming operators.
//!
//! Each query passes through these stages, and then [`assemble`] joins the queries of a job into one graph:
//!
//! 1. [`filters`] moves conditions towards the sources.
//! 2. [`lower`] chooses operators, by what it knows about time attributes, keys and changes.
//! 3. [`prune`] removes unused columns and merges adjacent `Calc`s.
//! 4. [`determinism`] makes sure that each retraction equals the row that it removes.
//!
//! There is no cost model, and joins keep their written order: the same text always gives the same state.

mod assemble;
mod determinism;
mod explain;
mod exprs;
mod filters;
mod lower;
mod prune;
mod state;
#[cfg(test)]
mod tests;
mod tree;
mod usage;

use crate::SqlError;
use crate::logical::Output;
use crate::physical::{Plan, Settings};
use crate::table::Connectors;

/// Plans the queries of one job.
pub(crate) fn plan(outputs: Vec<Output>, settings: &Settings, connectors: &dyn Connectors) -> Result<Plan, SqlError> {
    let mut trees = Vec::new();
    for mut output in outputs {
        output.query = filters::push_down(output.query);
        // Pruning comes first, so that an unused column is no reason to refuse a query.
        let tree = prune::prune(lower::output(&output, connectors)?);
        trees.push(prune::prune(determinism::ensure(tree)?));
    }
    let mut steps = assemble::assemble(trees);
    usage::narrow_sources(&mut steps);
    Ok(Plan { steps, settings: settings.clone() })
}
