//! What a file sink of the user's is made of.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use perennial::Record;
use perennial_formats::{CsvFormat, CsvRow, Framing, SerializationSchema, TextRecord, write_row, write_row_as};
#[cfg(feature = "s3")]
use perennial_storage::s3::S3Settings;

use super::bucket::{BucketAssigner, Buckets};
use super::compression::{Compression, Packer};
use super::part::PartNames;
use super::rolling::RollingPolicy;
use super::store::Store;
use super::whole::{self, Pack};
use crate::format::{Appended, Encoder, encode};

/// Writes each record once to files below a directory, in buckets, in parts that roll. Flink's `FileSink`.
///
/// A part is written under a hidden name, is pending once it is finished, and appears with the next completed checkpoint as
/// `{prefix}-{subtask}-{checkpoint}-{counter}{suffix}`: taken together the parts that have appeared hold each record once, whatever failed
/// meanwhile. What is left appears when the input ends or the job is stopped with a savepoint; in a job without checkpoints all
/// appears when the input ends. Every TaskManager must see the same directory, which is made when it is not there. Parts that have
/// appeared may be moved away or removed at any time; hidden files are the sink's.
///
/// With the feature `s3` the directory may be an address, such as `s3://bucket/visits`. There every checkpoint finishes all parts.
///
/// A job that starts anew refuses parts that are there, and nothing is ever written over. Each bucket has one part in progress per
/// subtask. Thousands of buckets share a fixed amount of buffer memory and file descriptors.
///
/// ```
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// # fn write(visits: &DataStream<(String, u64)>) {
/// let sink = FileSink::csv("/data/visits")
///     .with_bucket_assigner(BucketAssigner::date_time("yyyy-MM-dd--HH"))
///     .with_rolling_policy(RollingPolicy::default().with_max_part_bytes(64 << 20))
///     .with_part_suffix(".csv");
/// visits.sink_to_files(sink);
/// # }
/// ```
pub struct FileSink<T> {
    pub(super) store: Store,
    pub(super) directory: PathBuf,
    encode: Encoder<T>,
    framing: Framing,
    buckets: BucketAssigner<T>,
    policy: RollingPolicy,
    names: PartNames,
    compression: Option<Compression>,
    /// Makes parts of records where each part is a message.
    file: Option<Pack>,
}

