//! Storage in a directory of this machine.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use perennial_types::{lock, private};

use crate::storage::{not_inside, out_of_range};
use crate::{Location, Storage};

/// Bytes of a write, and those after which a writer steps aside for a moment.
///
/// A disk that is shared with a log should not get much more at once, nor should a processor be taken from a task for longer. Tasks wait for
/// each other: while one is kept from its processor for longer than what lies in the channels lasts, the others have nothing to do.
const WRITE_BYTES: usize = 128 << 10;
const STEP_ASIDE: Duration = Duration::from_micros(100);

/// A sync waits for all that the disk was given before. So a longer file gets a sync every so many bytes, and then the disk is left to
/// others for a quarter of the time that these took: a JobManager's log may be on it.
const UNSYNCED_BYTES: usize = 2 << 20;
const PAUSE_PART: u32 = 4;

/// Pieces smaller than this are gathered; others are written from where they are.
const GATHER_BYTES: usize = 64 << 10;

/// A directory of this machine, or one that is mounted on it.
pub struct LocalDirectory {
    root: PathBuf,
    /// Whether its files have to outlive a loss of power.
    is_durable: bool,
}

/// Directories of which this process knows that their names are durable up to the root, and when each was made: another one under the
/// same path is not.
///
/// A sync flushes the disk even where there is nothing to write, and each checkpoint has files of several processes in a directory of its own: without
/// this they would flush it twenty times a checkpoint.
static DURABLE: Mutex<BTreeMap<PathBuf, SystemTime>> = Mutex::new(BTreeMap::new());

/// Directories that are remembered; then all are forgotten, and synced once more.
const DURABLE_MAX: usize = 1000;

/// What failed, on which file.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {}", path.display())]
struct Failed {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    let path = path.to_owned();
    move |source| io::Error::new(source.kind(), Failed { action, path, source })
}

impl LocalDirectory {
    /// The directory of this path; it is made with the first file.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), is_durable: true }
    }

    /// A directory for copies of files that are made durable elsewhere. A long file is still synced in pieces, since a log may share the disk.
    pub fn unsynced(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into(), is_durable: false }
    }

    fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        if path.is_empty() {
            return Ok(self.root.clone());
        }
        let is_inside = Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
        if is_inside { Ok(self.root.join(path)) } else { Err(not_inside(path)) }
    }

    /// Makes a name in `directory` durable, and the directories above.
    ///
    /// They may have been made a moment ago by another process that has not synced them yet, so this one does, all of them,
    /// with its first file.
    fn sync_directories(&self, directory: &Path) -> io::Result<()> {
        sync_directory(directory)?;
        let mut named = Vec::new();
        for (directory, above) in directory.ancestors().zip(directory.ancestors().skip(1)) {
            // Where a file system does not say when it was made, it is synced each time.
            let made = fs::metadata(directory).and_then(|metadata| metadata.created()).ok();
            if made.is_some_and(|made| is_durable(directory, made)) {
                break;
            }
            match sync_directory(above) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !above.starts_with(&self.root) => {
                    break; // Who may not read it did not make what is in it either.
                }
                synced => synced?,
            }
            named.extend(made.map(|made| (directory.to_owned(), made)));
        }
        let mut durable = lock(&DURABLE);
        if durable.len() + named.len() > DURABLE_MAX {
            durable.clear();
        }
        durable.extend(named);
        Ok(())
    }
}

fn is_durable(directory: &Path, made: SystemTime) -> bool {
    lock(&DURABLE).get(directory) == Some(&made)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    perennial_types::sync_directory(path).map_err(failed("sync", path))
}

