//! Files in a bucket of S3, or of a server that speaks like it.
//!
//! Whoever calls waits, as with a disk. What is larger than a part goes up in parts, a few at a time, and is there
//! when the last one is: so a file is whole or not there, as the trait wants it. Directories are only names: one that holds nothing
//! is none.

mod bucket;
mod objects;
mod settings;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayload};

use crate::storage::{not_inside, out_of_range};
use crate::{Location, Storage};
use bucket::Answer;

pub use bucket::{Bucket, S3Error};
pub use objects::{Object, Pending, Upload};
pub use settings::S3Settings;

/// Size of all parts but the last. S3 takes no smaller ones than 5 MiB, and 10,000 of them: files of up to 80 GB.
const PART_BYTES: usize = 8 << 20;

/// The largest object that S3 copies by one request.
const COPY_BYTES_MAX: u64 = 5 << 30;

/// Parts on their way at a time: what a file takes of memory beside its state, while the line is kept busy.
const PARTS_MAX: usize = 4;

/// Opens the directory with this key.
pub(crate) fn open(bucket: &str, key: &str, settings: &S3Settings) -> io::Result<Directory> {
    let invalid =
        |problem: &str| io::Error::new(io::ErrorKind::InvalidInput, format!("`s3://{bucket}/{key}` {problem}"));
    if bucket.is_empty() {
        return Err(invalid("names no bucket: expected `s3://bucket/path`"));
    }
    let root = Path::parse(key).map_err(|error| invalid(&format!("is not a valid location: {error}")))?;
    Ok(Directory { bucket: Bucket::open(bucket, settings)?, root })
}

/// A directory in a bucket.
pub(crate) struct Directory {
    bucket: Arc<Bucket>,
    root: Path,
}

impl Directory {
    /// The key of a file, for paths that cannot lead out of the directory.
    fn resolve(&self, path: &str) -> io::Result<Path> {
        if path.is_empty() {
            return Ok(self.root.clone());
        }
        // A separator at an end would be taken away.
        let below = Path::parse(path).ok().filter(|_| !path.starts_with('/') && !path.ends_with('/'));
        let below = below.ok_or_else(|| not_inside(path))?;
        Ok(self.root.parts().chain(below.parts()).collect())
    }

    /// Sends a file that has more than one part. When that fails nothing is left of it.
    fn put_parts(&self, at: &Path, parts: impl Iterator<Item = PutPayload>) -> object_store::Result<()> {
        let key = at.clone();
        let mut upload = self.bucket.ask(|store| async move { store.put_multipart(&key).await }).wait()?;
        let sent = self.send(&mut *upload, parts);
        let done = self.bucket.ask(|_| async move {
            let done = match sent {
                Ok(()) => upload.complete().await.map(drop),
                Err(error) => Err(error),
            };
            if done.is_err() {
                // The error is the news. What cannot be removed now is what the bucket's rules are for.
                _ = upload.abort().await;
            }
            done
        });
        done.wait()
    }

    /// Sends parts, a few at a time. None is on its way any more when it returns.
    fn send(
        &self,
        upload: &mut dyn MultipartUpload,
        parts: impl Iterator<Item = PutPayload>,
    ) -> object_store::Result<()> {
        let mut sent = VecDeque::new();
        let mut result = Ok(());
        for part in parts {
            let part = upload.put_part(part);
            sent.push_back(self.bucket.ask(|_| part));
            if sent.len() >= PARTS_MAX {
                result = sent.pop_front().map_or(Ok(()), Answer::wait);
            }
            if result.is_err() {
                break;
            }
        }
        sent.into_iter().map(Answer::wait).fold(result, Result::and)
    }
}

/// Cuts what is written into parts of one size, without copying it.
struct Parts<'a> {
    pieces: &'a mut dyn Iterator<Item = Vec<u8>>,
    rest: Bytes,
}

impl Iterator for Parts<'_> {
    type Item = PutPayload;

    fn next(&mut self) -> Option<PutPayload> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES {
            if self.rest.is_empty() {
                match self.pieces.next() {
                    Some(piece) => self.rest = piece.into(),
                    None => break,
                }
            }
            let taken = self.rest.split_to(self.rest.len().min(PART_BYTES - bytes));
            bytes += taken.len();
            part.push(taken);
        }
        (bytes > 0).then(|| part.into_iter().collect())
    }
}

