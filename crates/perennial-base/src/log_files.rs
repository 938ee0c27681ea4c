//! The log of a process as files: rolled by size, and read by those who cannot see its standard error.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use perennial_types::private;

use crate::line_queue::{Kind, LineQueue, LineWriter};

/// Size at which a file is rolled.
const FILE_BYTES_MAX: u64 = 10 << 20;

/// Processes of one name that may share a directory.
const SAME_NAME_MAX: u32 = 100;

/// What all files of ours begin with. No others are shown, whatever else lies in the directory.
const PREFIX: &str = "perennial-";

/// The files of one process, and those that lie beside them.
#[derive(Debug)]
pub struct LogFiles {
    dir: PathBuf,
    name: String,
    lines: LineQueue,
    /// Held as long as the process lives, so that no other writes to the same files.
    _lock: File,
}

/// A file that can be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFile {
    /// Its name in the directory.
    pub name: String,
    /// Bytes.
    pub size: u64,
    /// When it was last written, in milliseconds of the Unix epoch.
    pub modified_ms: u64,
}

impl LogFiles {
    /// Begins or goes on with the files `perennial-<name>.log` and `.out`, or with a number behind the name when another process
    /// that lives has these. `kept` files that were rolled stay of each.
    pub fn open(dir: &Path, name: &str, kept: u32) -> io::Result<Self> {
        private::create_dir_all(dir, dir)?;
        let plain = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' };
        let wanted = format!("{PREFIX}{}", name.chars().map(plain).collect::<String>());
        let (name, lock) = claim(dir, &wanted)?;
        let rolling = |end: &str| Rolling::open(dir.join(format!("{name}.{end}")), kept, FILE_BYTES_MAX);
        let (mut log, mut output) = (rolling("log")?, rolling("out")?);
        let lines =
            LineQueue::start("log-files", "the lines could not be written to disk", move |kind, line| match kind {
                Kind::Log => log.write(line),
                Kind::Output => output.write(line),
            })?;
        Ok(Self { dir: dir.to_owned(), name, lines, _lock: lock })
    }

    /// Name of the log that is being written.
    pub fn log(&self) -> String {
        format!("{}.log", self.name)
    }

    /// Name of the file with what jobs print.
    pub fn output(&self) -> String {
        format!("{}.out", self.name)
    }

    /// Everything that can be read, in order of name.
    pub fn list(&self) -> io::Result<Vec<LogFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let entry = entry?;
            let Some(name) = entry.file_name().to_str().filter(|name| name.starts_with(PREFIX)).map(str::to_owned)
            else {
                continue;
            };
            // Of the entry itself: a link may lead anywhere.
            let Some(metadata) = entry.metadata().ok().filter(fs::Metadata::is_file) else { continue };
            let modified = metadata.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            let modified_ms = modified.map_or(0, |since| since.as_millis() as u64);
            files.push(LogFile { name, size: metadata.len(), modified_ms });
        }
        files.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    /// At most `most` bytes of a file from `offset` on, and how many it has. Only what [`list`](Self::list) names can be read.
    pub fn read(&self, name: &str, offset: u64, most: usize) -> io::Result<(Vec<u8>, u64)> {
        if !self.list()?.iter().any(|file| file.name == name) {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no log file `{name}`")));
        }
        let mut file = File::open(self.dir.join(name))?;
        let size = file.metadata()?.len();
        file.seek(SeekFrom::Start(offset.min(size)))?;
        let mut bytes = Vec::new();
        file.take(most as u64).read_to_end(&mut bytes)?;
        Ok((bytes, size))
    }

    /// Waits a moment until what was logged is written.
    pub fn flush(&self) {
        self.lines.flush();
    }

    /// Writes lines of this kind.
    pub(crate) fn writer(&self, kind: Kind) -> LineWriter {
        self.lines.writer(kind)
    }
}

/// Takes the first name that no other process has.
fn claim(dir: &Path, wanted: &str) -> io::Result<(String, File)> {
    for number in 1..=SAME_NAME_MAX {
        let name = if number == 1 { wanted.to_owned() } else { format!("{wanted}-{number}") };
        let lock = private::file().write(true).create(true).truncate(false).open(dir.join(format!(".{name}.lock")))?;
        match lock.try_lock() {
            Ok(()) => return Ok((name, lock)),
            Err(fs::TryLockError::WouldBlock) => {}
            Err(fs::TryLockError::Error(error)) => return Err(error),
        }
    }
    Err(io::Error::other(format!(
        "cannot create a log file: {SAME_NAME_MAX} processes, the maximum, already use the \
        name {wanted}"
    )))
}

/// A file that makes room for another when it is large.
struct Rolling {
    path: PathBuf,
    file: File,
    size: u64,
    kept: u32,
    bytes_max: u64,
}

