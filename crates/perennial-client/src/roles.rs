//! Runs an artifact in its roles `describe` and `plan`, as child processes with a time limit.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use perennial_types::config::for_executable;
use perennial_types::{ArtifactManifest, JobGraph, PlanRequest, RequestId};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

/// Lines of a failed child's error output that are shown.
const STDERR_LINES_MAX: usize = 20;

/// Bytes of a line that are shown.
const LINE_BYTES_SHOWN: usize = 120;

/// Bytes at the end of what a child prints that are kept at least: the manifest of some thousand jobs.
const OUTPUT_BYTES_KEPT: usize = 256 << 10;

/// Bytes of a graph that are read: more than a submission may have.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// Variables that are no secrets; executors see the same.
const HARMLESS: [&str; 6] = ["PATH", "LANG", "LC_ALL", "TZ", "RUST_BACKTRACE", "TMPDIR"];

/// An artifact that was just written cannot be run while a fork elsewhere in this process holds it open, until its exec.
const BUSY_RETRIES: u32 = 50;
const BUSY_WAIT: Duration = Duration::from_millis(2);

/// What a job's builder made.
#[derive(Debug, Clone)]
pub struct Plan {
    /// What the artifact says of itself.
    pub manifest: ArtifactManifest,
    /// The job.
    pub graph: JobGraph,
}

/// Why an artifact did not say what it was asked.
#[derive(Debug, thiserror::Error)]
pub enum RoleError {
    /// It could not be started.
    #[error("cannot {}: the artifact (the job's executable) does not start", purpose(role))]
    Start {
        /// What it was asked.
        role: &'static str,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// It ended with an error: most often the job's builder refused its arguments.
    #[error("cannot {}: the artifact failed ({status}){stderr}", purpose(role))]
    Failed {
        /// What it was asked.
        role: &'static str,
        /// How it ended.
        status: ExitStatus,
        /// The end of its error output, each line on a line of its own; empty when it said nothing.
        stderr: String,
    },
    /// It did not end in time and was killed.
    #[error("cannot {}: the artifact did not finish within {limit_ms} ms (jobmanager.plan-timeout)", purpose(role))]
    TimedOut {
        /// What it was asked.
        role: &'static str,
        /// The limit in milliseconds.
        limit_ms: u128,
    },
    /// Its answer makes no sense.
    #[error("cannot {}: the artifact's output is invalid: {problem}", purpose(role))]
    Answer {
        /// What it was asked.
        role: &'static str,
        /// What is wrong with the answer.
        problem: String,
    },
}

/// What a role is for, in the words of an error.
fn purpose(role: &str) -> &'static str {
    if role == "plan" { "build the job graph" } else { "list the artifact's jobs" }
}

/// How an artifact is run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Conditions {
    /// Time it has for a role.
    pub(crate) limit: Duration,
    /// What it sees of this process's environment.
    pub(crate) environment: Environment,
}

/// What an artifact sees of this process's environment.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Environment {
    /// All of it: who runs it is its user.
    Whole,
    /// [`HARMLESS`]: this is a server, the rest may be its secrets.
    Harmless,
}

/// Asks an artifact what it is.
pub(crate) async fn describe(program: &Path, under: Conditions) -> Result<ArtifactManifest, RoleError> {
    const ROLE: &str = "describe";
    let said = run(ROLE, Command::new(program).arg(ROLE), under).await?;
    manifest_in(&said).ok_or_else(|| {
        let printed = String::from_utf8_lossy(&said);
        let problem = match printed.lines().find(|line| !line.trim().is_empty()) {
            Some(line) => {
                format!(
                    "the program printed `{}` instead of the list of its jobs: does its `main` run a `JobRegistry`?",
                    shortened(line)
                )
            }
            None => "the program printed nothing".to_owned(),
        };
        RoleError::Answer { role: ROLE, problem }
    })
}

/// The manifest is a line by itself. A program may print others before and behind it.
fn manifest_in(said: &[u8]) -> Option<ArtifactManifest> {
    said.split(|byte| *byte == b'\n').rev().find_map(|line| serde_json::from_slice(line).ok())
}

