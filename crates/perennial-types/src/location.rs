//! Where files are: a path, a bucket, or the cluster's own store.

use std::{fmt, io};

use serde::{Deserialize, Serialize};

use crate::{CheckpointId, FileDigest, JobId};

const CLUSTER: &str = "cluster:";
const CHECKPOINT_PREFIX: &str = "chk-";

/// The path on this machine that a text names: `/a`, `file:///a` and `file:/a` are one. Fails with any other scheme.
pub fn local_path(location: &str) -> Result<&str, &str> {
    let Some((scheme, rest)) = location.split_once(':') else { return Ok(location) };
    // One letter or a name without a slash behind it is a file that is called like this.
    let is_scheme = scheme.len() > 1
        && scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+.-".contains(c))
        && rest.starts_with('/');
    match (is_scheme, scheme) {
        (false, _) => Ok(location),
        (true, "file") => match rest.strip_prefix("//") {
            Some(path) => Ok(path.strip_prefix("localhost").filter(|path| path.starts_with('/')).unwrap_or(path)),
            None => Ok(rest),
        },
        (true, _) => Err(scheme),
    }
}

/// The bucket and the key of `s3://bucket/key` or `s3a://bucket/key`. Either may be empty.
pub fn bucket_and_key(location: &str) -> Option<(&str, &str)> {
    let path = location.strip_prefix("s3://").or_else(|| location.strip_prefix("s3a://"))?;
    Some(path.split_once('/').unwrap_or((path, "")))
}

/// The kind of storage at a [`Location`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Scheme {
    /// A path of this machine, with or without `file:`. It may be relative.
    #[default]
    File,

    /// The JobManagers' own store: `cluster:/{job}/chk-42` for a checkpoint, `cluster:/{digest}` for a file.
    Cluster,
    /// S3, or a scheme that no storage supports.
    Remote,
}

/// The location of a file or directory.
///
/// It is stored, shown and compared as it was spelled. It is no URL: schemes are case-sensitive, nothing is percent-decoded, and `?` and `#`
/// belong to the path.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Location {
    text: String,
    scheme: Scheme,
    path_start: usize,
}

impl Location {
    /// Parses a location. Every text is one; a storage refuses those that it cannot open.
    pub fn new(text: impl Into<String>) -> Self {
        let text = text.into();
        let (scheme, path) = if let Some(path) = text.strip_prefix(CLUSTER) {
            (Scheme::Cluster, path)
        } else {
            local_path(&text).map_or((Scheme::Remote, text.as_str()), |path| (Scheme::File, path))
        };
        let path_start = text.len() - path.len();
        Self { text, scheme, path_start }
    }

    /// The root of the cluster's own store.
    pub fn cluster() -> Self {
        Self::new(CLUSTER)
    }

    /// The location as it was spelled.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it is in the cluster's own store. All other storage is *external*.
    pub fn is_cluster(&self) -> bool {
        self.scheme == Scheme::Cluster
    }

    fn path(&self, scheme: Scheme) -> Option<&str> {
        self.text.get(self.path_start..).filter(|_| self.scheme == scheme)
    }

    /// The path, if it is one of this machine.
    pub fn local_path(&self) -> Option<&str> {
        self.path(Scheme::File)
    }

    /// The bucket and the key, if it is in S3. Either may be empty.
    pub fn bucket_and_key(&self) -> Option<(&str, &str)> {
        bucket_and_key(&self.text)
    }

    /// The job of a checkpoint in the cluster's store.
    pub fn cluster_job(&self) -> Option<JobId> {
        self.path(Scheme::Cluster)?.strip_prefix('/')?.split('/').next()?.parse().ok()
    }

    /// The blob with the metadata of a checkpoint, if that is not in the log: `cluster:/{job}/chk-42@{digest}`.
    pub fn metadata_blob(&self) -> Option<FileDigest> {
        self.path(Scheme::Cluster)?.rsplit_once('@')?.1.parse().ok()
    }

    /// The location of a checkpoint in the cluster's store whose metadata is this blob.
    pub fn with_metadata_blob(&self, digest: FileDigest) -> Self {
        Self::new(format!("{self}@{digest}"))
    }

    /// A file or directory in this directory.
    pub fn join(&self, name: impl fmt::Display) -> Self {
        Self::new(format!("{}/{name}", self.text.trim_end_matches('/')))
    }

    /// The directory of a checkpoint in this directory of a job.
    pub fn checkpoint(&self, checkpoint: CheckpointId) -> Self {
        self.join(checkpoint.directory_name())
    }

    fn split(&self) -> (&str, &str) {
        let text = self.text.trim_end_matches('/');
        text.rsplit_once('/').unwrap_or(("", text))
    }

    /// The directory above. It is empty if there is none.
    pub fn parent(&self) -> Self {
        Self::new(self.split().0)
    }

    /// The last name.
    pub fn name(&self) -> &str {
        self.split().1
    }

    /// The same location without slashes at its end.
    pub fn trimmed(&self) -> Self {
        Self::new(self.text.trim_end_matches('/'))
    }

    /// Whether it is the default, which names nothing.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Whether `other` is below this directory, and spelled alike.
    pub fn contains(&self, other: &Self) -> bool {
        !self.is_empty() && other.text.strip_prefix(&self.text).is_some_and(|below| below.starts_with('/'))
    }

    /// A location that is the same for every process: a path is made absolute and loses `file:`, and all others stay.
    pub fn absolute(&self) -> io::Result<Self> {
        // `cluster:` without a slash is a file name here, as it is for connectors.
        match local_path(&self.text) {
            Ok(path) => Ok(Self::new(std::path::absolute(path)?.to_string_lossy())),
            Err(_) => Ok(self.clone()),
        }
    }
}

