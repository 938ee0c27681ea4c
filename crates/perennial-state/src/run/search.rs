//! Looks for many keys in the runs of a store at once.
//!
//! The keys go through each run in stages: filter, index, blocks. Within a stage the cache misses of different keys overlap.
//! Remote blocks are read in batches where the storage can, or else by several threads. The kernel reads ahead for a slow local file:
//! local reads are also slow under CPU contention, and threads would then multiply their cost.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use perennial_storage::concurrently;
use perennial_types::KeyGroup;

use super::{BlockReader, Rank, Run};
use crate::{StateFileError, StateMeter};

/// A longer read has waited for a disk or a network.
const SLOW: Duration = Duration::from_micros(50);

/// The other blocks are read ahead after so many slow reads, or after an eighth of the reads if that is more.
const SLOW_READS_MIN: usize = 4;

/// Threads that read a remote file.
const READERS_MAX: usize = 16;

/// Bounds the memory for the blocks that these threads have read.
const ROUND_BYTES: u64 = 4 << 20;

/// Takes an encoded key and its value.
pub(crate) type Each<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), StateFileError>;

/// Encoded keys that are wanted.
#[derive(Default)]
pub(crate) struct Search {
    keys: Vec<u8>,
    wanted: Vec<Wanted>,
    probes: Vec<Probe>,
    block: Vec<u8>,
    reader: BlockReader,
}

struct Wanted {
    rank: Rank,
    key: Range<usize>,
    is_found: bool,
}

/// A wanted key, by its number, and the block of a run that may have it.
struct Probe {
    wanted: usize,
    rank: Rank,
    block: usize,
    extent: Range<u64>,
}

impl Search {
    /// Adds the key that `encode` appends. A key may be added several times.
    #[inline]
    pub(crate) fn add(&mut self, group: KeyGroup, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = self.keys.len();
        encode(&mut self.keys);
        let rank = Rank::of(group, self.keys.get(start..).unwrap_or_default());
        self.wanted.push(Wanted { rank, key: start..self.keys.len(), is_found: false });
    }

    /// Hands out each wanted key that has a value. The runs are oldest first, and the newest entry counts. Afterwards no key is wanted.
    pub(crate) fn finish(
        &mut self,
        runs: &[Arc<Run>],
        meter: &StateMeter,
        each: Each<'_>,
    ) -> Result<(), StateFileError> {
        let Self { keys, wanted, .. } = self;
        if wanted.is_empty() {
            return Ok(());
        }
        let key = |wanted: &Wanted| wanted.key(keys);
        wanted.sort_unstable_by(|one, other| one.rank.cmp(&other.rank).then_with(|| key(one).cmp(key(other))));
        wanted.dedup_by(|one, other| one.rank == other.rank && key(one) == key(other));
        let result = runs.iter().rev().try_for_each(|run| self.look_in(run, meter, each));
        self.keys.clear();
        self.wanted.clear();
        result
    }

    fn look_in(&mut self, run: &Run, meter: &StateMeter, each: Each<'_>) -> Result<(), StateFileError> {
        let Self { keys, wanted, probes, block, reader } = self;
        probes.clear();
        let passed = wanted.iter().enumerate().filter(|(_, wanted)| run.may_have(wanted.rank));
        probes.extend(passed.map(|(wanted, &Wanted { rank, .. })| Probe { wanted, rank, block: 0, extent: 0..0 }));
        find_blocks(run, probes);
        if probes.is_empty() {
            return Ok(());
        }
        meter.disk_reads.fetch_add(probes.len() as u64, Ordering::Relaxed);
        let mut search = |probe: &Probe, block: &[u8]| {
            let Some(wanted) = wanted.get_mut(probe.wanted) else { return Ok(()) };
            wanted.is_found = run.find(block, probe.extent.start, probe.rank, wanted.key(keys), reader)?;
            // An entry without a value says that the key is removed.
            reader.value(block).filter(|_| wanted.is_found).map_or(Ok(()), |value| each(wanted.key(keys), value))
        };
        let (mut rest, mut has_batches) = (probes.as_slice(), true);
        while let Some(remote) = run.file.remote().filter(|_| !rest.is_empty()) {
            let mut extents = rest.iter().map(|probe| probe.extent.clone());
            let mut blocks = if has_batches { remote.get_batch(&mut extents) } else { Vec::new() };
            if blocks.is_empty() {
                has_batches = false;
                blocks = read_concurrently(run, rest).map_err(StateFileError::Read)?;
            }
            rest.iter().zip(&blocks).try_for_each(|(probe, block)| search(probe, block))?;
            rest = rest.get(blocks.len()..).unwrap_or_default();
        }
        let (mut slow_reads, mut is_read_ahead) = (0, false);
        for (done, probe) in rest.iter().enumerate() {
            if !is_read_ahead && slow_reads >= SLOW_READS_MIN.max(done / 8) {
                rest.iter().skip(done).for_each(|probe| run.file.read_ahead(probe.extent.clone()));
                is_read_ahead = true;
            }
            let began = Instant::now();
            run.file.read(probe.extent.clone(), block).map_err(StateFileError::Read)?;
            slow_reads += usize::from(began.elapsed() > SLOW);
            search(probe, block)?;
        }
        wanted.retain(|wanted| !wanted.is_found);
        Ok(())
    }
}

/// Gives each probe the block in which its key would be, and drops the probes that have none.
///
/// All probes take a step of their binary search before any takes the next, so their cache misses overlap.
fn find_blocks(run: &Run, probes: &mut Vec<Probe>) {
    let mut blocks = run.ranks.len();
    while blocks > 1 && !probes.is_empty() {
        let half = blocks / 2;
        for probe in probes.iter_mut() {
            let is_later = run.ranks.get(probe.block + half).is_some_and(|first| *first <= probe.rank);
            probe.block += std::hint::select_unpredictable(is_later, half, 0);
        }
        blocks -= half;
    }
    probes.retain_mut(|Probe { rank, block, extent, .. }| {
        *extent = run.extent(*block..*block + 1);
        run.ranks.get(*block).is_some_and(|first| first <= rank && first.group() == rank.group())
    });
}

impl Wanted {
    fn key<'k>(&self, keys: &'k [u8]) -> &'k [u8] {
        keys.get(self.key.clone()).unwrap_or_default()
    }
}

/// Reads the blocks of the first probes: at least one, and about [`ROUND_BYTES`].
fn read_concurrently(run: &Run, probes: &[Probe]) -> io::Result<Vec<Vec<u8>>> {
    let mut bytes = 0;
    let last = probes.iter().position(|probe| {
        bytes += probe.extent.end.saturating_sub(probe.extent.start);
        bytes >= ROUND_BYTES
    });
    concurrently(last.and_then(|last| probes.get(..=last)).unwrap_or(probes), READERS_MAX, &|probe| {
        let mut block = Vec::new();
        run.file.read(probe.extent.clone(), &mut block).map(|()| block)
    })
}
