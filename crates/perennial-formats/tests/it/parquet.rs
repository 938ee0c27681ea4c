//! Parquet files of other programs are read, and ours come back with what was written.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;

use chrono::{DateTime, NaiveDate, NaiveDateTime, Utc};
use perennial_formats::{DeserializationSchema, Parquet, SerializationSchema};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Line {
    name: Option<String>,
    counts: Option<Vec<Option<i32>>>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order<T> {
    id: u64,
    product: String,
    price: Option<String>,
    quantity: Option<u32>,
    weight: Option<f64>,
    is_paid: Option<bool>,
    day: Option<NaiveDate>,
    at: Option<T>,
    tags: Option<Vec<Option<String>>>,
    lines: Option<Vec<Line>>,
    ratings: Option<BTreeMap<String, Option<i8>>>,
}

/// What `data/orders.py` writes.
fn orders<T>(time: fn(&str) -> T) -> Vec<Order<T>> {
    let text = |text: &str| Some(text.to_owned());
    let line = |name, counts| Line { name: text(name), counts };
    vec![
        Order {
            id: 1,
            product: "Kaffee ☕".to_owned(),
            price: text("-19.90"),
            quantity: Some(7),
            weight: Some(0.5),
            is_paid: Some(true),
            day: NaiveDate::from_ymd_opt(1969, 12, 31),
            at: Some(time("2026-12-21T12:30:00.123456")),
            tags: Some(vec![text("new"), None]),
            lines: Some(vec![line("a", Some(vec![Some(1), Some(2)])), line("b", Some(vec![]))]),
            ratings: Some(BTreeMap::from([("x".to_owned(), Some(1)), ("y".to_owned(), None)])),
        },
        Order {
            id: 2,
            product: "Tea".to_owned(),
            price: None,
            quantity: None,
            weight: None,
            is_paid: Some(false),
            day: NaiveDate::from_ymd_opt(2026, 12, 21),
            at: None,
            tags: Some(vec![]),
            lines: None,
            ratings: Some(BTreeMap::new()),
        },
        Order {
            id: 3,
            product: String::new(),
            price: text("1200.05"),
            quantity: Some(u32::MAX),
            weight: Some(1e300),
            is_paid: None,
            day: None,
            at: Some(time("1969-12-31T23:59:59")),
            tags: None,
            lines: Some(vec![line("c", None)]),
            ratings: None,
        },
    ]
}

fn read<T: DeserializeOwned + Clone + 'static>(file: &[u8]) -> Result<Vec<T>, String> {
    let mut records = Vec::new();
    let read = Parquet::new().deserialize(file, &mut records);
    read.map(|()| records).map_err(|error| error.to_string())
}

fn check<T: DeserializeOwned + Clone + PartialEq + Debug + 'static>(name: &str, time: fn(&str) -> T) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name).with_extension("parquet");
    assert_eq!(read(&std::fs::read(path).unwrap()), Ok(orders(time)), "{name}");
}

#[test]
fn files_of_other_programs_are_read() {
    let local = |time: &str| time.parse::<NaiveDateTime>().unwrap();
    check("pyarrow", local);
    check("pandas", local);
    check("duckdb", local);
    // Its times are those of everywhere.
    check("spark", |time| format!("{time}Z").parse::<DateTime<Utc>>().unwrap());
}

