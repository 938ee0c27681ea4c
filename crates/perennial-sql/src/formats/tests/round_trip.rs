//! Seeded random values of all types, through all formats.

use fastrand::Rng;
use perennial_sql_expr::Timestamp;
use perennial_test_seeds::seed_or;

use super::*;

fn scalars() -> Vec<T> {
    let mut types =
        vec![T::String, T::Bytes, T::Boolean, T::TinyInt, T::SmallInt, T::Int, T::BigInt, T::Float, T::Double];
    types.extend([T::Date, T::Time(0), T::Time(3), T::IntervalMonths, T::IntervalMillis]);
    types.extend([(7, 2), (19, 0), (38, 10), (38, 38)].map(|(precision, scale)| T::Decimal(precision, scale)));
    types.extend([0, 3, 6, 9].into_iter().flat_map(|digits| [T::Timestamp(digits), T::TimestampLtz(digits)]));
    types
}

pub(super) fn nested() -> Vec<T> {
    let row = T::Row(fields(&scalars()));
    let list = T::Array(T::Row(fields(&[T::Array(T::Int.into())])).into());
    vec![row.clone(), T::Array(row.into()), map_of(list), map_of(map_of(T::Date)), T::Multiset(T::String.into())]
}

fn nullable(ty: &T, rng: &mut Rng) -> Value {
    if rng.u8(..5) == 0 { Value::Null } else { random(ty, rng) }
}

fn random(ty: &T, rng: &mut Rng) -> Value {
    let count = rng.usize(..4);
    match ty {
        T::Boolean => Value::Bool(rng.bool()),
        T::Float | T::Double if count == 0 => Value::Float(rng.choice([f64::NAN, f64::NEG_INFINITY, 0.5]).unwrap()),
        T::Float => Value::Float(f32::from_bits(rng.u32(..)).into()),
        T::Double => Value::Float(f64::from_bits(rng.u64(..))),
        T::Decimal(precision, _) => {
            let limit = 10_i128.pow(rng.u8(1..=*precision).into());
            Value::Decimal([1 - limit, limit - 1, limit / 10, rng.i128(1 - limit..limit)][count])
        }
        T::String => {
            let parts = ["a", "é🌊", " ", ",", ";", "\"", "'", "\\", "\n", "\r", "\t", "\0", "#", "NULL", "}"];
            Value::String((0..count).map(|_| rng.choice(parts).unwrap()).collect())
        }
        T::Bytes => Value::Bytes((0..count).map(|_| rng.u8(..)).collect()),
        T::Date => Value::Int(rng.i64(-719_162..2_932_897)),
        T::Time(digits) => Value::Int(Timestamp { millis: rng.i64(0..86_400_000), nanos: 0 }.truncate(*digits).millis),
        T::Timestamp(digits) | T::TimestampLtz(digits) => {
            // 64 bits of nanoseconds reach from 1677 to 2262.
            let limit = if *digits > 6 { 9_000_000_000_000 } else { 62_000_000_000_000 };
            Value::Timestamp(
                Timestamp { millis: rng.i64(-limit..limit), nanos: rng.u32(..1_000_000) }.truncate(*digits),
            )
        }
        T::Array(element) => Value::List((0..count).map(|_| nullable(element, rng)).collect()),
        T::Map(key, value) => Value::map((0..count).map(|_| (random(key, rng), nullable(value, rng))).collect()),
        T::Multiset(key) => Value::map((0..count).map(|_| (random(key, rng), Value::Int(2))).collect()),
        T::Row(fields) => Value::List(fields.iter().map(|field| nullable(&field.ty, rng)).collect()),
        T::IntervalMonths => random(&T::Int, rng),
        _ => Value::Int(ty.wrap(rng.i64(..) >> (count * 20))),
    }
}

fn rows(types: &[T], value: fn(&T, &mut Rng) -> Value) -> Vec<Row> {
    let mut rng = Rng::with_seed(seed_or(1));
    (0..200).map(|_| Row::insert(types.iter().map(|ty| value(ty, &mut rng)).collect())).collect()
}

