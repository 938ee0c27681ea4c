//! A pipeline's life: its input arrives in rounds, and meanwhile the job fails, is rescaled, or resumes with an edited query.
//!
//! After each round the sink has to equal PostgreSQL's result for the current query over all input. An edit that cannot keep this rule
//! has to be refused, and the old query then resumes.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use fastrand::Rng;
use perennial::testing::TestJob;
use perennial::{Args, JobError, StreamExecutionEnvironment};
use perennial_test_servers::postgres::{Server, Session};
use perennial_types::error_chain;
use serde_json::{Value, json};

use super::pattern::{self, Pattern};
use super::queries::{self, Generator};
use super::tables::{self, NAMES};
use super::{FAILURES_MAX, Table, jdbc, parse, seeds};

const ROUNDS: usize = 4;

/// Each file ends with a row from this id on. Queries do not see it, and its copy in the table `seen` shows that the file was read.
const FIRST_MARKER: usize = 1000;

const LIMIT: Duration = Duration::from_secs(60);

/// Parts of the errors with which a savepoint is refused.
const REFUSALS: [&str; 5] =
    ["the query has changed", "Start without state", "cannot be read", "is new", "allowNonRestoredState"];

/// An edit replaces one occurrence of either text with the other.
const REPLACEMENTS: [(&str, &str); 12] = [
    ("SUM(", "MAX("),
    ("MIN(", "MAX("),
    ("COUNT(x", "COUNT(DISTINCT x"),
    ("x.a", "x.b"),
    ("y.a", "y.b"),
    ("(x.b)", "(COALESCE(x.b, 0))"),
    (" <= ", " < "),
    (" AND ", " OR "),
    (" ASC ", " DESC "),
    ("x LEFT JOIN", "x JOIN"),
    ("FROM keyed)", "FROM keyed WHERE b > 1)"),
    ("FROM appended)", "FROM appended WHERE b > 1)"),
];

/// An error describes what went wrong.
type Checked<T = ()> = Result<T, String>;

#[derive(Debug, Default)]
struct Edits {
    /// These keep the meaning, and have to be accepted.
    equivalent: u32,
    accepted: u32,
    refused: u32,
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_sink_equals_its_query_through_edits_restarts_rescales_and_repeated_changes() {
    let server = Server::start();
    server.sql("CREATE TABLE results (a INT PRIMARY KEY, b INT, s TEXT); CREATE TABLE seen (id INT PRIMARY KEY)");
    let (mut session, mut edits, mut failures) = (server.session(), Edits::default(), Vec::new());
    for seed in seeds(30) {
        let dir = tempfile::tempdir().unwrap();
        let mut life = Life::new(seed, dir.path(), &server, &mut session);
        if let Err(failure) = life.play(&mut edits) {
            failures.push(format!("seed {seed}: {failure}\n{}", life.log.join("\n")));
        }
        if failures.len() == FAILURES_MAX {
            break;
        }
    }
    println!("{edits:?}");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
    assert!(seeds(30).count() < 30 || edits.equivalent.min(edits.refused) > 0, "too few edits to prove anything");
}

struct Life<'a> {
    rng: Rng,
    dir: &'a Path,
    server: &'a Server,
    session: &'a mut Session,
    /// The Debezium messages of each table.
    changes: Vec<Vec<Value>>,
    /// Whether the changelog with a primary key repeats changes, as after a crash of Debezium.
    has_repeats: bool,
    pattern: Pattern,
    query: String,
    /// An edit has given the query another plan in the current planner, so it keeps that of the first version.
    keeps_first_plan: bool,
    log: Vec<String>,
}

impl<'a> Life<'a> {
    fn new(seed: u64, dir: &'a Path, server: &'a Server, session: &'a mut Session) -> Self {
        let mut rng = Rng::with_seed(seed);
        let changes = NAMES.map(|name| {
            fs::create_dir(dir.join(name)).unwrap();
            let (changes, mut rows) = tables::changelog(&mut rng, name == "keyed");
            for round in 1..=ROUNDS {
                let (start, end) = (rows.len() * (round - 1) / ROUNDS, rows.len() * round / ROUNDS);
                pattern::add_times(&mut rng, rows.iter_mut().take(end).skip(start), round);
            }
            let inserts = rows.into_iter().map(|row| json!({ "after": row, "op": "c" }));
            if name == "appended" { inserts.collect() } else { changes }
        });
        let (query, has_repeats) = (random_query(&mut rng), rng.u32(..3) == 0);
        let pattern = Pattern::random(&mut rng);
        let log = vec![format!("repeats: {has_repeats}; {pattern:?}; {query}")];
        Self {
            rng,
            dir,
            server,
            session,
            changes: changes.into(),
            has_repeats,
            pattern,
            query,
            keeps_first_plan: false,
            log,
        }
    }

