//! Fails a job that rejects the retraction of a row which it has not rejected, and which would therefore stay in the results.
//!
//! That happens if an earlier query, option or release has accepted the row, or if a changelog's old row differs from the row that it sent.
//! A retraction takes the path of its row, so it arrives after it.

use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, KeyContext, KeyState, KeyedProcessFunction, SuppressRestarts, UserError};
use perennial_types::config::options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT;
use perennial_types::layout::SQL_REJECTS_UID;

use super::{Rejected, Report};
use crate::operators::accepts_inexact_output;

#[derive(Debug, thiserror::Error)]
#[error(
    "{error}; the row is {row}, in a retraction, and the job has not rejected that row, which would stay in the results; if an \
     earlier query or option has accepted it, deploy that again, or 'table.exec.integer-overflow' = 'wrap' for an overflow in \
     state of release 0.1.5; to drop such retractions and accept the rows that stay, or if the job has rejected the row \
     with other columns, SET '{}' = 'true'",
    STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key
)]
struct Unmatched {
    error: String,
    row: String,
}

/// Passes on the reports.
pub(super) fn build(reports: &DataStream<Report>) -> DataStream<Report> {
    let check = RetractionCheck { accepts_unmatched: accepts_inexact_output(reports.environment()) };
    let keyed = reports.key_by(|report| match report {
        Report::Rejected(Rejected { identity: Some(identity), .. }) => identity.clone(),
        _ => Vec::new(),
    });
    let checked = keyed.transform(OperatorSetup::new("RejectedRetractions"), check);
    checked.uid(&format!("{SQL_REJECTS_UID}retractions")).set_parallelism(1).set_max_parallelism(1)
}

#[derive(Clone)]
struct RetractionCheck {
    accepts_unmatched: bool,
}

impl Operator<Report> for RetractionCheck {
    fn checkpoints_watermark(&self) -> bool {
        false
    }
}

/// The state counts the rejected rows with one identity that are not retracted yet.
impl KeyedProcessFunction<Vec<u8>, Report, u64, Report> for RetractionCheck {
    fn process_element(
        &mut self,
        _: &mut KeyContext<'_, Vec<u8>>,
        mut report: Report,
        rows: &mut KeyState<'_, u64>,
        out: &mut Collector<'_, Report>,
    ) -> Result<(), UserError> {
        if let Report::Rejected(rejected @ Rejected { identity: Some(_), .. }) = &mut report {
            if !rejected.kind.is_retraction() {
                **rows += 1;
            } else if **rows > 0 {
                **rows -= 1;
            } else if self.accepts_unmatched {
                rejected.is_repetition = false;
            } else {
                let error = Unmatched { error: rejected.error.clone(), row: rejected.excerpt() };
                return Err(SuppressRestarts::new(error).into());
            }
        }
        if **rows == 0 {
            rows.clear();
        }
        out.collect(report);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::{Row, Value};

    use crate::rejects::{Rejector, Stage};

    #[test]
    fn an_identity_keeps_its_bytes() {
        let rejector = Rejector { identifying: Some([1].into()), ..Rejector::default() }.at(Stage::Expression);
        let rejected = rejector.describe(&Row::insert(vec![Value::Null, Value::Int(7)]), "e");
        assert_eq!(rejected.identity.unwrap(), b"\x01\0\0\0\0\0\0\0\x02\0\0\0\x03\x0e");
    }
}