pub(super) fn round_trip(declaration: &str, transport: Transport, types: &[T]) {
    let table = table(declaration, types);
    let rows = rows(types, if declaration.starts_with("raw") { random } else { nullable });
    let back = write(&table, transport, &rows).and_then(|bytes| read(&table, transport, &[], &bytes));
    let back = back.unwrap_or_else(|error| panic!("{declaration}: {error}"));
    assert_eq!(back.len(), rows.len(), "{declaration}");
    back.iter().zip(&rows).for_each(|(back, row)| assert_eq!(back, row, "{declaration}"));
}

#[test]
fn json_and_avro() {
    let iso =
        "json timestamp-format.standard=ISO-8601 encode.decimal-as-plain-number=true encode.ignore-null-fields=true";
    for declaration in ["json", iso, "debezium-json", "avro", "avro timestamp_mapping.legacy=false"] {
        for transport in [Files, Messages] {
            round_trip(declaration, transport, &scalars());
            round_trip(declaration, transport, &nested());
        }
    }
}

#[test]
fn parquet() {
    for codec in ["snappy", "gzip", "lz4_raw", "uncompressed"] {
        round_trip(&format!("parquet compression={codec}"), Files, &scalars());
    }
    round_trip("parquet", Files, &nested());
    let keys = scalars().into_iter().filter(|ty| *ty != T::Bytes);
    round_trip("parquet", Files, &Vec::from_iter(keys.map(|key| T::Multiset(key.into()))));
}

#[test]
fn csv() {
    for declaration in [
        "csv null-literal=",
        "csv null-literal=NULL allow-comments=true",
        r"csv null-literal=\N escape-character=\ quote-character=' field-delimiter=\t",
        r"csv null-literal=\N escape-character=\ disable-quote-character=true allow-comments=true",
    ] {
        for transport in [Files, Messages] {
            round_trip(declaration, transport, &scalars());
            round_trip(declaration, transport, &[T::String]);
        }
    }
    round_trip("csv null-literal=- header=true field-delimiter=;", Files, &[T::Row(fields(&scalars()[1..])), T::Int]);
}

#[test]
fn raw() {
    for ty in scalars()[..9].chunks(1) {
        round_trip("raw", Messages, ty);
        round_trip("raw endianness=little-endian", Messages, ty);
    }
}

/// Whether a value is converted, rejected or skipped, the scanner accepts what serde_json accepts.
#[test]
fn damaged_json_is_judged_as_serde_json_judges_it() {
    let table = table("json ignore-parse-errors=true", &[T::Int, T::String, map_of(T::Array(T::Double.into()))]);
    let mut rng = Rng::with_seed(seed_or(2));
    for _ in 0..5000 {
        let mut json = br#"{"a":10,"b":{"x":[true, null]},"z":[-0.5,{}],"c":{"k":[1e+2,"3",false]}}"#.to_vec();
        for _ in 0..rng.u8(1..3) {
            let at = rng.usize(1..json.len() - 1);
            json.splice(at..at + rng.usize(..2), rng.choice(*br#"{}[]",: 01-+.en"#).filter(|_| rng.bool()));
        }
        let is_valid = serde_json::from_slice::<serde::de::IgnoredAny>(&json).is_ok();
        for usage in [Usage::Whole, Usage::Unused] {
            let is_row = read(&table, Files, &vec![usage; 3], &json).is_ok_and(|rows| rows.len() == 1);
            assert_eq!(is_row, is_valid, "{}", json.escape_ascii());
        }
    }
}

#[test]
fn damaged_messages_give_no_panic_and_no_partial_result() {
    let mut rng = Rng::with_seed(seed_or(3));
    let rows = rows(&scalars(), nullable);
    for declaration in ["json", "debezium-json", "avro", r"csv escape-character=\"] {
        let table = table(declaration, &scalars());
        let format = format(&table, Messages).unwrap();
        let mut reader = format.reader(&[], &[]).unwrap();
        let mut writer = format.writer(None).unwrap();
        for row in rows.iter().cycle().take(2000) {
            let mut message = Vec::new();
            writer.serialize(row, &mut message).unwrap();
            let at = rng.usize(..message.len() - 2);
            message.splice(at..at + rng.usize(..3), rng.char('\0'..'ÿ').to_string().into_bytes());
            let mut out = Vec::new();
            assert!(reader.deserialize(&message, &mut out).is_ok() || out.is_empty());
        }
    }
}
