//! Apache's Java library changes a table at random while a job writes it. The table stays exact, or the job fails once and names a way on.

use std::collections::BTreeMap;
use std::mem;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail, ensure};
use fastrand::Rng;
use perennial_test_seeds::{runs_or, seed_or};
use perennial_test_servers::iceberg::{Catalog, Reader, Table};
use perennial_tests::{Cluster, ClusterBuilder, Submission, wait_for};

use super::model::{Column, Model, VALUES};
use super::{
    Judges, LIMIT, add_input, check_filters, deploy, ensure_same, hold_commit, input_table, last_failure, rest_catalog,
};
use crate::binary;

/// A lost TaskManager and an expiry during a commit can each restart the job. More restarts in one step count as endless.
const RESTARTS_MAX: u64 = 4;

/// What the job does when the table changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    Running,
    /// A completed checkpoint has files, which the catalog does not accept yet.
    Committing,
    /// The same, and the TaskManager is lost.
    Restarting,
    Suspended,
}

const MOMENTS: [Moment; 4] = [Moment::Running, Moment::Committing, Moment::Restarting, Moment::Suspended];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    AddOptional,
    AddDefaulted,
    Rename,
    DropUnwritten,
    Widen,
    Reorder,
    RequireWritten,
    AddPartitionField,
    RemovePartitionField,
    UpgradeFormat,
    Compact,
    Expire,
    RemoveOrphans,
    AddRequired,
    RequireUnwritten,
    SwapNames,
    ReuseName,
    DropWritten,
    DropAndAdd,
}

/// Changes that the job has to follow. Partition fields come three times, because there are many transforms.
const HARMLESS: [Change; 15] = [
    Change::AddOptional,
    Change::AddDefaulted,
    Change::Rename,
    Change::DropUnwritten,
    Change::Widen,
    Change::Reorder,
    Change::RequireWritten,
    Change::AddPartitionField,
    Change::AddPartitionField,
    Change::AddPartitionField,
    Change::RemovePartitionField,
    Change::UpgradeFormat,
    Change::Compact,
    Change::Expire,
    Change::RemoveOrphans,
];

/// Changes after which the script no longer describes the table.
const HARMFUL: [Change; 6] = [
    Change::AddRequired,
    Change::RequireUnwritten,
    Change::SwapNames,
    Change::ReuseName,
    Change::DropWritten,
    Change::DropAndAdd,
];

/// Draws each item once before it repeats any, so that a short run has no duplicates and a long one has everything.
struct Deck<T: 'static> {
    all: &'static [T],
    left: Vec<T>,
}

impl<T: Copy> Deck<T> {
    fn new(all: &'static [T]) -> Self {
        Self { all, left: Vec::new() }
    }

    fn draw(&mut self, random: &mut Rng) -> T {
        if self.left.is_empty() {
            self.left = self.all.to_vec();
        }
        self.left.swap_remove(random.usize(..self.left.len()))
    }
}

const MAKE_OPTIONAL: &[&str] = &["make the column optional", "Undo that change"];
const RENAME_BACK: &[&str] = &["Rename the columns back"];

/// The failure that a change causes, and the way on.
struct Remedy {
    /// The message names one of these columns.
    columns: Vec<String>,
    /// The message has one of these.
    advice: &'static [&'static str],
    /// Changes of the table's schema.
    repairs: Vec<String>,

    /// The model for the changed script, if the way on is to change the script.
    redeclared: Option<Vec<Column>>,
}

struct Run {
    cluster: Cluster,
    catalog: Catalog,
    judges: Judges,
    table: Table,
    model: Model,
    random: Rng,
    /// The script of the last deployment.
    script: String,
    job: Submission,
    moment: Moment,
    /// Files from before this time belong to checkpoints that are committed or lost.
    committed_before: SystemTime,
    name_count: usize,
    counts: BTreeMap<String, usize>,
}

impl Run {
    fn start(upserts: bool) -> Result<Self> {
        let (judges, catalog) = (Judges::start(), Catalog::start());
        let mut random = Rng::with_seed(2 * seed_or(1) + u64::from(upserts));
        let mut run = Self {
            cluster: ClusterBuilder::new(binary()).jobmanagers(1).taskmanagers(1, 2).start()?,
            table: catalog.table("db.t"),
            catalog,
            judges,
            model: Model::new(upserts, random.fork()),
            random,
            script: String::new(),
            job: Submission { job: String::new() },
            moment: Moment::Running,
            committed_before: UNIX_EPOCH,
            name_count: 0,
            counts: BTreeMap::new(),
        };
        run.write_script()?;
        run.deploy("")?;
        run.feed()?;
        run.await_exact()?;
        Ok(run)
    }

