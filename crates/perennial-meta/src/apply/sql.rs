//! Commands about the SQL catalog and the sessions of the SQL gateway.

use perennial_types::RequestId;

use super::{Applied, EntryId, deployment};
use crate::command::{CatalogWrite, Outcome};
use crate::kv::catalog::{Entries, Head, Stored, head};
use crate::kv::sql_session::SqlSessions;
use crate::kv::{Change, StateError, View, delete, put, read};

/// Requests that the catalog remembers: far more than are applied while a client retries one.
const REQUESTS_KEPT: usize = 1024;

pub(super) fn change_catalog(
    view: &impl View,
    entry: EntryId,
    version: u64,
    request: RequestId,
    write: CatalogWrite,
) -> Applied {
    let Head { version: current, mut requests } = head(view)?;
    if current != version {
        return Ok((Outcome::Ignored, Vec::new()));
    }
    let (mut changes, deployments) = match write {
        CatalogWrite::Put(new) => (vec![put::<Entries>(&new.name.clone(), &Stored(*new))], Vec::new()),
        CatalogWrite::Delete(name) => (vec![delete::<Entries>(&name)], Vec::new()),
        CatalogWrite::Deployment(next) => (Vec::new(), vec![*next]),
        CatalogWrite::Deployments(all) => (Vec::new(), all),
    };
    for next in deployments {
        match deployment::store(view, entry, next, None, false)? {
            (Outcome::Done, stored) => changes.extend(stored),
            refused => return Ok(refused),
        }
    }
    requests.push(request);
    requests.drain(..requests.len().saturating_sub(REQUESTS_KEPT));
    // A deployment may have put the head too.
    let new_version = advance_version(view, entry)?;
    changes.retain(|change| *change != new_version);
    changes.push(put::<Head>(&(), &Head { version: entry.index, requests }));
    Ok((Outcome::Done, changes))
}

pub(super) fn advance_version(view: &impl View, entry: EntryId) -> Result<Change, StateError> {
    Ok(put::<Head>(&(), &Head { version: entry.index, ..head(view)? }))
}

pub(super) fn store_session(
    view: &impl View,
    entry: EntryId,
    id: RequestId,
    index: u64,
    json: Option<String>,
) -> Applied {
    if read::<SqlSessions>(view, &id)?.map_or(0, |(_, stored, _)| stored) != index {
        return Ok((Outcome::Ignored, Vec::new()));
    }
    let change = match json {
        Some(json) => put::<SqlSessions>(&id, &(id, entry.index, json)),
        None => delete::<SqlSessions>(&id),
    };
    Ok((Outcome::Done, vec![change]))
}
