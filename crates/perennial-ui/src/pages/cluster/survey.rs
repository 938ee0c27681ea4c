//! What each member says of the group. Members are asked at once, so the page needs neither a leader nor a quorum.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_client::query::{ClusterHealth, ReasonKind};
use perennial_client::{ClusterStatus, MemberSummary, Members, health};
use perennial_types::JobManagerId;

use crate::context::{Context, PATIENCE};

/// Time a member has to answer: it does so from memory, and the reader waits for the slowest.
const DEADLINE: Duration = Duration::from_millis(500);

/// The group, seen from each of its members.
pub(in crate::pages) struct Survey {
    /// As the member sees it that knows most.
    pub(super) best: ClusterStatus,
    /// In the order of the group.
    pub(super) members: Vec<Asked>,
}

/// A member and its answer.
pub(super) struct Asked {
    pub(super) member: MemberSummary,
    /// Its own view, or why there is none.
    pub(super) said: Result<ClusterStatus, String>,
}

impl Survey {
    /// Asks the members that this one knows of; `own` is what this one says.
    pub(in crate::pages) async fn take(members: &Members, own: ClusterStatus) -> Self {
        let others: Vec<_> = own.members.iter().filter(|member| member.id != own.from).cloned().collect();
        let addresses: Vec<String> = others.iter().map(|member| member.address.clone()).collect();
        let mut answers: BTreeMap<String, _> = members.survey(&addresses, DEADLINE).await.into_iter().collect();
        let others = others.into_iter().map(|MemberSummary { id, address, .. }| {
            let said = match answers.remove(&address) {
                Some(answer) => answer.map_err(|error| error.reason_at(&address).to_owned()),
                None => Err("invalid address".to_owned()),
            };
            (id, said)
        });
        Self::new(own, others.collect())
    }

    fn new(own: ClusterStatus, mut others: BTreeMap<JobManagerId, Result<ClusterStatus, String>>) -> Self {
        let reached = others.values().flatten();
        let best =
            reached.fold(&own, |best, said| if said.knowledge() > best.knowledge() { said } else { best }).clone();
        others.insert(own.from, Ok(own));
        let members = best.members.iter().map(|member| {
            // This member may not have heard yet of one that was added.
            let said = others.remove(&member.id).unwrap_or_else(|| Err("not contacted yet".to_owned()));
            Asked { member: member.clone(), said }
        });
        let members = members.collect();
        Self { best, members }
    }

    /// The health of the cluster. A leader that does not answer in time counts as none, unless a quorum confirms it.
    pub(in crate::pages) async fn health(&self, context: &Context<'_>) -> ClusterHealth {
        let replies = || self.members.iter().map(|Asked { member, said }| (member.id, said.clone())).collect();
        if self.best.leader.is_none() {
            return health::without_leader(&self.best, &replies());
        }
        match tokio::time::timeout(PATIENCE, context.gateway.health()).await {
            Ok(Ok(health)) => health,
            Err(_) if self.is_leader_confirmed() => {
                let mut health = health::without_leader(&self.best, &replies());
                health.reasons.retain(|reason| reason.kind != ReasonKind::NoLeader);
                health
            }
            Ok(Err(_)) | Err(_) => health::without_leader(&self.best, &replies()),
        }
    }

    /// Whether a quorum of the voters names the same leader, and that leader is among them.
    fn is_leader_confirmed(&self) -> bool {
        let voters = self.members.iter().filter(|asked| asked.member.voter);
        let mut agreeing = voters.filter(|asked| asked.said.as_ref().is_ok_and(|said| said.leader == self.best.leader));
        agreeing.clone().count() > self.voters().1 / 2
            && agreeing.any(|asked| Some(asked.member.id) == self.best.leader)
    }

    /// How many voters answer, and how many there are.
    pub(in crate::pages) fn voters(&self) -> (usize, usize) {
        let voters = self.members.iter().filter(|asked| asked.member.voter);
        (voters.clone().filter(|asked| asked.said.is_ok()).count(), voters.count())
    }
}

#[cfg(test)]
pub(super) mod testing {
    use perennial_client::{MemberRole, MemberStatus};
    use perennial_types::LeaderEpoch;

    use super::*;

    /// How one of three members sees the group.
    pub(in crate::pages::cluster) fn status(from: u64, leader: Option<u64>, epoch: u64) -> ClusterStatus {
        let member = |id| MemberSummary {
            id: JobManagerId(id),
            name: format!("jm-{id}"),
            address: format!("h{id}:1"),
            voter: true,
            lag: None,
        };
        let role = if leader == Some(from) { MemberRole::Leader } else { MemberRole::Follower };
        ClusterStatus {
            cluster: None,
            from: JobManagerId(from),
            epoch: LeaderEpoch(epoch),
            leader: leader.map(JobManagerId),
            applied: 33,
            members: (1..=3).map(member).collect(),
            own: MemberStatus { role, ..Default::default() },
            age_ms: Some(5),
        }
    }

    /// The first answer is that of the member which serves the page.
    pub(in crate::pages::cluster) fn survey(answers: [Option<ClusterStatus>; 3]) -> Survey {
        let mut answers = answers.into_iter();
        let own = answers.next().flatten().unwrap();
        let others = (2..).zip(answers).map(|(id, said)| (JobManagerId(id), said.ok_or_else(|| "refused".to_owned())));
        Survey::new(own, others.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{status, survey};
    use super::*;

    #[test]
    fn a_leader_is_confirmed_by_itself_and_a_quorum() {
        let confirmed =
            |leader| survey([Some(status(1, leader, 7)), Some(status(2, leader, 7)), None]).is_leader_confirmed();
        assert_eq!([Some(2), Some(3), None].map(confirmed), [true, false, false]);
        assert!(!survey([Some(status(1, Some(1), 7)), None, None]).is_leader_confirmed());
    }

    #[test]
    fn the_newest_epoch_is_believed_and_every_view_is_kept() {
        let split = survey([Some(status(1, Some(1), 7)), Some(status(2, Some(2), 8)), None]);
        assert_eq!(split.best.from, JobManagerId(2), "the first one is a leader that was cut off");
        let views = split.members.iter().map(|asked| asked.said.as_ref().ok().and_then(|said| said.leader));
        assert_eq!(views.collect::<Vec<_>>(), [Some(JobManagerId(1)), Some(JobManagerId(2)), None]);
    }
}
