//! [Fencing](crate::fence) with shared advisory locks. Every role may see them, and may end its own sessions.

use tokio_postgres::types::Type;

use super::error::Failure;
use super::session::Transaction;
use crate::fence::{Mark, Sessions};

/// Has a row if the server got this client's startup packet. A pooler opens its own sessions, and passes the name on with `SET`.
const SERVER_IF_DIRECT: &str = "SELECT pg_postmaster_start_time()::text FROM pg_settings \
    WHERE name = 'application_name' AND source = 'client' AND setting = $1 AND current_user = session_user \
    AND EXISTS (SELECT FROM pg_proc WHERE proname = 'pg_terminate_backend' AND has_function_privilege(oid, 'EXECUTE'))";

/// A connection that has just logged in.
pub(super) struct NewConnection<'a> {
    pub(super) request: Transaction<'a>,
    pub(super) application_name: &'a str,
}

/// The clauses that select this user's sessions on a table.
fn writers(table: u32) -> String {
    format!(
        "FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' AND mode = 'ShareLock' \
         AND objsubid = 2 AND classid = {table} AND usename = session_user AND datname = current_database()"
    )
}

impl NewConnection<'_> {
    async fn try_mark(&self, Mark { table, generation }: Mark) -> Result<Option<String>, Failure> {
        let server =
            self.request.query_one::<String>(SERVER_IF_DIRECT, &[(&self.application_name, Type::TEXT)]).await?;
        if server.is_none() {
            return Ok(None);
        }
        self.request.control(&format!("SELECT pg_try_advisory_lock_shared({table}, {generation})")).await?;
        // Some compatible databases accept advisory locks and ignore them.
        let own = format!("SELECT true {} AND pid = pg_backend_pid()", writers(table));
        Ok(self.request.query_one::<bool>(&own, &[]).await?.and(server))
    }
}

impl Sessions for NewConnection<'_> {
    type Error = Failure;

    async fn mark(&mut self, mark: Mark) -> Result<Option<String>, Failure> {
        match self.try_mark(mark).await {
            Err(failure) if failure.refusal().is_some() => Ok(None),
            marked => marked,
        }
    }

    async fn rivals(&mut self, Mark { table, generation }: Mark) -> Result<Vec<u64>, Failure> {
        let query = format!("SELECT pid::bigint {} AND objid <> {generation}", writers(table));
        Ok(self.request.query::<i64>(&query, &[]).await?.into_iter().map(i64::unsigned_abs).collect())
    }

    async fn end(&mut self, mark: Mark, session: u64) -> Result<(), Failure> {
        // The process id may belong to another client by now.
        self.request
            .control(&format!("SELECT pg_terminate_backend(pid) {} AND pid = {session}", writers(mark.table)))
            .await
    }
}
