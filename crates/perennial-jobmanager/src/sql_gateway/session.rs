//! A session as the log stores it in JSON, and its transitions.
//!
//! ```text
//! Pending ─┬─> Waiting ─> Ended
//!          ├─> Query ──┬─> Drained
//!          └───────────┴─> Ended
//! ```

use perennial_rpc::dispatcher::sql::{Ending, Statement};
use perennial_rpc::dispatcher::{ErrorCode, RequestError};
use perennial_types::{ClusterId, JobId, RequestId};
use serde::{Deserialize, Serialize};

use super::runner::{SessionState, Started, Wait};

/// The limit for a statement, for a result other than that of a `SELECT`, and for a session's tables and options.
pub(super) const PART_BYTES_MAX: usize = 256 << 10;

/// Every change rewrites the session. Above these limits the oldest ended operations go, because Flink's JDBC driver closes few.
const OPERATIONS_MAX: usize = 64;
const OPERATIONS_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Session {
    /// The name of the token that has opened it.
    pub(super) owner: String,
    /// A cluster that is restored from a backup must not repeat its statements.
    pub(super) cluster: ClusterId,
    pub(super) state: SessionState,
    /// In the order of arrival.
    pub(super) operations: Vec<Operation>,
    /// Whether it is removed once it has no operations.
    pub(super) is_closed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Operation {
    pub(super) id: RequestId,
    pub(super) phase: Phase,
    /// Whether the job of a `SELECT` may run. The operation stays until it does not, so no job is left without an owner.
    pub(super) may_have_job: bool,
    pub(super) is_closed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Pending(Statement),
    Waiting(Wait),
    Query {
        columns: String,
    },
    /// The pages before `token` had the whole result.
    Drained {
        columns: String,
        token: u64,
    },
    Ended(Ending),
}

/// The job of an operation, if that is a `SELECT`. An `INSERT` has another id, so ending an operation never cancels one.
pub(super) fn query_job(operation: RequestId) -> JobId {
    JobId::from_bytes(*operation.as_bytes())
}

fn bytes(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

pub(super) fn check_size(what: &str, value: &impl Serialize) -> Result<(), RequestError> {
    if bytes(value) <= PART_BYTES_MAX {
        return Ok(());
    }
    let message = format!("the SQL gateway limits {what} to {} KiB", PART_BYTES_MAX >> 10);
    Err(RequestError::refused(ErrorCode::Other, message))
}

impl Operation {
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Drained { .. } | Phase::Ended(_))
    }

    /// Moves to another phase, unless it has ended.
    pub(super) fn enter(&mut self, phase: Phase) {
        if !self.has_ended() {
            self.phase = phase;
        }
    }

    /// Ends it, unless the catalog has accepted its change: that continues, and the operation reports its outcome.
    pub(super) fn cancel(&mut self) {
        if !matches!(self.phase, Phase::Waiting(Wait::Change(..))) {
            self.enter(Phase::Ended(Ending::Canceled));
        }
    }

    pub(super) fn close(&mut self) {
        self.enter(Phase::Ended(Ending::Canceled));
        self.is_closed = true;
    }
}

impl Session {
    pub(super) fn change(&mut self, id: RequestId, change: &dyn Fn(&mut Operation)) {
        self.operations.iter_mut().filter(|operation| operation.id == id).for_each(change);
    }

    pub(super) fn add(&mut self, id: RequestId, statement: &Statement) -> Result<(), RequestError> {
        check_size("a statement", statement)?;
        if self.operations.iter().all(|operation| operation.id != id) {
            let phase = Phase::Pending(statement.clone());
            self.operations.push(Operation { id, phase, may_have_job: true, is_closed: false });
            self.trim();
            if self.is_too_large() {
                let message = "this session has too many unfinished statements; wait for their results, or close them";
                return Err(RequestError::refused(ErrorCode::Limit, message));
            }
        }
        Ok(())
    }

    /// Records what the start of a statement has given.
    pub(super) fn record_start(&mut self, id: RequestId, state: &SessionState, started: &Started) {
        let checked = check_size("the tables and options of a session", state).and_then(|()| {
            self.state = state.clone();
            let phase = match started.clone() {
                Started::Finished(output) => Phase::Ended(Ending::Finished(output)),
                Started::Waiting(wait) => Phase::Waiting(wait),
                Started::Query(columns) => Phase::Query { columns },
            };
            check_size("the result of this statement", &phase).map(|()| phase)
        });
        let phase = checked.unwrap_or_else(|error| Phase::Ended(Ending::Failed(error.to_string())));
        self.change(id, &|operation| {
            operation.may_have_job = matches!(started, Started::Query(_));
            // A cancellation that came too late must not hide the statement's effect.
            if !operation.has_ended() || !(operation.may_have_job || operation.is_closed) {
                operation.phase = phase.clone();
            }
        });
    }

