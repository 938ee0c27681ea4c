//! Which tables of the database a reader reads, and for which of its outputs.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use super::{CdcError, InTable, Integrity, StartupMode};

/// What a table of a SQL job needs beyond the options of its database.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct OutputOptions {
    /// Selects upsert mode, and describes each column that the job stores. A new description starts a repair.
    ///
    /// Updates then come without their old rows, and deletions may have only their keys. The job has to store the last row of each key
    /// with its generation.
    pub upsert_columns: Option<Vec<String>>,
    /// Whether a repair may read from another server than the one that the state is from.
    pub accepts_other_server: bool,
    /// Whether the job relies on a key that does not tell tables of different schemas apart.
    pub key_lacks_schema: bool,
    /// Whether it does not tell tables of different names apart.
    pub key_lacks_table: bool,
}

/// What one output reads: a table, or all tables that match a pattern.
#[derive(Clone)]
pub(crate) struct Selection {
    pub(crate) schema: String,
    pub(crate) table: String,
    pub(crate) columns: Vec<String>,
    pub(crate) mode: StartupMode,
    /// False if the job's rows may differ from the table by design, or if the log cannot be read a second time.
    pub(crate) is_verifiable: bool,
    pub(crate) options: OutputOptions,
}

#[derive(Clone, Copy)]
pub(crate) enum NameFilter<'a> {
    Exact(&'a str),
    /// A regular expression for the whole name.
    Pattern(&'a str),
}

impl<'a> NameFilter<'a> {
    /// `.` and `$` alone are too common in plain names to mark a pattern.
    fn of(text: &'a str) -> Self {
        if text.contains(['*', '+', '?', '[', '(', '{', '|', '\\']) { Self::Pattern(text) } else { Self::Exact(text) }
    }

    pub(super) fn is_pattern(self) -> bool {
        matches!(self, Self::Pattern(_))
    }
}

impl Selection {
    pub(crate) fn is_upsert(&self) -> bool {
        self.options.upsert_columns.is_some()
    }

    pub(super) fn keeps_checksum(&self) -> bool {
        self.is_verifiable && self.mode == StartupMode::Initial && !self.is_upsert()
    }

    /// For the schema and for the table.
    pub(super) fn filters(&self) -> [NameFilter<'_>; 2] {
        [&self.schema, &self.table].map(|text| NameFilter::of(text))
    }

    pub(super) fn id(&self, output: usize) -> TableId {
        TableId { output, schema: self.schema.clone(), name: self.table.clone() }
    }

    fn check_pattern(&self, shards: &[(String, String)]) -> Result<(), CdcError> {
        let [schema, table] = self.filters().map(NameFilter::is_pattern);
        let missing = if table && self.options.key_lacks_table {
            "`table_name`"
        } else if schema && self.options.key_lacks_schema {
            "`schema_name` (in MySQL, `database_name`)"
        } else if shards.is_empty() {
            return Err(CdcError::NoTable("no table has this name or matches it as a regular expression".to_owned()));
        } else {
            return Ok(());
        };
        Err(CdcError::setup(
            "rows of different tables that match the pattern could have the same declared key",
            format!("add a column with the metadata {missing} to the PRIMARY KEY"),
        ))
    }
}

/// A table of the database. Two outputs may read the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableId {
    pub(crate) output: usize,
    pub(crate) schema: String,
    pub(crate) name: String,
}

#[derive(Clone)]
pub(crate) struct CapturedTable {
    pub(crate) id: TableId,
    /// Whether a pattern has selected it.
    pub(crate) is_shard: bool,
    /// Whether it is a shard that has appeared after its output began to read.
    pub(super) is_late: bool,
    pub(super) is_upsert: bool,
    /// In upsert mode, random and new with each repair. Otherwise 0.
    pub(crate) generation: u64,
    /// The earlier generations of which the job may have rows. They end with the current snapshot.
    pub(super) obsolete: Vec<u64>,
}

impl CapturedTable {
    /// The job needs all rows of a late shard, also if it has skipped those of the others.
    pub(crate) fn startup_mode(&self, configured: StartupMode) -> StartupMode {
        if self.is_late && configured == StartupMode::LatestOffset { StartupMode::Initial } else { configured }
    }

    pub(crate) fn is_being_repaired(&self) -> bool {
        !self.obsolete.is_empty()
    }

    /// The table as it was in each obsolete generation.
    pub(super) fn predecessors(&self) -> impl Iterator<Item = Self> {
        self.obsolete.iter().map(|&generation| Self { generation, ..self.clone() })
    }
}

fn new_generation() -> u64 {
    RandomState::new().hash_one(())
}

/// A table, and how far it has been read.
#[derive(Clone)]
pub(crate) struct Progress<S> {
    pub(crate) table: Arc<CapturedTable>,
    /// `None` before its snapshot has begun.
    pub(crate) state: Option<S>,
    pub(crate) integrity: Integrity,
}

impl<S> Progress<S> {
    /// Whether the job may have rows of the table.
    pub(super) fn has_rows(&self) -> bool {
        self.state.is_some() || !self.table.obsolete.is_empty()
    }

