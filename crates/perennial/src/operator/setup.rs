//! What the plan knows of a custom operator.

use std::any::TypeId;
use std::collections::BTreeMap;
use std::time::Duration;

use perennial_runtime::keyed_state;
use perennial_runtime::operators::lists_state;
use perennial_types::layout::{Layout, Shape, StateLayout, Types, kept};
use perennial_types::{Key, Record};

use super::dynamic::UNDECLARED;
use super::{DynamicRecord, RecordLayout};
use crate::{JobError, StreamExecutionEnvironment};

/// Declares a custom operator: its name, its state and its ticks.
#[derive(Debug, Clone)]
#[must_use]
pub struct OperatorSetup {
    pub(crate) name: String,
    pub(crate) tick_interval: Option<Duration>,
    is_stateless: bool,
    layouts: BTreeMap<u8, (TypeId, RecordLayout)>,
}

impl OperatorSetup {
    /// An operator with this name. Generated uids depend on the name, so set a `uid` if it may change.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), tick_interval: None, is_stateless: false, layouts: BTreeMap::new() }
    }

    /// Declares that an operator without keys has no state, so that it can be removed from a job without leaving state behind.
    /// `initialize_state` and `snapshot_state` are not called, and lists that a savepoint has under its uid are dropped.
    pub fn stateless(self) -> Self {
        Self { is_stateless: true, ..self }
    }

    /// Calls [`Operator::on_tick`](super::Operator::on_tick) at this interval of processing time, at least 1 ms. Missed ticks are skipped.
    pub fn with_tick_interval(self, interval: Duration) -> Self {
        Self { tick_interval: Some(interval), ..self }
    }

    /// Declares the fields of each [`DynamicRecord<ID>`] in the key and the state of a keyed operator.
    pub fn with_layout<const ID: u8>(mut self, layout: RecordLayout) -> Self {
        self.layouts.insert(ID, (TypeId::of::<DynamicRecord<ID>>(), layout));
        self
    }

    /// The states of an operator without keys.
    pub(crate) fn list_states(&self, env: &StreamExecutionEnvironment) -> Vec<StateLayout> {
        if !self.layouts.is_empty() {
            env.fail(JobError::operator(
                &self.name,
                "`with_layout` applies to keyed state only",
                "call `key_by` first",
            ));
        }
        if self.is_stateless { Vec::new() } else { vec![lists_state()] }
    }

    /// The states of an operator that has an `S` for each key.
    pub(crate) fn keyed_states<K: Key, S: Record>(&self, env: &StreamExecutionEnvironment) -> Vec<StateLayout> {
        self.check_keyed(env);
        vec![StateLayout {
            key: Some(self.layout(env, K::shape)),
            value: self.layout(env, kept::<S>),
            ..keyed_state::<K, S>()
        }]
    }

    fn check_keyed(&self, env: &StreamExecutionEnvironment) {
        if self.is_stateless {
            env.fail(JobError::operator(
                &self.name,
                "a keyed operator always has state, so it cannot be marked as stateless",
                "remove `stateless`",
            ));
        }
        if let Some(name) = self.layouts.values().find_map(|(_, layout)| layout.invalid_name()) {
            let problem = format!("the field name `{name}` is used twice or starts with a digit");
            env.fail(JobError::operator(&self.name, problem, "rename the field in the `RecordLayout`"));
        }
    }

    fn layout(&self, env: &StreamExecutionEnvironment, shape: fn(&mut Types) -> Shape) -> Layout {
        let mut records = Vec::new();
        let mut layout = Layout::with(|types| {
            records.extend(self.layouts.values().map(|(id, record)| (record.declare(*id, types), record)));
            shape(types)
        });
        for (shape, record) in records {
            if let Shape::Type(index) = shape
                && let Some(declared) = layout.types.get_mut(index)
            {
                record.add_tags(declared);
            }
        }
        if !self.layouts.is_empty() && layout.to_string().contains(UNDECLARED) {
            let remedy = "declare the fields of each `DynamicRecord<ID>` type by calling `with_layout`; a nested record needs \
                 a lower ID than the record that contains it";
            env.fail(JobError::operator(&self.name, "a `DynamicRecord` in its key or state has no layout", remedy));
        }
        layout
    }
}
