use perennial_test_seeds::seeded;
use proptest::prelude::*;
use serde::Deserialize;

use super::*;

const SCHEMA: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"},
    {"name": "product", "type": "string"},
    {"name": "price", "type": ["null", "double"], "default": null},
    {"name": "paid", "type": "boolean"}
]}"#;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order {
    id: i64,
    product: String,
    price: Option<f64>,
    paid: bool,
}

fn pear() -> Order {
    Order { id: -3, product: "pear".to_owned(), price: Some(1.5), paid: true }
}

fn write<T: Clone>(mut format: impl SerializationSchema<T>, record: &T) -> Vec<u8> {
    let mut message = Vec::new();
    format.open().unwrap();
    format.serialize(record, &mut message).unwrap();
    message
}

fn read<T>(mut format: impl DeserializationSchema<T>, message: &[u8]) -> Result<T, String> {
    let mut out = Vec::new();
    format.open().unwrap();
    format.deserialize(message, &mut out).map_err(|error| error.to_string())?;
    Ok(out.remove(0))
}

/// The bytes are those of Avro's specification.
#[test]
fn a_message_is_the_fields_in_order() {
    let message = write(Avro::new(SCHEMA).unwrap(), &pear());
    assert_eq!(message, b"\x05\x08pear\x02\0\0\0\0\0\0\xf8\x3f\x01");
    assert_eq!(read(Avro::new(SCHEMA).unwrap(), &message), Ok(pear()));
}

#[test]
fn a_record_may_know_fewer_fields_or_more() {
    #[derive(Debug, Clone, PartialEq, Deserialize)]
    struct Part {
        paid: bool,
        id: u64,
        #[serde(default)]
        note: String,
    }
    let message = write(Avro::new(SCHEMA).unwrap(), &Order { id: 3, ..pear() });
    let part = Part { paid: true, id: 3, note: String::new() };
    assert_eq!(read(Avro::new(SCHEMA).unwrap(), &message), Ok(part));
}

#[test]
fn a_reader_schema_has_defaults_and_wider_types() {
    const NEWER: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
        {"name": "id", "type": "double"},
        {"name": "currency", "type": "string", "default": "EUR"}
    ]}"#;
    #[derive(Debug, Clone, PartialEq, Deserialize)]
    struct Newer {
        id: f64,
        currency: String,
    }
    let message = write(Avro::new(SCHEMA).unwrap(), &pear());
    let format = Avro::new(SCHEMA).unwrap().with_reader_schema(NEWER).unwrap();
    assert_eq!(read(format, &message), Ok(Newer { id: -3.0, currency: "EUR".to_owned() }));
}

/// Aliases say what fields were called before.
#[test]
fn a_reader_schema_knows_older_names() {
    const RENAMED: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
        {"name": "number", "type": "long", "aliases": ["no", "id"], "default": 0},
        {"name": "price", "type": ["null", "double"], "aliases": ["paid"], "default": null},
        {"name": "is_paid", "type": "boolean", "aliases": ["price", "paid"]}
    ]}"#;
    #[derive(Debug, Clone, PartialEq, Deserialize)]
    struct Renamed {
        number: i64,
        price: Option<f64>,
        is_paid: bool,
    }
    let message = write(Avro::new(SCHEMA).unwrap(), &pear());
    let format = Avro::new(SCHEMA).unwrap().with_reader_schema(RENAMED).unwrap();
    assert_eq!(read(format, &message), Ok(Renamed { number: -3, price: Some(1.5), is_paid: true }));
}

#[test]
fn invalid_names_are_read_but_not_written_to_files() {
    let schema = r#"{"type": "record", "name": "1st", "namespace": "shop-db.public", "fields": [
        {"name": "id", "type": "long"},
        {"name": "größe", "type": {"type": "enum", "name": "a-b", "symbols": ["x-l"]}},
        {"name": "note", "type": "shop-db.public.a-b"}]}"#;
    assert_eq!(read(Avro::new(schema).unwrap(), b"\x02\0\0"), Ok(Pear { id: 1, note: Some("x-l".to_owned()) }));
    assert!(AvroFile::<Pear>::new().with_schema(schema).unwrap_err().to_string().contains("not a valid Avro name"));
}

#[test]
fn what_is_left_over_is_refused() {
    let mut message = write(Avro::new(SCHEMA).unwrap(), &pear());
    message.push(0);
    assert!(read::<Order>(Avro::new(SCHEMA).unwrap(), &message).unwrap_err().starts_with("1 bytes are left"));
    assert!(read::<Order>(Avro::new(SCHEMA).unwrap(), &message[..5]).is_err());
    assert!(Avro::<Order>::new("{\"type\": \"recrod\"}").is_err());
}

proptest! {
    #![proptest_config(seeded(256))]

    #[test]
    fn records_round_trip(id: i64, product: String, price: Option<i32>, paid: bool) {
        let order = Order { id, product, price: price.map(f64::from), paid };
        let message = write(Avro::new(SCHEMA).unwrap(), &order);
        prop_assert_eq!(read(Avro::new(SCHEMA).unwrap(), &message), Ok(order));
    }

    #[test]
    fn any_bytes_are_read_or_refused(message: Vec<u8>) {
        let _ = read::<Order>(Avro::new(SCHEMA).unwrap(), &message);
    }
}

