//! Runs on their way into a checkpoint and back. Within one file system no byte is copied: the file gets a second name.

use std::sync::Arc;
use std::{io, thread};

use perennial_types::layout::{Conversion, decoded};
use perennial_types::{CheckpointId, DecodeError, Home, Key, KeyGroupRange, Record, StateFile};

use super::{Arrival, Entry, Footer, Merged, Run, RunFile};
use crate::copy::copy_file;
use crate::{Places, SpillDirectory, StateFileError, Storage, Uploader};

/// Concurrent syncs share a flush of the disk. In sequence, a checkpoint would wait for a slow disk once for each run.
const CONCURRENT_SYNCS: usize = 16;

/// A smaller run is uploaded with the checkpoint that first names it, in a pack.
const UNPACKED_BYTES_MIN: u64 = 256 << 10;

impl Run {
    /// The file as a checkpoint names it. `owner` tells the attempt from all others of the job.
    pub fn as_file(&self, owner: &str, checkpoint: CheckpointId, shared: bool) -> StateFile {
        let name = format!("{owner}{}{}-{checkpoint}.state", StateFile::RUN, self.number());
        let Self { bytes, crc, groups, .. } = *self;
        StateFile { name, shared, bytes, crc, key_groups: Some(groups), digest: None, inline: None, packed: None }
    }

    /// Makes it a file of a checkpoint. The name is durable with the next file that is put beside it. Blocks.
    pub fn store(&self, file: &StateFile, to: &dyn Storage) -> io::Result<()> {
        if to.is_durable() { self.file.sync() } else { self.file.wait_until_usable() }?;
        let address = std::path::absolute(&self.file.place.path)?;
        copy_file(&Places::default(), file, &address.to_string_lossy(), to, &|| true)
    }

    /// Does what [`store`](Self::store) does for several runs, which it syncs concurrently. Blocks.
    pub fn store_all(runs: &[(Arc<Self>, StateFile)], to: &dyn Storage) -> io::Result<()> {
        for group in runs.chunks(CONCURRENT_SYNCS) {
            thread::scope(|scope| {
                for (run, _) in group.iter().skip(1).filter(|_| to.is_durable()) {
                    // `store` gets the result of this sync, or does it itself.
                    _ = thread::Builder::new().spawn_scoped(scope, || run.file.sync());
                }
                group.iter().try_for_each(|(run, file)| run.store(file, to))
            })?;
        }
        Ok(())
    }

    /// Opens the run at an address, and brings it here. A large run is read where it is until it has arrived. Only the entries of these key
    /// groups count. Blocks.
    pub fn restore(
        places: &Places,
        file: &StateFile,
        address: &str,
        directory: &Arc<SpillDirectory>,
        groups: KeyGroupRange,
    ) -> Result<Self, StateFileError> {
        let begin = || {
            let place = Arc::new(directory.new_file().map_err(StateFileError::Write)?);
            let arrival = Arrival::begin(places, file, address, &place).map_err(StateFileError::Read)?;
            Ok(Arc::new(RunFile::new(place, Some(arrival))))
        };
        let digest = file.digest.filter(|_| file.packed.is_none() && file.bytes >= UNPACKED_BYTES_MIN);
        let local = match digest {
            Some(digest) if Home::of(address) == Home::Cluster => directory.download(digest, &begin),
            _ => begin(),
        };
        let run = Self::open(local?, file, groups)?;
        digest.inspect(|digest| _ = run.digest.set(*digest));
        Ok(run)
    }

    /// Uploads a large run to the cluster's store, so that no checkpoint has to wait for that. Blocks.
    pub(crate) fn upload(&self, uploader: &Uploader) -> io::Result<()> {
        if self.bytes >= UNPACKED_BYTES_MIN && self.digest().is_none() {
            self.file.wait_until_usable()?;
            _ = self.digest.set(uploader(&std::path::absolute(&self.file.place.path)?, self.bytes, self.crc)?);
        }
        Ok(())
    }

    /// Makes sure that a run in a storage has its beginning and its end.
    pub(crate) fn check(storage: &dyn Storage, path: &str, bytes: u64) -> Result<(), StateFileError> {
        Footer::read(path, bytes, &|range| storage.get(path, Some(range))).map(drop)
    }
}

/// Hands out what these runs have together, oldest run first in the list. `part` stands before each value, and both are converted when they were
/// written in another layout.
pub fn read_runs<K: Key, V: Record>(
    runs: Vec<Run>,
    part: Option<i64>,
    conversion: Option<&Conversion>,
    each: &mut dyn FnMut(K, V) -> Result<(), StateFileError>,
) -> Result<(), StateFileError> {
    read_encoded(runs, part, conversion, &mut |key, value| {
        let entry = || Ok((decoded(key)?, decoded(value?)?));
        let (key, value) = entry().map_err(StateFileError::in_run::<K, V>)?;
        each(key, value)
    })
}

/// Gets a key and its converted value, both encoded.
type EachEncoded<'a> = &'a mut dyn FnMut(&[u8], Result<&[u8], DecodeError>) -> Result<(), StateFileError>;

fn read_encoded(
    runs: Vec<Run>,
    part: Option<i64>,
    conversion: Option<&Conversion>,
    each: EachEncoded<'_>,
) -> Result<(), StateFileError> {
    let (mut merged, mut whole) = (Merged::new(&runs.into_iter().map(Arc::new).collect::<Vec<_>>()), Vec::new());
    while let Some(Entry { key, value, .. }) = merged.next()? {
        let Some(value) = value else { continue };
        whole.clear();
        part.inspect(|part| part.encode(&mut whole));
        whole.extend_from_slice(value);
        match conversion.map(|conversion| conversion.convert_all(&whole)) {
            None => each(key, Ok(&whole))?,
            Some(Ok(converted)) => each(key, Ok(&converted))?,
            Some(Err(error)) => each(key, Err(error))?,
        }
    }
    Ok(())
}
