//! Maintenance of a member: it keeps its vote and its copy of everything, and no leadership.
//!
//! Known to its process alone, so a member that was started again is as any other. Elections know nothing of it, for who may lead is Raft's
//! to say: a member that is elected all the same hands on at once, and leads for as long as nobody else can.

use std::time::Duration;

use perennial_base::TaskGroup;
use perennial_meta::{Member, MetaStore};
use perennial_rpc::dispatcher::{Ask, DispatcherClient, query};
use perennial_rpc::group::GroupError;
use perennial_rpc::transport;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::role::{Role, RoleWatch};

/// Time another member has to say how it is: it answers from memory.
const STATUS_DEADLINE: Duration = Duration::from_secs(2);

/// Pause before a leadership is handed on again that nobody took.
const RETRY: Duration = Duration::from_secs(1);

/// Whether this member is in maintenance. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Maintenance(watch::Sender<bool>);

impl Maintenance {
    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }

    pub(crate) fn set(&self, on: bool) {
        if self.0.send_replace(on) != on {
            info!(on, "maintenance of this member");
        }
    }

    /// Hands on whatever leadership comes to this member while it is in maintenance.
    pub(crate) fn spawn(&self, tasks: &TaskGroup, meta: MetaStore, mut role: RoleWatch) {
        let mut on = self.watch();
        tasks.spawn_until_stopped("maintenance", async move {
            loop {
                let leads = matches!(&*role.borrow_and_update(), Role::Leader(_));
                if *on.borrow_and_update()
                    && leads
                    && let Err(error) = meta.transfer_leader(None).await
                {
                    warn!(%error, "this JobManager is in maintenance, but stays the leader until another one can take over");
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
                let changed = tokio::select! {
                    changed = on.changed() => changed,
                    changed = role.changed() => changed,
                };
                if changed.is_err() {
                    return;
                }
            }
        });
    }
}

/// Whether a member may be taken out of the lead: one at a time, while all others that vote are there.
pub(crate) async fn may_begin(member: &Member, members: &[Member]) -> Result<(), GroupError> {
    let others = || members.iter().filter(|other| other.voter && other.id != member.id);
    if others().next().is_none() {
        let name = &member.name;
        return Err(GroupError::Refused(format!(
            "no other JobManager could become the leader: {name} is the only voting member"
        )));
    }
    for Member { name, address, .. } in others() {
        let channel = transport::member(address).map_err(|error| GroupError::Refused(error.to_string()))?;
        let asked = DispatcherClient::new(channel, address.as_str());
        let why = match tokio::time::timeout(STATUS_DEADLINE, asked.ask(query::Cluster)).await {
            Ok(Ok(status)) if !status.own.maintenance => continue,
            Ok(Ok(_)) => format!(
                "{name} is in maintenance; end its maintenance first: perennial maintenance disable \
                {name}"
            ),
            Ok(Err(error)) => format!("{name} is unreachable ({error}); start it first"),
            Err(_) => {
                format!("{name} is unreachable (no answer within {} s); start it first", STATUS_DEADLINE.as_secs())
            }
        };
        return Err(GroupError::Refused(format!(
            "only one JobManager can be in maintenance at a time, and all others \
            must be running: {why}"
        )));
    }
    Ok(())
}
