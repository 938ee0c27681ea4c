//! The files of a table in S3.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use perennial::TaskContext;
use perennial_state::s3::{Bucket, S3Settings};
use perennial_types::config::options::{S3_ACCESS_KEY, S3_ENDPOINT, S3_PATH_STYLE_ACCESS, S3_REGION, S3_SECRET_KEY};

use super::{FileSystem, PROPERTIES};

/// Larger files are uploaded in parts, so that each request meets its deadline.
const PART_BYTES: usize = 8 << 20;

pub(super) struct S3(S3Settings);

impl S3 {
    /// The catalog properties override the options of the process.
    pub(super) fn new(properties: &BTreeMap<String, String>, task: &TaskContext) -> Self {
        let keys = [S3_ENDPOINT.key, S3_PATH_STYLE_ACCESS.key, S3_ACCESS_KEY.key, S3_SECRET_KEY.key, S3_REGION.key];
        let mut options = BTreeMap::clone(&task.config);
        for (property, key) in PROPERTIES.into_iter().zip(keys) {
            options.extend(properties.get(property).map(|value| (key.to_owned(), value.clone())));
        }
        Self(S3Settings::of_options(&options))
    }

    fn locate<'a>(&self, location: &'a str) -> io::Result<(Arc<Bucket>, &'a str)> {
        let parts = location.split_once("://").and_then(|(_, rest)| rest.split_once('/'));
        let (bucket, key) = parts.ok_or(io::ErrorKind::InvalidInput)?;
        Ok((Bucket::open(bucket, &self.0)?, key))
    }
}

impl FileSystem for S3 {
    fn write(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (bucket, key) = self.locate(location)?;
        if bytes.len() <= PART_BYTES {
            return bucket.put(key, bytes).wait();
        }
        let upload = bucket.begin(key).wait()?;
        let sent = Vec::from_iter(
            bytes.chunks(PART_BYTES).enumerate().map(|(index, part)| bucket.send(&upload, index, part.to_vec())),
        );
        let parts: io::Result<Vec<String>> = sent.into_iter().map(|part| part.wait()).collect();
        parts
            .and_then(|parts| bucket.complete(&upload, &parts).wait())
            .inspect_err(|_| _ = bucket.abort(&upload).wait())
    }

    fn read(&self, location: &str) -> io::Result<Vec<u8>> {
        let size = self.size(location)?.ok_or(io::ErrorKind::NotFound)?;
        let (bucket, key) = self.locate(location)?;
        Ok(bucket.read(key, None, 0..size).wait()?.1.into())
    }

    fn size(&self, location: &str) -> io::Result<Option<u64>> {
        let (bucket, key) = self.locate(location)?;
        Ok(bucket.find(key).wait()?.map(|object| object.bytes))
    }
}
