use std::fs;

use perennial_formats::{Bytes, Text};

use super::*;
use crate::file::parts::{Found, Parts};
use crate::file::{Compression, FileSource};

/// Writes versions of one file, and reads what each inspection yields.
struct Follower {
    form: Form,
    file: tempfile::NamedTempFile,
    given: Given,
    row_start: Option<RowStart>,
    /// Splits are read only at the end, when the file has grown beyond them.
    splits: Vec<Split>,
}

impl Follower {
    fn new<T>(source: FileSource<T>) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        let form = Form { path: file.path().to_owned(), is_watched: true, ..source.form };
        Self { form, file, given: Given::Nothing, row_start: None, splits: Vec::new() }
    }

    fn write(&mut self, bytes: &[u8], quiet: Duration) -> Result<Option<Conflict>, FileError> {
        fs::write(self.file.path(), bytes).unwrap();
        let file = FoundFile::new(self.file.path().to_str().unwrap().into(), bytes.len() as u64, &[]);
        let increment = inspect(&self.form, &Candidate { file, quiet, given: self.given }, self.row_start)?.unwrap();
        self.row_start = increment.row_start.or(self.row_start);
        self.splits.extend(increment.splits);
        if increment.prefix.bytes > 0 {
            self.given = Given::Prefix(increment.prefix);
        }
        Ok(increment.conflict)
    }

    /// Another reader takes over after each row.
    fn rows(&self) -> Vec<String> {
        let (mut rows, mut parts) = (Vec::new(), Parts::new(self.form.clone(), self.splits.clone()));
        loop {
            match parts.next().unwrap() {
                Found::Row { row, .. } => rows.push(String::from_utf8_lossy(row).into_owned()),
                Found::Nothing { .. } => continue,
                Found::Malformed => panic!("a malformed row"),
                Found::End => return rows,
            }
            parts = Parts::new(self.form.clone(), parts.snapshot());
        }
    }
}

fn packed(compression: Compression, pieces: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    pieces.iter().for_each(|piece| compression.pack(piece.as_bytes(), &mut bytes).unwrap());
    bytes
}

#[test]
fn a_file_that_arrives_byte_by_byte_gives_each_row_once_and_whole() {
    let text = || Follower::new(FileSource::text(""));
    let csv = || Follower::new(FileSource::<(String, String)>::csv("").with_header());
    #[derive(Clone, Record, serde::Deserialize)]
    struct Pair {
        a: u8,
        b: u8,
    }
    let named = Follower::new(FileSource::new("", perennial_formats::Csv::<Pair>::new().with_header()));
    let messages = Follower::new(FileSource::new("", Bytes).with_framing(Framing::LengthPrefixed));
    let utf16 = Vec::from_iter("\u{feff}ä\nöü\nß".encode_utf16().flat_map(u16::to_le_bytes));
    for (mut follower, bytes, expected) in [
        (text(), "\u{feff}one\r\n\r\nthree\r\nfour".into(), &["one", "", "three", "four"][..]),
        (csv(), b"a,b\n1,\"x\ny\n\"\n2,1000".to_vec(), &["1,\"x\ny\n\"", "2,1000"]),
        (text(), packed(Compression::Gzip, &["one\n", "tw", "o\n", "three"]), &["one", "two", "three"]),
        (csv(), packed(Compression::Zstd, &["a,b\n1,2\n", "3,\"\n", "4\"\n"]), &["1,2", "3,\"\n4\""]),
        (named, b"Title,\n,\na,b\n1,2\n,\n3,4\n".to_vec(), &["1,2", "3,4"]),
        (text(), utf16, &["ä", "öü", "ß"]),
        (messages, b"\0\0\0\x02a\n\0\0\0\x01b".to_vec(), &["a\n", "b"]),
        (Follower::new(FileSource::new("", Text).with_framing(Framing::Whole)), b"a\nb".to_vec(), &["a\nb"]),
    ] {
        for length in 1..=bytes.len() {
            assert_eq!(follower.write(&bytes[..length], Duration::ZERO).unwrap(), None, "{expected:?} at {length}");
            assert!(follower.rows().iter().zip(expected).all(|(row, whole)| row == whole), "{expected:?} at {length}");
        }
        assert!(follower.rows().len() + 1 >= expected.len(), "{expected:?}: only the last row may wait");
        assert_eq!(follower.write(&bytes, LAST_ROW_DELAY).unwrap(), None);
        assert_eq!(follower.rows(), expected);
    }
}

