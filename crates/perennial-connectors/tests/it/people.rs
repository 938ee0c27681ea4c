//! Files as people, Windows and spreadsheets save them.

use std::ffi::OsStr;
use std::fs;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;

use bzip2::write::BzEncoder;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use perennial::prelude::*;
use perennial_connectors::prelude::*;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use crate::{env, sorted, text_of};

type Fruit = (String, i64, f64);

fn fruits() -> Vec<Fruit> {
    vec![("apple, red".to_owned(), 3, 1.5), ("pear".to_owned(), 4, 2.0)]
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

fn bzip2(bytes: &[u8]) -> Vec<u8> {
    let mut packed = BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    packed.write_all(bytes).unwrap();
    packed.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    compress_to_vec(bytes, CompressionLevel::Fastest)
}

fn utf16(text: &str, mark: bool, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let mark = mark.then_some('\u{feff}');
    mark.into_iter().chain(text.chars()).collect::<String>().encode_utf16().flat_map(to_bytes).collect()
}

/// Writes a file of this name in a directory of its own, and reads it with one subtask and with several.
fn read<T: Record + PartialOrd + std::fmt::Debug>(
    name: &str,
    bytes: &[u8],
    source: impl Fn(&Path) -> FileSource<T>,
) -> Result<Vec<T>, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    fs::write(&path, bytes).unwrap();
    let all = [1, 2, 5].map(|parallelism| {
        let read = env(parallelism).read_files(source(&path)).execute_and_collect();
        let mut read = read.map_err(|error| text_of(error).replace(dir.path().to_str().unwrap(), ""))?;
        read.sort_by(|a, b| a.partial_cmp(b).unwrap());
        Ok::<_, String>(read)
    });
    let [one, others @ ..] = all;
    assert!(others.iter().all(|other| other.is_ok() == one.is_ok()), "{name}: {one:?} and {others:?}");
    if one.is_ok() {
        assert!(others.iter().all(|other| *other == one), "{name}: {one:?} and {others:?}");
    }
    one
}

#[test]
fn a_csv_file_is_read_however_it_was_saved() {
    let plain = "\"apple, red\",3,1.5\npear,4,2\n";
    let windows = plain.replace('\n', "\r\n");
    let skipped = [0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3];
    let twice = [gzip(b"\"apple, red\",3,1.5\npe"), gzip(b"ar,4,2\n")].concat();
    for (what, bytes) in [
        ("as it is", plain.into()),
        ("no newline at its end", plain.trim_end().into()),
        ("Windows", windows.clone().into_bytes()),
        ("byte-order mark", format!("\u{feff}{windows}").into_bytes()),
        ("marks of two files", format!("\u{feff}{}", windows.replace("pear", "\u{feff}pear")).into_bytes()),
        ("Windows twice", windows.replace('\r', "\r\r").into_bytes()),
        ("old Mac", plain.replace('\n', "\r").into_bytes()),
        ("blank lines", format!("\n{}\n  \n,,\n", plain.replace('\n', "\n\n")).into_bytes()),
        ("more columns than used", plain.replace('\n', ",,\n").into_bytes()),
        ("spaces", b" \"apple, red\" , 3, 1.5 \npear, 4 ,2\n".to_vec()),
        ("all quoted", b"\"apple, red\",\"3\",\"1.5\"\n\"pear\",\"4\",\"2\"\n".to_vec()),
        ("Excel's first line", b"sep=;\r\n\"apple, red\";3;1.5\r\npear;4;2\r\n".to_vec()),
        ("Unicode of Windows", utf16(&windows, true, u16::to_le_bytes)),
        ("UTF-16 of others", utf16(plain, true, u16::to_be_bytes)),
        ("gzip", gzip(plain.as_bytes())),
        ("gzip in several members", twice),
        ("gzip of Unicode", gzip(&utf16(&windows, true, u16::to_le_bytes))),
        ("bzip2", bzip2(plain.as_bytes())),
        ("zstd in several frames", [&zstd(b"\"apple, red\",3,1.5\npe")[..], &skipped, &zstd(b"ar,4,2\n")].concat()),
    ] {
        assert_eq!(read("fruits.csv", &bytes, |path| FileSource::csv(path)), Ok(fruits()), "{what}");
    }
}