/// Writes a file, and returns it with its last bytes not synced yet.
fn write_paced(path: &Path, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<File> {
    let file = private::create(path).map_err(failed("create", path))?;
    let is_here = !is_remote(&file);
    let mut file = BufWriter::with_capacity(GATHER_BYTES, file);
    let (mut written, mut unsynced, mut took) = (0, 0, Duration::ZERO);
    for piece in pieces {
        for part in piece.chunks(WRITE_BYTES) {
            if is_here && unsynced >= UNSYNCED_BYTES {
                let began = Instant::now();
                file.flush().map_err(failed("write", path))?;
                file.get_ref().sync_data().map_err(failed("sync", path))?;
                std::thread::sleep((took + began.elapsed()) / PAUSE_PART);
                (unsynced, took) = (0, Duration::ZERO);
            }
            let began = Instant::now();
            file.write_all(part).map_err(failed("write", path))?;
            (written, unsynced, took) = (written + part.len(), unsynced + part.len(), took + began.elapsed());
            if written >= WRITE_BYTES {
                std::thread::sleep(STEP_ASIDE);
                written = 0;
            }
        }
    }
    file.into_inner().map_err(|error| failed("write", path)(error.into_error()))
}

/// Whether a file is on a network file system, where no log shares its disk, and each sync costs a round trip.
pub fn is_remote(file: &File) -> bool {
    // NFS, SMB, CIFS, SMB2, FUSE, Ceph, 9P, Lustre: linux/magic.h.
    const REMOTE: [u32; 8] =
        [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x6573_5546, 0x00c3_6400, 0x0102_1997, 0x0bd0_0bd0];
    rustix::fs::fstatfs(file).is_ok_and(|system| REMOTE.contains(&(system.f_type as u32)))
}

impl Storage for LocalDirectory {
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        let path = self.resolve(path)?;
        let directory = path.parent().unwrap_or(&self.root);
        private::create_dir_all(&self.root, directory).map_err(failed("create", directory))?;
        let mut unfinished = path.clone().into_os_string();
        unfinished.push(".tmp");
        let unfinished = PathBuf::from(unfinished);
        let renamed = write_paced(&unfinished, pieces)
            .and_then(
                |file| if self.is_durable { file.sync_all().map_err(failed("sync", &unfinished)) } else { Ok(()) },
            )
            .and_then(|()| fs::rename(&unfinished, &path).map_err(failed("rename", &unfinished)));
        if let Err(error) = renamed {
            // The disk may be full. The first error is the one to report.
            let _ = fs::remove_file(&unfinished);
            return Err(error);
        }
        if self.is_durable { self.sync_directories(directory) } else { Ok(()) }
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let path = self.resolve(path)?;
        let mut file = File::open(&path).map_err(failed("open", &path))?;
        let length = file.metadata().map_err(failed("read", &path))?.len();
        let range = range.unwrap_or(0..length);
        // The range is checked before memory is allocated for it.
        if range.start > range.end || range.end > length {
            return Err(out_of_range(path.display(), range, length));
        }
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(range.start)).map_err(failed("read", &path))?;
        file.take(range.end - range.start).read_to_end(&mut bytes).map_err(failed("read", &path))?;
        if bytes.len() as u64 != range.end - range.start {
            let length = range.start + bytes.len() as u64;
            return Err(out_of_range(path.display(), range, length));
        }
        Ok(bytes)
    }

    fn link(&self, path: &str, source: &Location, _bytes: u64) -> io::Result<bool> {
        let path = self.resolve(path)?;
        let Some(source) = source.local_path() else { return Ok(false) };
        let directory = path.parent().unwrap_or(&self.root);
        private::create_dir_all(&self.root, directory).map_err(failed("create", directory))?;
        Ok(fs::hard_link(source, &path).is_ok())
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let path = self.resolve(path)?;
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed("read", &path))?,
        };
        let names = entries.map(|entry| entry.map(|entry| entry.file_name().into_string().ok()));
        // A name that is not text is none of ours.
        names.filter_map(Result::transpose).collect::<io::Result<_>>().map_err(failed("read", &path))
    }

    fn delete_all(&self, path: &str) -> io::Result<()> {
        let path = self.resolve(path)?;
        let removed = match fs::symlink_metadata(&path) {
            Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(&path),
            Ok(_) => fs::remove_file(&path),
            Err(error) => Err(error),
        };
        match removed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            removed => removed.map_err(failed("remove", &path))?,
        }
        match path.parent().map(sync_directory) {
            // Somebody removed that one as well.
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Some(synced) => synced,
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;
    use std::sync::Arc;

    use super::*;
    use crate::StorageResolver;

    fn open(uri: &str) -> io::Result<Arc<dyn Storage>> {
        StorageResolver::default().open(&uri.into())
    }

    fn pieces(pieces: &[&str]) -> impl Iterator<Item = Vec<u8>> {
        pieces.iter().map(|piece| piece.as_bytes().to_vec()).collect::<Vec<_>>().into_iter()
    }

    #[test]
    fn what_is_put_is_read_whole_and_in_ranges() {
        let directory = tempfile::tempdir().unwrap();
        let uri = format!("file://{}/not/there/yet", directory.path().display());
        let storage = open(&uri).unwrap();
        storage.put("a", &mut pieces(&["one ", "", "two"])).unwrap();
        storage.put("below/b", &mut pieces(&[])).unwrap();
        storage.put("a", &mut pieces(&["one ", "three"])).unwrap();
        assert_eq!(storage.get("a", None).unwrap(), b"one three");
        assert_eq!(storage.get("a", Some(4..9)).unwrap(), b"three");
        assert_eq!(storage.get("a", Some(9..9)).unwrap(), b"");
        assert_eq!(storage.get("below/b", None).unwrap(), b"");
        let names: Vec<_> = fs::read_dir(directory.path().join("not/there/yet")).unwrap().collect();
        assert_eq!(names.len(), 2, "nothing unfinished is left: {names:?}");
    }

    #[test]
    fn every_spelling_of_a_path_opens_the_same_directory() {
        let directory = tempfile::tempdir().unwrap();
        let path = format!("{}/a b/50%/%20?x=1#é", directory.path().display());
        for (number, scheme) in ["", "file:", "file://", "file://localhost"].into_iter().enumerate() {
            for slashes in ["", "/", "//"] {
                let text = format!("{number}{slashes}");
                open(&format!("{scheme}{path}{slashes}")).unwrap().put("a", &mut pieces(&[&text])).unwrap();
                assert_eq!(fs::read_to_string(format!("{path}/a")).unwrap(), text);
            }
        }
    }

    #[test]
    fn a_long_file_is_whole_although_it_is_synced_in_pieces() {
        let directory = tempfile::tempdir().unwrap();
        let storage = LocalDirectory::new(directory.path());
        let content = |number: u8| vec![number; 300_001];
        storage.put("a", &mut (0..70).map(content)).unwrap();
        assert!(storage.get("a", None).unwrap() == (0..70).flat_map(content).collect::<Vec<u8>>());
    }

    #[test]
    fn errors_name_the_file_and_keep_their_kind() {
        let directory = tempfile::tempdir().unwrap();
        let storage = LocalDirectory::new(directory.path());
        storage.put("a", &mut pieces(&["123"])).unwrap();
        for (path, range, kind) in [
            ("a", Some(1..4), io::ErrorKind::UnexpectedEof),
            ("a", Some(0..u64::MAX), io::ErrorKind::UnexpectedEof),
            #[allow(clippy::reversed_empty_ranges, reason = "a caller's mistake is an error, too")]
            ("a", Some(2..1), io::ErrorKind::UnexpectedEof),
            ("b", None, io::ErrorKind::NotFound),
            ("../a", None, io::ErrorKind::InvalidInput),
            ("/a", None, io::ErrorKind::InvalidInput),
        ] {
            let error = storage.get(path, range).unwrap_err();
            assert_eq!(error.kind(), kind, "{path}: {error}");
            assert!(error.to_string().contains(path), "{error}");
        }
        assert!(storage.get("b", None).unwrap_err().source().is_some());
    }

    #[test]
    fn a_file_is_linked_within_a_file_system_and_outlives_its_other_name() {
        let directory = tempfile::tempdir().unwrap();
        let storage = LocalDirectory::new(directory.path().join("savepoint"));
        let old = directory.path().join("a");
        fs::write(&old, "123").unwrap();
        assert!(storage.link("a", &format!("file://{}", old.display()).into(), 3).unwrap());
        fs::remove_file(&old).unwrap();
        assert_eq!(storage.get("a", None).unwrap(), b"123");
        assert!(!storage.link("b", &old.display().to_string().into(), 3).unwrap(), "it is not there");
        assert!(!storage.link("b", &"s3://bucket/a".into(), 3).unwrap());
        assert!(!storage.link("proc", &"/proc/self/maps".into(), 3).unwrap(), "another file system");
    }

    /// A write that fails in the middle leaves neither a part under the name nor the unfinished file.
    #[test]
    fn a_put_that_fails_leaves_what_was_there() {
        let directory = tempfile::tempdir().unwrap();
        let storage = LocalDirectory::new(directory.path());
        storage.put("a/b", &mut pieces(&["old"])).unwrap();
        // A directory where the file should go: the rename fails.
        assert!(storage.put("a", &mut pieces(&["new"])).is_err());
        assert_eq!(storage.get("a/b", None).unwrap(), b"old");
        assert!(!directory.path().join("a.tmp").exists());
    }

    /// One that was removed and made again has to be synced again.
    #[test]
    fn a_directory_is_known_to_be_durable_from_its_first_file_until_it_is_another_one() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = directory.path().join("job/chk-1");
        let is_known = |path: &Path| is_durable(path, fs::metadata(path).unwrap().created().unwrap());
        fs::create_dir_all(&checkpoint).unwrap();
        assert!(!is_known(&checkpoint));
        LocalDirectory::new(&checkpoint).put("a", &mut pieces(&["x"])).unwrap();
        assert!(is_known(&checkpoint) && is_known(directory.path()));
        fs::remove_dir_all(&checkpoint).unwrap();
        fs::create_dir(&checkpoint).unwrap();
        assert!(!is_known(&checkpoint) && is_known(directory.path()));
    }

    #[test]
    fn staging_directories_are_not_synced() {
        let directory = tempfile::tempdir().unwrap();
        let resolver = StorageResolver::default().with_staging(directory.path().join("staging"), None);
        for (name, is_synced) in [("staging/chk-1", false), ("staging-not/chk-1", true)] {
            let path = directory.path().join(name);
            let storage = resolver.open(&path.to_str().unwrap().into()).unwrap();
            storage.put("a", &mut pieces(&["x"])).unwrap();
            assert_eq!(storage.get("a", None).unwrap(), b"x");
            assert_eq!(is_durable(&path, fs::metadata(&path).unwrap().created().unwrap()), is_synced, "{name}");
        }
    }

    #[test]
    fn deleting_is_for_files_and_trees_and_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let storage = LocalDirectory::new(directory.path().join("job"));
        storage.delete_all("").unwrap();
        for path in ["chk-1/a", "chk-1/below/b", "chk-2/a"] {
            storage.put(path, &mut pieces(&["x"])).unwrap();
        }
        let listed = |path| {
            let mut names = storage.list(path).unwrap();
            names.sort();
            names
        };
        assert_eq!(listed(""), ["chk-1", "chk-2"]);
        assert_eq!(listed("chk-1"), ["a", "below"]);
        storage.delete_all("chk-1").unwrap();
        storage.delete_all("chk-1").unwrap();
        assert!(listed("chk-1").is_empty() && storage.list("../job").is_err());
        storage.delete_all("chk-2/a").unwrap();
        assert!(!directory.path().join("job/chk-1").exists());
        assert!(directory.path().join("job/chk-2").exists());
        assert_eq!(storage.delete_all("..").unwrap_err().kind(), io::ErrorKind::InvalidInput);
        storage.delete_all("").unwrap();
        assert!(!directory.path().join("job").exists());
    }

    #[test]
    fn only_absolute_paths_and_known_schemes_are_opened() {
        for (uri, kind) in [
            ("relative", io::ErrorKind::InvalidInput),
            ("file://relative", io::ErrorKind::InvalidInput),
            ("", io::ErrorKind::InvalidInput),
            ("gs://bucket/path", io::ErrorKind::Unsupported),
            ("S3://bucket/path", io::ErrorKind::Unsupported),
            ("FILE:///path", io::ErrorKind::Unsupported),
            ("cluster:/job", io::ErrorKind::Unsupported),
            #[cfg(feature = "s3")]
            ("s3:///path", io::ErrorKind::InvalidInput),
        ] {
            assert_eq!(open(uri).err().map(|error| error.kind()), Some(kind), "{uri}");
        }
        assert!(["/absolute", "file:/absolute", "file:///absolute"].iter().all(|uri| open(uri).is_ok()));
    }
}
