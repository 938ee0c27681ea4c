//! Remembers the digests of artifacts between commands. Whenever the cache is unusable or in doubt, the file is hashed.

use std::fs::{self, DirBuilder, File, Metadata};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use perennial_base::Sha256;
use perennial_types::ArtifactDigest;

/// The inode number chooses one of so many entries, so the cache needs no eviction.
const ENTRY_COUNT: u64 = 251;

/// A file that changed more recently could change again without getting a new timestamp.
const AGE_MIN: Duration = Duration::from_secs(3);

/// A directory of entries. Each is a digest, followed by a checksum of that digest and the file's version.
pub(crate) struct DigestCache {
    dir: PathBuf,
    /// Device numbers are valid only on one machine, until it reboots.
    boot_id: String,
}

impl DigestCache {
    /// The cache of this process's user. None if the directory belongs to another user, as it may under `sudo`.
    pub(crate) fn of_user() -> Option<Self> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let dir = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
        let dir = dir.join("perennial/digests");
        let owner = dir.ancestors().find_map(|path| path.metadata().ok())?.uid();
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        (owner == fs::metadata("/proc/self").ok()?.uid()).then_some(Self { dir, boot_id })
    }

    /// The digest of a file, from the cache or else from `hash`. Blocks.
    pub(crate) fn get_or_hash(
        &self,
        file: &File,
        now: SystemTime,
        hash: impl FnOnce() -> io::Result<ArtifactDigest>,
    ) -> io::Result<ArtifactDigest> {
        let metadata = file.metadata()?;
        if !is_cacheable(&metadata, now) {
            return hash();
        }
        let path = self.dir.join((metadata.ino() % ENTRY_COUNT).to_string());
        let found = fs::read(&path).unwrap_or_default();
        let cached = found.first_chunk().copied().map(ArtifactDigest::from_bytes);
        if let Some(digest) = cached.filter(|digest| found == self.entry(&metadata, *digest)) {
            return Ok(digest);
        }
        // A change during the hashing gives the file a new ctime, so that this entry never matches.
        let digest = hash()?;
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.dir);
        _ = created.and_then(|()| fs::write(path, self.entry(&metadata, digest)));
        Ok(digest)
    }

    fn entry(&self, file: &Metadata, digest: ArtifactDigest) -> Vec<u8> {
        let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
        let checked = format!("{} {} {} {} {times:?} {digest}", self.boot_id, file.dev(), file.ino(), file.size());
        [*digest.as_bytes(), Sha256::digest(checked.as_bytes())].concat()
    }
}

/// Whether any change to the file will change its ctime. Whole seconds suggest an image with fixed timestamps.
fn is_cacheable(file: &Metadata, now: SystemTime) -> bool {
    let limit = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().saturating_sub(AGE_MIN);
    let changed = u64::try_from(file.ctime().max(file.mtime()));
    file.ctime_nsec() != 0 && changed.is_ok_and(|seconds| seconds < limit.as_secs())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const OLD: Duration = Duration::from_secs(3600);

    fn setup() -> (tempfile::TempDir, DigestCache, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let cache = DigestCache { dir: dir.path().join("cache"), boot_id: String::new() };
        let path = dir.path().join("job");
        fs::write(&path, "one").unwrap();
        (dir, cache, path)
    }

    /// Checks the digest of a file of this age, and returns whether the file was hashed.
    fn hashes(cache: &DigestCache, path: &Path, age: Duration) -> bool {
        let expected = ArtifactDigest::from_bytes(Sha256::digest(&fs::read(path).unwrap()));
        let file = File::open(path).unwrap();
        let mut was_hashed = false;
        let digest = cache.get_or_hash(&file, file.metadata().unwrap().modified().unwrap() + age, || {
            was_hashed = true;
            Ok(expected)
        });
        assert_eq!(digest.unwrap(), expected);
        was_hashed
    }

    #[test]
    fn a_file_is_cached_once_it_is_old_enough() {
        let (_dir, cache, path) = setup();
        let ages = [Duration::ZERO, AGE_MIN, OLD, OLD];
        assert_eq!(ages.map(|age| hashes(&cache, &path, age)), [true, true, true, false]);
    }

    #[test]
    fn a_change_that_keeps_size_and_mtime_is_noticed() {
        let (_dir, cache, path) = setup();
        hashes(&cache, &path, OLD);
        let before = path.metadata().unwrap();
        while path.metadata().unwrap().ctime_nsec() == before.ctime_nsec() {
            fs::write(&path, "two").unwrap();
            File::open(&path).unwrap().set_modified(before.modified().unwrap()).unwrap();
        }
        assert!(hashes(&cache, &path, OLD));
    }

    #[test]
    fn a_damaged_or_unwritable_cache_is_ignored() {
        let (_dir, cache, path) = setup();
        hashes(&cache, &path, OLD);
        let entry = fs::read_dir(&cache.dir).unwrap().next().unwrap().unwrap().path();
        let mut bytes = fs::read(&entry).unwrap();
        bytes[0] ^= 1;
        fs::write(entry, bytes).unwrap();
        assert!(hashes(&cache, &path, OLD));
        assert!(hashes(&DigestCache { dir: path.join("below-a-file"), ..cache }, &path, OLD));
    }
}