#[test]
fn a_text_file_is_read_however_it_was_saved() {
    let lines = ["größe", "", "  z"].map(str::to_owned).to_vec();
    let latin = b"gr\xf6\xdfe\n\n  z";
    let deflated = |text: &str| {
        let mut packed = ZlibEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(text.as_bytes()).unwrap();
        packed.finish().unwrap()
    };
    for (name, bytes) in [
        ("plain", "größe\n\n  z".into()),
        ("mark", "\u{feff}größe\r\n\r\n  z\r\n".into()),
        ("mark and more", "\u{feff}größe\r\r\n\r\r\n  z\r\r\n".into()),
        ("mac", "größe\r\r  z\r".into()),
        ("notepad", utf16("größe\r\n\r\n  z", true, u16::to_le_bytes)),
        ("packed by name only.gz", "größe\n\n  z".into()),
        ("hadoop.deflate", deflated("größe\n\n  z\n")),
    ] {
        assert_eq!(read(name, &bytes, |path| FileSource::text(path)), Ok(sorted(lines.clone())), "{name}");
        let bytes_of = |line: &String| line.clone().into_bytes();
        if !["mac", "mark", "mark and more", "notepad"].contains(&name) {
            let expect = sorted(lines.iter().map(bytes_of).collect());
            assert_eq!(read(name, &bytes, |path| FileSource::lines_as_bytes(path)), Ok(expect), "{name}");
        }
    }
    let of_charset = |name| move |path: &Path| FileSource::text(path).with_charset(name);
    assert_eq!(read("latin", latin, of_charset("latin1")), Ok(sorted(lines.clone())));
    assert_eq!(read("latin", &gzip(latin), of_charset("windows-1252")), Ok(sorted(lines.clone())));
    let unmarked = utf16("größe\n\n  z", false, u16::to_le_bytes);
    assert_eq!(read("unmarked", &unmarked, of_charset("utf-16le")), Ok(sorted(lines)));
    for nothing in ["", "\u{feff}"] {
        assert_eq!(read("empty", nothing.as_bytes(), |path| FileSource::text(path)), Ok(vec![]));
        assert_eq!(read("empty.gz", &gzip(nothing.as_bytes()), |path| FileSource::text(path)), Ok(vec![]));
    }
}

