//! The job under test, and what it has to put out.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use perennial::testing::wire::REFERENCE;
use perennial_commands::args::ChaosRun;
use perennial_examples::verified_sums::Sums;
use perennial_types::{ArtifactManifest, attach_files};
use serde_json::Value;
use tempfile::TempDir;

use crate::check::{Comparison, final_rows};
use crate::console;
use crate::evidence::PREPARED;
use crate::journal::Journal;
use crate::scenario::Load;
use crate::shell::Program;
use crate::sql::{PlanScript, SinkCopies, Sql, is_script};
use crate::store::Store;

/// Time for a run without faults.
const REFERENCE_LIMIT: Duration = Duration::from_secs(3600);

/// Time for an executable to list its jobs or functions.
const DESCRIBE_LIMIT: Duration = Duration::from_secs(30);

/// A job with a verifiable source and sink.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) artifact: PathBuf,
    name: String,
    /// The user's arguments. `None` for the built-in job, whose arguments follow from the scenario.
    args: Option<Vec<String>>,
    /// For a SQL job. The directory holds its artifact and a copy of its script.
    sql: Option<Arc<(Sql, TempDir)>>,
}

impl Job {
    /// Compiles the user's crate if `--job` names a directory.
    pub(crate) fn of(options: &ChaosRun, plan_script: PlanScript) -> Result<Self> {
        let Some(path) = &options.workload.job else {
            let (artifact, name) = (std::env::current_exe()?, "verified_sums".to_owned());
            return Ok(Self { artifact, name, args: None, sql: None });
        };
        if is_script(path) {
            return Self::of_script(
                &std::env::current_exe()?,
                path,
                Sql::new(plan_script(path, None)?, options)?,
                options,
            );
        }
        let artifact = if path.is_dir() { compile(path)? } else { path.clone() };
        if let Some(functions) = sql_functions(&artifact) {
            let name = match options.workload.args.as_slice() {
                [] => "job.sql",
                [flag, name] if flag == "--file" => name,
                _ => bail!(
                    "a SQL program (an executable with user-defined SQL functions) takes only the arguments \
                    `--file SCRIPT`"
                ),
            };
            let script = if path.is_dir() { path.join(name) } else { name.into() };
            return Self::of_script(
                &artifact,
                &script,
                Sql::new(plan_script(&script, Some(&functions))?, options)?,
                options,
            );
        }
        Ok(Self { artifact, name: options.workload.name.clone(), args: Some(options.workload.args.clone()), sql: None })
    }