    fn count(&mut self, event: String) {
        *self.counts.entry(event).or_default() += 1;
    }

    fn note<T>(&mut self, change: Change, result: T) -> T {
        println!("  {change:?}");
        self.count(format!("{change:?}"));
        result
    }

    fn write_script(&mut self) -> Result<()> {
        let input = input_table(&self.cluster, "id INT NOT NULL, n BIGINT NOT NULL")?;
        self.script = format!("{input} {} {}", rest_catalog(&self.catalog), self.model.statements());
        Ok(())
    }

    fn deploy(&mut self, fields: &str) -> Result<()> {
        self.job = deploy(&self.cluster, &self.script, fields)?;
        Ok(())
    }

    /// A changed projection needs the flag. The comparison of the table would notice dropped state.
    fn deploy_changed_script(&mut self) -> Result<()> {
        self.write_script()?;
        self.deploy("allow-non-restored-state: true")
    }

    fn feed(&mut self) -> Result<()> {
        add_input(&self.cluster, &self.model.next_input())
    }

    fn new_name(&mut self) -> String {
        self.name_count += 1;
        format!("c{}", self.name_count)
    }

    fn alter(&self, changes: &[String]) {
        println!("    {}", changes.join(", "));
        self.judges.java.alter(&self.table, &Vec::from_iter(changes.iter().map(String::as_str)));
    }

    /// A random column among those that fit, with its index.
    fn choose(&mut self, fits: impl Fn(usize, &Column) -> bool) -> Option<(usize, Column)> {
        let columns = self.model.columns.iter().cloned().enumerate();
        self.random.choice(Vec::from_iter(columns.filter(|(index, column)| fits(*index, column))))
    }

    /// Returns `None` if the table has no column for this change.
    fn apply_harmless(&mut self, change: Change) -> Option<()> {
        let name = self.new_name();
        match change {
            Change::AddOptional => {
                self.alter(&[format!("add {name} long")]);
                self.model.columns.push(Column::unwritten(&name));
            }
            Change::AddDefaulted => {
                // Defaults need format version 3.
                self.judges.java.set_property(&self.table, "format-version", "3");
                let add = if self.random.bool() { "add" } else { "add-required" };
                self.alter(&[format!("{add} {name} long 7"), format!("default {name} 8")]);
                // A file that was begun before the change reads as the initial default, which loses no value.
                let since = u64::MAX;
                self.model.columns.push(Column {
                    initial_default: "7",
                    write_default: "8",
                    since,
                    ..Column::unwritten(&name)
                });
            }
            Change::Rename => {
                let (index, column) = self.choose(|_, column| column.written.is_some())?;
                self.alter(&[format!("rename {} {name}", column.name)]);
                self.model.columns.get_mut(index)?.name = name;
            }
            Change::DropUnwritten => {
                let (index, column) = self.choose(|_, column| column.written.is_none())?;
                self.alter(&[format!("drop {}", column.name)]);
                self.model.columns.remove(index);
            }
            Change::Widen => {
                let (_, column) =
                    self.choose(|_, column| column.value().is_some_and(|value| value.wider_type.is_some()))?;
                self.alter(&[format!("widen {} {}", column.name, column.value()?.wider_type?)]);
            }
            Change::Reorder => {
                let (_, column) = self.choose(|_, _| true)?;
                self.alter(&[format!("move-first {}", column.name)]);
            }
            Change::RequireWritten => {
                let (_, column) =
                    self.choose(|index, column| index > 0 && column.written.is_some() && column.since == 0)?;
                self.alter(&[format!("require {}", column.name)]);
            }
            Change::AddPartitionField => {
                if self.model.columns.iter().filter(|column| column.is_partition_source).count() == 2 {
                    self.apply_harmless(Change::RemovePartitionField);
                }
                let (index, column) =
                    self.choose(|_, column| column.written.is_some() && !column.is_partition_source)?;
                let transform = self.random.choice(column.value()?.transforms)?;
                println!("    partition by {transform} of {}", column.name);
                self.judges.java.add_partition_field(&self.table, &format!("{name}_part"), transform, &column.name);
                self.model.columns.get_mut(index)?.is_partition_source = true;
                self.count(format!("transform {}", transform.split('[').next()?));
            }
            Change::RemovePartitionField => {
                let (index, column) = self.choose(|_, column| column.is_partition_source)?;
                println!("    do not partition by {}", column.name);
                self.judges.java.remove_partition_fields(&self.table, &column.name);
                self.model.columns.get_mut(index)?.is_partition_source = false;
            }
            Change::UpgradeFormat => self.judges.java.set_property(&self.table, "format-version", "3"),
            Change::Compact => self.judges.java.compact(&self.table),
            Change::Expire if matches!(self.moment, Moment::Running | Moment::Committing) => {
                self.judges.java.commit_and_expire(&self.table)
            }
            Change::Expire => self.judges.java.expire(&self.table),
            Change::RemoveOrphans => {
                let before = if self.moment == Moment::Suspended { SystemTime::now() } else { self.committed_before };
                println!("    {} orphans", self.judges.java.remove_orphans(&self.table, before));
            }
            _ => return None,
        }
        self.note(change, Some(()))
    }

