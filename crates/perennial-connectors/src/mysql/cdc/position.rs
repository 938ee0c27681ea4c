//! Where the server's log ends, and where a reader can enter it.

use super::catalog::Catalog;
use super::gtid::{self, FileOffset, GtidSet, parse_uuid};
use super::unreadable;
use crate::cdc::CdcError;
use crate::mysql::connection::Connection;
use crate::mysql::error::Failure;

/// How a source names transactions. It keeps its first choice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Naming {
    Gtids,
    FileOffsets,
}

/// The part of the log that a reader asks for.
pub(super) enum Request {
    /// All transactions but these.
    Omitting(GtidSet),
    /// With the name of the file.
    From(FileOffset, String),
}

impl Request {
    /// The part of the log that has both. None if they name transactions in different ways.
    pub(super) fn union(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Omitting(a), Self::Omitting(b)) => Some(Self::Omitting(a.intersection(&b))),
            (Self::From(a, name), Self::From(b, _)) if (a.file, a.offset) <= (b.file, b.offset) => {
                Some(Self::From(a, name))
            }
            (Self::From(..), other @ Self::From(..)) => Some(other),
            _ => None,
        }
    }
}

/// The current file, its size, and the databases that the log includes and excludes.
pub(super) async fn status(connection: &mut Connection) -> Result<[String; 4], Failure> {
    let is_old = connection.client.server_version() < (8, 2, 0);
    connection.first(if is_old { "SHOW MASTER STATUS" } else { "SHOW BINARY LOG STATUS" }).await
}

/// The end of the log, and the name of its file. The last transactions before it may not be visible to queries yet.
pub(super) async fn log_end(connection: &mut Connection, catalog: &Catalog) -> Result<(FileOffset, String), CdcError> {
    let [name, offset, ..] = status(connection).await?;
    Ok((FileOffset::new(parse_uuid(&catalog.uuid)?, &name, offset.parse().map_err(unreadable)?)?, name))
}

/// The transactions so far.
pub(super) async fn current(
    connection: &mut Connection,
    catalog: &Catalog,
    naming: Naming,
) -> Result<GtidSet, CdcError> {
    match naming {
        Naming::Gtids => gtid::executed(connection).await,
        Naming::FileOffsets => Ok(log_end(connection, catalog).await?.0.earlier()),
    }
}

/// The end and the name of each file of the log, oldest first.
pub(super) async fn files(connection: &mut Connection, server: u128) -> Result<Vec<(FileOffset, String)>, CdcError> {
    let parse =
        |[name, size]: [String; 2]| Ok((FileOffset::new(server, &name, size.parse().map_err(unreadable)?)?, name));
    connection.texts("SHOW BINARY LOGS").await?.into_iter().map(parse).collect()
}

/// Whether the server shows signs of a prepared XA transaction. Without the right to list them, any use of XA since the server's start
/// counts. That misses one which has survived a restart.
pub(super) async fn suspects_prepared(connection: &mut Connection) -> Result<bool, Failure> {
    match connection.rows("XA RECOVER").await {
        Err(Failure::Refused { code: 1227 | 1401, .. }) => {
            let [_, started] = connection.first("SHOW GLOBAL STATUS LIKE 'Com_xa_start'").await?;
            Ok(started != "0")
        }
        prepared => Ok(!prepared?.is_empty()),
    }
}

/// At least the number of transactions that are in the log and not yet committed. Each owns a GTID, or counts as anonymous, from before
/// it is logged until after its commit.
pub(super) async fn committing(connection: &mut Connection) -> Result<usize, CdcError> {
    let [_, anonymous] = connection.first("SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'").await?;
    let [owned] = connection.first("SELECT @@GLOBAL.gtid_owned").await?;
    Ok(anonymous.parse::<usize>().map_err(unreadable)? + owned.matches('#').count())
}
