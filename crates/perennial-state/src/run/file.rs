//! The bytes of a run, whether they are on the local disk or still on their way.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, OnceLock};

use perennial_storage::StorageResolver;
use perennial_types::frozen_text::IS_DAMAGED;
use perennial_types::{Location, StateFile};
use rustix::fs::{Advice, OFlags, fadvise, fcntl_setfl};

use super::Arrival;
use crate::spill_directory::SpillFile;

/// Bytes that are read at a time to check a [`Tail`].
const READ_BYTES: u64 = 1 << 20;

/// The end of a file that its writer has closed without a sync.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) range: Range<u64>,
    /// The CRC-32 of the file up to the start of the range, and up to its end.
    pub(super) crc_before: u32,
    pub(super) crc: u32,
}

#[derive(Debug)]
pub(crate) struct RunFile {
    pub(super) place: Arc<SpillFile>,
    /// Of a run that comes from a checkpoint.
    arrival: Option<Arrival>,
    /// Open from the first look-up on.
    file: OnceLock<File>,
    /// The result of its only sync. Linux reports lost writes once and then drops them, so after a failure the file is never used again.
    synced: OnceLock<io::Result<()>>,
    tail: Option<Tail>,
    /// What a verification has found.
    pub(super) damage: OnceLock<io::Error>,
}

impl RunFile {
    pub(super) fn new(place: Arc<SpillFile>, arrival: Option<Arrival>) -> Self {
        Self { place, arrival, file: OnceLock::new(), synced: OnceLock::new(), tail: None, damage: OnceLock::new() }
    }

    /// Has the sync check these bytes.
    pub(super) fn with_tail(self, tail: Option<Tail>) -> Self {
        Self { tail, ..self }
    }