    /// Leaves the model as it will be after the remedy. Returns `None` if the job has to continue.
    fn apply_harmful(&mut self, change: Change) -> Option<Remedy> {
        let (name, by_script) = (self.new_name(), self.random.bool());
        let remedy = |columns: &[&Column], advice, repairs| {
            let names =
                columns.iter().flat_map(|column| [Some(&column.name), column.written.as_ref().map(|(name, _)| name)]);
            Remedy { columns: names.flatten().cloned().collect(), advice, repairs, redeclared: None }
        };
        // The script's name of such a column is its current name.
        let is_declared = |column: &Column| column.written.as_ref().is_some_and(|(name, _)| *name == column.name);
        let is_droppable =
            |index, column: &Column| index > 1 && column.written.is_some() && !column.is_partition_source;
        let mut columns = self.model.columns.clone();
        let remedy = match change {
            Change::AddRequired => {
                let column = Column::unwritten(&name);
                self.alter(&[format!("add-required {name} long")]);
                self.model.columns.push(column.clone());
                remedy(&[&column], MAKE_OPTIONAL, vec![format!("make-optional {name}")])
            }
            Change::RequireUnwritten => {
                let (_, column) =
                    self.choose(|_, column| column.written.is_none() && column.write_default == "null")?;
                self.alter(&[format!("require {}", column.name)]);
                remedy(&[&column], MAKE_OPTIONAL, vec![format!("make-optional {}", column.name)])
            }
            Change::SwapNames => {
                let is_text = |column: &Column| column.value().is_some_and(|value| value.iceberg_type == "string");
                let (index, a) = self.choose(|_, column| is_text(column) && is_declared(column))?;
                let (_, b) = self.choose(|other, column| is_text(column) && other != index)?;
                let swap = [(&a.name, &name), (&b.name, &a.name), (&name, &b.name)]
                    .map(|(from, to)| format!("rename {from} {to}"));
                self.alter(&swap);
                remedy(&[&a, &b], RENAME_BACK, swap.to_vec())
            }
            Change::ReuseName => {
                let (index, column) = self.choose(|index, column| index > 1 && is_declared(column))?;
                let (old, value) = column.written.clone()?;
                self.alter(&[format!("rename {old} {name}"), format!("add {old} {}", value.iceberg_type)]);
                if by_script {
                    *columns.get_mut(index)? =
                        Column { name: name.clone(), written: Some((name, value)), ..column.clone() };
                    columns.push(Column::unwritten(&old));
                    Remedy { redeclared: Some(columns), ..remedy(&[&column], &["declare `"], Vec::new()) }
                } else {
                    remedy(&[&column], RENAME_BACK, vec![format!("drop {old}"), format!("rename {name} {old}")])
                }
            }
            Change::DropWritten | Change::DropAndAdd => {
                let (index, column) = self.choose(is_droppable)?;
                let (declared, value) = column.written.clone()?;
                let (drop, add) = (format!("drop {}", column.name), format!("add {declared} {}", value.iceberg_type));
                // Rows that enter the job after the addition must reach the new column.
                let since = if change == Change::DropAndAdd { self.model.row_count() } else { u64::MAX };
                *self.model.columns.get_mut(index)? = Column::written(&declared, value, since);
                if change == Change::DropAndAdd {
                    self.alter(&[drop, add]);
                    return self.note(change, None);
                } else if by_script {
                    self.alter(&[drop]);
                    columns.remove(index);
                    Remedy { redeclared: Some(columns), ..remedy(&[&column], &["remove it from the job"], Vec::new()) }
                } else {
                    self.alter(&[drop]);
                    remedy(&[&column], &["add it to the table"], vec![add])
                }
            }
            _ => return None,
        };
        self.note(change, Some(remedy))
    }

