//! Reads and writes whole files of a table, on disk or in S3.

#[cfg(feature = "s3")]
mod s3;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use perennial::TaskContext;
use perennial_types::local_path;

use super::IcebergTable;
use super::error::IcebergError;

/// The catalog properties that this module reads.
pub(super) const PROPERTIES: [&str; 5] =
    ["s3.endpoint", "s3.path-style-access", "s3.access-key-id", "s3.secret-access-key", "client.region"];

trait FileSystem: Send + Sync {
    /// The file is durable when this returns.
    fn write(&self, location: &str, bytes: Vec<u8>) -> io::Result<()>;

    fn read(&self, location: &str) -> io::Result<Vec<u8>>;

    /// `None` if there is no such file.
    fn size(&self, location: &str) -> io::Result<Option<u64>>;
}

pub(super) struct Storage {
    s3: Option<Box<dyn FileSystem>>,
}

impl Storage {
    #[cfg(feature = "s3")]
    pub(super) fn new(table: &IcebergTable, task: &TaskContext) -> Self {
        Self { s3: Some(Box::new(s3::S3::new(&table.catalog_properties, task))) }
    }

    #[cfg(not(feature = "s3"))]
    pub(super) fn new(_: &IcebergTable, _: &TaskContext) -> Self {
        Self { s3: None }
    }

    fn file_system(&self, location: &str) -> &dyn FileSystem {
        self.s3.as_deref().filter(|_| is_in_s3(location)).unwrap_or(&Disk)
    }

    pub(super) fn supports(&self, location: &str) -> bool {
        if is_in_s3(location) { self.s3.is_some() } else { path(location).is_ok() }
    }

    pub(super) fn write(&self, location: &str, bytes: Vec<u8>) -> Result<(), IcebergError> {
        self.file_system(location).write(location, bytes).map_err(failure("write", location))
    }

    pub(super) fn read(&self, location: &str) -> Result<Vec<u8>, IcebergError> {
        self.file_system(location).read(location).map_err(failure("read", location))
    }

    pub(super) fn size(&self, location: &str) -> Result<Option<u64>, IcebergError> {
        self.file_system(location).size(location).map_err(failure("look up", location))
    }
}

pub(super) fn failure(action: &'static str, location: &str) -> impl FnOnce(io::Error) -> IcebergError {
    move |source| IcebergError::Storage { action, location: location.to_owned(), source }
}

fn is_in_s3(location: &str) -> bool {
    ["s3://", "s3a://"].iter().any(|scheme| location.starts_with(scheme))
}

fn path(location: &str) -> io::Result<&Path> {
    let path = local_path(location).ok().map(Path::new).filter(|path| path.is_absolute());
    path.ok_or_else(|| {
        io::Error::new(
            io::ErrorKind::Unsupported,
            "this kind of location is not supported; use an \
        absolute path, or S3 in a job built with the Cargo feature `s3`",
        )
    })
}

struct Disk;

impl FileSystem for Disk {
    fn write(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        let path = path(location)?;
        let directory = path.parent().unwrap_or(path);
        let created = directory.ancestors().take_while(|directory| !directory.exists()).count();
        fs::create_dir_all(directory)?;
        let mut file = File::create_new(path)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        directory.ancestors().take(created + 1).try_for_each(|directory| File::open(directory)?.sync_all())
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
