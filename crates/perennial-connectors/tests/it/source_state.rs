//! Sources resume from a savepoint that commit bf3f12de wrote, when they were `SourceReader`s.

mod job;

use std::net::TcpListener;
use std::time::{Duration, Instant};

use perennial::testing::TestJob;

use crate::{env, sorted};

/// Each source had emitted 23 numbers, at parallelism 1.
const SAVEPOINT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/source_state/savepoint");

#[test]
fn all_sources_resume_from_a_released_savepoint() {
    let expected: Vec<u64> = (23..100).collect();
    for parallelism in [1, 3] {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        let env = env(parallelism);
        env.set_option("execution.state-recovery.path", SAVEPOINT);
        let sources = job::sources(&env, &server.local_addr().unwrap().to_string());
        // The job that wrote the savepoint slept in this `map`.
        let outputs = sources.map(|source| source.map(|number| number).collect());
        let job = TestJob::start(&env).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        for (source, output) in outputs.iter().enumerate() {
            let mut numbers = Vec::new();
            while numbers.len() < expected.len() && Instant::now() < deadline {
                job.savepoint().unwrap();
                numbers.extend(output.take());
            }
            assert_eq!(sorted(numbers), expected, "source {source} at parallelism {parallelism}");
        }
        job.stop().unwrap();
        assert!(outputs.iter().all(|output| output.take().is_empty()));
    }
}