    fn play(&mut self, edits: &mut Edits) -> Checked {
        self.session.sql("DELETE FROM results; DELETE FROM seen");
        let env = self.job(&self.query.clone()).map_err(|error| error.to_string())?;
        let mut job = TestJob::start(&env).map_err(describe)?;
        for round in 1..=ROUNDS {
            self.write_files(round);
            match self.rng.u32(..if round == 1 { 1 } else { 6 }) {
                0 => {}
                1 => {
                    self.log.push(format!("round {round}: restart"));
                    job.fail_all().map_err(describe)?;
                }
                2 => job = self.resume(job, self.query.clone(), None)?,
                3 => {
                    let query = self.equivalent_query();
                    job = self.resume(job, query, None)?;
                    edits.equivalent += 1;
                }
                _ => {
                    let query = self.edited_query();
                    job = self.resume(job, query, Some(edits))?;
                }
            }
            self.compare(&job, round)?;
        }
        job.cancel().map(drop).map_err(describe)
    }

    /// A job with a random parallelism, chained or not.
    fn job(&mut self, query: &str) -> Result<StreamExecutionEnvironment, perennial_sql::Error> {
        let (parallelism, is_chained) = (self.rng.u32(1..=3), self.rng.u32(..4) > 0);
        self.log.push(format!("parallelism {parallelism}, chained: {is_chained}"));
        let mut script = format!(
            "SET 'parallelism.default' = '{parallelism}'; SET 'pipeline.operator-chaining.enabled' = '{is_chained}';
            SET 'table.exec.source.cdc-events-duplicate' = '{}';
            CREATE TABLE results (a INT PRIMARY KEY NOT ENFORCED, b INT, s STRING) WITH ({});
            CREATE TABLE seen (id INT PRIMARY KEY NOT ENFORCED) WITH ({}, 'sink.parallelism' = '1');",
            self.has_repeats,
            jdbc(self.server, "results"),
            jdbc(self.server, "seen"),
        );
        for name in NAMES {
            let key = if name == "keyed" { " PRIMARY KEY NOT ENFORCED" } else { "" };
            let format = if name == "appended" { "json" } else { "debezium-json" };
            let exact = if name == "unkeyed" { super::tables::EXACT } else { "" };
            script += &format!(
                "CREATE TABLE all_{name} (id INT{key}, a INT, b INT, s STRING)
                WITH ('connector' = 'filesystem', 'path' = '{}', 'format' = '{format}', 'source.monitor-interval' = '10 ms'{exact});
                CREATE VIEW {name} AS SELECT * FROM all_{name} WHERE id < {FIRST_MARKER};",
                self.dir.join(name).display()
            );
        }
        let monitored = ", 'source.monitor-interval' = '10 ms'";
        script += &self.pattern.for_perennial(&self.dir.join("appended"), monitored, FIRST_MARKER);
        let sources = NAMES.map(|name| format!("all_{name}")).into_iter().chain([pattern::INPUT.to_owned()]);
        let markers = sources.map(|table| format!("SELECT id FROM {table} WHERE id >= {FIRST_MARKER}"));
        let markers = Vec::from_iter(markers).join(" UNION ALL ");
        script += &format!("EXECUTE STATEMENT SET BEGIN INSERT INTO results {query}; INSERT INTO seen {markers}; END");
        let (script, secrets) = perennial_sql_planner::secrets::extract(&script);
        let env = StreamExecutionEnvironment::local();
        env.enable_checkpointing(Duration::from_secs(3600))
            .set_option("pipeline.sql.secrets", &json!(secrets).to_string());
        let planner = self.keeps_first_plan.then(|| "--planner=1".to_owned());
        perennial_sql::job::build(
            &env,
            &Args::new([format!("--script={script}")].into_iter().chain(planner).collect()),
        )?;
        Ok(env)
    }

