//! The sink with a global committer of docs/writing-connectors.md.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use perennial::operator::{Operator, OperatorSetup};
use perennial::prelude::*;
use perennial::{CheckpointId, Prepared, TwoPhaseSink};

use super::{assert_complete, fail_and_rescale, numbers};

/// Writes one data file per checkpoint, and emits its name.
#[derive(Clone, Default)]
struct Writer {
    table: PathBuf,
    subtask: u32,
    lines: Vec<String>,
}

impl ProcessFunction<String, String> for Writer {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.subtask = context.subtask();
        Ok(())
    }

    fn process_element(&mut self, line: String, _: &mut Collector<'_, String>) -> Result<(), UserError> {
        self.lines.push(line);
        Ok(())
    }
}

impl Operator<String> for Writer {
    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Collector<'_, String>) -> Result<(), UserError> {
        self.finish(out)
    }

    fn finish(&mut self, out: &mut Collector<'_, String>) -> Result<(), UserError> {
        if !self.lines.is_empty() {
            // No other attempt may use the same name.
            let name = format!("{}-{}.data", UNIX_EPOCH.elapsed()?.as_nanos(), self.subtask);
            write_durably(&self.table, &name, &std::mem::take(&mut self.lines))?;
            out.collect(name);
        }
        Ok(())
    }
}

/// Publishes the files of all writers in one manifest per checkpoint.
struct Committer {
    table: PathBuf,
    files: Vec<String>,
}

impl TwoPhaseSink<String> for Committer {
    type Transaction = Vec<String>;

    fn write(&mut self, files: &mut Vec<String>) -> Result<(), UserError> {
        self.files.append(files);
        Ok(())
    }

    fn prepare(&mut self, _: CheckpointId, _: bool) -> Result<Option<Prepared<Vec<String>>>, UserError> {
        let transaction = std::mem::take(&mut self.files);
        Ok((!transaction.is_empty()).then(|| Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, files: &Vec<String>) -> Result<(), UserError> {
        // The name follows from the transaction, so a repeated commit changes nothing.
        let first = files.first().ok_or("an empty transaction")?;
        Ok(write_durably(&self.table, &format!("{first}.manifest"), files)?)
    }

    fn is_blocking(&self) -> bool {
        true
    }
}

fn write_durably(directory: &Path, name: &str, lines: &[String]) -> io::Result<()> {
    // A failed attempt may still be writing the same file.
    let staged = directory.join(format!("{name}.{}", UNIX_EPOCH.elapsed().map_err(io::Error::other)?.as_nanos()));
    let mut file = File::create(&staged)?;
    file.write_all(lines.join("\n").as_bytes())?;
    file.sync_all()?;
    fs::rename(staged, directory.join(name))?;
    File::open(directory)?.sync_all()
}

fn write_table(lines: &DataStream<String>, table: PathBuf) {
    let writer = Writer { table: table.clone(), ..Writer::default() };
    lines
        .transform(OperatorSetup::new("Writer").stateless(), writer)
        .global()
        .two_phase_sink_to(move |_| Ok::<_, UserError>(Committer { table: table.clone(), files: Vec::new() }))
        .name("Committer")
        .uid("committer")
        .set_parallelism(1)
        .set_max_parallelism(1);
}

fn manifests(table: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(table).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "manifest")).collect()
}

fn committed(table: &Path) -> Vec<u64> {
    let lines = |path| fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect::<Vec<_>>();
    let files = manifests(table).into_iter().flat_map(lines);
    files.flat_map(|name| lines(table.join(name))).map(|line| line.parse().unwrap()).collect()
}

fn build(env: &StreamExecutionEnvironment, ends: bool, table: &Path) {
    write_table(&numbers(env, ends).map(|number| number.to_string()), table.to_owned());
}

#[test]
fn each_record_is_committed_once_despite_failures_and_rescaling() {
    let table = tempfile::tempdir().unwrap();
    fail_and_rescale(|env, ends| build(env, ends, table.path()), "Committer", || manifests(table.path()).len());
    assert_complete(committed(table.path()));
}

#[test]
fn a_job_without_checkpoints_commits_once_at_its_end() {
    let table = tempfile::tempdir().unwrap();
    let env = crate::local_env(3);
    build(&env, true, table.path());
    env.execute("table").unwrap();
    assert_eq!(manifests(table.path()).len(), 1);
    assert_complete(committed(table.path()));
}
