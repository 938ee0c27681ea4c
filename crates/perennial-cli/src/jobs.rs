//! The jobs that this binary is an artifact of: the samples, those of the demonstration, and SQL.

mod steps;
mod wordcount;

use perennial::JobRegistry;
use perennial_commands::demo;

/// All of them.
pub(crate) fn registry() -> JobRegistry {
    let registry = perennial_examples::registry();
    #[cfg(feature = "sql")]
    let registry = registry.job(perennial_commands::sql::JOB, perennial_sql::job::build);
    registry.job(demo::WORDCOUNT, wordcount::build).job(demo::STEPS, steps::build)
}
