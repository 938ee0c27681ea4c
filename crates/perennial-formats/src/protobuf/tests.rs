use perennial_test_seeds::seeded;
use proptest::prelude::*;

use super::*;

/// As prost generates it.
#[derive(Clone, PartialEq, Message)]
struct Order {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(string, tag = "2")]
    product: String,
}

fn read(message: &[u8]) -> Result<Order, String> {
    let mut out = Vec::new();
    Protobuf::new().deserialize(message, &mut out).map_err(|error| error.to_string())?;
    Ok(out.remove(0))
}

fn pear() -> Order {
    Order { id: 3, product: "pear".to_owned() }
}

#[test]
fn the_header_of_a_registry_is_skipped() {
    let message = pear().encode_to_vec();
    assert_eq!(read(&message), Ok(pear()));
    for header in [&b"\0\0\0\0\x07\0"[..], b"\0\0\0\0\x07\x02\x04", b"\0\0\0\0\x07\x04\x02\x06"] {
        assert_eq!(read(&[header, &message].concat()), Ok(pear()));
    }
    assert_eq!(read(b""), Ok(Order::default()), "a message of default values has no bytes");
}

#[cfg(feature = "schema-registry")]
#[test]
fn messages_name_their_schema_and_type() {
    let (registry, _) = crate::registry::tests::FakeRegistry::start(0);
    for (index, header) in [(0, &b"\0\0\0\0\x01\0"[..]), (3, b"\0\0\0\0\x01\x02\x06")] {
        let proto = "syntax = \"proto3\"; message Order { int64 id = 1; string product = 2; }";
        let mut format = Protobuf::new().with_subject(registry.clone(), "orders-value", proto, index);
        let mut out = Vec::new();
        assert!(format.serialize(&pear(), &mut out).is_err(), "it is not open");
        SerializationSchema::<Order>::open(&mut format).unwrap();
        format.serialize(&pear(), &mut out).unwrap();
        assert_eq!(&out[..header.len()], header);
        assert_eq!(read(&out), Ok(pear()));
    }
}

/// A topic may have messages of several types.
#[cfg(feature = "schema-registry")]
#[test]
fn messages_of_other_types_have_no_record() {
    let (registry, _) = crate::registry::tests::FakeRegistry::start(0);
    let proto = "syntax = \"proto3\"; package shop; message Bill { int64 id = 1; } message Order { int64 id = 1; string product = 2; }";
    let (mut out, mut messages) = (Vec::<Order>::new(), Vec::new());
    for index in [0, 1, 0] {
        let mut writing = Protobuf::new().with_subject(registry.clone(), "all-value", proto, index);
        SerializationSchema::<Order>::open(&mut writing).unwrap();
        let mut message = Vec::new();
        writing.serialize(&Order { id: index.into(), ..pear() }, &mut message).unwrap();
        messages.push(message);
    }
    let mut orders = Protobuf::new().with_type(registry, "shop.Order");
    messages.iter().for_each(|message| orders.deserialize(message, &mut out).unwrap());
    assert_eq!(out, [Order { id: 1, ..pear() }]);
}

proptest! {
    #![proptest_config(seeded(256))]

    #[test]
    fn any_bytes_are_read_or_refused(message: Vec<u8>) {
        let _ = read(&message);
    }
}
