//! Where files are: on disks that this machine sees, or in S3.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use perennial::{JobError, StreamExecutionEnvironment, TaskContext};
use perennial_formats::SeekRead;
#[cfg(feature = "s3")]
use perennial_storage::s3::S3Settings;
use perennial_types::config::options;

use super::FileError;
use super::find::{self, Changing, FoundFile, Split};
#[cfg(feature = "s3")]
use super::s3;

/// How long after its last change a file may still be written.
pub(super) const FRESH: Duration = Duration::from_secs(60);

/// Where the files of a source or a sink are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Store {
    #[default]
    Disk,
    /// With settings of its own, or those of the process.
    #[cfg(feature = "s3")]
    S3(Option<S3Settings>),
}

/// Whether a path is an address in S3.
pub(super) fn is_in_s3(path: &Path) -> bool {
    path.to_str().and_then(perennial_types::bucket_and_key).is_some()
}

impl Store {
    /// Where a path leads, and as what the tasks know it; `self` is what was said of it. A job is refused whose files cannot be reached from there.
    pub(super) fn of(self, env: &StreamExecutionEnvironment, operator: &str, path: &Path) -> (Self, PathBuf) {
        if !is_in_s3(path) {
            return (Self::Disk, env.local_files(operator, path));
        }
        #[cfg(feature = "s3")]
        let (store, problem) = (if self.is_far() { self } else { Self::S3(None) }, s3::refusal(path));
        #[cfg(not(feature = "s3"))]
        let (store, problem) =
            (self, Some("this program was built without the feature `s3` of `perennial-connectors`"));
        env.set_option(options::PIPELINE_OBJECT_STORE.key, &path.to_string_lossy().replacen("s3a:", "s3:", 1));
        if let Some(problem) = problem {
            let problem = format!("`{}`: {problem}", path.display());
            let (operator, remedy) = (operator.to_owned(), "see `S3` in docs/files.md".to_owned());
            env.fail(JobError::Operator { operator, problem, remedy });
        }
        (store, path.to_owned())
    }

    /// The same in a task: S3 without settings of its own is reached as the options of the task's process say.
    pub(super) fn in_task(&self, context: &TaskContext) -> Self {
        #[cfg(feature = "s3")]
        if *self == Self::S3(None) {
            return Self::S3(Some(S3Settings::of_options(&context.config)));
        }
        #[cfg(not(feature = "s3"))]
        let _ = context;
        self.clone()
    }

    /// Whether a server is asked for each file, for which no slot may wait.
    pub(super) fn is_far(&self) -> bool {
        *self != Self::Disk
    }

    /// All files under a path, in order of name.
    pub(super) fn files(&self, named: &Path, changing: Changing) -> Result<Vec<FoundFile>, FileError> {
        match self {
            Self::Disk => find::files(named, changing),
            #[cfg(feature = "s3")]
            Self::S3(settings) => s3::files(settings.as_ref(), named, changing),
        }
    }

    /// Opens a file at its beginning.
    pub(super) fn open(&self, path: &Path) -> Result<Box<dyn SeekRead>, FileError> {
        Ok(match self {
            Self::Disk => Box::new(File::open(path).map_err(FileError::io("open", path))?),
            #[cfg(feature = "s3")]
            Self::S3(settings) => Box::new(s3::Reader::open(settings.as_ref(), path)?),
        })
    }

    /// Opens the file of a split, without the bytes that a later split of its text has.
    pub(super) fn open_split(&self, split: &Split) -> Result<Box<dyn SeekRead>, FileError> {
        let file = self.open(split.path())?;
        Ok(match split.prefix_bytes() {
            Some(bytes) => Box::new(file.take(bytes)),
            None => file,
        })
    }

    /// Whether a file may still be written. In S3 it is whole as soon as it is there.
    pub(super) fn is_fresh(&self, path: &Path) -> bool {
        let modified = fs::metadata(path).and_then(|file| file.modified());
        // A time in the future is by the clock of another machine.
        !self.is_far() && modified.is_ok_and(|time| time.elapsed().unwrap_or_default() < FRESH)
    }
}