    pub(super) fn is_under_way(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| arrival.is_under_way().unwrap_or_default())
    }

    /// Its download, while each read is a request to the storage of a checkpoint.
    pub(super) fn remote(&self) -> Option<&Arrival> {
        self.arrival.as_ref().filter(|arrival| !arrival.is_linked && self.is_under_way())
    }

    /// Whether its download has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| arrival.is_under_way().is_err())
    }

    /// Reads a range into `buffer`: where the checkpoint has it, until the file is here.
    pub(super) fn read(&self, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        if self.read_remote(&range, buffer)? { Ok(()) } else { self.read_from(self.local()?, range, buffer) }
    }

    /// Like [`read`](Self::read), but the file does not stay open. A job may have thousands of runs that it never searches.
    pub(super) fn read_and_close(&self, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        if self.read_remote(&range, buffer)? { Ok(()) } else { self.read_from(&self.open()?, range, buffer) }
    }

    /// Has the kernel start to read a range of the open local file. An error shows in the read that follows.
    pub(super) fn read_ahead(&self, range: Range<u64>) {
        let bytes = NonZero::new(range.end.saturating_sub(range.start));
        _ = self.file.get().map(|file| fadvise(file, range.start, bytes, Advice::WillNeed));
    }

    /// Returns false if the file is local.
    fn read_remote(&self, range: &Range<u64>, buffer: &mut Vec<u8>) -> io::Result<bool> {
        let Some(remote) = self.remote() else { return self.check_usable().map(|()| false) };
        Ok(remote.get(range.clone())?.map(|bytes| *buffer = bytes).is_some())
    }

    /// Reads a range for somebody who goes through the whole file, and so waits for it. No file stays open, because a job may have
    /// hundreds of cursors.
    pub(super) fn read_in_order(&self, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        self.wait_until_usable()?;
        self.read_from(&self.open()?, range, buffer)
    }

    /// Waits until the file is here, and on the disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.wait_until_here()?;
        // A file that is never searched does not stay open.
        let file = self.file.get().map_or_else(|| self.open(), File::try_clone)?;
        self.synced.get_or_init(|| {
            file.sync_data().map_err(|error| self.place.cannot_write(error))?;
            self.check_tail(&file)
        });
        self.check_usable()
    }

    /// Linux reports an earlier write error to a new descriptor only if the inode has stayed in memory. If it has not, its pages are gone
    /// too, so reading the bytes back shows what the disk has.
    fn check_tail(&self, file: &File) -> io::Result<()> {
        let Some(Tail { range, crc_before, crc }) = &self.tail else { return Ok(()) };
        let (mut found, mut buffer) = (crc32fast::Hasher::new_with_initial(*crc_before), Vec::new());
        for at in range.clone().step_by(READ_BYTES as usize) {
            self.read_from(file, at..range.end.min(at + READ_BYTES), &mut buffer)?;
            found.update(&buffer);
        }
        if found.finalize() == *crc {
            return Ok(());
        }
        let reason = format!("the file {IS_DAMAGED}: its checksum is wrong");
        Err(self.place.cannot_read(io::Error::new(io::ErrorKind::InvalidData, reason)))
    }

    pub(super) fn wait_until_usable(&self) -> io::Result<()> {
        self.wait_until_here()?;
        self.check_usable()
    }

    pub(super) fn check_usable(&self) -> io::Result<()> {
        self.arrival.as_ref().map(Arrival::is_under_way).transpose()?;
        match (self.synced.get(), self.damage.get()) {
            (Some(Err(failure)), _) | (_, Some(failure)) => Err(io::Error::new(failure.kind(), failure.to_string())),
            _ => Ok(()),
        }
    }

    /// A newer checkpoint has the file at this location. The restored one may be deleted before the download ends.
    pub(super) fn add_source(
        &self,
        resolver: &StorageResolver,
        file: &StateFile,
        location: &Location,
    ) -> io::Result<()> {
        let arrival = self.arrival.as_ref().filter(|_| self.is_under_way());
        arrival.map_or(Ok(()), |arrival| arrival.add_source(resolver, file, location))
    }

    /// Has a download begin now, because somebody waits for it.
    pub(super) fn end_head_start(&self) {
        self.arrival.iter().for_each(Arrival::end_head_start);
    }

    pub(super) fn wait_until_here(&self) -> io::Result<()> {
        self.arrival.as_ref().map_or(Ok(()), Arrival::wait)
    }

    fn read_from(&self, file: &File, range: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        let bytes = range.end.saturating_sub(range.start) as usize;
        buffer.reserve_exact(bytes.saturating_sub(buffer.len()));
        buffer.resize(bytes, 0);
        file.read_exact_at(buffer, range.start).map_err(|error| self.place.cannot_read(error))
    }

    fn local(&self) -> io::Result<&File> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        self.open().map(|opened| self.file.get_or_init(|| opened))
    }

    fn open(&self) -> io::Result<File> {
        let file = File::open(&self.place.path).map_err(|error| self.place.cannot_read(error))?;
        // A read that updates the access time may wait for the journal of the file system. Only the file's owner may set this flag.
        _ = fcntl_setfl(&file, OFlags::NOATIME);
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SpillDirectory;

    #[test]
    fn a_run_is_synced_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let place = SpillDirectory::below(directory.path()).new_file().unwrap();
        std::fs::write(&place.path, b"state").unwrap();
        let mut run = RunFile::new(Arc::new(place), None);
        run.sync().unwrap();
        // A pipe cannot be synced.
        run.file = OnceLock::from(File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().0)));
        assert!(run.sync().is_ok());
    }

    #[test]
    fn a_sync_finds_a_lost_write_that_it_is_not_told_of() {
        for (on_disk, is_intact) in [(b"state", true), (b"st\0\0\0", false)] {
            let directory = tempfile::tempdir().unwrap();
            let place = SpillDirectory::below(directory.path()).new_file().unwrap();
            std::fs::write(&place.path, on_disk).unwrap();
            let tail = Tail { range: 2..5, crc_before: crc32fast::hash(b"st"), crc: crc32fast::hash(b"state") };
            let run = RunFile::new(Arc::new(place), None).with_tail(Some(tail));
            assert_eq!([run.sync().is_ok(), run.check_usable().is_ok()], [is_intact; 2]);
        }
    }

    #[test]
    fn a_run_whose_sync_failed_is_neither_synced_nor_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let place = SpillDirectory::below(directory.path()).new_file().unwrap();
        std::fs::write(&place.path, b"state").unwrap();
        let mut run = RunFile::new(Arc::new(place), None);
        // A pipe cannot be synced.
        run.file = OnceLock::from(File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().0)));
        let failure = run.sync().unwrap_err().to_string();
        run.file = OnceLock::new();
        for result in [run.sync(), run.read(0..5, &mut Vec::new()), run.read_in_order(0..5, &mut Vec::new())] {
            assert_eq!(result.unwrap_err().to_string(), failure);
        }
    }
}