#[cfg(feature = "schema-registry")]
mod with_a_registry {
    use super::*;
    use crate::AvroConfluent;
    use crate::registry::tests::FakeRegistry;

    #[test]
    fn messages_name_their_schemas() {
        const OLDER: &str = r#"{"type": "record", "name": "Order", "fields": [
            {"name": "paid", "type": "boolean"}, {"name": "id", "type": "int"}, {"name": "product", "type": "string"}
        ]}"#;
        let (registry, fake) = FakeRegistry::start(0);
        let format =
            |schema| AvroConfluent::<Order>::new(registry.clone()).with_subject("orders-value", schema).unwrap();
        let older = AvroConfluent::new(registry.clone()).with_subject("orders-value", OLDER).unwrap();
        #[derive(Clone, Serialize)]
        struct Older {
            paid: bool,
            id: i32,
            product: String,
        }
        let first = write(older, &Older { paid: true, id: -3, product: "pear".to_owned() });
        let second = write(format(SCHEMA), &pear());
        assert_eq!((&first[..5], &second[..5]), (&b"\0\0\0\0\x01"[..], &b"\0\0\0\0\x02"[..]));
        fake.requests();
        let (mut reading, mut out) = (AvroConfluent::<Order>::new(registry), Vec::new());
        for message in [&first, &second, &second, &first] {
            reading.deserialize(message, &mut out).unwrap();
        }
        let without_price = Order { price: None, ..pear() };
        assert_eq!(out, [without_price.clone(), pear(), pear(), without_price]);
        assert_eq!(fake.requests(), 2);
        assert!(
            reading.deserialize(b"{}", &mut out).unwrap_err().to_string().starts_with("the message has no schema id")
        );
    }

    /// Confluent's serializers write no length there.
    #[test]
    fn bytes_that_are_the_whole_value_stand_alone() {
        let (registry, _) = FakeRegistry::start(0);
        registry.id_of("blobs-value", "\"bytes\"", "AVRO").unwrap();
        let writing = AvroConfluent::new(registry.clone()).with_subject("blobs-value", "\"bytes\"").unwrap();
        assert_eq!(write(writing, &vec![6_u8, 255, 0])[5..], [6, 255, 0]);
        let read = read::<Vec<u8>>(AvroConfluent::new(registry), b"\0\0\0\0\x01\x06\xff\0");
        assert_eq!(read, Ok(vec![6, 255, 0]));
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Pear {
    id: i64,
    note: Option<String>,
}

/// What `tests/data/pears.py` writes, and what is written here.
#[test]
fn a_file_is_read_however_it_is_packed() {
    let pears: Vec<Pear> = (0..100).map(|id| Pear { id, note: (id % 2 == 1).then(|| "pear".to_owned()) }).collect();
    let check = |file: &[u8], name: &str| {
        let mut read = Vec::<Pear>::new();
        AvroFile::new().deserialize(file, &mut read).unwrap();
        assert!(read == pears, "{name}");
    };
    for codec in ["null", "deflate", "snappy", "zstandard", "bzip2"] {
        let path = format!("{}/tests/data/{codec}.avro", env!("CARGO_MANIFEST_DIR"));
        check(&std::fs::read(path).unwrap(), codec);
    }
    let schema = r#"{"type": "record", "name": "Pear", "fields": [
        {"name": "id", "type": "long"}, {"name": "note", "type": ["null", "string"]}]}"#;
    let (mut file, mut format) = (Vec::new(), AvroFile::new().with_schema(schema).unwrap());
    format.serialize_all(&pears, &mut file).unwrap();
    check(&file, "ours");
    file.truncate(file.len() - 3);
    let cut: Result<(), FormatError> = AvroFile::<Pear>::new().deserialize(&file, &mut Vec::new());
    assert!(cut.is_err());
}

/// A job that skips bad records would otherwise get records that nobody has written.
#[test]
fn a_damaged_block_ends_its_file() {
    for (codec, damaged) in [("null", 0), ("snappy", 1)] {
        let mut file = std::fs::read(format!("{}/tests/data/{codec}.avro", env!("CARGO_MANIFEST_DIR"))).unwrap();
        let at = file.windows(5).position(|bytes| bytes == b"\x08pear").unwrap();
        // A length below zero, or a letter that only the checksum knows.
        file[at + damaged] += 1;
        let read = AvroFile::<Pear>::new().deserialize(&file, &mut Vec::new());
        assert!(matches!(read, Err(FormatError::Unavailable(_))), "{codec}: {read:?}");
    }
}

/// Schemas that refer to themselves, and arrays in blocks that say their size.
#[test]
fn values_may_be_within_each_other() {
    #[derive(Debug, Clone, PartialEq, Deserialize)]
    struct Tree {
        branches: Vec<Self>,
    }
    let schema = r#"{"type": "record", "name": "Tree", "namespace": "wood", "fields": [
        {"name": "branches", "type": {"type": "array", "items": "Tree"}}]}"#;
    let leaf = Tree { branches: Vec::new() };
    let tree = Tree { branches: vec![leaf.clone(), leaf.clone(), leaf] };
    let format = || Avro::new(schema).unwrap();
    for format in [format(), format().with_reader_schema(schema).unwrap()] {
        assert_eq!(read(format, b"\x03\x04\0\0\x02\0\0"), Ok(tree.clone()));
    }
    assert!(read(format(), &[2; 1000]).unwrap_err().ends_with("values are nested too deeply"));
}
