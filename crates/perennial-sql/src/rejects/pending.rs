//! The errors of rows that a later change may retract, such as a division by a count that is still 0.
//!
//! A retraction repeats the values of its row, so it raises the same error and cancels it. The errors that remain when the input ends are
//! those of final rows. One operator keeps them for the whole job, so it does not matter which subtask meets a retraction.

use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, KeyContext, KeyState, KeyedProcessFunction, Record, Timer, UserError};
use perennial_sql_expr::RowKind;
use perennial_types::layout::SQL_REJECTS_UID;

use super::{Hint, Rejected};

/// The last watermark.
const END_OF_INPUT: i64 = i64::MAX;

/// A row and its error.
type Identity = (Vec<u8>, String);

/// Emits only to the side output for bad rows. Without a rejects table, a remaining error fails the job.
pub(super) fn build(changes: &DataStream<Rejected>, is_enabled: bool, hint: Hint) -> DataStream<()> {
    let keyed =
        changes.key_by(|change| (change.identity.as_ref().unwrap_or(&change.raw).clone(), change.error.clone()));
    let errors = keyed.transform(OperatorSetup::new("PendingErrors"), PendingErrors { is_enabled, hint });
    errors.uid(&format!("{SQL_REJECTS_UID}pending")).set_parallelism(1).set_max_parallelism(1)
}

#[derive(Clone, Record)]
struct Pending {
    rejected: Rejected,
    copies: u64,
}

#[derive(Clone)]
struct PendingErrors {
    is_enabled: bool,
    hint: Hint,
}

impl PendingErrors {
    fn raise(&self, rejected: Rejected, out: &mut Collector<'_, ()>) -> Result<(), UserError> {
        if !self.is_enabled {
            return Err(rejected.into_error(self.hint));
        }
        rejected.emit(out);
        Ok(())
    }
}

impl Operator<()> for PendingErrors {
    fn checkpoints_watermark(&self) -> bool {
        false
    }
}

impl KeyedProcessFunction<Identity, Rejected, Option<Pending>, ()> for PendingErrors {
    fn process_element(
        &mut self,
        key: &mut KeyContext<'_, Identity>,
        change: Rejected,
        state: &mut KeyState<'_, Option<Pending>>,
        out: &mut Collector<'_, ()>,
    ) -> Result<(), UserError> {
        match (&mut **state, change.is_repetition) {
            (Some(pending), false) => pending.copies += 1,
            (Some(pending), true) if pending.copies > 1 => pending.copies -= 1,
            (Some(_), true) => {
                key.delete_event_time_timer(END_OF_INPUT);
                state.clear();
            }
            (None, false) => {
                key.register_event_time_timer(END_OF_INPUT);
                **state = Some(Pending { rejected: change.with_kind(RowKind::Insert), copies: 1 });
            }
            // Its row has passed without an error, or the job has never seen it.
            (None, true) => {
                state.clear();
                self.raise(change, out)?;
            }
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        _: &mut KeyContext<'_, Identity>,
        state: &mut KeyState<'_, Option<Pending>>,
        out: &mut Collector<'_, ()>,
    ) -> Result<(), UserError> {
        if let Some(Pending { rejected, copies }) = &**state {
            (0..*copies).try_for_each(|_| self.raise(rejected.clone(), out))?;
        }
        state.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::encoded;

    use super::*;
    use crate::rejects::Stage;

    #[test]
    fn a_pending_error_keeps_its_bytes() {
        let rejected = Rejected {
            stage: Stage::Expression,
            table: "t".to_owned(),
            operator: "o".to_owned(),
            position: None,
            kind: RowKind::UpdateAfter,
            is_repetition: false,
            raw: b"{}".to_vec(),
            error: "e".to_owned(),
            identity: Some(b"i".to_vec()),
        };
        let bytes = b"\x01\0\0\0\x01\0\0\0t\x01\0\0\0o\0\x02\0\x02\0\0\0{}\x01\0\0\0e\x01\x01\0\0\0i\x02\0\0\0\0\0\0\0";
        assert_eq!(encoded(&Pending { rejected, copies: 2 }), bytes);
    }
}
