//! Files with lines of JSON.

use std::collections::BTreeMap;
use std::fs;

use perennial::prelude::*;
use perennial_connectors::prelude::*;
use serde::Deserialize;

use crate::{env, sorted, text_of};

#[test]
fn a_line_that_is_no_such_record_is_a_bad_row() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "{\"n\":1.0}\r\n \n{\"n\":\"two\"}\n{\"n\":3}").unwrap();
    #[derive(Clone, Record, Deserialize)]
    struct Line {
        n: u64,
    }
    let lines = || FileSource::<Line>::json(&file);
    let read = env(1).read_files(lines().skip_bad_rows()).map(|line| line.n);
    assert_eq!(sorted(read.execute_and_collect().unwrap()), [1, 3]);
    let error = text_of(env(1).read_files(lines()).execute_and_collect().err().unwrap());
    assert!(error.contains("line 3 of "), "{error}");
    assert!(error.contains("is not a valid record: field `n`: invalid type: string \"two\""), "{error}");
}

#[test]
fn a_record_without_json_ends_the_job() {
    let dir = tempfile::tempdir().unwrap();
    let writing = env(1);
    let record = BTreeMap::from([(vec![1u8], 1u64)]);
    writing.from_collection(vec![record]).sink_to_files(FileSink::json(dir.path()));
    let error = text_of(writing.execute("write").unwrap_err());
    assert!(error.contains("a record cannot be written: JSON needs strings or numbers as map keys"), "{error}");
}
