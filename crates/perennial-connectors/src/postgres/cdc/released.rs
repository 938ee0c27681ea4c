//! Compares the state that each release stored with what its server reported. `tests/released/writers/postgres` records both.

use std::fs;
use std::sync::Arc;

use perennial_types::layout::decoded;
use serde::Deserialize;

use super::state::{LogIdentity, Lsn, Position, TableIdentity};
use crate::cdc::Ranges;

/// The fields of [`State`](super::state::State) in release 0.1.4. A restore adds the later ones.
type FirstState = (Arc<TableIdentity>, Option<Arc<LogIdentity>>, Position, Ranges<Lsn>);

/// The field `versions` in release 0.1.5.
type SecondVersions = (u32, u32, Vec<(i32, u32, i64, Vec<i64>)>, u32);

/// A later split, which is of no shard and not in upsert mode.
type Split = (u32, u32, Option<(FirstState, SecondVersions)>, Option<u8>, Option<u8>);

#[derive(Deserialize)]
struct Fixture {
    system: String,
    table: u32,
    partition: u32,
    publication: String,
    /// The end of the log before the last change, and after the savepoint.
    lsn_before: u64,
    lsn_after: u64,
    state: Vec<u8>,
}

#[test]
fn the_position_of_a_release_is_decoded() {
    let releases = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released")).unwrap();
    let paths = releases.map(|release| release.unwrap().path().join("postgres.json"));
    let paths = Vec::from_iter(paths.filter(|path| path.exists()));
    assert!(!paths.is_empty());
    for path in paths {
        let fixture: Fixture = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        let (version, _startup_mode, state) = decoded::<(u32, u32, Option<FirstState>)>(&fixture.state)
            .or_else(|_| decoded::<Split>(&fixture.state).map(|it| (it.0, it.1, it.2.map(|(fields, _)| fields))))
            .unwrap();
        assert_eq!(version, 1);
        let (table, log, position, ranges) = state.unwrap();

        assert_eq!(table.oid, fixture.table);
        let columns = table.columns.iter().map(|column| (column.name.as_str(), column.ty.oid, column.ty.modifier));
        // `numeric(10, 2)` and `bigint`.
        assert_eq!(Vec::from_iter(columns), [("total", 1700, 0xA_0006), ("id", 20, -1)]);
        assert_eq!(Vec::from_iter(table.key.iter().map(|column| column.name.as_str())), ["id"]);
        assert_eq!(Vec::from_iter(table.partitions.iter().map(|partition| partition.oid)), [fixture.partition]);

        let log = log.unwrap();
        assert_eq!((&log.system, log.timeline), (&fixture.system, 1));
        assert!(log.publication.starts_with(&fixture.publication), "{}", log.publication);
        assert!(fixture.lsn_before < position.lsn.0 && position.lsn.0 <= fixture.lsn_after, "{position:?}");
        assert_eq!(position.changes, 0);
        assert!(ranges.is_passed());
    }
}
