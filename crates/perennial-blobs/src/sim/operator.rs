//! Changes the membership, with the steps of `group.rs`.

use std::sync::Arc;

use perennial_types::JobManagerId;

use super::node::{Health, Node};
use super::{World, lock};

const MEMBERS_MAX: usize = 5;

impl World {
    pub(super) async fn operate(self: &Arc<Self>) {
        while !self.is_healing() {
            self.random.sleep_ms(0..14_000).await;
            // The simulation has no model of how 0.1.5 copies artifacts.
            let Some(leader) = self.leader().filter(|leader| !leader.view.is_old) else { continue };
            let follower = self.random.pick(self.state().voters().into_iter().filter(|id| *id != leader.id));
            match (self.random.within(0..3), follower) {
                (0, Some(id)) => self.remove(&leader, &self.node(id)).await,
                (1, Some(id)) => self.replace(&leader, &self.node(id)).await,
                _ => self.promote(&leader).await,
            }
        }
    }

    async fn promote(self: &Arc<Self>, leader: &Arc<Node>) {
        let state = self.state();
        let id = match state.members.iter().find(|member| !member.voter) {
            Some(learner) => learner.id,
            None if state.members.len() < MEMBERS_MAX => self.add_member(false),
            None => return,
        };
        if self.prepare(leader, &[state.voters(), vec![id]].concat()).await {
            self.note("promoted", id);
            self.record_loss(|_| true);
            self.commit(|state| state.members.iter_mut().for_each(|member| member.voter |= member.id == id));
        }
    }

    /// A healthy member may have last copies, even in quarantine: the store has to save them.
    async fn remove(&self, leader: &Arc<Node>, node: &Node) {
        if node.health() != Health::Healthy && !self.may_lose(node) {
            return;
        }
        self.note("removing", node.id);
        *lock(&self.leaving) = Some(node.id);
        if self.prepare(leader, &self.voters_without(node.id)).await {
            self.drop_member("removed", node);
        }
        *lock(&self.leaving) = None;
    }

    /// A machine is lost with its disk.
    async fn replace(self: &Arc<Self>, leader: &Arc<Node>, node: &Node) {
        let others = self.voters_without(node.id);
        if self.may_lose(node) && self.has_quorum(&others) {
            self.drop_member("replaced", node);
            self.add_member(true);
            self.prepare(leader, &others).await;
        }
    }

    fn voters_without(&self, id: JobManagerId) -> Vec<JobManagerId> {
        self.state().voters().into_iter().filter(|voter| *voter != id).collect()
    }

    fn drop_member(&self, event: &'static str, node: &Node) {
        self.fault(event, node.id.to_string());
        self.record_loss(|file| node.has_good_copy(file));
        // It may have restarted meanwhile.
        self.node(node.id).kill();
        self.commit(|state| state.members.retain(|member| member.id != node.id));
    }

    /// Whether these members may become the voters.
    async fn prepare(&self, leader: &Arc<Node>, voters: &[JobManagerId]) -> bool {
        let result = leader.run(leader.repair.bring(voters)).await;
        if let Some(Err(reason)) = &result {
            self.note("refused", reason.replace(&*self.dir.path().to_string_lossy(), ""));
        }
        result == Some(Ok(())) && self.leads(leader) && self.has_quorum(voters)
    }
}
