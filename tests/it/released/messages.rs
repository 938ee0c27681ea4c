//! Messages that processes of a release have sent: relay requests, verifier messages, and phrases that carry a cause.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::ops::Range;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use perennial::testing::wire::{self, End, Input, Said};
use perennial_examples::verified_sums::{Sum, Sums};
use perennial_rpc::executor::relay::{self, Question, Upload};
use perennial_types::frozen_text::{self, FailureCause};
use perennial_types::{FileDigest, JobGraph};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{ensure_kept, releases_with};
use crate::LIMIT;

/// Fails if the decoded value lacks or changes any part of the JSON. A renamed field with a default would otherwise pass.
fn ensure_lossless(json: &[u8], decoded: &impl Serialize) -> Result<()> {
    ensure_kept(&serde_json::from_slice(json)?, &serde_json::to_value(decoded)?)
}

/// Decodes a file without losing any of its fields.
pub(super) fn decoded_json<T: DeserializeOwned + Serialize>(path: &Path) -> Result<T> {
    let decode = || {
        let json = fs::read(path)?;
        let decoded = serde_json::from_slice(&json)?;
        ensure_lossless(&json, &decoded).map(|()| decoded)
    };
    decode().with_context(|| path.display().to_string())
}

/// A connection to the relay of a release. The writer has checked the values against the files in the JobManager's store.
struct Exchange<T> {
    question: Question,
    /// The rest of the request.
    payload: Vec<u8>,
    answer: Vec<u8>,
    values: T,
}

#[derive(Deserialize)]
struct ReadValues {
    digest: FileDigest,
    ranges: Vec<Range<u64>>,
    /// The bytes of each range.
    contents: Vec<Vec<u8>>,
}

#[derive(Deserialize)]
struct UploadValues {
    digest: FileDigest,
    path: String,
    bytes: u64,
    crc: u32,
    lease_ms: u64,
}

impl<T: DeserializeOwned> Exchange<T> {
    fn read(directory: &Path, kind: &str) -> Result<Self> {
        let read = |extension| fs::read(directory.join(kind).with_extension(extension));
        let request = read("request")?;
        let (question, payload) = request.split_first_chunk().context("the request is too short")?;
        let values = serde_json::from_slice(&read("json")?)?;
        Ok(Self { question: *question, payload: payload.to_vec(), answer: read("answer")?, values })
    }

    /// Gives today's client the recorded answer, and returns its result. Fails unless the client has sent the recorded request.
    fn replay<R>(&self, client: impl FnOnce(&Path) -> io::Result<R>) -> Result<R> {
        let directory = tempfile::tempdir()?;
        let socket = directory.path().join("relay");
        let listener = UnixListener::bind(&socket)?;
        let (expected, answer) = ([&self.question[..], &self.payload].concat(), self.answer.clone());
        let mut request = vec![0; expected.len()];
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept()?;
            stream.read_exact(&mut request)?;
            stream.write_all(&answer).map(|()| request)
        });
        let result = client(&socket)?;
        assert_eq!(server.join().ok().context("the server has panicked")??, expected);
        Ok(result)
    }
}

#[test]
fn relay_requests_of_a_release_are_read_and_its_answers_understood() -> Result<()> {
    for release in releases_with("relay.tar.gz")? {
        let files = release.unpacked("relay")?;

        let single = Exchange::<ReadValues>::read(files.path(), "range")?;
        let ReadValues { digest, ranges, contents } = &single.values;
        let range = ranges.first().context("the request has no range")?;
        assert_eq!(relay::decode(&single.question), Some((*digest, range.clone())));
        assert_eq!(*contents, [single.replay(|socket| relay::ask(socket, *digest, range.clone(), LIMIT))?]);

        let batch = Exchange::<ReadValues>::read(files.path(), "batch")?;
        let ReadValues { digest, ranges, contents } = &batch.values;
        assert_eq!(relay::decode_batch(&batch.question), Some((*digest, batch.payload.len())));
        assert_eq!(relay::decode_ranges(&batch.payload), Some((ranges.clone(), contents.concat().len() as u64)));
        let read = batch.replay(|socket| relay::ask_batch(socket, *digest, &mut ranges.iter().cloned(), LIMIT))?;
        assert_eq!(*contents, read);

        let upload = Exchange::<UploadValues>::read(files.path(), "upload")?;
        let UploadValues { digest, ref path, bytes, crc, lease_ms } = upload.values;
        let (decoded, path_bytes) = Upload::decode(&upload.question).context("the request is not an upload")?;
        let decoded = Upload { path: path.into(), ..decoded };
        assert_eq!(decoded, Upload { path: path.into(), bytes, crc, lease: Duration::from_millis(lease_ms) });
        assert_eq!(path_bytes, path.len());
        assert_eq!(upload.replay(|socket| decoded.request(socket, LIMIT, &AtomicBool::new(false)))?, digest);
    }
    Ok(())
}

/// Takes the next verifier message from a stream, without losing any of its fields.
fn receive<T: DeserializeOwned + Serialize>(stream: &mut &[u8]) -> Result<T> {
    let mut line = Vec::new();
    stream.read_until(b'\n', &mut line)?;
    let message = wire::receive(line.as_slice())?;
    ensure_lossless(&line, &message).map(|()| message)
}

fn receive_all<T: DeserializeOwned + Serialize>(path: &Path) -> Result<Vec<T>> {
    let bytes = fs::read(path)?;
    bytes.split_inclusive(|byte| *byte == b'\n').map(|mut line| receive(&mut line)).collect()
}