/// As much of a line as tells which it is.
fn shortened(line: &str) -> &str {
    line.get(..line.floor_char_boundary(LINE_BYTES_SHOWN)).unwrap_or(line)
}

/// Asks an artifact for the graph of a job.
pub(crate) async fn plan(program: &Path, request: &PlanRequest, under: Conditions) -> Result<JobGraph, RoleError> {
    const ROLE: &str = "plan";
    let start = |source| RoleError::Start { role: ROLE, source };
    let exchange = Exchange::new().map_err(start)?;
    let request = PlanRequest { config: for_executable(&request.config), ..request.clone() };
    let request = serde_json::to_vec(&request).map_err(|error| start(error.into()))?;
    tokio::fs::write(exchange.request(), request).await.map_err(start)?;
    let mut command = Command::new(program);
    command.arg(ROLE).arg("--request").arg(exchange.request()).arg("--output").arg(exchange.answer());
    run(ROLE, &mut command, under).await?;
    let answer = read_answer(&exchange.answer()).await.map_err(|error| RoleError::Answer {
        role: ROLE,
        problem: format!("the program exited successfully without writing a job graph: {error}"),
    })?;
    read(ROLE, &answer)
}

/// A directory for the files of one `plan`, removed with the value.
struct Exchange {
    dir: PathBuf,
}

impl Exchange {
    fn new() -> std::io::Result<Self> {
        let dir = std::env::temp_dir().join(format!("perennial-plan-{}", RequestId::random()));
        std::fs::DirBuilder::new().mode(0o700).create(&dir)?;
        Ok(Self { dir })
    }

    fn request(&self) -> PathBuf {
        self.dir.join("request.json")
    }

    fn answer(&self) -> PathBuf {
        self.dir.join("graph.json")
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.dir);
    }
}

async fn read_answer(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    tokio::fs::File::open(path).await?.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    Ok(answer)
}

