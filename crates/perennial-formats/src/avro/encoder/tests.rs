use std::collections::BTreeMap;

use serde::Serialize;

use super::*;

fn write(schema: &str, value: impl Serialize) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    Types::parse(schema).unwrap().write(&value, &mut out).map(|()| out).map_err(|error| error.to_string())
}

const AMOUNT: &str = r#"{"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}"#;

#[test]
fn values_are_converted() {
    assert_eq!(write("\"long\"", 5_u64).unwrap(), [10]);
    assert_eq!(write("\"long\"", Some(5.0)).unwrap(), [10]);
    assert_eq!(write("\"double\"", 0.5_f32).unwrap(), 0.5_f64.to_le_bytes());
    assert_eq!(write(r#"["string", "float", "long"]"#, 5_u64).unwrap(), [4, 10]);
    assert_eq!(write(AMOUNT, 19.99_f32).unwrap(), b"\x04\x07\xcf");
    assert_eq!(write(r#"{"type": "bytes", "logicalType": "big-decimal"}"#, "19.99").unwrap(), b"\x08\x04\x07\xcf\x04");
    assert_eq!(write(r#"{"type": "fixed", "name": "F", "size": 2}"#, [1_u8, 200]).unwrap(), [1, 200]);
}

#[test]
fn a_value_that_would_change_is_refused() {
    assert_eq!(write(AMOUNT, "1.999").unwrap_err(), "`1.999` does not fit the Avro type Decimal(4, 2)");
    for written in [
        write(AMOUNT, 100),
        write(AMOUNT, ""),
        write(AMOUNT, "1e999999999"),
        write("\"long\"", u64::MAX),
        write("\"long\"", 1.5),
        write("\"long\"", None::<i64>),
        write("\"float\"", 1e300),
        write("\"bytes\"", vec![256]),
        write(r#"{"type": "int", "logicalType": "date"}"#, "01-02-03"),
    ] {
        assert!(written.unwrap_err().contains("does not fit"));
    }
}

/// Earlier releases wrote with the library's serializer.
#[test]
fn what_the_library_writes_has_the_same_bytes() {
    fn same(schema: &str, value: impl Serialize) {
        let types = Types::parse(schema).unwrap();
        let names = types.names.iter().map(|(name, schema)| (name.clone(), schema)).collect();
        let mut theirs = Vec::new();
        apache_avro::write_avro_datum_ref(&types.schema, &names, &value, &mut theirs).unwrap();
        assert_eq!(write(schema, value), Ok(theirs), "{schema}");
    }
    #[derive(Serialize)]
    struct Id(i32);
    #[derive(Serialize)]
    enum Reading {
        Nothing,
        Value(f64),
        Fault { code: i32 },
        Range(Id, Id),
    }
    let readings = r#"{"type": "array", "items": ["null", "double",
        {"type": "record", "name": "Fault", "fields": [{"name": "code", "type": "int"}]},
        {"type": "record", "name": "Range", "fields": [
            {"name": "a", "type": {"type": "record", "name": "Id", "fields": [{"name": "n", "type": "int"}]}},
            {"name": "b", "type": "Id"}]}]}"#;
    same(
        readings,
        vec![Reading::Nothing, Reading::Value(1.0), Reading::Fault { code: 7 }, Reading::Range(Id(1), Id(2))],
    );
    let defaults = r#"{"type": "record", "name": "R", "fields": [
        {"name": "z", "type": "int"},
        {"name": "bytes", "type": "bytes", "default": "ab"},
        {"name": "union", "type": ["int", "long"], "default": 1},
        {"name": "list", "type": {"type": "array", "items": "float"}, "default": [0.5]},
        {"name": "new", "type": "int", "aliases": ["a"]}]}"#;
    same(defaults, BTreeMap::from([("a", 1), ("z", 2)]));
    same(r#"["int", "string", "long"]"#, (5_i64,));
    same(r#"["long", {"type": "fixed", "name": "org.apache.avro.rust.u64", "size": 8}]"#, 5_u64);
    same(r#"{"type": "fixed", "name": "org.apache.avro.rust.u128", "size": 16}"#, u128::MAX);
    same("\"bytes\"", uuid::Uuid::from_u128(7));
}

#[test]
fn a_variant_is_not_converted_to_the_branch_of_another() {
    let named = r#"[{"type": "fixed", "name": "Err", "size": 3}, {"type": "fixed", "name": "Ok", "size": 3}]"#;
    for schema in [r#"["long", "string"]"#, named] {
        assert_eq!(write(schema, Ok::<_, i64>("007")).unwrap_err(), VARIANT_ORDER);
    }
}
