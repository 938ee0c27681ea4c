//! How batch mode reads a table: up to the rows that it has now.

use perennial_sql_expr::Zone;
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::Table;

use super::isolation::set;
use super::{Scan, registry};

/// The table with the options that end its input.
pub(super) fn table(declared: &Table) -> Result<Table, SqlError> {
    let mut table = declared.clone();
    // A table that cannot be scanned may still serve a lookup join. The planner reports the error if it is scanned.
    if registry::source(&Scan::new(declared, &Zone::default())).ok().is_none_or(|source| source.is_bounded) {
        return Ok(table);
    }
    let remedy = match declared.value("connector") {
        Some("kafka" | "upsert-kafka") => {
            set(&mut table, "scan.bounded.mode", "latest-offset");
            return Ok(table);
        }
        _ if declared.is_captured_in_full() => {
            set(&mut table, "scan.startup.mode", "snapshot");
            // It can only repeat the declared mode.
            table.options.retain(|option| option.key != "debezium.snapshot.mode");
            return Ok(table);
        }
        _ if declared.is_captured() => "remove its 'scan.startup.mode'",
        Some("datagen") => "set its 'number-of-rows'",
        _ => "remove its 'source.monitor-interval'",
    };
    let message = format!("batch mode needs input that ends, but the table `{}` is unbounded", declared.name);
    Err(SqlError::new(declared.span, message).hint(format!("{remedy}, or SET 'execution.runtime-mode' = 'streaming'")))
}