    /// The executable with the script attached, so that the script reaches every machine.
    fn of_script(executable: &Path, path: &Path, sql: Sql, options: &ChaosRun) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        perennial_types::private::restrict(directory.path());
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let script = directory.path().join(&name);
        fs::copy(path, &script).with_context(|| format!("cannot read {}", path.display()))?;
        let artifact = directory.path().join("perennial");
        let mut file = File::options().write(true).create_new(true).mode(0o700).open(&artifact)?;
        attach_files(File::open(executable)?, [(name.clone(), File::open(script)?)], &mut file)?;
        Ok(Self {
            artifact,
            name: perennial_commands::sql::JOB.to_owned(),
            args: Some([vec![format!("--file={name}")], sql.script.arguments(options.committed.is_some())].concat()),
            sql: Some(Arc::new((sql, directory))),
        })
    }

    pub(crate) fn sql(&self) -> Option<&Sql> {
        self.sql.as_deref().map(|(sql, _)| sql)
    }

    /// The script, if the run is meant to test its sinks.
    pub(crate) fn sql_with_sinks(&self) -> Option<&Sql> {
        self.sql().filter(|_| !self.args.iter().flatten().any(|argument| *argument == reference_argument()))
    }

    /// The job without the sinks that it wraps, which would get the same results from each run.
    pub(crate) fn without_own_sinks(mut self) -> Self {
        let argument = reference_argument();
        if let Some(args) = self.args.as_mut().filter(|args| !args.contains(&argument)) {
            args.insert(0, argument);
        }
        self
    }

    /// The job that writes to new copies of its SQL sinks, and those copies. Files go below `scratch`.
    pub(crate) fn with_copies(&self, scratch: &Path) -> Result<(Self, Option<Box<dyn SinkCopies>>)> {
        let mut job = self.clone();
        let Some(sql) = self.sql_with_sinks().filter(|sql| !sql.copied.is_empty()) else { return Ok((job, None)) };
        let directory = std::path::absolute(scratch.join("tables"))?;
        let copies = sql.script.create_copies(sql.has_directory.then_some(&directory))?;
        job.args.get_or_insert_default().extend(copies.arguments());
        Ok((job, Some(copies)))
    }

    pub(crate) fn comparison(&self, options: &ChaosRun) -> Comparison {
        let given = Comparison::of(options);
        Comparison { tolerance: given.tolerance.or_else(|| self.sql()?.script.tolerance()), ..given }
    }

    pub(crate) fn name(&self, load: &Load) -> &str {
        if self.args.is_none() && load.graph.is_some() { "verified_graph" } else { &self.name }
    }

    pub(crate) fn arguments(&self, load: &Load, store: &Store) -> Vec<String> {
        let built_in = || {
            let keys = format!("--keys={}", load.keys);
            match &load.graph {
                Some(words) => vec![keys, format!("--graph={}", words.join(",")), format!("--rate={}", load.rate)],
                None => vec![keys, format!("--every={}", load.every), format!("--delay-ms={}", load.delay_ms)],
            }
        };
        [store.arguments().to_vec(), self.args.clone().unwrap_or_else(built_in)].concat()
    }

    /// Whether the expected output comes from a run of the job itself, which may differ from one time to the next.
    pub(crate) fn is_its_own_reference(&self) -> bool {
        self.args.is_some()
    }

    /// Writes the output of so many records without faults.
    pub(crate) fn write_expected(&self, load: &Load, records: u64, file: &Path) -> Result<()> {
        let draft = file.with_extension("draft");
        if self.is_its_own_reference() {
            fs::write(&draft, self.clone().without_own_sinks().run_locally(load, records)?)?;
        } else {
            let mut lines = BufWriter::new(File::create(&draft)?);
            match load.parse_graph()? {
                Some(graph) => graph.expected(records).iter().try_for_each(|line| writeln!(lines, "{line:?}"))?,
                None => {
                    Sums::new(load.keys, load.every).expected(records).try_for_each(|sum| writeln!(lines, "{sum:?}"))?
                }
            }
            lines.flush()?;
        }
        Ok(fs::rename(draft, file)?)
    }

    /// The results of a user's job in a process of its own, without a cluster.
    pub(crate) fn run_locally(&self, load: &Load, records: u64) -> Result<String> {
        let directory = tempfile::tempdir()?;
        let journal = Journal::create(directory.path())?;
        let store = Store::start(Ipv4Addr::LOCALHOST.into(), load.rate, &journal)?;
        store.end(records, 1);
        let mut command = Command::new(&self.artifact);
        // Without a cluster, a job finds its attached files in the working directory.
        command.current_dir(self.sql.as_deref().map_or(&directory, |(_, files)| files));
        command.args(["-c", &self.name, "-p", &load.parallelism.to_string(), "--"]);
        let mut program = Program::start(command.args(self.arguments(load, &store)))?;
        program.wait(REFERENCE_LIMIT, console::is_interrupted).context("the job fails even without faults")?;
        let now = journal.now();
        ensure!(now.broken.is_none(), "{}", now.broken.clone().unwrap_or_default());
        ensure!(
            now.transactions.iter().all(|(_, is_committed)| *is_committed),
            "the job restarted without a fault, \
            in the run that computes the expected results"
        );
        let lines = fs::read_to_string(directory.path().join(PREPARED))?;
        Ok(if self.sql.is_some() { final_rows(&lines) } else { lines })
    }
}

/// The signatures of an executable's functions, if it is a `SqlProgram`.
fn sql_functions(artifact: &Path) -> Option<String> {
    let ask = |role| {
        let mut program = Program::start_with_separate_errors(Command::new(artifact).arg(role)).ok()?;
        Some(program.wait(DESCRIBE_LIMIT, console::is_interrupted).ok()?.lines().last()?.to_owned())
    };
    let manifest: ArtifactManifest = serde_json::from_str(&ask("describe")?).ok()?;
    (manifest.jobs == [perennial_commands::sql::JOB]).then(|| ask("functions"))?
}

fn reference_argument() -> String {
    format!("--{REFERENCE}=true")
}

/// Compiles a crate in the shortest time: without optimisation and debug information, in a profile of its own.
fn compile(directory: &Path) -> Result<PathBuf> {
    ensure!(
        directory.join("Cargo.toml").is_file(),
        "the job path {} is not an executable, and has no Cargo.toml to build one from",
        directory.display()
    );
    let mut cargo = Command::new("cargo");
    cargo.current_dir(directory).args(["build", "--profile", "chaos", "--message-format", "json-render-diagnostics"]);
    for setting in ["inherits='dev'", "debug=false", "incremental=false", "strip=true"] {
        cargo.arg("--config").arg(format!("profile.chaos.{setting}"));
    }
    let output = cargo.stderr(Stdio::inherit()).output().context("cannot start cargo")?;
    ensure!(output.status.success(), "{} does not compile", directory.display());
    let executable =
        |line: &str| Some(serde_json::from_str::<Value>(line).ok()?.get("executable")?.as_str()?.to_owned());
    match &String::from_utf8_lossy(&output.stdout).lines().filter_map(executable).collect::<Vec<_>>()[..] {
        [only] => Ok(only.into()),
        all => bail!(
            "the job's crate builds {} executables; pass one of them with \
            --job: {}",
            all.len(),
            all.join(", ")
        ),
    }
}
