//! [Fencing](crate::fence) with shared advisory locks. Every role may see them, and may end its own sessions.

use super::error::Failure;
use super::session::Transaction;
use crate::fence::{Mark, Sessions};

/// Has a row if the server got its name from a startup packet. A pooler opens its own sessions, and passes the name on with `SET`.
const SERVER_AND_NAME: &str = "SELECT ARRAY[pg_postmaster_start_time()::text, setting] FROM pg_settings \
    WHERE name = 'application_name' AND source = 'client' AND current_user = session_user \
    AND EXISTS (SELECT FROM pg_proc WHERE proname = 'pg_terminate_backend' AND has_function_privilege(oid, 'EXECUTE'))";

/// The server cuts a name to 63 bytes, or to the last whole character within them.
const CUT_NAME_BYTES_MIN: usize = 60;

/// Whether the server has made `setting` of this name. It replaces each byte that is not printable ASCII: by an escape since
/// PostgreSQL 16, and by `?` before.
fn is_made_of(setting: &str, name: &str) -> bool {
    let replacements: [fn(u8) -> String; 2] = [|byte| format!("\\x{byte:02x}"), |_| "?".to_owned()];
    replacements.into_iter().any(|replace| {
        let clean = |byte: u8| if (b' '..=b'~').contains(&byte) { char::from(byte).to_string() } else { replace(byte) };
        let whole = String::from_iter(name.bytes().map(clean));
        whole == setting || (setting.len() >= CUT_NAME_BYTES_MIN && whole.starts_with(setting))
    })
}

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
        let found = self.request.query_one::<Vec<String>>(SERVER_AND_NAME, &[]).await?.unwrap_or_default();
        let server = match found.as_slice() {
            [server, setting] if is_made_of(setting, self.application_name) => Some(server.clone()),
            _ => return Ok(None),
        };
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_recognized_as_the_server_cuts_and_escapes_it() {
        let (long, wide) = ("a".repeat(70), "é".repeat(40));
        for (name, setting, expected) in [
            ("orders", "orders".to_owned(), true),
            (long.as_str(), "a".repeat(63), true),
            ("größe", "gr????e".to_owned(), true),
            ("né", r"n\xc3\xa9".to_owned(), true),
            (wide.as_str(), "?".repeat(62), true),
            (wide.as_str(), r"\xc3\xa9".repeat(31), true),
            ("orders", "pooler".to_owned(), false),
            ("orders", String::new(), false),
            (long.as_str(), "a".to_owned(), false),
        ] {
            assert_eq!(is_made_of(&setting, name), expected, "{name} as {setting}");
        }
    }
}
