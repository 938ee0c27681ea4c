//! What a sink writes, a source reads.

use perennial_connectors::prelude::*;
use perennial_test_seeds::seeded;
use proptest::prelude::*;

use crate::{env, sorted};

/// Text with what is special in CSV files and in their first bytes.
fn texts() -> impl Strategy<Value = String> {
    let pieces = ["a", "ü", ",", ";", "\"", "\n", "\r", "\r\n", " ", "\t", "#", "sep=", "\u{feff}", "\0", "NULL"];
    prop_oneof![
        prop::collection::vec(prop::sample::select(pieces.to_vec()), 0..6).prop_map(|pieces| pieces.concat()),
        any::<String>(),
    ]
}

proptest! {
    #![proptest_config(seeded(48))]

    #[test]
    fn csv_rows_come_back_whatever_is_in_them(
        rows in prop::collection::vec((texts(), any::<Option<i32>>(), any::<f32>(), any::<bool>()), 0..40),
        alone in prop::collection::vec(texts(), 0..20),
        parallelism in 1_u32..4,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let (several, single) = (dir.path().join("several"), dir.path().join("single"));
        let writing = env(parallelism);
        writing.from_collection(rows.clone()).rebalance().map(|row| row).write_as_csv(&several);
        writing.from_collection(alone.iter().map(|text| (text.clone(),))).rebalance().map(|row| row).write_as_csv(&single);
        writing.execute("write").unwrap();
        let read = env(3).read_csv_file::<(String, Option<i32>, f32, bool)>(&several).execute_and_collect().unwrap();
        // Text, so that a number that is none equals itself.
        let text = |rows: Vec<_>| sorted(rows.iter().map(|row| format!("{row:?}")).collect());
        prop_assert_eq!(text(read), text(rows));
        let read = env(3).read_csv_file::<(String,)>(&single).execute_and_collect().unwrap();
        prop_assert_eq!(sorted(read), sorted(alone.into_iter().map(|text| (text,)).collect()));
    }

    /// A line of text has no way to hold a line break, and a file may begin with a byte-order mark.
    #[test]
    fn lines_come_back(lines in prop::collection::vec("[^\r\n\u{feff}]*", 0..40), parallelism in 1_u32..4) {
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("out");
        let writing = env(parallelism);
        writing.from_collection(lines.clone()).rebalance().map(|line| line).write_as_text(&out);
        writing.execute("write").unwrap();
        let read = env(2).read_text_file(&out).execute_and_collect().unwrap();
        prop_assert_eq!(sorted(read), sorted(lines));
    }
}
