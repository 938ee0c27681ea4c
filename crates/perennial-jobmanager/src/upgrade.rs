//! Rolling upgrades: which members this release refuses, and the one feature gate.
//!
//! The log has a level, and each member reports the highest that it reads. Everything up to [`BASE_LEVEL`] is used without asking, so a
//! member below it would stop at an ordinary entry, and take the quorum with it. Whatever the previous release cannot read has to wait until
//! the log's level is [`COMMANDS_READ`].

use std::time::Duration;

use futures_util::future::join_all;
use perennial_meta::{BASE_LEVEL, COMMANDS_READ, Command, MetaStore};
use perennial_rpc::attendance::Attending;
use perennial_state::Run;
use perennial_types::{ClusterId, OLDEST_PEER};
use tracing::info;

use crate::failure_detector::member_status;

/// Time a member has to report its level.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Pause before the members are asked again whether all are upgraded.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Pause before an entry is proposed again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Running members that cannot read what this release writes.
#[derive(Debug, thiserror::Error)]
#[error(
    "a release before {OLDEST_PEER} runs at {}, and a rolling upgrade starts only from {OLDEST_PEER}; stop all JobManagers and \
     TaskManagers, then start this release on their directories",
    addresses.join(", ")
)]
pub struct OutdatedMembers {
    addresses: Vec<String>,
}

/// Fails if a JobManager at one of these addresses is too old, unless it belongs to another cluster than `cluster`.
pub(crate) async fn check_members(addresses: Vec<String>, cluster: Option<ClusterId>) -> Result<(), OutdatedMembers> {
    let statuses = join_all(addresses.iter().map(|address| member_status(address, STATUS_TIMEOUT))).await;
    let answers = addresses.into_iter().zip(statuses);
    let outdated = answers.filter(|(_, status)| status.as_ref().is_ok_and(|status| is_outdated(status, cluster)));
    let addresses: Vec<String> = outdated.map(|(address, _)| address).collect();
    if addresses.is_empty() { Ok(()) } else { Err(OutdatedMembers { addresses }) }
}

fn is_outdated(member: &Attending, cluster: Option<ClusterId>) -> bool {
    let is_foreign = member.cluster.zip(cluster).is_some_and(|(theirs, ours)| theirs != ours);
    member.commands_read < BASE_LEVEL && !is_foreign
}

/// Raises the log of an older release, or a new one, to [`BASE_LEVEL`]. A leader does this before anything else.
///
/// Members that were down when this one started are checked here: those that have elected it are running. Retries while there is no quorum.
pub(crate) async fn reach_base_level(meta: &MetaStore) -> Result<(), OutdatedMembers> {
    while !meta.state().level().is_ok_and(|level| level >= BASE_LEVEL) {
        if !is_first_leader(meta) {
            let others = meta.members().into_iter().filter(|member| member.id != meta.this());
            check_members(others.map(|member| member.address).collect(), meta.cluster()).await?;
        }
        if meta.write(Command::EnableRebuilds).await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Ok(())
}

/// Whether the feature gate is open, so that the log may have what the previous release cannot read.
pub(crate) fn is_upgraded(meta: &MetaStore) -> bool {
    meta.state().level().is_ok_and(|level| level >= COMMANDS_READ)
}

/// The newest version of runs that tasks may write. A leader checks the runs of savepoints and restores, and 0.1.5 refuses version 2.
pub(crate) fn run_version_max(meta: &MetaStore) -> u32 {
    if is_upgraded(meta) { Run::VERSION } else { 1 }
}

/// Raises the log to [`COMMANDS_READ`] as soon as all members read that level.
pub(crate) async fn finish_upgrade(meta: MetaStore) {
    let mut logged = None;
    while !is_upgraded(&meta) {
        let reason = match awaited_member(&meta).await {
            Some(reason) => reason,
            None => match meta.write(Command::RequireLevel { level: COMMANDS_READ }).await {
                Ok(_) => return,
                Err(error) => error.to_string(),
            },
        };
        if logged.as_ref() != Some(&reason) {
            info!(reason, "the upgrade of the JobManagers is not complete");
        }
        logged = Some(reason);
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

async fn awaited_member(meta: &MetaStore) -> Option<String> {
    for member in meta.members().into_iter().filter(|member| member.id != meta.this()) {
        let level = member_status(&member.address, STATUS_TIMEOUT).await.ok().map(|status| status.commands_read);
        if let Some(obstacle) = obstacle(level, member.voter, is_first_leader(meta)) {
            return Some(format!("{} {obstacle}", member.name));
        }
    }
    None
}

fn is_first_leader(meta: &MetaStore) -> bool {
    meta.state().leaderships().is_ok_and(|all| all.len() == 1)
}

/// Why the upgrade waits for a member that has reported `level`, or has not answered.
///
/// The first leader of a cluster waits for no silent member, because no other release has run there.
fn obstacle(level: Option<u32>, is_voter: bool, is_first_leader: bool) -> Option<&'static str> {
    match level {
        Some(level) if level < COMMANDS_READ => Some("runs an older version"),
        None if is_voter && !is_first_leader => Some("does not answer, and may run an older version"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_voter_is_waited_for_unless_the_cluster_is_new() {
        for (level, is_voter, is_first_leader, waits) in [
            (Some(COMMANDS_READ), true, false, false),
            (Some(COMMANDS_READ + 1), true, false, false),
            (Some(BASE_LEVEL), true, false, true),
            (Some(BASE_LEVEL), false, true, true),
            (None, true, false, true),
            (None, false, false, false),
            (None, true, true, false),
        ] {
            let obstacle = obstacle(level, is_voter, is_first_leader);
            assert_eq!(obstacle.is_some(), waits, "{level:?} {is_voter} {is_first_leader}");
        }
    }

    #[test]
    fn only_old_members_that_may_be_of_this_cluster_are_refused() {
        let [ours, other] = [1, 2].map(|byte| Some(ClusterId::from_bytes([byte; 16])));
        for (commands_read, cluster, this, is_refused) in [
            (BASE_LEVEL, ours, ours, false),
            (BASE_LEVEL - 1, ours, ours, true),
            (BASE_LEVEL - 1, ours, None, true),
            (0, None, ours, true),
            (BASE_LEVEL - 1, other, ours, false),
        ] {
            let member = Attending { attendants: Vec::new(), cluster, commands_read };
            assert_eq!(is_outdated(&member, this), is_refused, "{member:?} {this:?}");
        }
    }
}
