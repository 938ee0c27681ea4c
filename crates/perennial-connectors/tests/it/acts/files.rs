//! Files in a directory.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use perennial::prelude::*;
use perennial::{CheckpointId, Prepared, TwoPhaseSink};
use perennial_connectors::RollingPolicy;
use perennial_connectors::prelude::*;
use tempfile::TempDir;

use super::act::Random;
use super::target::Target;

pub(crate) struct Files {
    dir: TempDir,
    policy: RollingPolicy,
}

impl Files {
    pub(crate) fn new(seed: u64) -> Self {
        let policy = match Random::new(seed).below(3) {
            0 => RollingPolicy::on_checkpoint(),
            1 => RollingPolicy::default(),
            _ => RollingPolicy::default().with_max_part_bytes(20),
        };
        Self { dir: TempDir::new().unwrap(), policy }
    }
}

impl Target for Files {
    fn write(&self, numbers: &DataStream<u64>, _accepts_loss: bool) {
        let sink = FileSink::text(self.dir.path()).with_rolling_policy(self.policy);
        numbers.sink_to_files(sink).uid("out");
    }

    fn committed(&mut self) -> Vec<u64> {
        read(self.dir.path())
    }
}

fn read(directory: &Path) -> Vec<u64> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        if !entry.file_name().to_string_lossy().starts_with('.') {
            numbers.extend(fs::read_to_string(entry.path()).unwrap().lines().map(|line| line.parse::<u64>().unwrap()));
        }
    }
    numbers
}

/// Keeps in memory what is committed, and forgets to commit what a checkpoint has that is restored.
#[derive(Default)]
pub(crate) struct Forgetful(Arc<Mutex<Vec<u64>>>);

impl Target for Forgetful {
    fn write(&self, numbers: &DataStream<u64>, _accepts_loss: bool) {
        let committed = Arc::clone(&self.0);
        let open = move |_: &perennial::TaskContext| {
            Ok::<_, UserError>(InMemory { committed: Arc::clone(&committed), open: Vec::new(), is_open: false })
        };
        numbers.two_phase_sink_to(open).uid("out");
    }

    fn committed(&mut self) -> Vec<u64> {
        self.0.lock().unwrap().clone()
    }
}

struct InMemory {
    committed: Arc<Mutex<Vec<u64>>>,
    open: Vec<u64>,
    is_open: bool,
}

impl TwoPhaseSink<u64> for InMemory {
    type Transaction = Vec<u64>;

    fn write(&mut self, batch: &mut Vec<u64>) -> Result<(), UserError> {
        self.is_open = true;
        self.open.append(batch);
        Ok(())
    }

    fn prepare(&mut self, _: CheckpointId, _: bool) -> Result<Option<Prepared<Vec<u64>>>, UserError> {
        self.is_open = true;
        Ok(Some(Prepared { transaction: std::mem::take(&mut self.open), durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &Vec<u64>) -> Result<(), UserError> {
        if self.is_open {
            self.committed.lock().unwrap().extend(transaction);
        }
        Ok(())
    }
}
