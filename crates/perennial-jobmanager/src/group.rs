//! The group as this member offers it: who leads, who is a member, and the metadata as a file.
//!
//! [`GroupHandle`] is for clients and goes to the leader wherever that is; other members are offered the same without
//! forwarding, so no request can travel in circles.

use std::time::Duration;

use async_trait::async_trait;
use perennial_base::telemetry;
use perennial_blobs::{BlobHandle, Repair};
use perennial_meta::{Member, MetaStore};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::group::{
    ChangedMember, GroupClient, GroupError, GroupGateway, Instruction, LeaderTransfer, LeaseStep, MemberChange, Node,
    Place, SnapshotContent,
};
use perennial_rpc::taskmanager::LogLevel;
use perennial_rpc::transport;
use perennial_types::RequestId;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::backup::Leases;
use crate::maintenance::{self, Maintenance};
use crate::role::{Role, RoleWatch, Route, at_leader, route_for};
use crate::tasks::to_the_end;

/// Time another member has to confirm a step of a lease.
const LEASE_STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The group, wherever the leader is. Cheap to clone.
#[derive(Clone)]
pub struct GroupHandle {
    meta: MetaStore,
    repair: Repair,
    role: RoleWatch,
    /// Whether what belongs to the leader is passed on to it.
    forwards: bool,
    /// Cancelled when this process is to end.
    told_to_end: CancellationToken,
    maintenance: Maintenance,
    blobs: BlobHandle,
    leases: Leases,
}

impl std::fmt::Debug for GroupHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GroupHandle").field("this", &self.meta.this()).finish_non_exhaustive()
    }
}

impl GroupHandle {
    /// The group for clients.
    pub(crate) fn new(
        meta: MetaStore,
        repair: Repair,
        role: RoleWatch,
        maintenance: Maintenance,
        blobs: BlobHandle,
        leases: Leases,
    ) -> Self {
        let told_to_end = CancellationToken::new();
        Self { meta, repair, role, forwards: true, told_to_end, maintenance, blobs, leases }
    }

    /// The same for other members.
    pub(crate) fn without_forwarding(&self) -> Self {
        Self { forwards: false, ..self.clone() }
    }

    /// Resolves when somebody has asked the group to end.
    pub(crate) async fn told_to_end(&self) {
        self.told_to_end.cancelled().await;
    }

    /// Changes a member. This member leads.
    async fn change_here(&self, change: MemberChange) -> Result<ChangedMember, GroupError> {
        match change {
            MemberChange::Add { name, address } => self.meta.add_member(&name, &address).await,
            MemberChange::Promote(who) => {
                self.bring_files(&who, true).await?;
                self.meta.promote_member(&who).await
            }
            MemberChange::Remove(who) => {
                match self.meta.member(&who).filter(|member| !member.voter) {
                    Some(learner) => self.repair.drain_learner(learner.id).await.map_err(GroupError::Refused)?,
                    None => self.bring_files(&who, false).await?,
                }
                self.meta.remove_member(&who).await
            }
            MemberChange::Replace(who) => {
                let replaced = self.meta.replace_member(&who).await?;
                // A script replaces the next member as soon as this call returns. The replacement stands if copying fails, because
                // the empty member may be the only one with free space; the leader then keeps repairing.
                if let Err(error) = self.bring_files(&replaced.member.name, false).await {
                    tracing::warn!(jobmanager = who, %error, "the files that the replaced JobManager stored still \
                        have too few replicas");
                }
                Ok(replaced)
            }
        }
    }

    /// Tells a member something, here or at its own address. Whoever is asked by a client looks at the other members first.
    async fn instruct_member(&self, who: &str, instruction: Instruction) -> Result<(), GroupError> {
        let unknown = || GroupError::UnknownMember(format!("the JobManager Raft group has no member {who}"));
        let member = self.meta.member(who).ok_or_else(unknown)?;
        if self.forwards && instruction == Instruction::Maintenance(true) {
            maintenance::may_begin(&member, &self.meta.members()).await?;
        }
        if member.id != self.meta.this() {
            return match self.forwards {
                true => client(&member.address)?.instruct(Node::JobManager(member.name), instruction).await,
                false => Err(GroupError::Refused(format!(
                    "a different JobManager answers at the address of {who}; check the addresses in `perennial \
                     member list`"
                ))),
            };
        }
        let on = match instruction {
            Instruction::Maintenance(on) => on,
            Instruction::LogLevel(LogLevel { filter, lasts }) => {
                return telemetry::change_level(&filter, lasts).map_err(|error| GroupError::Refused(error.to_string()));
            }
        };
        if on && matches!(&*self.role.borrow(), Role::Leader(_)) {
            let meta = self.meta.clone();
            to_the_end(async move { meta.transfer_leader(None).await }).await?;
        }
        self.maintenance.set(on);
        Ok(())
    }

