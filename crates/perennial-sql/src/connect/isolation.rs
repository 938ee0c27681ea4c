//! Keeps a chaos test away from the user's data: sinks are replaced by temporary copies, and sources commit no offsets.

use std::fs;
use std::path::{Path, PathBuf};

use perennial::UserError;
use perennial_connectors::mysql::TableName;
use perennial_sql_expr::Zone;
use perennial_sql_planner::table::{ColumnKind, Table, TableOption};
use perennial_types::local_path;

use super::jdbc::{Database, mysql};
use super::kafka::admin::{create_topic, delete_topic};
use crate::options::Options;

/// Identifies the copies of one run.
#[derive(Clone, Debug)]
pub(crate) struct Namespace {
    /// Letters and digits.
    pub(crate) id: String,
    /// A directory that all tasks share with the command, if there is one.
    pub(crate) directory: Option<PathBuf>,
}

fn value<'a>(table: &'a Table, key: &str) -> &'a str {
    table.option(key).map_or("", |option| &option.value)
}

pub(super) fn set(table: &mut Table, key: &str, value: impl Into<String>) {
    table.options.retain(|option| option.key != key);
    let span = table.span;
    table.options.push(TableOption { key: key.to_owned(), value: value.into(), key_span: span, value_span: span });
}

/// Whether a sink has nothing that could be read back.
pub(crate) fn stores_nothing(table: &Table) -> bool {
    matches!(value(table, "connector"), "blackhole" | "print")
}

/// Whether a source gives all its rows at once.
pub(crate) fn ignores_throttling(table: &Table) -> bool {
    value(table, "connector") == "jdbc"
}

/// A source that gives the same rows in every run and process. A relative path starts at `working_directory`.
pub(crate) fn repeatable(table: &Table, working_directory: &Path) -> Table {
    let mut source = table.clone();
    match value(table, "connector") {
        "filesystem" => {
            if let Some(path) = local_path(value(table, "path")).ok().filter(|path| !path.starts_with('/')) {
                set(&mut source, "path", working_directory.join(path).to_string_lossy());
            }
        }
        "kafka" | "upsert-kafka" => {
            set(&mut source, "properties.commit.offsets.on.checkpoint", "false");
            set(&mut source, "properties.enable.auto.commit", "false");
        }
        // Reading the log would advance the slot of the real job.
        _ if table.is_captured() => set(&mut source, "scan.startup.mode", "snapshot"),
        // The test sets the rate.
        "datagen" => set(&mut source, "rows-per-second", "1000000000"),
        _ => {}
    }
    source
}

/// A sink table that has the options of the original, but another directory, topic or database table.
#[derive(Clone, Debug)]
pub(crate) struct TableCopy {
    original: Table,
    pub(crate) table: Table,
    /// Its directory, topic or database table.
    pub(crate) location: String,
}

