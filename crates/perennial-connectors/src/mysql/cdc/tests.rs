//! Against real servers. The cases of a test share one, because it takes seconds to start.

mod defaults;
mod exactness;
mod failures;
mod migrations;
mod prepared;
mod tables;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use perennial::StreamExecutionEnvironment;
use perennial::testing::{Savepoint, TestJob};
use perennial_test_servers::mysql::{PASSWORD, Server};
use perennial_types::error_chain;

use super::{CdcDecoder, CdcSource};
use crate::cdc::{CapturedRow, OutputOptions, StartupMode};
use crate::mysql::{Address, Table, TableName};

/// Captures `shop.t`.
fn source(server: &Server, columns: &str) -> CdcSource {
    let mut address = Address::parse(&format!("etl@{}", server.address())).unwrap();
    address.password = Some(PASSWORD.to_owned());
    let columns = columns.split(", ").map(str::to_owned).collect();
    let table = Table { address, name: TableName::parse("shop.t").unwrap(), columns };
    CdcSource {
        table,
        expected_key: Vec::new(),
        mode: StartupMode::Initial,
        skips_truncates: false,
        ignores_cascades: false,
        locks_table: false,
        options: OutputOptions::default(),
    }
}

#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline);
        thread::sleep(Duration::from_millis(5));
    }
}

/// The sum of a changelog. A repeated row or the retraction of an absent one fails the job.
#[derive(Clone, Default)]
struct Mirror {
    rows: Arc<Mutex<BTreeSet<String>>>,
    changes: Arc<AtomicUsize>,
}

impl Mirror {
    /// Each group of sources shares a reader. After `fast` rows, each takes 2 ms for each 256 rows since, so the job is far from its end
    /// even if it is stopped late.
    fn start_groups(&self, groups: Vec<Vec<CdcSource>>, from: Option<&Savepoint>, fast: usize) -> TestJob {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1).enable_checkpointing(Duration::from_secs(3600));
        for sources in groups {
            let uids = Vec::from_iter(sources.iter().map(|source| source.table.name.table.clone()));
            let sources = sources.into_iter().map(|source| {
                let decode = self.decoder(source.table.columns.len(), self.changes().saturating_add(fast));
                (source, decode)
            });
            for (changes, uid) in CdcSource::read_together(&env, sources.collect()).iter().zip(uids) {
                changes.uid(&uid).discard();
            }
        }
        from.map_or_else(|| TestJob::start(&env), |savepoint| TestJob::start_from(savepoint, &env)).unwrap()
    }

    fn decoder(&self, width: usize, slow_from: usize) -> CdcDecoder<u64> {
        let mirror = self.clone();
        Arc::new(move |row: CapturedRow<'_>| {
            let values = (0..width).map(|column| String::from_utf8_lossy(row.bytes(column).unwrap_or(b"NULL")));
            let line = Vec::from_iter(values).join("|");
            thread::sleep(Duration::from_millis(2) * (mirror.changes().saturating_sub(slow_from) / 256) as u32);
            let mut rows = mirror.rows.lock().unwrap();
            if !(if row.kind().is_retraction() { rows.remove(&line) } else { rows.insert(line.clone()) }) {
                return Err(
                    format!("{:?} of {line:?} after {:?}", row.kind(), Vec::from_iter(rows.iter().take(5))).into()
                );
            }
            Ok(mirror.changes.fetch_add(1, Ordering::SeqCst) as u64)
        })
    }

    fn start(&self, source: CdcSource, from: Option<&Savepoint>) -> TestJob {
        self.start_groups(vec![vec![source]], from, usize::MAX)
    }

    /// Stops the job soon after its first row.
    fn read_a_little(&self, source: CdcSource, from: Option<&Savepoint>) -> Savepoint {
        self.read_beyond(0, source, from)
    }

    /// Stops the job soon after so many rows.
    fn read_beyond(&self, rows: usize, source: CdcSource, from: Option<&Savepoint>) -> Savepoint {
        let before = self.changes();
        let job = self.start_groups(vec![vec![source]], from, rows);
        self.await_that(job, |_| self.changes() > before + rows).stop().unwrap()
    }

    fn changes(&self) -> usize {
        self.changes.load(Ordering::SeqCst)
    }

    #[track_caller]
    fn await_that(&self, job: TestJob, condition: impl Fn(&BTreeSet<String>) -> bool) -> TestJob {
        wait_until(|| job.has_ended() || condition(&self.rows.lock().unwrap()));
        assert!(!job.has_ended(), "{}", failure(job));
        job
    }

    #[track_caller]
    fn await_rows(&self, job: TestJob, lines: &str) -> TestJob {
        let expected = BTreeSet::from_iter(lines.lines().map(str::to_owned));
        self.await_that(job, |rows| *rows == expected)
    }
}

#[track_caller]
fn failure(job: TestJob) -> String {
    wait_until(|| job.has_ended());
    error_chain(&job.wait().unwrap_err())
}