#[test]
fn only_growth_behind_the_last_row_is_continued() {
    let gzip = |pieces: &[&str]| packed(Compression::Gzip, pieces);
    let large = |last: &str| ("row\n".repeat(50_000) + last).into_bytes();
    for (first, quiet, second, expected) in [
        (b"a\n10".to_vec(), FRESH, b"a\n10\r\nb\n".to_vec(), Ok(3)),
        (b"a\n10".to_vec(), FRESH, b"a\n10".to_vec(), Ok(2)),
        (large("a\n"), Duration::ZERO, large("a\nb\n"), Ok(50_002)),
        (gzip(&["a\n10"]), LAST_ROW_DELAY, gzip(&["a\n10", "\nb\n"]), Ok(3)),
        (b"a\n10".to_vec(), LAST_ROW_DELAY, b"a\n1000\n".to_vec(), Err(Conflict::CutRow)),
        (gzip(&["a\n10"]), LAST_ROW_DELAY, gzip(&["a\n10", "00\n"]), Err(Conflict::CutRow)),
        (gzip(&["a\n"]), FRESH, gzip(&["a\n", "b\n"]), Err(Conflict::Finished)),
        (b"a\nb\n".to_vec(), FRESH, b"a\n".to_vec(), Err(Conflict::Rewritten)),
        (b"a\n".to_vec(), FRESH, Vec::new(), Err(Conflict::Rewritten)),
        (b"a\n".to_vec(), FRESH, b"b\n".to_vec(), Err(Conflict::Rewritten)),
        (large("a\n"), FRESH, large("b\nc\n"), Err(Conflict::Rewritten)),
    ] {
        let mut follower = Follower::new(FileSource::text(""));
        assert_eq!(follower.write(&first, quiet).unwrap(), None);
        let conflict = follower.write(&second, Duration::ZERO).unwrap();
        let count = || {
            let mut parts = Parts::new(follower.form.clone(), follower.splits.clone());
            let found = std::iter::from_fn(|| match parts.next().unwrap() {
                Found::End => None,
                found => Some(matches!(found, Found::Row { .. })),
            });
            found.filter(|is_row| *is_row).count()
        };
        assert_eq!(conflict.map_or_else(|| Ok(count()), Err), expected, "{} bytes", second.len());
    }
}

#[test]
fn the_rows_of_an_increment_are_found_without_scanning_the_earlier_ones() {
    let mut follower = Follower::new(FileSource::<(String, String)>::csv("").with_header());
    let mut parts = Parts::new(follower.form.clone(), Vec::new());
    let mut bytes = format!("a,b\n{}", "1,\"x\ny\"\n".repeat(30_000)).into_bytes();
    let mut read = |bytes: &[u8]| {
        assert_eq!(follower.write(bytes, Duration::ZERO).unwrap(), None);
        follower.splits.drain(..).for_each(|split| parts.add(split));
        let (mut last, mut skipped) = (None, 0);
        loop {
            match parts.next().unwrap() {
                Found::Row { .. } => last = parts.bad_row(None).map(|row| (row.text, row.line.unwrap())),
                Found::Nothing { bytes } => skipped += bytes,
                _ => return (last.unwrap(), skipped, follower.row_start.unwrap().at),
            }
        }
    };
    read(&bytes);
    for line in [60_002, 60_004] {
        bytes.extend(b"2,\"\n\"\n");
        assert_eq!(read(&bytes), (("2,\"\n\"".to_owned(), line), 0, bytes.len() as u64));
    }
}

#[test]
fn a_reader_finds_the_rows_that_are_appended_to_a_rewritten_file() {
    let mut follower = Follower::new(FileSource::<(String, String)>::csv(""));
    let mut parts = Parts::new(follower.form.clone(), Vec::new());
    let mut read = |text: &str| {
        if follower.write(text.as_bytes(), Duration::ZERO).unwrap().is_some() {
            follower.row_start = None;
        }
        follower.splits.drain(..).for_each(|split| parts.add(split));
        let mut rows = Vec::new();
        loop {
            match parts.next().unwrap() {
                Found::Row { .. } => rows.extend(parts.bad_row(None).map(|row| (row.text, row.line.unwrap()))),
                Found::Nothing { .. } => {}
                _ => return rows,
            }
        }
    };
    let old = "1,x\n".repeat(40_000);
    assert_eq!(read(&old).len(), 40_000);
    // The old end of the file is now in front of a closing quote, which would open a field.
    let rewritten = format!("2,\"{}\n\"\n", "y".repeat(old.len() - 4));
    assert!(read(&rewritten).is_empty());
    assert_eq!(read(&(rewritten + "3,z\n4,z\"\n5,z\n")).first(), Some(&("3,z".to_owned(), 3)));
}

#[test]
fn an_archive_that_stays_cut_off_fails() {
    let bytes = packed(Compression::Gzip, &["a\n", "b\n"]);
    let mut follower = Follower::new(FileSource::text(""));
    follower.write(&packed(Compression::Gzip, &["a\n"]), Duration::ZERO).unwrap();
    assert_eq!(follower.write(&bytes[..bytes.len() - 1], LAST_ROW_DELAY).unwrap(), None);
    assert!(matches!(follower.write(&bytes[..bytes.len() - 1], FRESH), Err(FileError::Damaged { .. })));
    assert_eq!(follower.rows(), ["a"]);
}

#[test]
fn parts_cover_the_new_bytes() {
    for (bytes, expected) in [(0..1, &[(0, 1)][..]), (0..10, &[(0, 10)]), (4..25, &[(4, 14), (14, 24), (24, 25)])] {
        assert_eq!(Vec::from_iter(cut(b"f", bytes, 10).map(|split| (split.start, split.end))), expected);
    }
}
