//! Reads and writes whole files of a table, on disk or in S3.

#[cfg(feature = "s3")]
mod s3;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use perennial_types::config::options::S3_ACCESS_KEY;
use perennial_types::{bucket_and_key, local_path, sync_directory};

use super::error::IcebergError;
use super::unique_name;
use super::vended::Vended;

type Properties = BTreeMap<String, String>;

/// The catalog properties that this module reads.
pub(super) const PROPERTIES: [&str; 7] = [
    "s3.endpoint",
    "s3.path-style-access",
    ACCESS_KEY,
    "s3.secret-access-key",
    "s3.session-token",
    "client.region",
    "s3.region",
];

pub(super) const ACCESS_KEY: &str = "s3.access-key-id";

pub(super) const LOCATION_HINT: &str = "use an absolute path, or S3 in a job built with the Cargo feature `s3`";

trait FileSystem: Send + Sync {
    /// The file is durable when this returns.
    fn write(&self, location: &str, bytes: Vec<u8>) -> io::Result<()>;

    /// Like `write`, but readers see all of the file or none. Fails with `AlreadyExists` if there is such a file.
    fn create(&self, location: &str, bytes: Vec<u8>) -> io::Result<()>;

    /// Readers see the old content or the new.
    fn replace(&self, location: &str, bytes: Vec<u8>) -> io::Result<()>;

    fn remove(&self, location: &str) -> io::Result<()>;

    /// The names of the files in one directory whose locations begin with `prefix`.
    fn list(&self, prefix: &str) -> io::Result<Vec<String>>;

    fn read(&self, location: &str) -> io::Result<Vec<u8>>;

    /// `None` if there is no such file.
    fn size(&self, location: &str) -> io::Result<Option<u64>>;
}

pub(super) struct Storage {
    s3: Option<Box<dyn FileSystem>>,
}

impl Storage {
    /// `options` are the job's catalog properties, and `process` has the options of the TaskManager.
    #[cfg(feature = "s3")]
    pub(super) fn new(options: &Properties, vended: &Vended, process: &Properties) -> Self {
        Self { s3: Some(Box::new(s3::S3::new(options, vended, process))) }
    }

    #[cfg(not(feature = "s3"))]
    pub(super) fn new(_: &Properties, _: &Vended, _: &Properties) -> Self {
        Self { s3: None }
    }

    fn file_system(&self, location: &str) -> &dyn FileSystem {
        self.s3.as_deref().filter(|_| is_in_s3(location)).unwrap_or(&Disk)
    }

    pub(super) fn write(&self, location: &str, bytes: Vec<u8>) -> Result<(), IcebergError> {
        self.file_system(location).write(location, bytes).map_err(failure("write", location))
    }

    pub(super) fn create(&self, location: &str, bytes: Vec<u8>) -> Result<(), IcebergError> {
        self.file_system(location).create(location, bytes).map_err(failure("create", location))
    }

    pub(super) fn replace(&self, location: &str, bytes: Vec<u8>) -> Result<(), IcebergError> {
        self.file_system(location).replace(location, bytes).map_err(failure("write", location))
    }

    pub(super) fn remove(&self, location: &str) -> Result<(), IcebergError> {
        self.file_system(location).remove(location).map_err(failure("remove", location))
    }

    pub(super) fn list(&self, prefix: &str) -> Result<Vec<String>, IcebergError> {
        self.file_system(prefix).list(prefix).map_err(failure("list", prefix))
    }

    pub(super) fn read(&self, location: &str) -> Result<Vec<u8>, IcebergError> {
        self.file_system(location).read(location).map_err(failure("read", location))
    }

    pub(super) fn size(&self, location: &str) -> Result<Option<u64>, IcebergError> {
        self.file_system(location).size(location).map_err(failure("look up", location))
    }
}

/// Whether the job's catalog properties or the options of the TaskManager have an access key.
pub(super) fn has_own_keys(options: &Properties, process: &Properties) -> bool {
    options.contains_key(ACCESS_KEY) || process.get(S3_ACCESS_KEY.key).is_some_and(|key| !key.is_empty())
}

pub(super) fn failure(action: &'static str, location: &str) -> impl FnOnce(io::Error) -> IcebergError {
    move |source| IcebergError::Storage { action, location: location.to_owned(), source }
}

pub(super) fn supports(location: &str) -> bool {
    if is_in_s3(location) { cfg!(feature = "s3") } else { path(location).is_ok() }
}

pub(super) fn is_in_s3(location: &str) -> bool {
    bucket_and_key(location).is_some()
}

fn path(location: &str) -> io::Result<&Path> {
    let path = local_path(location).ok().map(Path::new).filter(|path| path.is_absolute());
    path.ok_or_else(|| {
        io::Error::new(io::ErrorKind::Unsupported, format!("this kind of location is not supported; {LOCATION_HINT}"))
    })
}

struct Disk;

impl Disk {
    /// Writes a temporary file, and lets `publish` give it its name.
    fn write_atomically(
        &self,
        location: &str,
        bytes: Vec<u8>,
        publish: fn(&Path, &Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let (directory, _) = location.rsplit_once('/').ok_or(io::ErrorKind::InvalidInput)?;
        let temporary = format!("{directory}/{}.temp", unique_name().map_err(io::Error::other)?);
        self.write(&temporary, bytes)?;
        let published = publish(path(&temporary)?, path(location)?);
        _ = self.remove(&temporary);
        published?;
        sync_directory(path(directory)?)
    }
}

impl FileSystem for Disk {
    fn write(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        let path = path(location)?;
        let directory = path.parent().unwrap_or(path);
        let created = directory.ancestors().take_while(|directory| !directory.exists()).count();
        fs::create_dir_all(directory)?;
        let mut file = File::create_new(path)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        directory.ancestors().take(created + 1).try_for_each(sync_directory)
    }

    fn create(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.write_atomically(location, bytes, |from, to| fs::hard_link(from, to))
    }

    fn replace(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        // Hadoop keeps a checksum beside each local file, and would take the new content for damaged.
        let (directory, name) = location.rsplit_once('/').ok_or(io::ErrorKind::InvalidInput)?;
        _ = self.remove(&format!("{directory}/.{name}.crc"));
        self.write_atomically(location, bytes, |from, to| fs::rename(from, to))
    }

    fn remove(&self, location: &str) -> io::Result<()> {
        fs::remove_file(path(location)?)
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let (directory, start) = prefix.rsplit_once('/').ok_or(io::ErrorKind::InvalidInput)?;
        let entries = match fs::read_dir(path(directory)?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let names = entries.iter().filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| name.starts_with(start)).collect())
    }

    fn read(&self, location: &str) -> io::Result<Vec<u8>> {
        fs::read(path(location)?)
    }

    fn size(&self, location: &str) -> io::Result<Option<u64>> {
        match fs::metadata(path(location)?) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => Ok(Some(found?.len())),
        }
    }
}