impl Storage for Directory {
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        let at = self.resolve(path)?;
        let mut parts = Parts { pieces, rest: Bytes::new() };
        let first = parts.next().unwrap_or_default();
        let put = match parts.next() {
            Some(second) => self.put_parts(&at, [first, second].into_iter().chain(parts)),
            None => {
                let key = at.clone();
                self.bucket.ask(|store| async move { store.put(&key, first).await.map(drop) }).wait()
            }
        };
        put.map_err(|error| self.bucket.failed("write", &at, &error))
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let at = self.resolve(path)?;
        let (key, wanted) = (at.clone(), range.clone());
        let got = self.bucket.ask(|store| async move {
            // The server refuses ranges without bytes, and those behind the end.
            let bounded = wanted.clone().filter(|wanted| wanted.start < wanted.end).map(GetRange::Bounded);
            if wanted.is_some() && bounded.is_none() {
                return Ok(Got::Outside(store.head(&key).await?.size));
            }
            let is_bounded = bounded.is_some();
            match store.get_opts(&key, GetOptions { range: bounded, ..GetOptions::default() }).await {
                // Looked at before memory is taken for it.
                Ok(found) if wanted.as_ref().is_none_or(|wanted| *wanted == found.range) => {
                    Ok(Got::Bytes(found.bytes().await?))
                }
                Ok(found) => Ok(Got::Outside(found.meta.size)),
                Err(error @ object_store::Error::Generic { .. }) if is_bounded => match store.head(&key).await {
                    Ok(found) if wanted.as_ref().is_some_and(|wanted| wanted.end > found.size) => {
                        Ok(Got::Outside(found.size))
                    }
                    _ => Err(error),
                },
                Err(error) => Err(error),
            }
        });
        match got.wait().map_err(|error| self.bucket.failed("read", &at, &error))? {
            Got::Bytes(bytes) => Ok(bytes.into()),
            Got::Outside(length) => match range {
                Some(range) if range.start == range.end && range.end <= length => Ok(Vec::new()),
                range => {
                    Err(out_of_range(format!("s3://{}/{at}", self.bucket.name), range.unwrap_or_default(), length))
                }
            },
        }
    }

    /// The server copies what is in the same bucket.
    fn link(&self, path: &str, source: &Location, bytes: u64) -> io::Result<bool> {
        let at = self.resolve(path)?;
        let Some((bucket, key)) = source.bucket_and_key() else { return Ok(false) };
        if bucket != self.bucket.name || bytes > COPY_BYTES_MAX {
            return Ok(false);
        }
        let Ok(from) = Path::parse(key) else { return Ok(false) };
        let to = at.clone();
        let copied = self.bucket.ask(|store| async move { store.copy(&from, &to).await }).wait();
        // A server that copies nothing may take the bytes.
        Ok(copied.is_ok())
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let at = self.resolve(path)?;
        let key = at.clone();
        let found = self.bucket.ask(|store| async move { store.list_with_delimiter(Some(&key)).await }).wait();
        let found = found.map_err(|error| self.bucket.failed("list", &at, &error))?;
        let files = found.objects.into_iter().map(|file| file.location);
        Ok(found.common_prefixes.into_iter().chain(files).filter_map(|at| at.filename().map(str::to_owned)).collect())
    }

    fn delete_all(&self, path: &str) -> io::Result<()> {
        let at = self.resolve(path)?;
        let key = at.clone();
        let is_file_or_directory = !path.is_empty();
        let deleted = self.bucket.ask(|store| async move {
            let below = store.list(Some(&key)).map_ok(|file| file.location);
            let mut all: Vec<Path> = below.try_collect().await?;
            if all.is_empty() && is_file_or_directory {
                all.push(key);
            }
            let all = stream::iter(all.into_iter().map(Ok)).boxed();
            store.delete_stream(all).try_for_each(|_| std::future::ready(Ok(()))).await
        });
        match deleted.wait() {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.bucket.failed("remove", &at, &error)),
        }
    }
}

/// What was found for a range.
enum Got {
    Bytes(Bytes),
    /// The file is of this length, and the range not one of its.
    Outside(u64),
}
