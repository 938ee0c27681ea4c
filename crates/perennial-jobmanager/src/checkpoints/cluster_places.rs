//! Whether the cluster keeps its jobs' checkpoints itself. During an upgrade it does not: every member may lead next, and has to know such places.
//!
//! A member of a release would read entries that name such places without complaint, and then fail their jobs as a leader. So every voter has to
//! say that it knows them. The log remembers this, and later leaders need not ask. The same holds for packed files, deployments, their revisions,
//! the SQL catalog and rebuilds.

use std::time::Duration;

use perennial_base::TaskGroup;
use perennial_meta::{CLUSTER_PLACES, Command, DEPLOYMENTS, MetaStore, PACKED_FILES, REBUILDS, REVISIONS, SQL};
use tokio::sync::watch;
use tracing::info;

use super::MEMBER_DEADLINE;
use crate::failure_detector::member_status;

/// Pause before it is asked again whether all members are upgraded.
const UPGRADE_PAUSE: Duration = Duration::from_secs(1);

/// The level that all members support; `None` until they were asked. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ClusterPlaces(watch::Receiver<Option<u32>>);

impl ClusterPlaces {
    /// Asks the members until all are upgraded, or this leadership is over.
    pub(crate) fn watch(tasks: &TaskGroup, meta: MetaStore) -> Self {
        let (known, places) = watch::channel(None);
        tasks.spawn_until_stopped("cluster-places", async move {
            // Jobs do not wait for answers that decide only about packs.
            known.send_replace(meta.state().level().ok().filter(|level| *level >= CLUSTER_PLACES));
            let mut logged = None;
            while let Err(reason) = raise(&meta).await {
                let level = meta.state().level().unwrap_or_default();
                known.send_modify(|known| *known = Some(level).max(*known));
                if logged.replace(level) != Some(level) {
                    if level < CLUSTER_PLACES {
                        info!(reason, "the cluster keeps no checkpoints itself yet");
                    } else if level < PACKED_FILES {
                        info!(reason, "small checkpoint files are not packed yet");
                    } else if level < DEPLOYMENTS {
                        info!(reason, "deployments are not accepted yet");
                    } else if level < REVISIONS {
                        info!(reason, "deployments do not store earlier versions yet");
                    } else if level < SQL {
                        info!(reason, "the SQL catalog and gateway are not available yet");
                    } else {
                        info!(reason, "materialized tables cannot be rebuilt yet");
                    }
                }
                tokio::time::sleep(UPGRADE_PAUSE).await;
            }
            known.send_replace(Some(REBUILDS));
        });
        Self(places)
    }

    /// Whether all members are known to know them.
    pub(crate) fn are_known(&self) -> bool {
        *self.0.borrow() >= Some(CLUSTER_PLACES)
    }

    /// Whether all members are known to understand packed files.
    pub(crate) fn supports_packs(&self) -> bool {
        *self.0.borrow() >= Some(PACKED_FILES)
    }

    /// Resolves when the members have been asked once.
    pub(crate) async fn known(&self) {
        // Without an answer the leadership is over.
        _ = self.0.clone().wait_for(Option::is_some).await;
    }
}

/// Logs the highest level that all members support. The error says what is in the way of the latest one.
async fn raise(meta: &MetaStore) -> Result<(), String> {
    let state = meta.state();
    let current = state.level().map_err(|error| error.to_string())?;
    if current >= REBUILDS {
        return Ok(());
    }
    let is_founder = state.leaderships().map_err(|error| error.to_string())?.len() == 1;
    let mut level = REBUILDS;
    let mut result = Ok(());
    for member in meta.members().into_iter().filter(|member| member.id != meta.this()) {
        let said = member_status(&member.address, MEMBER_DEADLINE).await.ok().map(|said| said.commands_read);
        if let Some(obstacle) = obstacle(said, member.voter, is_founder) {
            level = level.min(said.unwrap_or_default());
            result = Err(format!("{} {obstacle}", member.name));
        }
        if upgrade(current, level).is_none() {
            break;
        }
    }
    if let Some(command) = upgrade(current, level) {
        meta.write(command).await.map_err(|error| error.to_string())?;
    }
    result
}

/// The entry that raises the level of the log to the one that all members support. No older member can read it.
fn upgrade(current: u32, supported: u32) -> Option<Command> {
    match supported {
        _ if supported <= current => None,
        REBUILDS.. => Some(Command::EnableRebuilds),
        SQL => Some(Command::EnableSql),
        REVISIONS => Some(Command::EnableRevisions),
        DEPLOYMENTS => Some(Command::EnableDeployments),
        PACKED_FILES => Some(Command::EnablePacks),
        CLUSTER_PLACES => Some(Command::Raise { level: CLUSTER_PLACES }),
        _ => None,
    }
}

/// Why a member that has said which commands it reads, or has not answered, is waited for.
///
/// The first leader of a cluster waits for no silent member: no release has run there, and a majority is enough to begin with.
fn obstacle(commands_read: Option<u32>, is_voter: bool, is_founder: bool) -> Option<&'static str> {
    match commands_read {
        Some(read) if read < REBUILDS => Some("runs an older version"),
        None if is_voter && !is_founder => Some("does not answer, and may run an older version"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_rises_as_far_as_the_oldest_member_allows() {
        for (current, supported, entry) in [
            (0, 1, None),
            (0, 2, Some(Command::Raise { level: 2 })),
            (0, 3, Some(Command::EnablePacks)),
            (2, 0, None),
            (2, 2, None),
            (2, 3, Some(Command::EnablePacks)),
            (3, 3, None),
            (0, 4, Some(Command::EnableDeployments)),
            (3, 4, Some(Command::EnableDeployments)),
            (4, 4, None),
            (0, 5, Some(Command::EnableRevisions)),
            (4, 5, Some(Command::EnableRevisions)),
            (4, 6, Some(Command::EnableSql)),
            (5, 6, Some(Command::EnableSql)),
            (6, 6, None),
            (6, 7, Some(Command::EnableRebuilds)),
        ] {
            assert_eq!(upgrade(current, supported), entry, "{current} {supported}");
        }
    }

    #[test]
    fn a_silent_voter_is_waited_for_unless_the_cluster_is_new() {
        // (what it says, whether it votes, whether this is the first leader, whether it is waited for)
        for (said, is_voter, is_founder, waits) in [
            (Some(REBUILDS), true, false, false),
            (Some(SQL), true, false, true),
            (Some(REVISIONS), true, false, true),
            (Some(DEPLOYMENTS), true, false, true),
            (Some(PACKED_FILES), true, false, true),
            (Some(CLUSTER_PLACES), true, false, true),
            (Some(0), false, true, true),
            (None, true, false, true),
            (None, false, false, false),
            (None, true, true, false),
        ] {
            assert_eq!(obstacle(said, is_voter, is_founder).is_some(), waits, "{said:?} {is_voter} {is_founder}");
        }
    }
}