    /// Stops the job, and resumes it with a query. With `edits`, that query may be invalid or refused.
    fn resume(&mut self, job: TestJob, query: String, edits: Option<&mut Edits>) -> Checked<TestJob> {
        self.log.push(format!("resume with {query}"));
        let env = match self.job(&query) {
            Ok(env) => env,
            Err(_) if edits.is_some() => return Ok(job),
            Err(error) => return Err(error.to_string()),
        };
        let savepoint = job.stop().map_err(describe)?;
        let start = |env| {
            let job = TestJob::start_from(&savepoint, &env)?;
            job.checkpoint().map(|()| job)
        };
        let mut started = start(env).map_err(describe);
        // As the client does.
        if started.as_ref().is_err_and(|error| error.contains("`--planner 1`")) {
            self.keeps_first_plan = true;
            started = start(self.job(&query).map_err(|error| error.to_string())?).map_err(describe);
        }
        match (started, edits) {
            (Ok(job), edits) => {
                edits.into_iter().for_each(|edits| edits.accepted += 1);
                self.query = query;
                Ok(job)
            }
            (Err(error), Some(edits)) if REFUSALS.iter().any(|refusal| error.contains(refusal)) => {
                edits.refused += 1;
                self.log.push("refused".to_owned());
                start(self.job(&self.query.clone()).map_err(|error| error.to_string())?).map_err(describe)
            }
            (Err(error), _) => Err(error),
        }
    }

    fn equivalent_query(&mut self) -> String {
        let query = &self.query;
        match self.rng.u32(..3) {
            0 => format!("SELECT a, b, s FROM ({query}) wrapped"),
            1 => format!("SELECT c AS a, b, s FROM (SELECT s, b, a AS c FROM ({query}) inside) renamed"),
            _ => format!("WITH named AS ({query}) SELECT * FROM named"),
        }
    }

    fn edited_query(&mut self) -> String {
        let pairs = REPLACEMENTS.iter().flat_map(|&(one, other)| [(one, other), (other, one)]);
        let places =
            pairs.flat_map(|(old, new)| self.query.match_indices(old).map(move |(at, _)| (at..at + old.len(), new)));
        let Some((range, new)) = self.rng.choice(Vec::from_iter(places)).filter(|_| self.rng.u32(..6) > 0) else {
            return random_query(&mut self.rng);
        };
        let mut query = self.query.clone();
        query.replace_range(range, new);
        query
    }

    fn write_files(&mut self, round: usize) {
        for ((name, changes), number) in NAMES.into_iter().zip(&self.changes).zip(0..) {
            let (mut start, end) = (changes.len() * (round - 1) / ROUNDS, changes.len() * round / ROUNDS);
            if self.has_repeats && name == "keyed" {
                start = self.rng.usize(..=start);
            }
            let id = FIRST_MARKER + round * NAMES.len() + number;
            let marker = json!({ "after": { "id": id, "ms": pattern::end_of_round(round) }, "op": "c" });
            let messages = changes.iter().take(end).skip(start).chain([&marker]);
            let lines =
                messages.filter_map(|message| if name == "appended" { message.get("after") } else { Some(message) });
            let hidden = self.dir.join(name).join(".next");
            fs::write(&hidden, lines.map(|line| line.to_string() + "\n").collect::<String>()).unwrap();
            fs::rename(&hidden, hidden.with_file_name(format!("{round}.json"))).unwrap();
        }
    }

    fn expected(&mut self, round: usize) -> Table {
        let mut script = "SET jit = off; DISCARD TEMP;".to_owned();
        for (name, changes) in NAMES.into_iter().zip(&self.changes) {
            let mut rows = Vec::new();
            for change in changes.iter().take(changes.len() * round / ROUNDS) {
                if let Some(old) = rows.iter().position(|row| Some(row) == change.get("before")) {
                    rows.remove(old);
                }
                rows.extend(change.get("after").filter(|row| !row.is_null()).cloned());
            }
            script += &tables::view(name, rows);
        }
        parse(&self.session.sql(&(script + &self.pattern.for_postgres() + &queries::for_postgres(&self.query))))
    }

    fn compare(&mut self, job: &TestJob, round: usize) -> Checked {
        let (expected, deadline) = (self.expected(round), Instant::now() + LIMIT);
        let mut has_read_all = false;
        loop {
            job.checkpoint().map_err(describe)?;
            if has_read_all {
                // The sink may still be committing.
                let actual = parse(&self.session.sql("SELECT * FROM results"));
                if actual == expected {
                    return Ok(());
                } else if Instant::now() > deadline {
                    return Err(format!("round {round}: expected {expected:?}\n but got {actual:?}"));
                }
            } else if Instant::now() > deadline {
                return Err(format!("the files of round {round} are not read"));
            } else {
                has_read_all = self.session.sql("SELECT count(*) FROM seen") == (round * NAMES.len()).to_string();
            }
        }
    }
}

fn random_query(rng: &mut Rng) -> String {
    Generator::new(rng.fork()).keyed_query(rng.u32(1..=3))
}

fn describe(error: JobError) -> String {
    error_chain(&error)
}