impl CheckpointId {
    /// The name of its directory, such as `chk-42`.
    pub fn directory_name(self) -> String {
        format!("{CHECKPOINT_PREFIX}{self}")
    }

    /// The inverse of [`directory_name`](Self::directory_name).
    pub fn from_directory_name(name: &str) -> Option<Self> {
        name.strip_prefix(CHECKPOINT_PREFIX)?.parse().ok().map(Self)
    }
}

impl From<String> for Location {
    fn from(text: String) -> Self {
        Self::new(text)
    }
}

impl From<&str> for Location {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl From<Location> for String {
    fn from(location: Location) -> Self {
        location.text
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_in_the_cluster_has_a_job_and_large_metadata_a_blob() {
        let (job, digest) = (JobId::from_bytes([7; 16]), FileDigest::from_bytes([9; 32]));
        let small = Location::cluster().join(job).checkpoint(CheckpointId(42));
        let large = small.with_metadata_blob(digest);
        assert_eq!(large.as_str(), format!("cluster:/{job}/chk-42@{digest}"));
        assert_eq!([&small, &large].map(Location::cluster_job), [Some(job); 2]);
        assert_eq!([&small, &large].map(Location::metadata_blob), [None, Some(digest)]);
        assert!(large.is_cluster() && Location::cluster().is_cluster());
        for other in ["/cluster/chk-42", "s3://bucket/chk-42", "file:///a@b", &format!("/{job}/a@{digest}")] {
            let other = Location::new(other);
            assert_eq!((other.is_cluster(), other.cluster_job(), other.metadata_blob()), (false, None, None));
        }
    }

    #[test]
    fn a_path_has_many_forms_and_is_never_decoded() {
        for (location, path) in [
            ("/a/b", Ok("/a/b")),
            ("file:///a/b", Ok("/a/b")),
            ("file:/a/b", Ok("/a/b")),
            ("file://localhost/a", Ok("/a")),
            ("file://localhosts/a", Ok("localhosts/a")),
            ("file:///a b/50%/%20/é?x=1#y/", Ok("/a b/50%/%20/é?x=1#y/")),
            ("file:a", Ok("file:a")),
            ("a:b", Ok("a:b")),
            ("c:/b", Ok("c:/b")),
            ("2026-12-21T10:00/x", Ok("2026-12-21T10:00/x")),
            ("out", Ok("out")),
            ("../out/s3://a", Ok("../out/s3://a")),
            ("", Ok("")),
            ("s3://bucket/a", Err("s3")),
            ("hdfs:/a", Err("hdfs")),
            ("FILE:///a", Err("FILE")),
        ] {
            assert_eq!(local_path(location), path, "{location}");
            assert_eq!(Location::new(location).local_path(), path.ok(), "{location}");
        }
    }

    #[test]
    fn a_key_in_a_bucket_is_taken_literally() {
        for (location, expected) in [
            ("s3://b/a/c", Some(("b", "a/c"))),
            ("s3a://b/a b/%41/", Some(("b", "a b/%41/"))),
            ("s3://b/a?region=x", Some(("b", "a?region=x"))),
            ("s3://b", Some(("b", ""))),
            ("s3:///a", Some(("", "a"))),
            ("/s3://b", None),
        ] {
            assert_eq!(Location::new(location).bucket_and_key(), expected, "{location}");
        }
        for unsupported in ["S3://b/a", "s3:/b/a", "s3n://b/a", "Cluster:/a", "gs://b/a"] {
            let location = Location::new(unsupported);
            assert_eq!((location.local_path(), location.bucket_and_key(), location.is_cluster()), (None, None, false));
        }
    }

    #[test]
    fn a_location_is_stored_and_shown_as_it_was_spelled() {
        for text in ["", "/a//b/", "file:/a", "file://localhost/a %", "s3a://b/", "cluster:", "HDFS://a", "a\"é"] {
            let location = Location::new(text);
            let json = serde_json::to_string(text).unwrap();
            assert_eq!(serde_json::to_string(&location).unwrap(), json);
            assert_eq!(serde_json::from_str::<Location>(&json).unwrap(), location);
            assert_eq!(format!("{location} {location:?}"), format!("{text} {text:?}"));
        }
    }

    #[test]
    fn directories_are_joined_and_split_whatever_slashes_they_end_with() {
        for root in ["/a b", "file:/a", "file:///a", "s3://b", "s3a://b/%20", "cluster:"] {
            for slashes in ["", "/", "//"] {
                let directory = Location::new(format!("{root}{slashes}"));
                let below = directory.join("chk-1");
                assert_eq!((below.as_str(), below.scheme), (&*format!("{root}/chk-1"), directory.scheme));
                let below = Location::new(format!("{below}{slashes}"));
                assert_eq!((below.parent(), below.name()), (directory.trimmed(), "chk-1"));
                assert!(directory.trimmed().contains(&below));
            }
        }
        assert!(!Location::new("/a").contains(&"/ab/c".into()) && !Location::default().contains(&"/a".into()));
    }

    #[test]
    fn only_paths_are_made_absolute() {
        let absolute = |text: &str| Location::new(text).absolute().unwrap().to_string();
        assert_eq!(absolute("a b"), format!("{}/a b", std::env::current_dir().unwrap().display()));
        assert_eq!(["file:/a", "s3a://b/a", "cluster:/a"].map(absolute), ["/a", "s3a://b/a", "cluster:/a"]);
    }
}
