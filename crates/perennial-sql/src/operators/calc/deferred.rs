//! The rows that a `Calc` holds back while their errors are [pending](crate::rejects).
//!
//! The job's verdict does not depend on this copy. It lets a restored job evaluate the rows again, so that a fixed expression emits them
//! before their retractions. A row that cannot be evaluated again keeps its pending error, so no result is silently missing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use perennial::{FunctionInitializationContext, FunctionSnapshotContext, Key, Record, RuntimeContext, UserError};
use perennial_sql_expr::{Field, Row, Value};

use super::Spec;
use crate::rejects::Rejected;

/// Further rows are not copied.
const ROWS_MAX: usize = 10_000;

/// Checkpoints contain this name.
const STATE_NAME: &str = "held rows";

/// Finds a program among its siblings after a restore: by its expressions, or by its uid if they have changed.
#[derive(Clone, Record)]
pub(super) struct ProgramId {
    expressions: u32,
    uid: String,
}

impl ProgramId {
    pub(super) fn new(Spec { step, calc, .. }: &Spec<'_>, input: &[Field]) -> Self {
        let texts = calc.filter.iter().chain(&calc.projection).map(|expr| expr.display(input));
        Self { expressions: Vec::from_iter(texts).join(", ").key_hash(), uid: step.uid.clone() }
    }
}

/// What must be unchanged for a stored row to mean the same, and for its retraction to reach the same subtask.
#[derive(Clone, Default, PartialEq, Record)]
struct Origin {
    input: u32,
    subtask: u32,
    parallelism: u32,
}

#[derive(Clone, Record)]
struct StoredRow {
    origin: Origin,
    program: ProgramId,
    row: Row,
    rejected: Rejected,
    copies: u64,
}

#[derive(Clone)]
pub(super) struct HeldRows {
    programs: Vec<ProgramId>,
    origin: Origin,
    /// By the number of their program and their values: the error, and the number of copies.
    rows: BTreeMap<(usize, Vec<Value>), (Rejected, u64)>,
    restored: Vec<(usize, Row, Rejected)>,
}

impl HeldRows {
    /// `input` describes the rows.
    pub(super) fn new(programs: Vec<ProgramId>, input: String) -> Self {
        let origin = Origin { input: input.key_hash(), ..Origin::default() };
        Self { programs, origin, rows: BTreeMap::new(), restored: Vec::new() }
    }

    pub(super) fn open(&mut self, context: &RuntimeContext) {
        (self.origin.subtask, self.origin.parallelism) = (context.subtask(), context.parallelism());
    }

    /// Adds a row on which a program has failed, or removes the row of a retraction.
    pub(super) fn apply(&mut self, program: usize, Row { kind, values }: Row, rejected: &Rejected) {
        let is_full = self.rows.len() >= ROWS_MAX;
        match (self.rows.entry((program, values)), kind.is_retraction()) {
            (Entry::Occupied(entry), true) if entry.get().1 == 1 => _ = entry.remove(),
            (Entry::Occupied(mut entry), true) => entry.get_mut().1 -= 1,
            (Entry::Occupied(mut entry), false) => entry.get_mut().1 += 1,
            (Entry::Vacant(entry), false) if !is_full => _ = entry.insert((rejected.clone(), 1)),
            (Entry::Vacant(_), _) => {}
        }
    }

    #[inline(always)]
    pub(super) fn has_restored(&self) -> bool {
        !self.restored.is_empty()
    }

    /// Each copy of a restored row, with the number of its program and its old error.
    pub(super) fn take_restored(&mut self) -> Vec<(usize, Row, Rejected)> {
        std::mem::take(&mut self.restored)
    }

    /// The error of any row that is held back.
    pub(super) fn first_error(&self) -> Option<&Rejected> {
        self.rows.values().next().map(|(rejected, _)| rejected)
    }

    pub(super) fn snapshot(&self, state: &mut FunctionSnapshotContext) {
        let rows = self.rows.iter().filter_map(|((program, values), (rejected, copies))| {
            Some(StoredRow {
                origin: self.origin.clone(),
                program: self.programs.get(*program)?.clone(),
                row: Row::insert(values.clone()),
                rejected: rejected.clone(),
                copies: *copies,
            })
        });
        if !self.rows.is_empty() {
            state.list_state(STATE_NAME, rows);
        }
    }

    pub(super) fn restore(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        for StoredRow { origin, program, row, rejected, copies } in state.list_state(STATE_NAME)? {
            let find = |is_same: &dyn Fn(&ProgramId) -> bool| self.programs.iter().position(is_same);
            let has_expressions = |other: &ProgramId| other.expressions == program.expressions;
            let has_uid = |other: &ProgramId| other.uid == program.uid;
            let number = find(&|other| has_expressions(other) && has_uid(other))
                .or_else(|| find(&has_expressions))
                .or_else(|| find(&has_uid));
            if let Some(number) = number.filter(|_| origin == self.origin) {
                self.restored.extend((0..copies).map(|_| (number, row.clone(), rejected.clone())));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::encoded;

    use super::*;
    use crate::rejects::Rejector;

    #[test]
    fn a_held_row_keeps_its_bytes() {
        let row = Row::insert(vec![Value::Int(7)]);
        let stored = StoredRow {
            origin: Origin { input: 1, subtask: 2, parallelism: 3 },
            program: ProgramId { expressions: 4, uid: "u".to_owned() },
            rejected: Rejector::default().describe(&row, "e"),
            row,
            copies: 5,
        };
        let (row, rejected) = (
            b"\x01\0\0\0\x02\0\0\0\x03\0\0\0\x04\0\0\0\x01\0\0\0u\0\x03\0\0\0\x01\x03\x0e",
            b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0{}\x01\0\0\0e\0",
        );
        assert_eq!(encoded(&stored), [&row[..], rejected, &5u64.to_le_bytes()].concat());
    }
}