    pub(super) fn close(&mut self) {
        self.is_closed = true;
        self.operations.iter_mut().for_each(Operation::close);
    }

    /// Removes closed operations, and the oldest ended ones above the limits.
    pub(super) fn trim(&mut self) {
        self.operations.retain(|operation| operation.may_have_job || !operation.is_closed);
        while self.is_too_large()
            && let Some(oldest) = self.operations.iter().position(|it| it.has_ended() && !it.may_have_job)
        {
            self.operations.remove(oldest);
        }
    }

    fn is_too_large(&self) -> bool {
        self.operations.len() > OPERATIONS_MAX || bytes(&self.operations) > OPERATIONS_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use perennial_rpc::dispatcher::sql::{CatalogOutcome, Output};

    use super::*;

    fn id(number: usize) -> RequestId {
        RequestId::from_bytes([number as u8; 16])
    }

    fn statement() -> Statement {
        Statement { text: "a".to_owned(), options: [].into(), restriction: None, is_dry_run: false }
    }

    fn session(operations: usize) -> Session {
        let (owner, state, is_closed) = Default::default();
        let mut session =
            Session { owner, cluster: ClusterId::from_bytes([1; 16]), state, operations: vec![], is_closed };
        (0..operations).for_each(|number| session.add(id(number), &statement()).unwrap());
        session
    }

    #[test]
    fn only_an_ended_operation_gives_way_to_a_new_one() {
        let mut session = session(OPERATIONS_MAX);
        assert!(session.add(id(0), &statement()).is_ok(), "a retry");
        assert!(session.clone().add(id(OPERATIONS_MAX), &statement()).is_err());
        session.record_start(id(0), &SessionState::default(), &Started::Query("[]".to_owned()));
        session.record_start(id(1), &SessionState::default(), &Started::Finished(Output::default()));
        session.add(id(OPERATIONS_MAX), &statement()).unwrap();
        assert_eq!([session.operations[0].id, session.operations[1].id], [id(0), id(2)]);
    }

    #[test]
    fn a_query_that_starts_while_its_session_closes_stays_until_its_job_is_cancelled() {
        let mut session = session(1);
        session.close();
        session.record_start(id(0), &SessionState::default(), &Started::Query("[]".to_owned()));
        session.trim();
        assert_eq!(session.operations[0].phase, Phase::Ended(Ending::Canceled));
        session.change(id(0), &|operation| operation.may_have_job = false);
        session.trim();
        assert_eq!(session.operations, []);
    }

    #[test]
    fn an_accepted_change_of_the_catalog_outlasts_a_cancellation() {
        let (mut session, change) = (session(2), Wait::Change(CatalogOutcome::Done(Vec::new()), Vec::new()));
        session.record_start(id(0), &SessionState::default(), &Started::Waiting(change.clone()));
        session.operations.iter_mut().for_each(Operation::cancel);
        let phases = Vec::from_iter(session.operations.into_iter().map(|operation| operation.phase));
        assert_eq!(phases, [Phase::Waiting(change), Phase::Ended(Ending::Canceled)]);
    }

    #[test]
    fn the_stored_form_is_stable() {
        let operations = [
            r#"{"Pending":{"text":"a","options":{"k":"v"},"restriction":"r","is_dry_run":false}}"#,
            r#"{"Waiting":{"Job":ID}}"#,
            r#"{"Waiting":{"Savepoint":[ID,ID]}}"#,
            r#"{"Waiting":{"Change":[{"Done":[[ID,"a"]]},["warning"]]}}"#,
            r#"{"Query":{"columns":"[]"}}"#,
            r#"{"Drained":{"columns":"[]","token":3}}"#,
            r#"{"Ended":{"Finished":{"columns":["a"],"rows":[["b"]],"job":ID}}}"#,
            r#"{"Ended":{"Failed":"why"}}"#,
            r#"{"Ended":"Canceled"}"#,
        ];
        let operations =
            operations.map(|phase| format!(r#"{{"id":ID,"phase":{phase},"may_have_job":true,"is_closed":false}}"#));
        let json = r#"{"owner":"o","cluster":ID,"state":{"properties":{},"options":{},"objects":""},"operations":[ALL],"is_closed":false}"#;
        let json = json.replace("ALL", &operations.join(",")).replace("ID", &format!("\"{}\"", id(1)));
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Session>(&json).unwrap()).unwrap(), json);
    }
}
