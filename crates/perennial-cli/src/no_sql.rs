//! The statements of the SQL gateway in a binary without SQL.

use perennial_base::{BoxFuture, boxed};
use perennial_jobmanager::sql::{SessionState, Started, StatementRunner, SubmittedJob, Task, Wait};
use perennial_rpc::dispatcher::sql::Output;
use perennial_rpc::dispatcher::{DispatcherGateway, ErrorCode, RequestError};
use perennial_types::ReplicationSlot;

pub(crate) struct Runner;

fn refusal<'a, T>() -> BoxFuture<'a, Result<T, RequestError>> {
    boxed(async {
        Err(RequestError::refused(
            ErrorCode::Other,
            "SQL is not available: the leading JobManager's binary was built without the feature `sql`",
        ))
    })
}

impl StatementRunner for Runner {
    fn start<'a>(
        &'a self,
        _: &'a dyn DispatcherGateway,
        _: Task<'a>,
    ) -> BoxFuture<'a, Result<(SessionState, Started), RequestError>> {
        refusal()
    }

    fn poll<'a>(
        &'a self,
        _: &'a dyn DispatcherGateway,
        _: &'a SessionState,
        _: &'a Wait,
    ) -> BoxFuture<'a, Result<Option<Output>, RequestError>> {
        refusal()
    }

    fn replication_slots(
        &self,
        _: SubmittedJob,
        _: Vec<ReplicationSlot>,
    ) -> BoxFuture<'_, Result<Vec<ReplicationSlot>, RequestError>> {
        refusal()
    }
}
