//! Operator state of functions: lists that belong to no key.

use std::collections::BTreeMap;

use perennial_types::Record;
use perennial_types::layout::{Conversion, Layout, Mismatch, StateLayout, decoded, encoded};

use super::collector::Collector;
use crate::{RuntimeContext, StateContext, SuppressRestarts, TaskError, UserError};

/// Does anything with each record of a stream, and may have state that belongs to no key. Flink's `ProcessFunction` and
/// `CheckpointedFunction`.
///
/// The grammar of calls is `open initialize_state (process_element | snapshot_state)*`. An error fails the task with its text.
pub trait ProcessFunction<T, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics, reads options. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Called once, before any record: takes over what a checkpoint has of the function.
    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        let _ = state;
        Ok(())
    }

    /// Takes a record.
    fn process_element(&mut self, record: T, out: &mut Collector<'_, U>) -> Result<(), UserError>;

    /// A checkpoint cuts here: says what the function has to know to go on from here.
    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        let _ = state;
        Ok(())
    }
}

/// What a function begins with.
pub struct FunctionInitializationContext {
    restored: bool,
    lists: BTreeMap<String, Vec<Vec<u8>>>,
    union_lists: BTreeMap<String, Vec<Vec<u8>>>,
}

impl FunctionInitializationContext {
    pub(super) fn take(of: &mut StateContext) -> Result<Self, TaskError> {
        let (list, union) = (of.take_list(), of.take_union_list());
        let restored = list.is_some();
        let by_name = |elements: Option<Vec<Vec<u8>>>| {
            let mut named = BTreeMap::<String, Vec<Vec<u8>>>::new();
            for element in elements.unwrap_or_default() {
                let (name, bytes) = decoded::<(String, Vec<u8>)>(&element)?;
                named.entry(name).or_default().push(bytes);
            }
            Ok::<_, UserError>(named)
        };
        let lists = by_name(list).map_err(|error| of.error(error))?;
        let union_lists = by_name(union).map_err(|error| of.error(error))?;
        Ok(Self { restored, lists, union_lists })
    }

    /// Whether there is a checkpoint to go on from.
    pub fn is_restored(&self) -> bool {
        self.restored
    }

    /// This subtask's share of a list state: its own elements, or when the parallelism has changed an even part of those of all.
    pub fn list_state<E: Record>(&self, name: &str) -> Result<Vec<E>, UserError> {
        self.elements(&self.lists, name)
    }

    /// The elements of a union list state: those of all subtasks, whichever the parallelism is now.
    pub fn union_list_state<E: Record>(&self, name: &str) -> Result<Vec<E>, UserError> {
        self.elements(&self.union_lists, name)
    }

    fn elements<E: Record>(&self, of: &BTreeMap<String, Vec<Vec<u8>>>, name: &str) -> Result<Vec<E>, UserError> {
        let Some(elements) = of.get(name) else { return Ok(Vec::new()) };
        match self.conversion(name, &Layout::of::<E>())? {
            None => elements.iter().map(|element| Ok(decoded(element)?)).collect(),
            Some(conversion) => {
                elements.iter().map(|element| Ok(decoded(&conversion.convert_all(element)?)?)).collect()
            }
        }
    }

    /// From the elements as they were written, if the checkpoint says how.
    fn conversion(&self, name: &str, now: &Layout) -> Result<Option<Conversion>, UserError> {
        let written = self.union_lists.get(&layout_of(name)).and_then(|layouts| layouts.first());
        let Some(written) = written else { return Ok(None) };
        let written: Layout = serde_json::from_slice(written)?;
        Conversion::new(&written, now, None).map_err(|mismatch| {
            let name = name.to_owned();
            SuppressRestarts::new(OtherElements { name, written, now: now.clone(), mismatch }).into()
        })
    }
}

/// Takes what a function wants to go on from.
#[derive(Default)]
pub struct FunctionSnapshotContext {
    list: Vec<Vec<u8>>,
    union_list: Vec<Vec<u8>>,
}

impl FunctionSnapshotContext {
    /// Puts elements into a list state, each of which some subtask gets back. Flink's `getListState`.
    pub fn list_state<E: Record>(&mut self, name: &str, elements: impl IntoIterator<Item = E>) {
        self.describe::<E>(name);
        self.list.extend(elements.into_iter().map(|element| named(name, &element)));
    }

    /// Puts elements into a union list state, each of which every subtask gets back. Flink's `getUnionListState`.
    ///
    /// They are meant to be few: they travel with every restored subtask.
    pub fn union_list_state<E: Record>(&mut self, name: &str, elements: impl IntoIterator<Item = E>) {
        self.describe::<E>(name);
        self.union_list.extend(elements.into_iter().map(|element| named(name, &element)));
    }

    /// The elements of its lists, and those of its union lists.
    pub(super) fn into_lists(self) -> (Vec<Vec<u8>>, Vec<Vec<u8>>) {
        (self.list, self.union_list)
    }

    /// Says how the elements are laid out, to each subtask that may get some.
    fn describe<E: Record>(&mut self, name: &str) {
        let layout = serde_json::to_vec(&Layout::of::<E>()).unwrap_or_default();
        self.union_list.push(encoded(&(layout_of(name), layout)));
    }
}

/// Name of the list that says how the elements of another are laid out. No name of a user's begins like this.
fn layout_of(name: &str) -> String {
    format!("\0layout of {name}")
}

/// Elements of a list are of another type than they were.
#[derive(Debug, thiserror::Error)]
#[error("the elements of list state `{name}` were written as `{written}` and are read as `{now}`; {mismatch}")]
struct OtherElements {
    name: String,
    written: Layout,
    now: Layout,
    mismatch: Mismatch,
}

/// What a [`ProcessFunction`] keeps: lists whose types show when it runs.
pub fn lists_state() -> StateLayout {
    StateLayout::opaque("lists")
}

fn named<E: Record>(name: &str, element: &E) -> Vec<u8> {
    encoded(&(name.to_owned(), encoded(element)))
}