impl Rolling {
    fn open(path: PathBuf, kept: u32, bytes_max: u64) -> io::Result<Self> {
        let file = private::append(&path)?;
        let rolling = Self { size: file.metadata()?.len(), path, file, kept, bytes_max };
        (1..=kept)
            .map(|number| rolling.numbered(number))
            .take_while(|it| it.exists())
            .for_each(|it| private::restrict(&it));
        Ok(rolling)
    }

    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_gone() {
            self.begin()?;
        }
        if self.size > 0 && self.size + line.len() as u64 > self.bytes_max {
            self.roll()?;
        }
        self.file.write_all(line)?;
        self.size += line.len() as u64;
        Ok(())
    }

    /// Whether somebody has moved the file away, or removed it.
    fn is_gone(&self) -> bool {
        let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
        fs::metadata(&self.path).map(id).ok() != self.file.metadata().map(id).ok()
    }

    fn begin(&mut self) -> io::Result<()> {
        self.file = private::append(&self.path)?;
        self.size = self.file.metadata()?.len();
        Ok(())
    }

    fn numbered(&self, number: u32) -> PathBuf {
        let mut path = self.path.clone().into_os_string();
        path.push(format!(".{number}"));
        path.into()
    }

    /// `log.1` is the newest of those that were rolled.
    fn roll(&mut self) -> io::Result<()> {
        for number in (1..self.kept).rev() {
            let from = self.numbered(number);
            if from.exists() {
                fs::rename(from, self.numbered(number + 1))?;
            }
        }
        match self.kept {
            0 => fs::remove_file(&self.path)?,
            _ => fs::rename(&self.path, self.numbered(1))?,
        }
        self.begin()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_rolled_and_the_oldest_goes() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for kept in [2, 0] {
            let mut rolling = Rolling::open(path.clone(), kept, 10).unwrap();
            for line in ["one....\n", "two....\n", "three..\n", "four...\n", "a line longer than the file\n", "end\n"] {
                rolling.write(line.as_bytes()).unwrap();
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), "end\n");
        }
        let old = |number: u32| fs::read_to_string(dir.path().join(format!("log.{number}")));
        assert_eq!(
            (old(1).unwrap().as_str(), old(2).unwrap().as_str()),
            ("a line longer than the file\n", "four...\n")
        );
        assert!(old(3).is_err());
    }

    #[test]
    fn a_file_that_was_moved_away_is_begun_anew() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut rolling = Rolling::open(path.clone(), 2, 100).unwrap();
        rolling.write(b"old\n").unwrap();
        fs::rename(&path, dir.path().join("rotated")).unwrap();
        rolling.write(b"new\n").unwrap();
        fs::remove_file(&path).unwrap();
        rolling.write(b"newer\n").unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), "newer\n");
        assert_eq!(fs::read_to_string(dir.path().join("rotated")).unwrap(), "old\n");
    }

    #[test]
    fn lines_are_read_back_and_two_processes_have_files_of_their_own() {
        let dir = tempfile::tempdir().unwrap();
        let files = LogFiles::open(dir.path(), "tm/1", 1).unwrap();
        let other = LogFiles::open(dir.path(), "tm/1", 1).unwrap();
        assert_eq!((files.log().as_str(), other.output().as_str()), ("perennial-tm_1.log", "perennial-tm_1-2.out"));
        files.writer(Kind::Log).write_all(b"logged\n").unwrap();
        files.writer(Kind::Output).write_all(b"printed\n").unwrap();
        files.flush();
        assert_eq!(files.read(&files.log(), 0, 100).unwrap(), (b"logged\n".to_vec(), 7));
        assert_eq!(files.read(&files.log(), u64::MAX, 100).unwrap(), (Vec::new(), 7));
        assert_eq!(files.read(&files.output(), 2, 3).unwrap().0, b"int");
        assert_eq!(files.list().unwrap().len(), 4);
    }

    #[test]
    fn no_name_leads_out_of_the_directory() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().join("log");
        let files = LogFiles::open(&dir, "a", 1).unwrap();
        fs::write(tmp.path().join("perennial-secret"), "secret").unwrap();
        fs::write(dir.join("secret"), "secret").unwrap();
        std::os::unix::fs::symlink(tmp.path().join("perennial-secret"), dir.join("perennial-link")).unwrap();
        fs::create_dir(dir.join("perennial-dir")).unwrap();
        let absolute = tmp.path().join("perennial-secret");
        for name in
            ["../perennial-secret", "secret", "perennial-link", "perennial-dir", "", ".", absolute.to_str().unwrap()]
        {
            assert_eq!(files.read(name, 0, 10).unwrap_err().kind(), io::ErrorKind::NotFound, "{name}");
        }
    }
}