/// Nothing is read wrongly without a word: what cannot be read is refused with its cause and a way out.
#[test]
fn a_refusal_names_the_cause() {
    let text = |name: &str, bytes: &[u8]| read(name, bytes, |path| FileSource::text(path)).unwrap_err();
    let csv = |bytes: &[u8]| read("rows.csv", bytes, |path| FileSource::<Fruit>::csv(path)).unwrap_err();
    let mut tar = b"fruits.csv".to_vec();
    tar.resize(257, 0);
    tar.extend_from_slice(b"ustar\0");
    for (error, parts) in [
        (
            text("latin", b"fine\ngr\xf6\xdfe\n"),
            &["line 2 of /latin is not UTF-8", "with_charset(\"windows-1252\")"][..],
        ),
        (
            text("odd", &utf16("letters", false, u16::to_le_bytes)),
            &["/odd seems to be UTF-16LE", "with_charset(\"UTF-16LE\")"],
        ),
        (text("cut", &[&b"\xff\xfe"[..], &[0, 0xd8, b'a', 0]].concat()), &["line 1 of /cut is not UTF-16LE text"]),
        (text("a.gz", &gzip(&b"many words ".repeat(99))[..30]), &["/a.gz is damaged or cut off"]),
        (text("a.zst", &zstd(&b"many words ".repeat(99))[..30]), &["/a.zst is damaged or cut off"]),
        (text("a.xz", b"\xfd7zXZ\0\0"), &["/a.xz is compressed with xz; decompress it"]),
        (text("a.tar.gz", &gzip(&tar)), &["/a.tar.gz is a tar archive"]),
        (csv(b"PK\x03\x04..."), &["/rows.csv is a ZIP archive, possibly a spreadsheet"]),
        (
            csv(b"name,count,price\napple,3,1.5\n"),
            &["line 1 of /rows.csv is not a row: field 2 `count`", "with_header()"],
        ),
        (
            csv(b"apple,3,1.5\npear;4;2\n"),
            &["line 2 of /rows.csv is not a row: field 2 is missing", "with_delimiter(';')"],
        ),
        (csv(b"apple,3,\"1,5\"\n"), &["line 1 of /rows.csv is not a row: field 3 `1,5`", "with_decimal_comma()"]),
        (
            csv(b"\"an \\\"apple\\\", red\",3,1.5\n"),
            &["line 1 of /rows.csv is not a row: field 1 is quoted badly", "with_escape('\\\\')"],
        ),
        (
            csv(b"apple,3,1.5\n\"two\nlines\",4,2\npear,4,\n"),
            &["line 4 of /rows.csv is not a row: field 3 ``", "must be an `Option`"],
        ),
        (csv(b"apple,3,1.5\n\"pear,4,2\nplum,5,1\n"), &["line 2 of /rows.csv is not a row: field 1 is quoted badly"]),
    ] {
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

#[derive(Clone, Debug, PartialEq, PartialOrd, Record, CsvRow)]
struct Price {
    unit_price: f64,
    name: String,
    since: Option<u32>,
}

/// Columns are found by their names, and a job says what else is special about its files.
#[test]
fn options_say_how_rows_are_written() {
    let price = |unit_price, name: &str, since| Price { unit_price, name: name.to_owned(), since };
    let expect = vec![price(1.5, "pear", None), price(2.5, "plum; red", Some(2020))];
    let text = "# of today\n\nName\tId\tUnit Price\tSince\n pear\t7\t1.5\tNULL\n'plum; red'\t8\t2.5\t2020\n";
    let source = |path: &Path| {
        let source = FileSource::csv(path).with_header().with_delimiter('\t').with_quote('\'');
        source.with_comment('#').with_null("NULL").with_trimmed_fields()
    };
    assert_eq!(read("prices.tsv", text.as_bytes(), source), Ok(expect));
    let error = read("prices.tsv", b"Name\tPrice\n", source).unwrap_err();
    assert!(
        error.contains("/prices.tsv has no column `unit_price`, `since` in its header \"Name\\tPrice\""),
        "{error}"
    );
    let quoted = |path: &Path| FileSource::<(String, u8)>::csv(path).with_quote(None);
    assert_eq!(read("inches.csv", b"\"5\" pipe,3\n", quoted), Ok(vec![("\"5\" pipe".to_owned(), 3)]));
    let escaped = |path: &Path| FileSource::<(String, u8)>::csv(path).with_escape('\\');
    let text = "\"5\\\" pipe,\nC:\\temp\",3\nC:\\temp,4\n";
    let expect = vec![("5\" pipe,\nC:\\temp".to_owned(), 3), ("C:\\temp".to_owned(), 4)];
    assert_eq!(read("spark.csv", text.as_bytes(), escaped), Ok(expect));
    for (source, problem) in [
        (FileSource::<Fruit>::csv("/a").with_delimiter('→'), "'→' cannot be a delimiter"),
        (FileSource::csv("/a").with_charset("klingon"), "unknown encoding `klingon`"),
    ] {
        let error = text_of(env(1).read_files(source).execute_and_collect().unwrap_err());
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn a_report_gives_the_rows_of_the_clean_file_to_any_number_of_subtasks() {
    #[derive(Clone, Debug, PartialEq, PartialOrd, Record, CsvRow, serde::Deserialize)]
    struct Note {
        name: String,
        count: Option<u8>,
    }
    let text = b"Name,\n,\nExported,today\nname, count\napple , 1\n,\n \" pear\", \nname, count\nplum, 3\n,,\n";
    let expected = [(" pear", None), ("apple", Some(1)), ("plum", Some(3))];
    let expected = Ok(Vec::from_iter(expected.map(|(name, count)| Note { name: name.to_owned(), count })));
    assert_eq!(read("report.csv", text, |path| FileSource::csv(path).with_header()), expected);
    let text = &text[b"Name,\n".len()..];
    assert_eq!(
        read("report.csv", text, |path| FileSource::new(path, perennial_formats::Csv::new().with_header())),
        expected
    );
}

/// `split` leaves the header in the first file alone, and so do exports that write it once.
#[test]
fn a_file_without_the_header_of_the_first_loses_no_row() {
    let rows = |fruits: &[Fruit]| sorted(fruits.iter().map(|fruit| format!("{fruit:?}")).collect::<Vec<_>>());
    for (parts, expect) in [
        (["name,count,price\n\"apple, red\",3,1.5\n", "pear,4,2\n"], fruits()),
        (["name,count,price\n\"apple, red\",3,1.5\n", "name,count,price\npear,4,2\n"], fruits()),
        // These headers could be rows, so they are what the job says.
        (["name,2020,2021\n\"apple, red\",3,1.5\n", "name,2022,2023\npear,4,2\n"], fruits()),
    ] {
        let dir = tempfile::tempdir().unwrap();
        for (name, part) in ["xaa", "xab"].iter().zip(parts) {
            fs::write(dir.path().join(name), part).unwrap();
        }
        for parallelism in [1, 2, 5] {
            let source = FileSource::<Fruit>::csv(dir.path()).with_header();
            let read = env(parallelism).read_files(source).execute_and_collect().unwrap();
            assert_eq!(rows(&read), rows(&expect), "{parts:?}");
        }
    }
}

#[test]
fn bad_rows_are_left_out_or_handed_over() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("fruits.csv");
    let text = "name,count\napple,3\npear\n\"plum,4\nfig,x\n\ncherry,5\n";
    fs::write(&path, text).unwrap();
    let good = vec![("apple".to_owned(), 3), ("cherry".to_owned(), 5)];
    for parallelism in [1, 4] {
        let source = || FileSource::<(String, u8)>::csv(&path).with_header();
        let read = env(parallelism).read_files(source().skip_bad_rows()).execute_and_collect().unwrap();
        assert_eq!(sorted(read), good);

        let env = env(parallelism);
        let (rows, bad_rows) = env.read_files_and_bad_rows(source());
        let told = bad_rows.map(|bad| (bad.line, bad.offset, bad.text, bad.problem));
        let rows = rows.map(|(name, count)| (None, u64::from(count), name, String::new()));
        let all = sorted(rows.union([&told]).execute_and_collect().unwrap());
        let expect = [
            (None, 3, "apple", ""),
            (None, 5, "cherry", ""),
            (Some(3), 19, "pear", "is not a row: field 2 is missing"),
            (Some(4), 24, "\"plum,4", "is not a row: field 1 is quoted badly"),
            (Some(5), 32, "fig,x", "is not a row: field 2 `x`: invalid digit found in string"),
        ];
        assert_eq!(all, expect.map(|(line, at, text, problem)| (line, at, text.to_owned(), problem.to_owned())));
    }
}

#[test]
fn files_have_any_name() {
    let dir = tempfile::tempdir().unwrap();
    let names: [&[u8]; 6] = [b"with space", b"100%25#1", b"a[1]?*.txt", b"latin-\xe4", b"\xff", "ünï".as_bytes()];
    for (name, number) in names.iter().zip(0..) {
        fs::write(dir.path().join(OsStr::from_bytes(name)), format!("{number}\n")).unwrap();
    }
    fs::create_dir(dir.path().join("below")).unwrap();
    // A link to where it is leads to nothing new.
    symlink(dir.path(), dir.path().join("below/loop")).unwrap();
    let expect: Vec<String> = (0..names.len()).map(|number| number.to_string()).collect();
    let read = |path: &Path| sorted(env(3).read_text_file(path).execute_and_collect().unwrap());
    assert_eq!(read(dir.path()), expect);
    // Neither does one that a pattern finds.
    symlink(dir.path(), dir.path().join("loop")).unwrap();
    assert_eq!(read(&dir.path().join("*")), expect);
    assert_eq!(read(&dir.path().join("loop")), expect, "it is named");
    for (name, number) in names.iter().zip(0..) {
        assert_eq!(read(&dir.path().join(OsStr::from_bytes(name))), [number.to_string()]);
    }
}

/// A large file is divided among subtasks wherever its quoted line breaks are.
#[test]
fn rows_with_line_breaks_are_read_once_by_any_number_of_subtasks() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("rows.csv");
    let rows: Vec<(u32, String)> = (0..20_000).map(|n| (n, "a \"line\"\n,".repeat(n as usize % 7))).collect();
    let text: String = rows.iter().map(|(n, text)| format!("{n},\"{}\"\r\n", text.replace('"', "\"\""))).collect();
    fs::write(&path, text).unwrap();
    for parallelism in [1, 2, 7] {
        let read = env(parallelism).read_csv_file::<(u32, String)>(&path).execute_and_collect().unwrap();
        assert!(sorted(read) == rows, "parallelism {parallelism}");
    }
}