/// The results that a sink has committed, from its messages and the verifier's answers.
fn committed_results(mut messages: &[u8], mut answers: &[u8]) -> Result<Vec<String>> {
    let hello = receive(&mut messages)?;
    ensure!(matches!(&hello, Said::Hello(task) if task.end == End::Sink), "{hello:?}");
    let (mut prepared, mut committed) = (BTreeMap::new(), Vec::new());
    while !messages.is_empty() {
        match receive(&mut messages)? {
            Said::Slice(_) => {}
            Said::Prepare { bytes, .. } => {
                let results = io::read_to_string(messages.by_ref().take(bytes))?;
                prepared.insert(receive::<u64>(&mut answers)?, results);
            }
            Said::Commit(transaction) => {
                assert_eq!(receive::<u64>(&mut answers)?, transaction);
                let results = prepared.remove(&transaction).context("the transaction is not prepared")?;
                committed.extend(results.lines().map(str::to_owned));
            }
            other => bail!("{other:?} is unexpected"),
        }
    }
    Ok(committed)
}

/// The job `verified_sums` has read 200 numbers per second. Its sink has committed the results of all numbers that the source was given.
#[test]
fn verifier_messages_of_a_release_are_read() -> Result<()> {
    for release in releases_with("verifier.tar.gz")? {
        let files = release.unpacked("verifier")?;
        let path = |name| files.path().join(name);
        let inputs: Vec<Input> = receive_all(&path("to-source"))?;
        let Some(&Input { rate: 200, limit, is_whole: true, .. }) = inputs.last() else { bail!("{inputs:?}") };
        let said: Vec<Said> = receive_all(&path("from-source"))?;
        let [Said::Hello(task), Said::Slice(slice), ..] = said.as_slice() else { bail!("{said:?}") };
        assert_eq!((task.end, task.subtask, task.attempt, task.restored), (End::Source, 0, 0, None));
        ensure!((1..=limit).contains(&slice.records), "{slice:?}");

        let mut committed = committed_results(&fs::read(path("from-sink"))?, &fs::read(path("to-sink"))?)?;
        let line = |Sum { partition, key, count, sum }| {
            format!("Sum {{ partition: {partition}, key: {key}, count: {count}, sum: {sum} }}")
        };
        let mut expected = Vec::from_iter(Sums::new(12, 10).expected(limit).map(line));
        committed.sort();
        expected.sort();
        assert_eq!(committed, expected);
    }
    Ok(())
}

/// Each file has the release's text for the cause in its name.
#[test]
fn phrases_of_a_release_give_their_causes() -> Result<()> {
    for release in releases_with("phrases.tar.gz")? {
        let files = release.unpacked("phrases")?;
        let text = |name| fs::read_to_string(files.path().join(name)).map(|text| text.trim_end().to_owned());
        for (name, cause) in [
            ("disk-full", FailureCause::DiskFull),
            ("damaged-checkpoint", FailureCause::DamagedCheckpoint),
            ("unreadable-state", FailureCause::DamagedFile),
            ("verifier-unreachable", FailureCause::VerifierUnreachable),
        ] {
            assert_eq!(FailureCause::decode(&text(name)?), Some(cause), "{name}");
        }

        let graph: JobGraph = serde_json::from_str(&text("graph-with-warning.json")?)?;
        let operators = graph.vertices.iter().flat_map(|vertex| &vertex.operators);
        let warnings =
            Vec::from_iter(operators.filter_map(|operator| operator.definition()).flat_map(|it| it.warnings));
        ensure!(matches!(&warnings[..], [only] if frozen_text::is_parallelism_warning(only)), "{warnings:?}");
    }
    Ok(())
}

#[test]
fn the_mark_of_planner_3_keeps_its_text() -> Result<()> {
    let mut definition = perennial_types::layout::Definition::default();
    definition.differs_from_planner_2 = true;
    ensure!(
        serde_json::to_string(&definition)? == r#"{"scope":"","parts":{},"sources":[],"differs_from_planner_2":true}"#
    );
    ensure!(serde_json::to_string(&perennial_types::layout::OlderPlan::SecondPlanner)? == r#""second-planner""#);
    Ok(())
}

#[test]
fn the_marks_of_a_default_time_zone_keep_their_texts() -> Result<()> {
    let mut definition = perennial_types::layout::Definition::default();
    definition.has_default_zone = true;
    ensure!(serde_json::to_string(&definition)? == r#"{"scope":"","parts":{},"sources":[],"has_default_zone":true}"#);
    let plan = perennial_types::layout::OlderPlan::TimeZone("Asia/Taipei".to_owned());
    ensure!(serde_json::to_string(&plan)? == r#"{"time-zone":"Asia/Taipei"}"#);
    Ok(())
}

#[test]
fn the_time_of_a_batch_query_keeps_its_texts() -> Result<()> {
    let mut definition = perennial_types::layout::Definition::default();
    definition.query_time_ms = Some(7);
    ensure!(serde_json::to_string(&definition)? == r#"{"scope":"","parts":{},"sources":[],"query_time_ms":7}"#);
    ensure!(serde_json::to_string(&perennial_types::layout::OlderPlan::QueryTime(7))? == r#"{"query-time":7}"#);
    Ok(())
}

#[test]
fn the_mark_of_a_materialized_table_keeps_its_text() -> Result<()> {
    let mut definition = perennial_types::layout::Definition::default();
    ensure!(serde_json::to_string(&definition)? == r#"{"scope":"","parts":{},"sources":[]}"#);
    definition.is_materialized = true;
    ensure!(serde_json::to_string(&definition)? == r#"{"scope":"","parts":{},"sources":[],"is_materialized":true}"#);
    Ok(())
}
