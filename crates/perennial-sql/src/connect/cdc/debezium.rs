//! The options `debezium.*` of Flink CDC that have no effect here, because they tune Debezium or ask for what the source does anyway.

use perennial_sql_planner::table::{Table, TableOption};

use crate::options::Options;

/// The keys of the table's options that are harmless with the values that they have.
pub(in crate::connect) fn harmless_keys(table: &Table) -> Vec<String> {
    let options = Options::new(table, "");
    table.options.iter().filter(|option| is_harmless(option, &options)).map(|option| option.key.clone()).collect()
}

fn is_harmless(TableOption { key, value, .. }: &TableOption, options: &Options<'_>) -> bool {
    let is_one_of = |values: &[&str]| values.iter().any(|it| it.eq_ignore_ascii_case(value));
    let repeats = |own_key| options.text(own_key) == Some(value.as_str());
    match key.strip_prefix("debezium.").unwrap_or_default() {
        "snapshot.mode" => match options.text("scan.startup.mode").unwrap_or("initial").to_lowercase().as_str() {
            "initial" => is_one_of(&["initial"]),
            "latest-offset" => is_one_of(&["never", "schema_only", "no_data"]),
            "snapshot" => is_one_of(&["initial_only"]),
            _ => false,
        },
        "slot.name" => repeats("slot.name"),
        "database.serverTimezone" | "database.connectionTimeZone" => repeats("server-time-zone"),
        "plugin.name" => is_one_of(&["pgoutput"]),
        "publication.autocreate.mode" => is_one_of(&["filtered", "all_tables"]),
        "slot.drop.on.stop" => is_one_of(&["false"]),
        // The first three select Debezium's intermediate form of a value. Here the declared type alone decides.
        "decimal.handling.mode"
        | "bigint.unsigned.handling.mode"
        | "time.precision.mode"
        | "include.schema.changes"
        | "tombstones.on.delete"
        | "heartbeat.interval.ms"
        | "poll.interval.ms"
        | "max.batch.size"
        | "max.queue.size"
        | "snapshot.fetch.size" => true,
        _ => false,
    }
}