/// Runs the artifact to its end, or kills it when the limit is over or the future is dropped. What it said on its standard output.
async fn run(role: &'static str, command: &mut Command, under: Conditions) -> Result<Vec<u8>, RoleError> {
    let start = |source| RoleError::Start { role, source };
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    if let Environment::Harmless = under.environment {
        command.env_clear().envs(HARMLESS.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
    }
    let mut busy = 0;
    let mut child = loop {
        match command.spawn() {
            Err(error) if error.kind() == std::io::ErrorKind::ExecutableFileBusy && busy < BUSY_RETRIES => {
                busy += 1;
                tokio::time::sleep(BUSY_WAIT).await;
            }
            spawned => break spawned.map_err(start)?,
        }
    };
    let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
    let ended = async { tokio::try_join!(child.wait(), ends(stdout), ends(stderr)) };
    let (status, said, complained) = match tokio::time::timeout(under.limit, ended).await {
        Ok(ended) => ended.map_err(start)?,
        Err(_) => return Err(RoleError::TimedOut { role, limit_ms: under.limit.as_millis() }),
    };
    if !status.success() {
        return Err(RoleError::Failed { role, status, stderr: last_lines(&complained) });
    }
    Ok(said)
}

/// Reads an output to its end, and keeps the last of it: a job's builder may print as much as it likes.
async fn ends(output: Option<impl AsyncRead + Unpin>) -> std::io::Result<Vec<u8>> {
    let mut kept = Vec::new();
    let Some(mut output) = output else { return Ok(kept) };
    while output.read_buf(&mut kept).await? > 0 {
        if kept.len() >= 2 * OUTPUT_BYTES_KEPT {
            kept.drain(..kept.len() - OUTPUT_BYTES_KEPT);
        }
    }
    Ok(kept)
}

fn read<T: serde::de::DeserializeOwned>(role: &'static str, json: &[u8]) -> Result<T, RoleError> {
    serde_json::from_slice(json).map_err(|error| RoleError::Answer { role, problem: error.to_string() })
}

fn last_lines(stderr: &[u8]) -> String {
    let text = String::from_utf8_lossy(stderr);
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let from = lines.len().saturating_sub(STDERR_LINES_MAX);
    lines.iter().skip(from).fold(String::new(), |shown, line| format!("{shown}\n  {line}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::script;

    const LIMIT: Duration = Duration::from_secs(120);
    const FREELY: Conditions = Conditions { limit: LIMIT, environment: Environment::Whole };

    #[tokio::test]
    async fn the_manifest_is_on_standard_output_and_the_graph_in_a_file() {
        let manifest =
            r#"{"protocol":{"min":1,"max":1},"library_version":"0.1.0","target":"x86_64-linux","jobs":["a","b"]}"#;
        let graph = r#"{"name":"'$(grep -c '"job":"b"' $3)'","vertices":[],"edges":[],"structural_hash":5}"#;
        let (_dir, program) = script(&format!(
            "if [ $1 = describe ]; then echo 'starting'; echo '{manifest}'; echo done; else echo chatter; echo '{graph}' > $5; fi"
        ));
        assert_eq!(describe(&program, FREELY).await.unwrap().jobs, ["a", "b"]);
        let request = PlanRequest { job: Some("b".to_owned()), ..PlanRequest::default() };
        let graph = plan(&program, &request, FREELY).await.unwrap();
        assert_eq!((graph.name.as_str(), graph.structural_hash), ("1", 5));
    }

    #[tokio::test]
    async fn a_failing_builder_shows_the_end_of_its_error_output() {
        let (_dir, program) = script("for i in $(seq 30); do echo line $i >&2; done; exit 3");
        let error = plan(&program, &PlanRequest::default(), FREELY).await.unwrap_err().to_string();
        assert!(
            error.starts_with("cannot build the job graph: the artifact failed (exit status: 3)\n  line 11\n"),
            "{error}"
        );
        assert!(error.ends_with("\n  line 30"), "{error}");
    }

    #[tokio::test]
    #[ignore = "depends on real time"]
    async fn a_builder_that_does_not_end_is_killed() {
        let (dir, program) = script("echo $$ > \"$(dirname $0)/pid\"; exec sleep 600");
        let error = plan(&program, &PlanRequest::default(), Conditions { limit: Duration::from_millis(300), ..FREELY })
            .await
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "cannot build the job graph: the artifact did not finish within 300 ms (jobmanager.plan-timeout)"
        );
        let pid = std::fs::read_to_string(dir.path().join("pid")).unwrap();
        let gone = async {
            while std::fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())).is_ok_and(|line| !line.is_empty()) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LIMIT, gone).await.expect("the child is killed");
    }

    #[tokio::test]
    async fn an_answer_that_is_missing_or_no_json_is_refused() {
        let (_dir, program) = script("echo nonsense");
        let error = describe(&program, FREELY).await.unwrap_err().to_string();
        let expected = "cannot list the artifact's jobs: the artifact's output is invalid: the program printed `nonsense` \
             instead of the list of its jobs";
        assert!(error.starts_with(expected), "{error}");
        let error = plan(&program, &PlanRequest::default(), FREELY).await.unwrap_err().to_string();
        assert!(error.contains("the program exited successfully without writing a job graph"), "{error}");
    }

    #[tokio::test]
    async fn a_server_shows_an_artifact_nothing_of_its_environment_and_keeps_little_of_what_it_prints() {
        let (_dir, program) = script(
            "head -c 3000000 /dev/zero | tr '\\0' x; echo; test -n \"$CARGO_MANIFEST_DIR\" && echo seen >&2; test -n \"$PATH\"; exit 3",
        );
        let said = |environment| {
            let program = program.clone();
            async move { describe(&program, Conditions { limit: LIMIT, environment }).await.unwrap_err().to_string() }
        };
        assert!(said(Environment::Whole).await.ends_with("\n  seen"));
        assert!(said(Environment::Harmless).await.ends_with("(exit status: 3)"));
        let (_dir, program) = script("head -c 3000000 /dev/zero; echo end");
        let said = run("describe", &mut Command::new(&program), FREELY).await.unwrap();
        assert!(said.ends_with(b"end\n") && said.len() < 2 * OUTPUT_BYTES_KEPT + 8192, "{}", said.len());
    }
}
