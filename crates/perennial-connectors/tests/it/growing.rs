//! Files that are still written while a job monitors their directory.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::testing::TestJob;
use perennial_connectors::prelude::*;
use perennial_formats::{AvroFile, Parquet, SerializationSchema};
use serde::{Deserialize, Serialize};

use crate::{env, sorted, text_of};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record, Serialize, Deserialize)]
struct Order {
    id: i64,
}

fn append(path: &Path, bytes: &[u8]) {
    File::options().create(true).append(true).open(path).unwrap().write_all(bytes).unwrap();
}

/// A job that monitors files, and a function that takes the records which it has committed.
fn monitor<T: Record>(source: FileSource<T>, parallelism: u32) -> (StreamExecutionEnvironment, impl Fn() -> Vec<T>) {
    let env = env(parallelism);
    // So rarely that only the test takes checkpoints.
    env.enable_checkpointing(Duration::from_secs(3600));
    let output = env.read_files(source.monitor_continuously(Duration::from_millis(10))).uid("in").collect();
    (env, move || output.take())
}

/// Takes checkpoints until the job has committed at least so many further records.
fn committed<T: Ord>(job: &TestJob, take: &impl Fn() -> Vec<T>, count: usize) -> Vec<T> {
    let (mut records, deadline) = (Vec::new(), Instant::now() + Duration::from_secs(120));
    while records.len() < count {
        assert!(Instant::now() < deadline, "{} of {count} records", records.len());
        job.checkpoint().unwrap();
        records.extend(take());
    }
    sorted(records)
}

#[test]
fn a_growing_file_is_read_whole_through_a_failure_and_a_rescale_and_a_rewritten_one_fails_the_job() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("orders.csv");
    let source = || FileSource::<(u32, u32)>::csv(directory.path()).with_header();
    let (env, take) = monitor(source(), 1);
    let job = TestJob::start(&env).unwrap();
    append(&path, b"id,amount\n1,1000\n2,10");
    assert_eq!(committed(&job, &take, 1), [(1, 1000)]);
    append(&path, b"00\n3,1");
    job.fail_all().unwrap();
    assert_eq!(committed(&job, &take, 1), [(2, 1000)]);
    append(&path, b"0");
    let savepoint = job.stop().unwrap();

    append(&path, b"00\n4,1000");
    let (env, take) = monitor(source(), 3);
    let job = TestJob::start_from(&savepoint, &env).unwrap();
    assert_eq!(committed(&job, &take, 2), [(3, 1000), (4, 1000)]);
    fs::write(&path, "id,amount\n5,1\n").unwrap();
    let error = text_of(job.wait().unwrap_err());
    assert!(error.contains("orders.csv was replaced") && error.contains("rename it"), "{error}");
}

#[test]
fn tables_that_arrive_in_pieces_are_read_once() {
    let directory = tempfile::tempdir().unwrap();
    let orders = Vec::from_iter((0..100).map(|id| Order { id }));
    let [avro, parquet] = ["avro", "parquet"].map(|name| directory.path().join(name));
    let (mut avro_bytes, mut parquet_bytes) = (Vec::new(), Vec::new());
    let schema = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
    AvroFile::new().with_schema(schema).unwrap().serialize_all(&orders, &mut avro_bytes).unwrap();
    let schema = "message order { required int64 id; }";
    Parquet::new().with_schema(schema).unwrap().serialize_all(&orders, &mut parquet_bytes).unwrap();
    for (source, path, bytes) in [
        (FileSource::new(&avro, AvroFile::<Order>::default()), &avro, avro_bytes),
        (FileSource::new(&parquet, Parquet::<Order>::default()), &parquet, parquet_bytes),
    ] {
        append(path, b"");
        let (env, take) = monitor(source, 2);
        let job = TestJob::start(&env).unwrap();
        for piece in bytes.chunks(bytes.len() / 8) {
            append(path, piece);
            // Long enough for the file to settle.
            thread::sleep(Duration::from_millis(50));
        }
        assert_eq!(committed(&job, &take, orders.len()), orders);
        job.stop().unwrap();
        assert!(take().is_empty());
    }
}
