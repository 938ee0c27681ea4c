//! [Fencing](crate::fence) with user-level locks. Every user may list and kill its own sessions.
//!
//! These locks are exclusive and cannot be listed, so their names end with the id of their session.

use std::time::Duration;

use super::connection::Connection;
use super::error::Failure;
use crate::fence::{Mark, Sessions};

const NO_SUCH_THREAD: u16 = 1094;

/// The `wait_timeout` of a fenced session. Reconnecting needs a quorum, and a successor does not wait for the locks of a lost machine.
const WAIT_TIMEOUT_S: u64 = 300;

/// The clauses that select this user's sessions on a table.
fn writers(table: u32) -> String {
    format!(
        "FROM information_schema.PROCESSLIST WHERE IS_USED_LOCK(CONCAT('perennial/{table}/', ID)) = ID \
         AND USER = (SELECT USER FROM information_schema.PROCESSLIST WHERE ID = CONNECTION_ID())"
    )
}

async fn try_mark(connection: &mut Connection, Mark { table, generation }: Mark) -> Result<Option<String>, Failure> {
    // A pooler sends an id of its own in the handshake.
    let id = connection.client.id();
    let [is_direct, host, port] =
        connection.first(&format!("SELECT {id} = CONNECTION_ID(), @@hostname, @@port")).await?;
    if is_direct != "1" {
        return Ok(None);
    }
    // The generation comes first. Otherwise another subtask could take this session for a rival.
    connection.execute(&format!("SELECT GET_LOCK('perennial/{table}/{generation}/{id}', 0)")).await?;
    connection.execute(&format!("SELECT GET_LOCK('perennial/{table}/{id}', 0)")).await?;
    let own = connection.rows(&format!("SELECT ID {} AND ID = {id}", writers(table))).await?;
    if own.is_empty() {
        return Ok(None);
    }
    connection.execute(&format!("SET wait_timeout = {WAIT_TIMEOUT_S}")).await?;
    connection.idle_time_max = Duration::from_secs(WAIT_TIMEOUT_S - 5);
    Ok(Some(format!("{host}:{port}")))
}

impl Sessions for Connection {
    type Error = Failure;

    async fn mark(&mut self, mark: Mark) -> Result<Option<String>, Failure> {
        match try_mark(self, mark).await {
            Err(failure @ Failure::Refused { .. }) if !failure.is_transient() => Ok(None),
            marked => marked,
        }
    }

    async fn rivals(&mut self, Mark { table, generation }: Mark) -> Result<Vec<u64>, Failure> {
        let query =
            format!("SELECT ID {} AND IS_FREE_LOCK(CONCAT('perennial/{table}/{generation}/', ID))", writers(table));
        let parse = |[id]: [String; 1]| id.parse().map_err(|_| Failure::Client(format!("`{id}` is not a session id")));
        self.texts(&query).await?.into_iter().map(parse).collect()
    }

    async fn end(&mut self, _: Mark, session: u64) -> Result<(), Failure> {
        match self.execute(&format!("KILL CONNECTION {session}")).await {
            Err(Failure::Refused { code: NO_SUCH_THREAD, .. }) => Ok(()),
            killed => killed,
        }
    }
}
