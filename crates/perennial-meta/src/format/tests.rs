//! Golden bytes, as releases up to 0.1.3 write them with openraft 0.10.0-alpha.37. They must never change.

use std::fmt::Debug;

use openraft::raft::{AppendError, TransferLeaderError};
use perennial_rpc::raft::RaftRpcError;
use perennial_test_seeds::seeded;
use proptest::prelude::*;
use serde::de::DeserializeOwned;

use super::*;
use crate::admission::{Greeting, Seen, Welcome};
use crate::detector::GoneReport;
use crate::marker::Floor;
use crate::members::{Members, Node};
use crate::raft::{Proposal, log_id};
use crate::succession::{GoneAnswer, LogEnd};
use crate::wire;

const MEMBERSHIP: &str = "020201020202050401086a6d2d613d613a310203623a3205086a6d2d633d633a3306086a6d2d643d643a34";

fn leader() -> raft::Vote {
    raft::Vote::new_committed(3, 2)
}

fn candidate() -> raft::Vote {
    raft::Vote::new(4, 5)
}

fn last() -> raft::LogId {
    log_id(2, 299)
}

/// A joint membership with a learner, and a member in the first stored form.
fn membership() -> raft::Membership {
    let nodes = [(1, "jm-a=a:1"), (2, "b:2"), (5, "jm-c=c:3"), (6, "jm-d=d:4")];
    let nodes = BTreeMap::from(nodes.map(|(id, node)| (id, BasicNode::new(node))));
    raft::Membership::new(vec![[1, 2].into(), [2, 5].into()], nodes).unwrap()
}

fn append(indexes: [u64; 3]) -> raft::AppendRequest {
    let command = raft::Payload::Normal(Proposal(b"command".as_slice().into()));
    let payloads = [raft::Payload::Blank, command, raft::Payload::Membership(membership())];
    let entries = indexes.into_iter().zip(payloads);
    raft::AppendRequest {
        vote: leader(),
        prev_log_id: Some(last()),
        entries: entries.map(|(index, payload)| raft::Entry { log_id: log_id(3, index), payload }).collect(),
        leader_commit: Some(log_id(2, 298)),
    }
}

/// Asserts the bytes after the version, and that they are read only when they are whole.
#[track_caller]
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, golden: &str) -> T {
    let bytes = wire::encode(value);
    assert_eq!(perennial_types::hex(&bytes), format!("01{golden}"));
    for length in 0..bytes.len() {
        assert!(wire::decode::<T>(&bytes[..length]).is_err(), "cut at {length}");
    }
    let read = wire::decode(&bytes).unwrap();
    assert_eq!(&read, value);
    read
}

/// Also asserts that the conversions lose nothing.
#[track_caller]
fn check_converted<T, V>(value: V, golden: &str)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug + From<V>,
    V: TryFrom<T, Error = InvalidValue> + Debug,
{
    let expected = format!("{value:?}");
    assert_eq!(format!("{:?}", V::try_from(check(&T::from(value), golden)).unwrap()), expected);
}

#[test]
fn appends_are_frozen() {
    let entries = format!("0303ac020003ad020107636f6d6d616e6403ae0202{MEMBERSHIP}");
    check_converted::<AppendRequest, _>(append([300, 301, 302]), &format!("030102010102ab02{entries}0102aa02"));
    let heartbeat = raft::AppendRequest { vote: leader(), prev_log_id: None, entries: Vec::new(), leader_commit: None };
    check_converted::<AppendRequest, _>(heartbeat, "03010201000000");
    let results: [(raft::AppendResult, _, _); 3] = [
        (Ok(Some(last())), "000102ab02", "00"),
        (Err(AppendError::Conflict { log_id: last(), hint: None }), "010002ab02", "02"),
        (Err(AppendError::HigherVote(candidate())), "010104010500", "0304010500"),
    ];
    for (result, in_pipeline, of_heartbeat) in results {
        check_converted::<AppendResponse, _>(result.clone(), in_pipeline);
        let response = check(&HeartbeatResponse::from(result.clone()), of_heartbeat);
        assert_eq!(response.into_result(Some(last()), Some(last())), Ok(result));
    }
    check(&HeartbeatResponse::AcceptedUpTo(Some(last().into())), "010102ab02");
}

