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
mod warnings;

use crate::SqlError;
use crate::logical::Output;
use crate::physical::{Plan, Settings};
use crate::table::{Changes, Connectors, Table};

/// Plans the queries of one job.
pub(crate) fn plan(outputs: Vec<Output>, settings: &Settings, connectors: &dyn Connectors) -> Result<Plan, SqlError> {
    let by_key = ByKey(connectors);
    let connectors = if settings.has_repeated_changes == Some(true) { &by_key } else { connectors };
    let mut trees = Vec::new();
    for mut output in outputs {
        output.query = filters::push_down(output.query);
        // Pruning comes first, so that an unused column is no reason to refuse a query.
        let tree = prune::prune(lower::output(&output, connectors)?);
        trees.push(prune::prune(determinism::ensure(tree)?));
    }
    let mut steps = assemble::assemble(trees, settings.state_ttl);
    usage::narrow_sources(&mut steps);
    Ok(Plan { steps, settings: settings.clone() })
}

/// Reads each changelog that has a primary key as upserts, so that neither repeated changes nor their old rows matter.
struct ByKey<'a>(&'a dyn Connectors);

impl Connectors for ByKey<'_> {
    fn source(&self, table: &Table) -> Result<Changes, SqlError> {
        Ok(match self.0.source(table)? {
            Changes::Retract if !table.primary_key.is_empty() => Changes::Upsert,
            changes => changes,
        })
    }

    fn sink(&self, table: &Table) -> Result<Changes, SqlError> {
        self.0.sink(table)
    }

    fn lookup(&self, table: &Table) -> Result<(), SqlError> {
        self.0.lookup(table)
    }
}