    /// Adds a dropped value to the table and the script again, so that a long run does not use up its columns.
    fn add_missing_value(&mut self) -> Result<()> {
        let is_written =
            |name| self.model.columns.iter().any(|column| column.value().is_some_and(|value| value.name == name));
        let Some(value) = VALUES.iter().find(|value| !is_written(value.name)) else { return Ok(()) };
        let name = self.new_name();
        self.alter(&[format!("add {name} {}", value.iceberg_type)]);
        self.model.columns.push(Column::written(&name, value, self.model.row_count()));
        self.deploy_changed_script()
    }

    fn read(&self) -> Result<Vec<String>> {
        ensure!(self.judges.java.exists(&self.table), "the table does not exist");
        let rows = self.judges.java.rows(&self.table, &self.model.names().join(", "));
        let identities = Result::<Vec<_>>::from_iter(rows.iter().map(|row| self.model.check(row)))?;
        ensure_same("Java", &identities, &self.model.identities())?;
        Ok(rows)
    }

    /// Waits until the job fails, and returns its message, or until `is_done` succeeds.
    fn await_failure_or(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut Self) -> Result<()>,
    ) -> Result<Option<String>> {
        let restarts_max = self.cluster.restarts(&self.job)? + RESTARTS_MAX;
        wait_for(what, LIMIT, || {
            let (state, restarts) = self.cluster.state_and_restarts(&self.job)?;
            if restarts > restarts_max {
                Ok(Err(last_failure(&self.cluster, &self.job)?))
            } else if state == "FAILED" {
                Ok(Ok(Some(last_failure(&self.cluster, &self.job)?)))
            } else {
                is_done(self).map(|()| Ok(None))
            }
        })?
        .map_err(|message| anyhow!("the job restarts without end: {message}"))
    }

    fn await_exact(&mut self) -> Result<()> {
        if let Some(message) = self.await_failure_or("the table to be exact", |run| run.read().map(drop))? {
            bail!("the job has failed: {message}");
        }
        let (rows, names) = (self.read()?, self.model.names());
        let is_for_duckdb = self.judges.java.suits_duckdb(&self.table);
        if is_for_duckdb {
            ensure_same("DuckDB", &self.judges.duckdb.rows(&self.table, &names.join(", ")), &rows)?;
        }
        // DuckDB's filters are unreliable with these transforms.
        check_filters(&self.judges.java, &self.table, &names, &rows, self.random.usize(..rows.len()))?;
        self.count(format!("exact for {}", if is_for_duckdb { "both" } else { "Java" }));
        self.model.settle();
        Ok(())
    }

    fn enter(&mut self, moment: Moment) -> Result<()> {
        self.moment = moment;
        self.count(format!("{moment:?}"));
        if matches!(moment, Moment::Committing | Moment::Restarting) {
            hold_commit(&self.catalog, || add_input(&self.cluster, &self.model.next_input()))?;
        }
        self.feed()?;
        match moment {
            Moment::Running | Moment::Committing => Ok(()),
            Moment::Restarting => self.cluster.kill_whole_taskmanager(0),
            Moment::Suspended => self.deploy("state: suspended"),
        }
    }

    /// Returns the message of a deployment that does not resume.
    fn leave(&mut self) -> Result<Option<String>> {
        self.feed()?;
        self.catalog.clear_faults();
        match mem::replace(&mut self.moment, Moment::Running) {
            Moment::Running | Moment::Committing => Ok(None),
            Moment::Restarting => self.cluster.start_taskmanager(0).map(|()| None),
            Moment::Suspended => Ok(self.deploy("").err().map(|error| format!("{error:#}"))),
        }
    }

    /// Expects the failure, follows its advice, and restores the job.
    fn recover(&mut self, remedy: Remedy, refusal: Option<String>, data_files: u64) -> Result<()> {
        // A writer looks at the table when it gets the first row after a checkpoint.
        let mut has_fed = false;
        let is_done = |run: &mut Self| {
            if !has_fed {
                run.cluster.run_cli(&["checkpoint", &run.job.job])?;
                run.feed()?;
                has_fed = true;
            }
            bail!("it has not failed")
        };
        let message =
            refusal.map_or_else(|| self.await_failure_or("a failure", is_done), |message| Ok(Some(message)))?;
        let message = message.context("the job has not failed")?;
        println!(
            "  failure: {}",
            message.lines().rfind(|line| !line.is_empty() && !line.starts_with("hint:")).unwrap_or_default()
        );
        self.count("failures".to_owned());
        let names_column = remedy.columns.iter().any(|name| message.contains(&format!("`{name}`")));
        ensure!(
            names_column && remedy.advice.iter().any(|advice| message.contains(advice)),
            "the message lacks one of {:?} or one of {:?}",
            remedy.advice,
            remedy.columns
        );
        // The table is unreadable anyway while its old files lack a required column, so only this shows a wrong commit.
        let has_committed = self.judges.java.status(&self.table).data_files > data_files;
        ensure!(remedy.advice != MAKE_OPTIONAL || !has_committed, "files without a required column were committed");
        if let Some(columns) = remedy.redeclared {
            self.model.columns = columns;
            self.deploy_changed_script()?;
        } else {
            self.alter(&remedy.repairs);
            self.deploy("")?;
        }
        self.model.settle();
        self.feed()
    }

    fn step(&mut self, moment: Moment, harmless: [Change; 2], harmful: Option<Change>) -> Result<()> {
        let start = SystemTime::now();
        self.enter(moment)?;
        harmless.into_iter().for_each(|change| _ = self.apply_harmless(change));
        let remedy = harmful.and_then(|change| self.apply_harmful(change));
        // This removes the schemas and specs that the job has used so far.
        if self.random.u8(..3) == 0 {
            self.apply_harmless(Change::Expire);
        }
        let data_files = self.judges.java.status(&self.table).data_files;
        match (remedy, self.leave()?) {
            (Some(remedy), refusal) => self.recover(remedy, refusal, data_files)?,
            (None, Some(refusal)) => bail!("the job does not resume: {refusal}"),
            (None, None) => {}
        }
        self.await_exact()?;
        self.committed_before = start;
        self.add_missing_value()
    }
}