/// `PERENNIAL_PARQUET=FILE` keeps the file. `python3 data/orders.py FILE` checks that pyarrow reads the same orders from it.
#[test]
fn what_is_written_comes_back() {
    let schema = "message order {
        required int64 id;
        required binary product (UTF8);
        optional fixed_len_byte_array(5) price (DECIMAL(10,2));
        optional int32 quantity (INTEGER(32,false));
        optional double weight;
        optional boolean is_paid;
        optional int32 day (DATE);
        optional int64 at (TIMESTAMP(MICROS,true));
        optional group tags (LIST) { repeated group list { optional binary element (UTF8); } }
        optional group lines (LIST) { repeated group list { required group element {
            optional binary name (UTF8);
            optional group counts (LIST) { repeated group list { optional int32 element; } }
        } } }
        optional group ratings (MAP) { repeated group key_value { required binary key (UTF8); optional int32 value (INTEGER(8,true)); } }
    }";
    let orders = orders(|time| format!("{time}Z").parse::<DateTime<Utc>>().unwrap());
    let (mut file, mut format) = (Vec::new(), Parquet::new().with_schema(schema).unwrap());
    format.serialize_all(&orders, &mut file).unwrap();
    assert_eq!(read(&file), Ok(orders));
    if let Some(path) = std::env::var_os("PERENNIAL_PARQUET") {
        std::fs::write(path, file).unwrap();
    }
}

/// pyarrow wrote the file with `write_page_checksum=True`.
#[test]
fn a_page_with_a_wrong_checksum_is_refused() {
    let mut file = include_bytes!("../data/checksum.parquet").to_vec();
    assert_eq!(read::<BTreeMap<String, String>>(&file).unwrap()[0]["product"], "pear");
    let at = file.windows(4).position(|bytes| bytes == b"pear").unwrap();
    file[at] = b'b';
    assert!(read::<BTreeMap<String, String>>(&file).unwrap_err().contains("checksum"));
}

#[test]
fn fields_find_their_columns_in_any_order() {
    let schema = "message m { optional int32 c; optional int32 x; optional int32 a; optional int32 b; }";
    let records = [vec![("a", 1), ("b", 2), ("c", 3), ("d", 4)], vec![("x", 5)]].map(BTreeMap::from_iter);
    let mut file = Vec::new();
    Parquet::new().with_schema(schema).unwrap().serialize_all(&records, &mut file).unwrap();
    let rows = read::<BTreeMap<String, Option<u8>>>(&file).unwrap();
    let values: Vec<_> = rows.into_iter().flat_map(BTreeMap::into_values).collect();
    assert_eq!(values, [Some(1), Some(2), Some(3), None, None, None, None, Some(5)]);
}

#[test]
fn a_record_that_does_not_fit_says_why() {
    let write = |schema: &str, record: BTreeMap<&'static str, Option<f64>>| {
        let mut format = Parquet::new().with_schema(schema).map_err(|error| error.to_string())?;
        format.serialize(&record, &mut Vec::new()).map_err(|error| error.to_string())
    };
    let record = || BTreeMap::from([("n", Some(1.5))]);
    assert_eq!(write("message m { required double n; }", record()), Ok(()));
    let error = write("message m { required int32 n; }", record()).unwrap_err();
    assert!(error.contains("the column `n` cannot store Fraction(1.5)"), "{error}");
    let error = write("message m { required double n; }", BTreeMap::new()).unwrap_err();
    assert!(error.contains("`n` cannot be null"), "{error}");
    assert!(write("message m { required int96 n; }", record()).unwrap_err().contains("outdated"));
    // Other programs would read another number.
    for (column, number) in [
        ("int32 n (INTEGER(32,false))", "-1"),
        ("int64 n (INTEGER(64,false))", "-1"),
        ("int32 n (INTEGER(8,true))", "128"),
        ("int32 n (DECIMAL(4,2))", "100"),
        ("int32 n (DECIMAL(4,2))", ""),
        ("int32 n (DATE)", "01-02-03"),
        ("float n", "1e300"),
        ("fixed_len_byte_array(16) n (UUID)", "7"),
        ("fixed_len_byte_array(2) n (DECIMAL(4,2))", "-100.5"),
    ] {
        let mut format = Parquet::new().with_schema(&format!("message m {{ required {column}; }}")).unwrap();
        let error = format.serialize(&BTreeMap::from([("n", number)]), &mut Vec::new()).unwrap_err();
        assert!(error.to_string().contains("the column `n` cannot store"), "{column}: {error}");
    }
    assert!(read::<BTreeMap<String, f64>>(b"PAR1").is_err());
}