#[test]
fn votes_are_frozen() {
    let transferred =
        raft::VoteRequest { vote: candidate(), last_log_id: None, leadership_transfer_from: Some(leader()) };
    for (request, golden) in
        [(raft::VoteRequest::new(candidate(), Some(last())), "040105000102ab0200"), (transferred, "040105000001")]
    {
        assert_eq!(check(&VoteRequest::from(request.clone()), golden).received_with(leader()), Ok(request));
    }
    check_converted::<VoteResponse, _>(raft::VoteResponse::new(candidate(), Some(last()), true), "04010500010102ab02");
}

#[test]
fn transfers_of_the_leadership_are_frozen() {
    check_converted::<TransferRequest, _>(raft::TransferRequest::new(leader(), 5, Some(last())), "03010201050102ab02");
    let results: [(raft::TransferResult, _); 3] = [
        (Ok(()), "00"),
        (Err(TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() }), "01000301020104010500"),
        (Err(TransferLeaderError::LogNotFlushed { expected: Some(last()), actual: None }), "01010102ab0200"),
    ];
    for (result, golden) in results {
        check_converted::<TransferResponse, _>(result, golden);
    }
}

#[test]
fn memberships_and_snapshot_headers_are_frozen() {
    assert_eq!(check(&Membership::from(&membership()), MEMBERSHIP).try_into(), Ok(membership()));
    let last_membership = raft::StoredMembership::new(Some(log_id(2, 7)), membership());
    let meta = raft::SnapshotMeta { last_log_id: Some(last()), last_membership };
    let stored = format!("0102ab02010207{MEMBERSHIP}00");
    for (meta, golden) in [(meta.clone(), stored.as_str()), (raft::SnapshotMeta::default(), "0000000000")] {
        assert_eq!(check(&SnapshotMeta::from(&meta), golden).try_into(), Ok(meta));
    }
    let header = SnapshotHeader { vote: leader().into(), meta: (&meta).into(), bytes: 1000 };
    check(&header, &format!("03010201{stored}e807"));
    check_converted::<SnapshotResponse, _>(openraft::raft::SnapshotResponse::new(leader()), "03010201");
}

#[test]
fn admission_and_succession_are_frozen() {
    check(&Greeting { directory: [7; 16] }, &"07".repeat(16));
    let seen = Seen { floor: Floor { term: 2, index: 9 }, acknowledged: Some(Floor { term: 3, index: 10 }) };
    let node = Node { name: "n".to_owned(), address: "a:1".to_owned(), voter: true };
    let members = Members { index: 8, nodes: [(4, node)].into() };
    let welcome = Welcome { empty: false, seen, directory: [7; 16], members };
    check(&welcome, &format!("00020901030a{}080104016e03613a3101", "07".repeat(16)));
    check(&"removed".to_owned(), "0772656d6f766564");
    let end = LogEnd { term: 2, index: 299 };
    check(&GoneReport { vote: leader().into(), round: 4, end }, "030102010402ab02");
    check(&GoneAnswer { round: 4, seen: Some(end), yields: false }, "040102ab0200");
}

#[test]
fn invalid_values_are_refused() {
    for indexes in [[301, 302, 303], [300, 302, 303], [300, 300, 301], [0, 1, 2], [u64::MAX; 3]] {
        let bytes = wire::encode(&AppendRequest::from(append(indexes)));
        let read = wire::read::<AppendRequest, raft::AppendRequest>(&bytes);
        assert!(matches!(read, Err(RaftRpcError::Malformed(_))), "{indexes:?}");
    }
    let vote = Vote { member: None, ..leader().into() };
    assert_eq!(raft::Vote::try_from(vote), Err(InvalidValue::VoteWithoutMember));
    let membership = Membership { voters: vec![[1].into()], nodes: BTreeMap::new() };
    assert_eq!(raft::Membership::try_from(membership), Err(InvalidValue::VoterWithoutAddress(1)));
    assert_eq!(HeartbeatResponse::Conflict.into_result(None, None), Err(InvalidValue::ConflictWithoutEntry));
}

proptest! {
    #![proptest_config(seeded(256))]

    #[test]
    fn any_bytes_are_read_or_refused(mut bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for version in [None, Some(1)] {
            if let (Some(version), Some(first)) = (version, bytes.first_mut()) {
                *first = version;
            }
            // Most are refused, some small messages happen to be read; none may panic.
            _ = wire::read::<AppendRequest, raft::AppendRequest>(&bytes);
            _ = wire::decode::<VoteRequest>(&bytes);
            _ = wire::read::<TransferRequest, raft::TransferRequest>(&bytes);
            _ = wire::decode::<SnapshotHeader>(&bytes);
            _ = wire::decode::<Greeting>(&bytes);
            _ = crate::Command::decode(&bytes);
        }
    }
}
