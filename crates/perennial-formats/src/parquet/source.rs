//! A file as the library reads it: in pieces, from several columns in turns.

use std::io::{self, BufReader, Read, SeekFrom};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use parquet::errors::{ParquetError, Result};
use parquet::file::reader::{ChunkReader, Length};

use crate::file::SeekRead;

#[derive(Clone)]
pub(super) struct Source {
    file: Arc<Mutex<Box<dyn SeekRead>>>,
    bytes: u64,
}

impl Source {
    pub(super) fn new(mut file: Box<dyn SeekRead>) -> io::Result<Self> {
        let bytes = file.seek(SeekFrom::End(0))?;
        Ok(Self { file: Arc::new(Mutex::new(file)), bytes })
    }

    fn read_at<V>(&self, at: u64, read: impl FnOnce(&mut dyn SeekRead) -> io::Result<V>) -> io::Result<V> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        file.seek(SeekFrom::Start(at))?;
        read(&mut **file)
    }
}

/// The file from one byte on.
pub(super) struct Behind {
    source: Source,
    at: u64,
}

impl Read for Behind {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read_at(self.at, |file| file.read(out))?;
        self.at += count as u64;
        Ok(count)
    }
}

impl Length for Source {
    fn len(&self) -> u64 {
        self.bytes
    }
}

impl ChunkReader for Source {
    type T = BufReader<Behind>;

    fn get_read(&self, start: u64) -> Result<Self::T> {
        Ok(BufReader::new(Behind { source: self.clone(), at: start }))
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes> {
        let mut bytes = Vec::new();
        let read = self.read_at(start, |file| file.take(length as u64).read_to_end(&mut bytes))?;
        if read < length {
            Err(ParquetError::EOF(format!("expected {length} bytes at offset {start}, but found only {read}")))
        } else {
            Ok(bytes.into())
        }
    }
}