fn stays_exact_or_fails_once(upserts: bool) -> Result<()> {
    let mut run = Run::start(upserts)?;
    let (mut moments, mut harmless, mut harmful) = (Deck::new(&MOMENTS), Deck::new(&HARMLESS), Deck::new(&HARMFUL));
    for step in 0..6 * runs_or(1) {
        let random = &mut run.random;
        let (moment, changes) = (moments.draw(random), [(); 2].map(|()| harmless.draw(random)));
        let last = (step % 2 == 1).then(|| harmful.draw(random));
        println!("step {step}, {moment:?}");
        run.step(moment, changes, last)
            .with_context(|| format!("step {step}: {changes:?} and {last:?} while {moment:?}"))?;
    }
    // DuckDB has to judge the end. Only the second compaction removes the delete files that the first has applied.
    if !run.judges.java.suits_duckdb(&run.table) {
        (0..2).try_for_each(|_| run.step(Moment::Running, [Change::Compact, Change::Expire], None))?;
        ensure!(run.judges.java.suits_duckdb(&run.table));
    }
    println!("{} input rows, {:?}", run.model.row_count(), run.counts);
    Ok(())
}

#[test]
#[ignore = "needs Apache Iceberg and DuckDB; tests/run runs it"]
fn an_appending_job_follows_the_table_or_fails_once() -> Result<()> {
    stays_exact_or_fails_once(false)
}

#[test]
#[ignore = "needs Apache Iceberg and DuckDB; tests/run runs it"]
fn an_upserting_job_follows_the_table_or_fails_once() -> Result<()> {
    stays_exact_or_fails_once(true)
}