    /// Has enough copies of the stored files at the members that vote when this one does or does not any more. Else the group could
    /// lose another member, live on, and miss files.
    async fn bring_files(&self, who: &str, will_vote: bool) -> Result<(), GroupError> {
        // Whoever is meant, the store says what is wrong.
        let Some(changed) = self.meta.member(who).filter(|member| member.voter != will_vote) else { return Ok(()) };
        let votes = |member: &Member| if member.id == changed.id { will_vote } else { member.voter };
        let voters: Vec<_> =
            self.meta.members().iter().filter(|member| votes(member)).map(|member| member.id).collect();
        self.repair.bring(&voters).await.map_err(GroupError::Refused)
    }
}

fn client(address: &str) -> Result<GroupClient, Unavailable> {
    let unreachable = |error: transport::AddressError| Unavailable::Unreachable { reason: error.to_string() };
    Ok(GroupClient::new(transport::member(address).map_err(unreachable)?, address))
}

// An attempt is not abandoned when the leader changes, because some of these requests change it.
#[async_trait]
impl GroupGateway for GroupHandle {
    async fn transfer_leader(&self, to: Option<String>) -> Result<LeaderTransfer, GroupError> {
        let attempt = |route, meta: MetaStore, to: Option<String>| async move {
            match route {
                Route::Here(_) => to_the_end(async move { meta.transfer_leader(to.as_deref()).await }).await,
                Route::There(address) => client(&address)?.transfer_leader(to).await,
            }
        };
        at_leader(&self.role, self.forwards, |route| attempt(route, self.meta.clone(), to.clone())).await
    }

    async fn change_member(&self, change: MemberChange) -> Result<ChangedMember, GroupError> {
        let attempt = |route, this: Self, change: MemberChange| async move {
            match route {
                Route::Here(_) => to_the_end(async move { this.change_here(change).await }).await,
                Route::There(address) => client(&address)?.change_member(change).await,
            }
        };
        at_leader(&self.role, self.forwards, |route| attempt(route, self.clone(), change.clone())).await
    }

    async fn find_place(&self, name: String) -> Result<Option<Place>, GroupError> {
        self.meta.find_place(&name)
    }

    async fn save_snapshot(&self) -> Result<SnapshotContent, GroupError> {
        let attempt = |route| async move {
            match route {
                Route::Here(_) => self.meta.save_snapshot().await,
                Route::There(address) => client(&address)?.save_snapshot().await,
            }
        };
        at_leader(&self.role, self.forwards, attempt).await
    }

    async fn lease_files(&self, lease: RequestId, step: LeaseStep) -> Result<(), GroupError> {
        self.leases.apply(lease, step, &self.blobs).await?;
        let mut calls = JoinSet::new();
        for member in self.meta.members().into_iter().filter(|member| self.forwards && member.id != self.meta.this()) {
            calls.spawn(perennial_base::boxed(async move { client(&member.address)?.lease_files(lease, step).await }));
        }
        // Each file is on a majority, so a minority may be down. A backup that misses a file fails by itself.
        _ = tokio::time::timeout(LEASE_STEP_TIMEOUT, calls.join_all()).await;
        Ok(())
    }

    async fn instruct(&self, node: Node, instruction: Instruction) -> Result<(), GroupError> {
        let taskmanager = match node {
            Node::JobManager(who) => return self.instruct_member(&who, instruction).await,
            Node::TaskManager(taskmanager) => taskmanager,
        };
        match route_for(&self.role, self.forwards).await? {
            Route::Here(leader) => leader.taskmanagers.instruct(&taskmanager, instruction).await,
            Route::There(address) => client(&address)?.instruct(Node::TaskManager(taskmanager), instruction).await,
        }
    }

    async fn shut_down(&self) -> Result<(), GroupError> {
        if self.forwards {
            let others = self.meta.members().into_iter().filter(|member| member.id != self.meta.this());
            let telling: Vec<_> = others
                .map(|member| {
                    let address = member.address;
                    (member.name, perennial_base::spawn(async move { client(&address)?.shut_down().await }))
                })
                .collect();
            for (name, told) in telling {
                match told.await {
                    Ok(Ok(())) => {}
                    // It may be down already, and whoever ends a cluster does not wait for one that cannot be asked.
                    Ok(Err(error)) => {
                        warn!(jobmanager = name, %error, "cannot send the shutdown request to a JobManager")
                    }
                    Err(error) => warn!(jobmanager = name, %error, "cannot send the shutdown request to a JobManager"),
                }
            }
        }
        info!("told to end with the cluster");
        self.told_to_end.cancel();
        Ok(())
    }
}