    /// Makes the reader take a new snapshot, whose end retracts the rows that it has not replaced.
    pub(super) fn start_repair(&mut self) {
        if self.state.take().is_some() {
            let table = Arc::make_mut(&mut self.table);
            table.obsolete.push(table.generation);
            table.generation = new_generation();
        }
    }
}

/// For each output, the schemas and names that its pattern matches. `None` if it names one table.
pub(crate) type Shards = Vec<Option<Vec<(String, String)>>>;

/// The tables to read now, with the progress of the `known` ones. Adds the generations of dropped shards to `ended`.
pub(super) fn select<S: Clone>(
    selections: &[Selection],
    shards: &Shards,
    known: &[Progress<S>],
    ended: &mut Vec<CapturedTable>,
) -> Result<Vec<Progress<S>>, CdcError> {
    let mut selected = Vec::new();
    for (output, (selection, shards)) in selections.iter().zip(shards).enumerate() {
        let (is_shard, is_upsert) = (shards.is_some(), selection.is_upsert());
        let mut known = Vec::from_iter(known.iter().filter(|it| it.table.id.output == output && it.has_rows()));
        let ids = match shards {
            Some(shards) => {
                selection.check_pattern(shards).in_table(&selection.id(output))?;
                Vec::from_iter(shards.iter().cloned().map(|(schema, name)| TableId { output, schema, name }))
            }
            None => vec![selection.id(output)],
        };
        if known.iter().any(|it| it.table.is_shard != is_shard) {
            let problem = "the job's state is of one table and the name is now a pattern, or the reverse";
            return Err(CdcError::setup(problem, "declare the table under another name"))
                .in_table(&selection.id(output));
        }
        let is_late = !known.is_empty();
        for id in ids {
            selected.push(match known.iter().position(|it| it.table.id == id) {
                Some(index) => known.swap_remove(index).clone(),
                None => {
                    let generation = if is_upsert { new_generation() } else { 0 };
                    let table = CapturedTable { id, is_shard, is_late, is_upsert, generation, obsolete: Vec::new() };
                    let integrity = Integrity {
                        checksum: selection.keeps_checksum().then_some(0),
                        has_skipped_rows: table.startup_mode(selection.mode) == StartupMode::LatestOffset,
                        ..Integrity::default()
                    };
                    Progress { table: Arc::new(table), state: None, integrity }
                }
            });
        }
        for dropped in known {
            if !is_upsert {
                let problem = "the table was dropped or renamed, or no longer matches the pattern";
                return Err(CdcError::Gap(problem.to_owned())).in_table(&dropped.table.id);
            }
            let mut dropped = dropped.clone();
            dropped.start_repair();
            ended.extend(dropped.table.predecessors());
        }
    }
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(table: &str, is_upsert: bool) -> [Selection; 1] {
        let options = OutputOptions { upsert_columns: is_upsert.then(Vec::new), ..OutputOptions::default() };
        [Selection {
            schema: "shop".to_owned(),
            table: table.to_owned(),
            columns: Vec::new(),
            mode: StartupMode::Initial,
            is_verifiable: true,
            options,
        }]
    }

    fn shards(names: &[&str]) -> Shards {
        vec![Some(names.iter().map(|&name| ("shop".to_owned(), name.to_owned())).collect())]
    }

    fn begun(selection: &[Selection], shards: &Shards) -> Vec<Progress<u8>> {
        let tables = select::<u8>(selection, shards, &[], &mut Vec::new()).unwrap();
        tables.into_iter().map(|it| Progress { state: Some(1), ..it }).collect()
    }

    #[test]
    fn a_dropped_shard_ends_all_its_generations_and_a_new_one_takes_a_snapshot() {
        let selection = selection("t.*", true);
        let mut known = begun(&selection, &shards(&["t1", "t2"]));
        let first = known[0].table.generation;
        known[0].start_repair();
        known[0].start_repair();
        known[0].state = Some(2);
        let mut ended = Vec::new();
        let now = select(&selection, &shards(&["t2", "t3"]), &known, &mut ended).unwrap();
        assert_eq!(Vec::from_iter(ended.iter().map(|it| it.generation)), [first, known[0].table.generation]);
        let modes = now.iter().map(|it| (it.state, it.table.startup_mode(StartupMode::LatestOffset)));
        assert_eq!(Vec::from_iter(modes), [(Some(1), StartupMode::LatestOffset), (None, StartupMode::Initial)]);
    }

    #[test]
    fn a_pattern_that_could_lose_or_merge_rows_is_refused() {
        let (pattern, mut keyed) = (selection("t.*", false), selection("t.*", false));
        keyed[0].options.key_lacks_table = true;
        let known = begun(&pattern, &shards(&["t1", "t2"]));
        for (selection, shards, expected) in [
            (&pattern, shards(&["t2"]), "was dropped"),
            (&pattern, shards(&[]), "no table"),
            (&keyed, shards(&["t1", "t2"]), "`table_name`"),
            (&selection("t1", false), vec![None], "now a pattern"),
        ] {
            let error = select(selection, &shards, &known, &mut Vec::new()).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
