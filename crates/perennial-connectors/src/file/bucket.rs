//! Which directory below the sink's a record is written to.

use perennial_types::civil;
use std::fmt::Write;
use std::sync::Arc;

use super::bucket_path::sanitize;
use super::part::PartNames;

/// Finds the bucket of a record.
pub(super) type BucketOf<T> = Arc<dyn Fn(&T) -> String + Send + Sync>;

/// Says which bucket a record is of: a directory below the sink's. Flink's `BucketAssigner`.
pub struct BucketAssigner<T> {
    /// What a sink works with, or what is wrong with it.
    pub(super) buckets: Result<Buckets<T>, String>,
}

impl<T> BucketAssigner<T> {
    /// There are no buckets: all is in the sink's directory itself.
    pub fn base_path() -> Self {
        Self { buckets: Ok(Buckets::BasePath) }
    }

    /// By the processing time at which a record is written, in UTC. The pattern is text with `yyyy`, `MM`, `dd`, `HH`, `mm` and `ss`
    /// in it, other letters between single quotes: Flink's default is `yyyy-MM-dd--HH`, a bucket an hour. `/` makes directories in
    /// directories.
    pub fn date_time(pattern: &str) -> Self {
        Self { buckets: DateTimePattern::parse(pattern).map(Buckets::DateTime) }
    }

    /// By a function of the record that gives a relative path, such as `country=de/day=1`.
    ///
    /// Any text is safe. What would hide the output or lead out of the sink's directory is percent-encoded (`.NET` becomes `%2ENET`), and
    /// the end of a name above 255 bytes is replaced by a hash.
    pub fn by(function: impl Fn(&T) -> String + Send + Sync + 'static) -> Self {
        Self { buckets: Ok(Buckets::Function(Arc::new(function))) }
    }
}

/// A [`BucketAssigner`] in which nothing is wrong.
pub(super) enum Buckets<T> {
    BasePath,
    DateTime(DateTimePattern),
    Function(BucketOf<T>),
}

impl<T> Buckets<T> {
    /// The same with safe paths, whatever the records contain.
    pub(super) fn sanitized(self, names: PartNames) -> Self
    where
        T: 'static,
    {
        match self {
            Self::Function(function) => Self::Function(Arc::new(move |record| sanitize(function(record), &names))),
            Self::BasePath | Self::DateTime(_) => self,
        }
    }

    /// Takes the records of a batch, each with its bucket.
    pub(super) fn assign<E>(
        &self,
        batch: &mut Vec<T>,
        now_ms: i64,
        mut write: impl FnMut(&str, &T) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut bucket = match self {
            Self::DateTime(pattern) => pattern.format(now_ms),
            Self::BasePath | Self::Function(_) => String::new(),
        };
        batch.drain(..).try_for_each(|record| {
            if let Self::Function(function) = self {
                bucket = function(&record);
            }
            write(&bucket, &record)
        })
    }
}

impl<T> Clone for Buckets<T> {
    fn clone(&self) -> Self {
        match self {
            Self::BasePath => Self::BasePath,
            Self::DateTime(pattern) => Self::DateTime(pattern.clone()),
            Self::Function(function) => Self::Function(Arc::clone(function)),
        }
    }
}

/// What a name of a bucket must not be: it would lead out of the sink's directory, or hide what is finished.
fn refuse(bucket: &str) -> Result<(), String> {
    match bucket.split('/').find(|name| name.is_empty() || name.starts_with('.') || name.contains('\0')) {
        _ if bucket.is_empty() => Ok(()),
        Some(name) => Err(format!("`{bucket}` is not a valid bucket: `{name}` is not a valid directory name")),
        None => Ok(()),
    }
}

/// A text with parts of a time in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DateTimePattern(Vec<Piece>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(char),
    /// One of `yMdHms`, in so many digits.
    Field(char, usize),
}

impl DateTimePattern {
    /// A subset of Java's `DateTimeFormatter` patterns.
    fn parse(pattern: &str) -> Result<Self, String> {
        let mut pieces = Vec::new();
        let mut rest = pattern.chars().peekable();
        while let Some(next) = rest.next() {
            match next {
                '\'' => loop {
                    match rest.next() {
                        Some('\'') => break,
                        Some(text) => pieces.push(Piece::Text(text)),
                        None => return Err(format!("the date pattern `{pattern}` has a quote that is not closed")),
                    }
                },
                'y' | 'M' | 'd' | 'H' | 'm' | 's' => {
                    let mut digits = 1;
                    while rest.next_if_eq(&next).is_some() {
                        digits += 1;
                    }
                    if digits != if next == 'y' { 4 } else { 2 } {
                        let field: String = std::iter::repeat_n(next, digits).collect();
                        return Err(format!(
                            "the date pattern `{pattern}` has `{field}`, but only yyyy, MM, dd, HH, mm and ss are \
                             supported"
                        ));
                    }
                    pieces.push(Piece::Field(next, digits));
                }
                letter if letter.is_ascii_alphabetic() => {
                    return Err(format!(
                        "the date pattern `{pattern}` has `{letter}`, but only yyyy, MM, dd, HH, mm, ss and 'text' \
                         are supported"
                    ));
                }
                text => pieces.push(Piece::Text(text)),
            }
        }
        let parsed = Self(pieces);
        refuse(&parsed.format(0)).map(|()| parsed)
    }

    /// The text at this time, in ms since 1970.
    pub(super) fn format(&self, now_ms: i64) -> String {
        let seconds = now_ms.div_euclid(1000);
        let (days, of_day) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
        let (year, month, day) = civil(days);
        let mut text = String::new();
        for piece in &self.0 {
            let (value, digits) = match piece {
                Piece::Text(character) => {
                    text.push(*character);
                    continue;
                }
                Piece::Field('y', digits) => (year, *digits),
                Piece::Field('M', digits) => (month, *digits),
                Piece::Field('d', digits) => (day, *digits),
                Piece::Field('H', digits) => (of_day / 3600, *digits),
                Piece::Field('m', digits) => (of_day / 60 % 60, *digits),
                Piece::Field(_, digits) => (of_day % 60, *digits),
            };
            // A string takes whatever is written.
            let _ = write!(text, "{value:0digits$}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_the_time_in_utc() {
        let format = |pattern: &str, seconds: i64| DateTimePattern::parse(pattern).map(|it| it.format(seconds * 1000));
        for (seconds, expect) in [
            (0, "1970-01-01--00"),
            (951_782_399, "2000-02-28--23"),
            (951_782_400, "2000-02-29--00"),
            (951_868_800, "2000-03-01--00"),
            (1_767_225_599, "2025-12-31--23"),
            (4_107_542_400, "2100-03-01--00"),
            (-1, "1969-12-31--23"),
        ] {
            assert_eq!(format("yyyy-MM-dd--HH", seconds).as_deref(), Ok(expect), "{seconds}");
        }
        assert_eq!(format("'day='yyyyMMdd/HH'h'mm'm'ss", 951_782_399).as_deref(), Ok("day=20000228/23h59m59"));
    }

    #[test]
    fn patterns_and_buckets_that_are_none_are_refused() {
        for pattern in ["yyyy-MM-dd'T", "YYYY", "yy", "HHH", "'.'yyyy", "/HH", "HH/", "a//b"] {
            assert!(DateTimePattern::parse(pattern).is_err(), "{pattern}");
        }
        for (bucket, is_fine) in
            [("", true), ("a", true), ("a=1/b", true), ("..", false), ("a/../b", false), ("/a", false), (".a", false)]
        {
            assert_eq!(refuse(bucket).is_ok(), is_fine, "{bucket}");
        }
    }
}
