//! Files in S3: objects whose names are paths.

mod notes;
mod parts;
mod reader;
mod sink;

use std::path::Path;
use std::sync::Arc;

use perennial_storage::s3::{Bucket, Object, S3Settings};

use super::FileError;
use super::find::{Changing, FoundFile, is_pattern, matches};

pub(super) use reader::Reader;
pub(super) use sink::Sink;

/// A place in a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Address<'a> {
    /// The address up to the bucket's name.
    start: &'a str,
    bucket: &'a str,
    pub(super) key: &'a str,
}

impl<'a> Address<'a> {
    pub(super) fn parse(path: &'a Path) -> Result<Self, &'static str> {
        let text = path.to_str().ok_or("is not UTF-8")?;
        let (bucket, key) = perennial_types::bucket_and_key(text).ok_or("is not a valid address")?;
        if bucket.is_empty() {
            return Err("names no bucket");
        }
        let start = text.strip_suffix(key).unwrap_or(text).trim_end_matches('/');
        Ok(Self { start, bucket, key: key.trim_matches('/') })
    }

    /// The address of an object in the same bucket.
    pub(super) fn of(&self, key: &str) -> String {
        format!("{}/{key}", self.start)
    }

    pub(super) fn open(&self, settings: Option<&S3Settings>) -> Result<Arc<Bucket>, FileError> {
        Bucket::open(self.bucket, settings.unwrap_or(&S3Settings::new())).map_err(FileError::S3)
    }
}

/// What is wrong with an address.
pub(super) fn refusal(path: &Path) -> Option<&'static str> {
    Address::parse(path).err()
}

fn address(path: &Path) -> Result<Address<'_>, FileError> {
    Address::parse(path).map_err(|problem| FileError::Content { path: path.to_owned(), problem: problem.to_owned() })
}

/// All objects that a path names, in order: one of this name, those of a pattern, and all in a directory and below.
pub(super) fn files(
    settings: Option<&S3Settings>,
    named: &Path,
    changing: Changing,
) -> Result<Vec<FoundFile>, FileError> {
    let address = address(named)?;
    let bucket = address.open(settings)?;
    // A name may have a `*` in it. An object without content may be the mark that consoles leave for a directory.
    let named_object =
        if address.key.is_empty() { None } else { bucket.find(address.key).wait().map_err(FileError::S3)? };
    if let Some(object) = named_object.as_ref().filter(|object| object.bytes > 0) {
        return Ok(vec![found(&address, object)]);
    }
    let names: Vec<&str> = address.key.split('/').filter(|name| !name.is_empty()).collect();
    let objects = bucket.list(&fixed_start(&names)).wait().map_err(FileError::S3)?;
    let meant = objects.iter().filter(|object| is_meant(&names, &object.key));
    let files: Vec<FoundFile> = meant.map(|object| found(&address, object)).collect();
    if files.is_empty() && named_object.is_none() && changing == Changing::No {
        return Err(FileError::NoMatch { path: named.to_owned() });
    }
    Ok(files)
}

fn found(address: &Address<'_>, object: &Object) -> FoundFile {
    let etag = object.etag.as_deref().unwrap_or_default();
    FoundFile::new(address.of(&object.key).into_bytes(), object.bytes, etag.as_bytes())
}

/// What the names of all objects begin with that a path can mean.
fn fixed_start(names: &[&str]) -> String {
    let mut start = String::new();
    for name in names {
        match name.find(['*', '?']) {
            Some(at) => return start + name.get(..at).unwrap_or_default(),
            None => start = start + name + "/",
        }
    }
    start
}

/// Whether an object is one of a path with these names, or lies below it and is not hidden.
fn is_meant(names: &[&str], key: &str) -> bool {
    let mut parts = key.split('/');
    let is_one = |(name, part): (&&str, &str)| if is_pattern(name) { matches(name, part) } else { *name == part };
    let leads = names.iter().all(|name| parts.next().is_some_and(|part| is_one((name, part))));
    leads && parts.all(|part| !part.starts_with(['.', '_']))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    /// A server whose bucket has an object `in/`, as the console of Amazon makes it for a directory, and with `with_file` another one
    /// below.
    fn server(with_file: bool) -> S3Settings {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let object = |key, size| {
            format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><ETag>\"1\"</ETag><LastModified>2026-01-01T00:00:00.000Z</LastModified></Contents>"
            )
        };
        let (mark, file) = (object("in/", 0), object("in/a.txt", 3));
        std::thread::spawn(move || {
            for connection in listener.incoming() {
                let mut connection = connection.unwrap();
                let mut lines = BufReader::new(connection.try_clone().unwrap()).lines().map_while(Result::ok);
                let request = lines.next().unwrap_or_default();
                lines.take_while(|line| !line.is_empty()).for_each(drop);
                let file = if with_file && !request.contains("max-keys=1") { &file } else { "" };
                let body = format!(
                    "<?xml version=\"1.0\"?><ListBucketResult><Name>bucket</Name><IsTruncated>false</IsTruncated>{mark}{file}</ListBucketResult>"
                );
                let length = body.len();
                write!(connection, "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}")
                    .unwrap();
            }
        });
        S3Settings::new().with_endpoint(&endpoint).with_path_style_access().with_credentials("key", "secret")
    }

    #[test]
    fn the_mark_of_a_directory_is_not_taken_for_a_file() {
        for (with_file, expect) in [(true, &[("s3://bucket/in/a.txt", 3)][..]), (false, &[])] {
            let settings = server(with_file);
            for path in ["s3://bucket/in", "s3://bucket/in/"] {
                let files = files(Some(&settings), Path::new(path), Changing::No).unwrap();
                let files = files.iter().filter(|file| file.bytes > 0);
                let files: Vec<_> = files.map(|file| (str::from_utf8(&file.path).unwrap(), file.bytes)).collect();
                assert_eq!(files, expect, "{path}");
            }
        }
    }

    #[test]
    fn an_address_is_a_bucket_and_a_name() {
        let parse = |text: &'static str| Address::parse(Path::new(text)).map(|it| (it.bucket, it.key, it.of("x/y")));
        assert_eq!(parse("s3://b/a/c.csv"), Ok(("b", "a/c.csv", "s3://b/x/y".to_owned())));
        assert_eq!(parse("s3a://b"), Ok(("b", "", "s3a://b/x/y".to_owned())));
        assert_eq!(parse("s3://b/a/"), Ok(("b", "a", "s3://b/x/y".to_owned())));
        assert_eq!(parse("s3:///a"), Err("names no bucket"));
    }

    #[test]
    fn a_path_means_objects_as_it_means_files() {
        for (path, start, meant, others) in [
            ("in", "in/", &["in/a", "in/b/c"][..], &["in/.a", "in/b/_c", "inner/a", "x"][..]),
            ("in/*.csv", "in/", &["in/a.csv", "in/dir.csv/x"], &["in/a.txt", "in/b/c.csv", "in/.a.csv"]),
            ("d/2026-??/x*", "d/2026-", &["d/2026-01/x1", "d/2026-01/x"], &["d/2026-1/x", "d/2026-01/y"]),
            ("", "", &["a", "b/c"], &[".a", "b/_c"]),
        ] {
            let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
            assert_eq!(fixed_start(&names), start);
            assert!(meant.iter().all(|key| is_meant(&names, key) && key.starts_with(start)), "{path}");
            assert!(others.iter().all(|key| !is_meant(&names, key)), "{path}");
        }
    }
}
