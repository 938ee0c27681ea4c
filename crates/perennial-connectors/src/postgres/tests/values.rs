//! Every type is written by the sink and read back by the lookup.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial::{AsyncSettings, Record, StreamExecutionEnvironment};
use perennial_test_seeds::seeded;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use serde::{Deserialize, Serialize};

use super::{AtLeastOnce, ExactlyOnce, PostgresLookup, PostgresSink, Server, write};

const ROWS: u32 = 300;

/// PostgreSQL rejects NUL in text.
const TEXT: &str = r#"NULL|NaN|[ ,{}"'\\\n]{0,4}|[^\x00]{0,12}"#;

#[derive(Debug, Clone, Record, Serialize, Deserialize)]
enum Kind {
    Plain,
    Measured { value: f32, count: u128 },
}

fn sample<S: Strategy>(runner: &mut TestRunner, strategy: S) -> S::Value {
    strategy.new_tree(runner).unwrap().current()
}

/// Any value of a type, and often its extremes.
macro_rules! number {
    ($type:ident) => {
        prop_oneof![Just($type::MIN), Just($type::MAX), prop::num::$type::ANY, prop::num::$type::ANY]
    };
}

macro_rules! row {
    ($($field:ident: $type:ty, $sql:literal, $strategy:expr;)*) => {
        #[derive(Debug, Clone, Record, Serialize, Deserialize)]
        struct Row {
            id: u32,
            $($field: $type,)*
        }

        const COLUMNS: &[(&str, &str)] = &[("id", "int PRIMARY KEY"), $((stringify!($field), $sql)),*];

        fn random_row(id: u32, runner: &mut TestRunner) -> Row {
            Row { id, $($field: sample(runner, $strategy)),* }
        }
    };
}

row! {
    flag: bool, "boolean", any::<bool>();
    i_8: i8, "smallint", number!(i8);
    i_16: i16, "smallint", number!(i16);
    i_32: i32, "int", number!(i32);
    i_64: i64, "bigint", number!(i64);
    i_128: i128, "numeric", number!(i128);
    u_8: u8, "smallint", number!(u8);
    u_16: u16, "int", number!(u16);
    u_32: u32, "bigint", number!(u32);
    u_64: u64, "numeric", number!(u64);
    u_128: u128, "numeric", number!(u128);
    f_32: f32, "real", number!(f32);
    f_64: f64, "float8", number!(f64);
    f_32_widened: f32, "float8", number!(f32);
    f_64_exact: f64, "numeric", prop::num::f64::NORMAL;
    decimal: String, "numeric", r"-?[1-9][0-9]{0,40}\.[0-9]{1,20}";
    letter: char, "text", prop::char::range('\x01', char::MAX);
    text: String, "text", TEXT;
    optional_float: Option<f64>, "float8", prop::option::of(number!(f64));
    day: String, "date", "[1-9][0-9]{3}-0[1-9]-1[0-9]";
    time: String, "timestamp", r"[1-9][0-9]{3}-0[1-9]-1[0-9]T1[0-9]:[0-5]9:[0-5]9\.[0-9]{0,5}[1-9]";
    uuid: String, "uuid", "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}";
    texts: Vec<Option<String>>, "text[]", vec(prop::option::of(TEXT), 0..4);
    floats: Vec<f32>, "real[]", vec(number!(f32), 0..4);
    map: BTreeMap<String, i128>, "jsonb", btree_map(TEXT, number!(i128), 0..4);
    kind: Kind, "json", prop_oneof![
        Just(Kind::Plain),
        (number!(f32), number!(u128)).prop_map(|(value, count)| Kind::Measured { value, count })
    ];
    bytes: Vec<u8>, "bytea", vec(any::<u8>(), 0..8);
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn every_type_round_trips() {
    let server = Server::start();
    let mut runner = TestRunner::new(seeded(256));
    let rows: Vec<Row> = (0..ROWS).map(|id| random_row(id, &mut runner)).collect();
    // No column has exactly the name of its field.
    let names: Vec<String> = COLUMNS.iter().map(|(field, _)| field.to_uppercase().replace('_', " ")).collect();
    let columns: Vec<String> = names.iter().zip(COLUMNS).map(|(name, (_, sql))| format!("\"{name}\" {sql}")).collect();
    let selected = names.iter().zip(COLUMNS).map(|(name, (field, sql))| match *sql {
        "bytea" => format!("ARRAY(SELECT get_byte(\"{name}\", generate_series(0, length(\"{name}\") - 1))) AS {field}"),
        _ => format!("\"{name}\""),
    });
    let query =
        format!(r#"SELECT {} FROM "All types" WHERE "ID" >= $1 ORDER BY "ID""#, Vec::from_iter(selected).join(", "));
    for (guarantee, key) in [(AtLeastOnce, None), (ExactlyOnce, Some("ID"))] {
        server.sql(&format!(r#"DROP TABLE IF EXISTS "All types"; CREATE TABLE "All types" ({})"#, columns.join(", ")));
        let sink = PostgresSink::table(&server.address(), "\"All types\"", &names).with_key(key);
        write(rows.clone(), sink.with_delivery_guarantee(guarantee)).unwrap();

        // As text, NaN equals itself and zero has its sign.
        let texts = |rows: &[Row]| rows.iter().map(|row| format!("{row:?}")).collect::<Vec<_>>();
        let lookup =
            PostgresLookup::new(&server.address(), &query).join(|id: &u64| *id, move |_, rows: &[Row]| texts(rows));
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1);
        let read = env.from_collection([0]).ordered_wait(AsyncSettings::new(Duration::from_secs(60)), lookup);
        let read = read.execute_and_collect().unwrap();
        assert_eq!(read.len(), rows.len());
        read.into_iter().zip(texts(&rows)).for_each(|(read, written)| assert_eq!(read, written));
    }

    // A round trip does not show what other clients see.
    server.sql("CREATE TABLE seen (price numeric, blobs bytea[])");
    let sink = PostgresSink::table(&server.address(), "seen", ["price", "blobs"]);
    write(vec![(19.99_f32, vec![vec![0_u8, 255]])], sink).unwrap();
    assert_eq!(server.sql("SELECT price, blobs[1] FROM seen"), r"19.99|\x00ff");
}

#[test]
#[ignore = "needs PostgreSQL; tests/run runs it"]
fn a_value_that_its_column_would_round_is_an_error() {
    let server = Server::start();
    server.sql("CREATE TABLE sales (id int, price numeric(10, 2), sold timestamp)");
    let sell = |id: u32, price: f64, sold: &str| {
        let sink = PostgresSink::table(&server.address(), "sales", ["id", "price", "sold"]);
        write(vec![(id, price, sold.to_owned())], sink)
    };
    let (micros, nanos) = ("2026-01-01T10:00:00.123456000", "2026-01-01T10:00:00.123456789");
    for (price, sold, column) in [(0.1 + 0.2, micros, "price"), (0.3, nanos, "sold")] {
        let error = sell(7, price, sold).unwrap_err();
        assert!(error.contains(&format!("the column `{column}` would round")), "{error}");
        assert!(error.contains("the record is [7,"), "{error}");
    }
    sell(8, ((0.1_f64 + 0.2) * 100.0).round() / 100.0, micros).unwrap();
    assert_eq!(server.sql("TABLE sales"), "8|0.30|2026-01-01 10:00:00.123456");
}
