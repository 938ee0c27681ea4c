//! Input at and above the limits in `docs/limits.md`.

use std::io::Write;
use std::net::TcpListener;
use std::{fs, thread};

use perennial::prelude::*;
use perennial_connectors::LINE_BYTES_MAX;
use perennial_connectors::prelude::*;
use perennial_formats::{Csv, Framing, Parquet};
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

use crate::{env, text_of};

#[derive(Clone, Record, Deserialize)]
struct Order {
    id: u64,
}

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    file
}

#[track_caller]
fn assert_short(error: JobError, cause: &str) {
    let text = text_of(error);
    assert!(text.len() < 4000 && text.contains(cause), "{text:.4000}");
}

#[track_caller]
fn assert_refused<T: Record>(source: FileSource<T>, cause: &str) {
    assert_short(env(1).read_files(source).execute_and_collect().err().unwrap(), cause);
}

#[test]
fn a_long_message_is_refused_in_the_terms_of_its_framing() {
    let file = file("long");
    file.as_file().set_len(LINE_BYTES_MAX as u64 + 1).unwrap();
    for (framing, cause) in [
        (Framing::Lines, "a line is longer than 67108864 bytes"),
        (Framing::LengthPrefixed, "a message is longer than 67108864 bytes"),
        (Framing::Whole, "the limit of `Framing::Whole`"),
    ] {
        assert_refused(FileSource::lines_as_bytes(&file).with_framing(framing), cause);
    }
}

#[test]
fn errors_quote_only_the_ends_of_a_long_value() {
    let long = "商".repeat(100_000);
    let csv = || Csv::<Order>::new().with_header();
    for (text, cause) in [(format!("id\n{long}"), "invalid digit"), (long.clone(), "has no header with `id`")] {
        assert_refused(FileSource::new(file(&text).path(), csv()), cause);
    }
    assert_refused(FileSource::<Order>::json(file(&format!(r#"{{"id":"{long}"}}"#)).path()), "expected u64");

    #[derive(Clone, Record, Serialize)]
    struct Price {
        price: String,
    }
    let out = tempfile::tempdir().unwrap();
    let format = Parquet::new().with_schema("message m { required int64 price (DECIMAL(9,2)); }").unwrap();
    let writing = env(1);
    writing.from_collection(vec![Price { price: long }]).sink_to_files(FileSink::new(&out, format));
    assert_short(writing.execute("write").unwrap_err(), "`price`");
}

#[test]
fn the_error_for_json_on_several_lines_names_the_framing_that_reads_it() {
    for (text, format) in [("[\n {\"id\": 7}\n]\n", Json::new().with_lists()), ("{\n \"id\": 7\n}", Json::new())] {
        let file = file(text);
        let source = || FileSource::<Order>::new(&file, format.clone());
        assert_refused(source(), "`with_framing(Framing::Whole)`");
        let ids = env(1).read_files(source().with_framing(Framing::Whole)).map(|order| order.id);
        assert_eq!(ids.execute_and_collect().unwrap(), [7]);
    }
}

/// Each bad line leaves a quote open, whether or not one was open before it. Following each of them takes billions of steps.
#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn rows_between_many_unclosed_quotes_are_read_from_files_and_sockets() {
    let field = "a \"line\"\n".repeat(50_000);
    let text = "1\",\"b\n2,b\n".repeat(50_000) + &format!("3,\"{}\"\n", field.replace('"', "\"\"")).repeat(3);
    let expect = [vec![(2, "b".to_owned()); 50_000], vec![(3, field); 3]].concat();
    let csv = Csv::<(u8, String)>::new;
    let file = file(&text);
    assert!(env(1).read_files(FileSource::new(&file, csv()).skip_bad_rows()).execute_and_collect().unwrap() == expect);

    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let source = SocketSource::new(&server.local_addr().unwrap().to_string(), csv()).skip_bad_rows();
    thread::spawn(move || server.accept().unwrap().0.write_all(text.as_bytes()).unwrap());
    assert!(env(1).read_socket(source).execute_and_collect().unwrap() == expect);
}