impl TableCopy {
    /// Does no I/O. `number` distinguishes the sinks of a plan. The error says why the table cannot have a copy.
    pub(crate) fn of(original: &Table, namespace: &Namespace, number: usize) -> Result<Self, &'static str> {
        let writes_topic =
            |kind: &ColumnKind| matches!(kind, ColumnKind::Metadata { key, is_virtual: false } if key == "topic");
        let uses_registry = |key: &&str| value(original, key).ends_with("-confluent");
        let id = &namespace.id;
        let (key, location) = match value(original, "connector") {
            "filesystem" => {
                let directory = namespace.directory.as_ref().ok_or("the cluster has no temporary directory")?;
                ("path", directory.join(format!("{id}-{number}")).to_string_lossy().into_owned())
            }
            "jdbc" => {
                let table = format!("perennial_chaos_{id}_{number}");
                // A URL of MySQL need not name a database.
                let name =
                    mysql::location(&Options::new(original, "")).and(TableName::parse(value(original, "table-name")));
                (
                    "table-name",
                    match name {
                        Some(name) => TableName { table, ..name }.to_string(),
                        None => table,
                    },
                )
            }
            _ if original.columns.iter().any(|column| writes_topic(&column.kind)) => {
                return Err("a metadata column selects the sink's topics");
            }
            _ if ["format", "key.format", "value.format"].iter().any(uses_registry) => {
                return Err("the sink would register a schema in the schema registry");
            }
            "kafka" | "upsert-kafka" => ("topic", format!("perennial-chaos-{id}-{number}")),
            _ => return Err("the connector does not support temporary copies of tables"),
        };
        let mut table = original.clone();
        set(&mut table, key, &location);
        Ok(Self { original: original.clone(), table, location })
    }

    pub(crate) fn create(&self, zone: &Zone) -> Result<(), UserError> {
        match value(&self.table, "connector") {
            "filesystem" => Ok(fs::create_dir_all(&self.location)?),
            "jdbc" => Database::of(&self.table, zone)?.create_like(&Database::of(&self.original, zone)?),
            _ => create_topic(&self.table),
        }
    }

    pub(crate) fn remove(&self, zone: &Zone) -> Result<(), UserError> {
        match value(&self.table, "connector") {
            "filesystem" => Ok(fs::remove_dir_all(&self.location)?),
            "jdbc" => Database::of(&self.table, zone)?.drop_table(),
            _ => delete_topic(&self.table),
        }
    }

    /// The copy as a bounded source of all its committed rows.
    pub(crate) fn as_source(&self) -> Table {
        let mut source = Table { watermark: None, ..self.table.clone() };
        let is_dropped = |key: &str| ["scan.", "source.", "properties.group.id"].iter().any(|it| key.starts_with(it));
        source.options.retain(|option| !is_dropped(&option.key));
        let connector = value(&self.table, "connector");
        if connector == "kafka" {
            set(&mut source, "scan.startup.mode", "earliest-offset");
        }
        if connector.ends_with("kafka") {
            set(&mut source, "scan.bounded.mode", "latest-offset");
            set(&mut source, "properties.isolation.level", "read_committed");
            set(&mut source, "properties.enable.auto.commit", "false");
        }
        source
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_planner::Span;

    use super::*;

    fn table(options: &[(&str, &str)]) -> Table {
        let mut table = Table {
            name: "t".to_owned(),
            database: String::new(),
            span: Span::default(),
            columns: Vec::new(),
            primary_key: Vec::new(),
            partitioned_by: Vec::new(),
            watermark: None,
            options: Vec::new(),
        };
        options.iter().for_each(|(key, value)| set(&mut table, key, *value));
        table
    }

    #[test]
    fn a_copy_never_names_the_original() {
        let namespace = Namespace { id: "a1".to_owned(), directory: Some("/tmp/run".into()) };
        for (connector, key, expected) in [
            ("filesystem", "path", "/tmp/run/a1-3"),
            ("kafka", "topic", "perennial-chaos-a1-3"),
            ("upsert-kafka", "topic", "perennial-chaos-a1-3"),
            ("jdbc", "table-name", "perennial_chaos_a1_3"),
        ] {
            let copy = TableCopy::of(&table(&[("connector", connector), (key, "real")]), &namespace, 3).unwrap();
            assert_eq!([value(&copy.table, key), value(&copy.as_source(), key)], [expected; 2]);
        }
        let registered = table(&[("connector", "kafka"), ("value.format", "avro-confluent")]);
        assert!(TableCopy::of(&registered, &namespace, 0).is_err());
        for connector in ["iceberg", "opensearch"] {
            assert!(TableCopy::of(&table(&[("connector", connector)]), &namespace, 0).is_err());
        }
        let remote = Namespace { directory: None, ..namespace };
        assert!(TableCopy::of(&table(&[("connector", "filesystem")]), &remote, 0).is_err());
    }

    #[test]
    fn a_source_commits_no_offsets_and_has_an_absolute_path() {
        let kafka = table(&[("connector", "kafka"), ("properties.enable.auto.commit", "true")]);
        let kafka = repeatable(&kafka, Path::new("/home"));
        for key in ["properties.enable.auto.commit", "properties.commit.offsets.on.checkpoint"] {
            assert_eq!(value(&kafka, key), "false");
        }
        for (path, expected) in [("in.csv", "/home/in.csv"), ("/in.csv", "/in.csv"), ("s3://b/in", "s3://b/in")] {
            let files = repeatable(&table(&[("connector", "filesystem"), ("path", path)]), Path::new("/home"));
            assert_eq!(value(&files, "path"), expected);
        }
    }
}
