use perennial_types::Record;

use super::*;
use crate::{DeserializationSchema, Json};

/// A row of the table `customers` of Debezium's tutorial.
type Row = std::collections::BTreeMap<String, String>;

const UPDATE: &str = r#"{"before":{"name":"Anne"},"after":{"name":"Anne Marie"},
    "source":{"version":"3.0","connector":"postgresql","name":"shop","ts_ms":1700,"snapshot":"false","db":"shop",
    "sequence":"[]","schema":"public","table":"customers","txId":7,"lsn":1},"op":"u","ts_ms":1710,"transaction":null}"#;

fn read(message: &str) -> Result<Debezium<Row>, String> {
    let mut out = Vec::new();
    Json::new().deserialize(message.as_bytes(), &mut out).map_err(|error| error.to_string())?;
    Ok(out.remove(0))
}

fn changes(message: &str) -> Vec<String> {
    let changes = read(message).unwrap().into_changes();
    changes.map(|(kind, row)| format!("{kind} {}", row["name"])).collect()
}

#[test]
fn a_schema_in_the_message_makes_no_difference() {
    let alone = read(UPDATE).unwrap();
    assert_eq!((alone.ts_ms, alone.source.ts_ms), (Some(1710), Some(1700)));
    assert_eq!(alone.source.table.as_deref(), Some("customers"));
    let with_schema = format!(r#"{{"schema":{{"type":"struct","fields":[]}},"payload":{UPDATE}}}"#);
    assert_eq!(read(&with_schema), Ok(alone));
}

#[test]
fn a_change_is_rows_that_come_and_go() {
    assert_eq!(changes(UPDATE), ["-U Anne", "+U Anne Marie"]);
    assert_eq!(changes(r#"{"op":"c","before":null,"after":{"name":"Ed"}}"#), ["+I Ed"]);
    assert_eq!(changes(r#"{"op":"r","after":{"name":"Ed"}}"#), ["+I Ed"]);
    assert_eq!(changes(r#"{"op":"d","before":{"name":"Ed"},"after":null}"#), ["-D Ed"]);
    assert_eq!(changes(r#"{"op":"t","before":null,"after":null}"#), [""; 0]);
    // PostgreSQL without `REPLICA IDENTITY FULL`.
    assert_eq!(changes(r#"{"op":"u","before":null,"after":{"name":"Ed"}}"#), ["+U Ed"]);
}

#[test]
fn changes_by_key_retract_only_what_they_have_added() {
    let mut last = None;
    let mut apply = |message: &str| {
        let changes = read(message).unwrap().into_changes_by_key(&mut last).ok()?;
        Some(Vec::from_iter(changes.map(|(kind, row)| format!("{kind} {}", row["name"]))).join(", "))
    };
    let insert = r#"{"op":"c","after":{"id":"1","name":"Ed"}}"#;
    let delete = r#"{"op":"d","before":{"id":"1"}}"#;
    for (message, expected) in [
        (insert, Some("+I Ed")),
        (insert, Some("-U Ed, +U Ed")),
        (r#"{"op":"u","before":null,"after":{"id":"1","name":"Al"}}"#, Some("-U Ed, +U Al")),
        (delete, Some("-D Al")),
        (delete, Some("")),
        (r#"{"op":"t"}"#, None),
    ] {
        assert_eq!(apply(message).as_deref(), expected, "{message}");
    }
}

#[test]
fn what_is_no_change_is_refused() {
    assert!(read(r#"{"name":"Ed"}"#).unwrap_err().contains("neither `op` nor `payload`"));
    assert!(read(r#"{"op":"d","before":null,"after":null}"#).unwrap_err().contains("REPLICA IDENTITY FULL"));
}

/// PostgreSQL keeps the key of a deleted row alone, unless it is told to keep more.
#[test]
fn a_row_that_is_not_whole_is_refused_with_the_way_out() {
    #[derive(Debug, Clone, Deserialize)]
    #[expect(dead_code, reason = "they are only read")]
    struct Account {
        id: u64,
        owner: String,
    }
    for before in [r#"{"id":1,"owner":null}"#, r#"{"id":1}"#] {
        let message = format!(r#"{{"op":"d","before":{before},"after":null}}"#);
        let with_schema = format!(r#"{{"schema":null,"payload":{message}}}"#);
        for message in [message, with_schema] {
            let read = Json::<Debezium<Account>>::new().deserialize(message.as_bytes(), &mut Vec::new());
            let error = read.unwrap_err().to_string();
            assert!(
                error.contains("before") && error.contains("owner") && error.contains("REPLICA IDENTITY FULL"),
                "{error}"
            );
        }
    }
}

#[test]
fn changes_travel_between_tasks() {
    let change = read(UPDATE).unwrap();
    let mut bytes = Vec::new();
    change.encode(&mut bytes);
    assert_eq!(Debezium::decode(&mut &*bytes), Ok(change));
}
