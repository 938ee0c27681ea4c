//! Operator state and broadcast state through a checkpoint.

use std::collections::BTreeMap;

use perennial_types::{CheckpointId, DecodeError, KeyGroupRange, OperatorInfo, OperatorRestore, Record, SnapshotKind};

use super::broadcast::{BroadcastProcess, BroadcastProcessFunction};
use super::function_state::{FunctionInitializationContext, FunctionSnapshotContext, ProcessFunction, lists_state};
use super::{Collector, Discard, Operator, OperatorParts, Process};
use crate::head::TwoInputs;
use crate::snapshot::SnapshotPart;
use crate::{ChainEvent, OperatorState, Output, Restored, SnapshotWriter, StateContext, TaskClock, UserError};

fn fresh() -> StateContext {
    let info = OperatorInfo { states: vec![lists_state()], ..OperatorInfo::new("function", "function") };
    StateContext::of(&info, "function")
}

fn parts(of: StateContext) -> OperatorParts<u64> {
    OperatorParts::for_tests(of, TaskClock::new(), Discard::default())
}

fn part(snapshot: impl FnOnce(&mut ChainEvent<'_>)) -> SnapshotPart {
    let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
    snapshot(&mut ChainEvent::Snapshot(&mut writer));
    writer.parts.into_values().next().unwrap()
}

fn restored(list: Vec<Vec<u8>>, union_list: Vec<Vec<u8>>, broadcast: Option<Vec<u8>>) -> StateContext {
    let restore = OperatorRestore {
        operator: fresh().info.id,
        taken: None,
        keyed: Vec::new(),
        list,
        union_list: union_list.into(),
        broadcast: broadcast.map(Into::into),
    };
    let state =
        OperatorState::open(&Default::default(), &restore, CheckpointId(1), KeyGroupRange { first: 0, last: 127 })
            .unwrap();
    StateContext { restored: Restored::From(state), ..fresh() }
}

/// Keeps numbers: each for some subtask, the greatest for all.
#[derive(Default)]
struct Keep {
    numbers: Vec<u64>,
    greatest: Vec<u64>,
}

impl Operator<u64> for Keep {}

impl ProcessFunction<u64, u64> for Keep {
    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        (self.numbers, self.greatest) = (state.list_state("numbers")?, state.union_list_state("greatest")?);
        assert_eq!(state.is_restored(), !self.greatest.is_empty());
        assert!(state.list_state::<u64>("another name")?.is_empty());
        Ok(())
    }

    fn process_element(&mut self, number: u64, _: &mut Collector<'_, u64>) -> Result<(), UserError> {
        self.numbers.push(number);
        Ok(())
    }

    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        state.list_state("numbers", self.numbers.iter().copied());
        state.union_list_state("greatest", self.numbers.iter().copied().max());
        Ok(())
    }
}

#[test]
fn lists_go_back_to_functions_by_name() {
    let operator = |of| Process::new(parts(of), Keep::default());
    let take = |numbers: &[u64]| {
        let mut operator = operator(fresh()).unwrap();
        operator.push(&mut numbers.to_vec()).unwrap();
        part(|event| operator.control(event).unwrap())
    };
    let (one, other) = (take(&[1, 5, 3]), take(&[2, 9]));
    // Two more say how the elements are laid out.
    assert_eq!((one.list.len(), one.union_list.len()), (3, 1 + 2));
    // Dealt out differently, as after a change of the parallelism.
    let list = vec![one.list[2].clone(), other.list[0].clone()];
    let union_list = [one.union_list, other.union_list].concat();
    let mut operator = operator(restored(list, union_list, None)).unwrap();
    assert_eq!(operator.function().greatest, [5, 9]);
    assert_eq!(operator.function().numbers, [3, 2]);
    operator.push(&mut vec![4]).unwrap();
    assert_eq!(part(|event| operator.control(event).unwrap()).list.len(), 3);
    // What is no list of that name, or of another type, is an error and not a panic.
    assert!(Process::new(parts(restored(vec![vec![1, 2, 3]], Vec::new(), None)), Keep::default()).is_err());
}

/// Elements are read as what they were written as, or as something wider, and never as something else.
#[test]
fn elements_of_another_type_are_converted_or_refused() {
    let mut written = FunctionSnapshotContext::default();
    written.list_state("numbers", [7u32, 9]);
    let (list, union_list) = written.into_lists();
    let read = |of: &mut StateContext| FunctionInitializationContext::take(of).unwrap();
    let mut of = restored(list, union_list, None);
    let state = read(&mut of);
    assert_eq!(state.list_state::<u64>("numbers").unwrap(), [7, 9]);
    assert_eq!(state.list_state::<i64>("numbers").unwrap(), [7, 9]);
    let error = of.error(state.list_state::<f32>("numbers").unwrap_err());
    assert!(error.is_unrecoverable(), "no restart helps");
    let error = perennial_types::error_chain(&error);
    assert!(error.contains("`u32`") && error.contains("`f32`"), "{error}");
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Table(BTreeMap<u64, u64>);

impl Record for Table {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Record::decode(input).map(Self)
    }
}

/// Looks numbers up, and checks what comes of it.
struct LookUp;

impl BroadcastProcessFunction<(u64, Option<u64>), (u64, u64), Table, u64> for LookUp {
    fn process_element(
        &mut self,
        (number, expect): (u64, Option<u64>),
        table: &Table,
        _: &mut Collector<'_, u64>,
    ) -> Result<(), UserError> {
        assert_eq!(table.0.get(&number).copied(), expect);
        Ok(())
    }

    fn process_broadcast_element(
        &mut self,
        (number, value): (u64, u64),
        table: &mut Table,
        _: &mut Collector<'_, u64>,
    ) -> Result<(), UserError> {
        table.0.insert(number, value);
        Ok(())
    }
}

#[test]
fn broadcast_state_goes_on() {
    let operator = |of| BroadcastProcess::new(parts(of), LookUp);
    let mut before = operator(fresh()).unwrap();
    before.push1(&mut vec![(1, None)]).unwrap();
    before.push2(&mut vec![(1, 10), (2, 20)]).unwrap();
    before.push1(&mut vec![(1, Some(10)), (3, None)]).unwrap();
    let broadcast = part(|event| before.control(event).unwrap()).broadcast;
    let mut after = operator(restored(Vec::new(), Vec::new(), broadcast)).unwrap();
    after.push1(&mut vec![(1, Some(10)), (2, Some(20)), (3, None)]).unwrap();
    let mut unknown = operator(restored(Vec::new(), Vec::new(), None)).unwrap();
    unknown.push1(&mut vec![(1, None)]).unwrap();
    assert!(operator(restored(Vec::new(), Vec::new(), Some(vec![1]))).is_err());
}