impl<T: 'static> FileSink<T> {
    /// Messages of a format below a directory. How they stand there is up to the format too: those of text are lines.
    ///
    /// Without more a sink has no buckets, rolls by the [default](RollingPolicy::default) policy, and names parts `part-…`.
    pub fn new(directory: impl AsRef<Path>, format: impl SerializationSchema<T>) -> Self
    where
        T: Record,
    {
        let (directory, framing) = (directory.as_ref(), format.framing());
        match framing {
            Framing::Whole => {
                Self { file: Some(whole::pack(format)), ..Self::of(directory, framing, Appended(T::encode)) }
            }
            _ => Self::of(directory, framing, format),
        }
    }

    /// Lines that a function appends, without newline. Flink's `forRowFormat`.
    pub fn for_row_format(
        directory: impl AsRef<Path>,
        encode: impl Fn(&T, &mut Vec<u8>) + Send + Sync + 'static,
    ) -> Self {
        let encode = Arc::new(encode);
        // What it appends is written as it is, also with line breaks.
        Self::of(directory.as_ref(), Framing::Rows, Appended(move |record: &T, out: &mut Vec<u8>| encode(record, out)))
    }

    fn of(directory: &Path, framing: Framing, format: impl SerializationSchema<T>) -> Self {
        Self {
            store: Store::Disk,
            directory: directory.to_owned(),
            encode: encode(format),
            framing,
            buckets: BucketAssigner::base_path(),
            policy: RollingPolicy::default(),
            names: PartNames::default(),
            compression: None,
            file: None,
        }
    }

    /// One line of text per record.
    pub fn text(directory: impl AsRef<Path>) -> Self
    where
        T: TextRecord,
    {
        Self::for_row_format(directory, T::write_text)
    }

    /// One CSV row per record.
    pub fn csv(directory: impl AsRef<Path>) -> Self
    where
        T: CsvRow,
    {
        Self::for_row_format(directory, write_row)
    }

    /// Like [`csv`](Self::csv), with `'` before each field that a spreadsheet would run as a formula.
    pub fn csv_with_formula_escaping(directory: impl AsRef<Path>) -> Self
    where
        T: CsvRow,
    {
        let format = CsvFormat { escapes_formulas: true, ..CsvFormat::RFC_4180 };
        Self::for_row_format(directory, move |record, line| write_row_as(&format, record, line))
    }

    /// One value of JSON per record.
    #[cfg(feature = "json")]
    pub fn json(directory: impl AsRef<Path>) -> Self
    where
        T: serde::Serialize,
    {
        Self::of(directory.as_ref(), Framing::Lines, perennial_formats::Json::new())
    }

    /// Says how messages stand one behind the other, if it is not as usual for the format.
    pub fn with_framing(self, framing: Framing) -> Self {
        Self { framing, ..self }
    }

    /// Says which records lie together.
    pub fn with_bucket_assigner(self, buckets: BucketAssigner<T>) -> Self {
        Self { buckets, ..self }
    }

    /// Says when parts are finished.
    pub fn with_rolling_policy(self, policy: RollingPolicy) -> Self {
        Self { policy, ..self }
    }

    /// What names of parts begin with, instead of `part`.
    pub fn with_part_prefix(mut self, prefix: &str) -> Self {
        prefix.clone_into(&mut self.names.prefix);
        self
    }

    /// What names of parts end with, such as `.csv`.
    pub fn with_part_suffix(mut self, suffix: &str) -> Self {
        suffix.clone_into(&mut self.names.suffix);
        self
    }

    /// Packs parts. Their names end with `.gz` or `.zst`, behind what [`with_part_suffix`](Self::with_part_suffix) says, and the sizes
    /// of a rolling policy are those of packed files.
    pub fn with_compression(self, compression: Compression) -> Self {
        Self { compression: Some(compression), ..self }
    }

    /// How the bucket of a directory `s3://bucket/path` is reached, if it is not as the options `s3.…` of the process say.
    #[cfg(feature = "s3")]
    pub fn with_s3(self, settings: S3Settings) -> Self {
        Self { store: Store::S3(Some(settings)), ..self }
    }

    /// What the tasks work with, or what is wrong with it.
    pub(super) fn build(self) -> Result<Settings<T>, String> {
        let Self { directory, encode, framing, buckets, mut policy, mut names, compression, file, .. } = self;
        names.suffix.push_str(compression.map_or("", Compression::suffix));
        if file.is_some() {
            if compression.is_some() {
                return Err(
                    "the format compresses its files itself, so remove the sink's compression setting".to_owned()
                );
            }
            policy = policy.of_files();
        }
        let packer = compression.map(Packer::Lines).or(file.map(Packer::File));
        let place = Place { directory, policy, names, packer };
        place.check()?;
        let buckets = buckets.buckets?.sanitized(place.names.clone());
        Ok(Settings { place, encode, framing, buckets })
    }
}

/// A [`FileSink`] in which nothing is wrong.
pub(super) struct Settings<T> {
    pub(super) place: Place,
    pub(super) encode: Encoder<T>,
    pub(super) framing: Framing,
    pub(super) buckets: Buckets<T>,
}

/// Where parts lie, what they are called, when they end, and what is made of their records.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) directory: PathBuf,
    pub(super) policy: RollingPolicy,
    pub(super) names: PartNames,
    pub(super) packer: Option<Packer>,
}

impl Place {
    fn check(&self) -> Result<(), String> {
        let Self { directory, names, .. } = self;
        if names.prefix.is_empty() || names.prefix.starts_with(['.', '_']) {
            return Err(format!(
                "part files that begin with `{}` would be hidden from readers; choose another part file prefix",
                names.prefix
            ));
        }
        if names.prefix.contains(['/', '\0']) || names.suffix.contains(['/', '\0']) {
            return Err(format!(
                "`{}…{}` is not a valid file name: the part file prefix and suffix must not contain \
                `/` or NUL",
                names.prefix, names.suffix
            ));
        }
        if directory.to_str().is_none() {
            return Err(format!("the name of {} is not UTF-8", directory.display()));
        }
        Ok(())
    }
}
