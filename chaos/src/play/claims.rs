//! Confirms by observation the faults that a driver or a person claims to have injected. A driver may hit the wrong process, or none.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::backend::{Act, Kind, Node, word};
use crate::evidence::What;
use crate::journal::{Now, Registration};

/// Shorter silences are normal: between two polls of a JobManager, two checkpoints, and two heartbeats.
const POLL_GAP: Duration = Duration::from_millis(50);
const CHECKPOINT_GAP: Duration = Duration::from_millis(500);
const HEARTBEAT_GAP: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(super) struct Claims {
    count: usize,
    unconfirmed: Vec<Claim>,
    /// Unconfirmed network faults by their numbers, with the links that are still broken.
    links: Vec<(usize, Vec<(String, String)>)>,
}

/// The cluster just before a fault.
#[derive(Clone)]
pub(super) struct Before {
    at: Instant,
    /// Whether each task's connection is open.
    connections: Vec<bool>,
    registered: BTreeMap<String, Registration>,
}

struct Claim {
    number: usize,
    node: Node,
    before: Before,
    /// When the driver returned, and the number of transactions by then.
    injected: Instant,
    transactions: usize,
}

impl Before {
    pub(super) fn of(now: &Now) -> Self {
        Self {
            at: Instant::now(),
            connections: now.tasks.iter().map(Option::is_some).collect(),
            registered: now.seen.as_ref().map(|seen| seen.registered.clone()).unwrap_or_default(),
        }
    }
}

impl Claims {
    pub(super) fn add(&mut self, act: Act, node: Node, before: Before, now: &mut Now) {
        now.record(What::Claimed(format!("{} {node}", word(act))));
        let transactions = now.transactions.len();
        self.unconfirmed.push(Claim { number: self.count, node, before, injected: Instant::now(), transactions });
        self.count += 1;
    }

    pub(super) fn add_links(&mut self, text: String, links: Vec<(String, String)>, now: &mut Now) {
        now.record(What::Claimed(text));
        self.links.push((self.count, links));
        self.count += 1;
    }

    /// A network fault is confirmed by an affected packet on any of its links.
    pub(super) fn link_restored(&mut self, from: &str, to: &str, was_affected: bool, now: &mut Now) {
        for (number, links) in &mut self.links {
            if links.extract_if(.., |link| link.0 == from && link.1 == to).count() > 0 && was_affected {
                now.record(What::Confirmed(*number));
                links.clear();
            }
        }
        self.links.retain(|(_, links)| !links.is_empty());
    }

    pub(super) fn observe(&mut self, now: &mut Now) {
        self.confirm(now, Claim::has_failed);
    }

    /// A pause below all timeouts shows only as silence until its end.
    pub(super) fn before_resume(&mut self, node: &Node, now: &mut Now, at: Instant) {
        self.confirm(now, |claim, now| claim.node == *node && claim.was_silent(now, at));
    }

    /// The cluster has recovered, so later failures are the effects of other faults.
    pub(super) fn close(&mut self, now: &mut Now) {
        self.observe(now);
        self.unconfirmed.clear();
    }

    fn confirm(&mut self, now: &mut Now, is_observed: impl Fn(&Claim, &Now) -> bool) {
        let confirmed: Vec<Claim> = self.unconfirmed.extract_if(.., |claim| is_observed(claim, now)).collect();
        confirmed.iter().for_each(|claim| now.record(What::Confirmed(claim.number)));
    }
}

impl Claim {
    fn has_failed(&self, now: &Now) -> bool {
        let pid = |registered: &BTreeMap<String, Registration>| registered.get(&self.node.name).map(|it| it.pid);
        let is_gone = now.seen.as_ref().is_some_and(|seen| pid(&seen.registered) != pid(&self.before.registered));
        match self.node.kind {
            Kind::JobManager => now.unanswered.get(&self.node.name).is_some_and(|at| *at >= self.before.at),
            _ => is_gone || now.tasks.iter().map(Option::is_some).ne(self.before.connections.iter().copied()),
        }
    }

    fn was_silent(&self, now: &Now, at: Instant) -> bool {
        let paused = at.saturating_duration_since(self.injected);
        let has_answered = now.views.values().any(|view| view.member == self.node.name && view.asked > self.injected);
        let has_committed = now.transactions.iter().skip(self.transactions).any(|(_, is_committed)| *is_committed);
        let registration = now.seen.as_ref().and_then(|seen| seen.registered.get(&self.node.name));
        let misses_heartbeats = registration.is_some_and(|it| it.heartbeat_age >= HEARTBEAT_GAP.max(paused / 2));
        match self.node.kind {
            Kind::JobManager => paused >= POLL_GAP && !has_answered,
            _ => misses_heartbeats || (paused >= CHECKPOINT_GAP && !has_committed),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::JobStatus;

    use super::*;
    use crate::journal::{Journal, Seen, View};

    fn register(now: &mut Now, pid: u32, silent_seconds: u64) {
        let registration =
            Registration { host: String::new(), pid, heartbeat_age: Duration::from_secs(silent_seconds) };
        let registered = [("it".to_owned(), registration)].into();
        let (failure, hosts) = Default::default();
        now.seen =
            Some(Seen { status: JobStatus::Running, restarts: 0, failure, hosts, registered, asked: Instant::now() });
    }

    #[test]
    fn a_network_fault_is_confirmed_only_by_a_packet_on_its_links_while_it_lasts() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::create(directory.path()).unwrap();
        let mut claims = Claims::default();
        for was_affected in [false, true] {
            claims.add_links("mute a to b".into(), vec![("a".into(), "b".into())], &mut journal.now());
            claims.link_restored("b", "a", true, &mut journal.now());
            claims.link_restored("a", "b", was_affected, &mut journal.now());
        }
        drop(journal);
        let events = std::fs::read_to_string(directory.path().join(crate::evidence::EVENTS)).unwrap();
        assert!(!events.contains(r#""confirmed":0"#) && events.contains(r#""confirmed":1"#), "{events}");
    }

    #[test]
    fn a_fault_is_confirmed_only_by_its_own_effect() {
        type Effect = fn(&mut Now);
        let table: &[(Act, Kind, Effect, bool)] = &[
            (Act::Kill, Kind::JobManager, |now| _ = now.unanswered.insert("it".into(), Instant::now()), true),
            (Act::Kill, Kind::JobManager, |now| _ = now.unanswered.insert("other".into(), Instant::now()), false),
            (Act::Kill, Kind::Executor, |now| now.tasks.push(None), true),
            (Act::Kill, Kind::Machine, |_| {}, false),
            (Act::Stop, Kind::TaskManager, |now| register(now, 2, 0), true),
            (Act::Pause, Kind::JobManager, |now| now.views.clear(), true),
            (Act::Pause, Kind::JobManager, |_| {}, false),
            (Act::Pause, Kind::TaskManager, |now| register(now, 1, 3), true),
            (Act::Pause, Kind::Executor, |now| now.transactions.clear(), true),
            (Act::Pause, Kind::Machine, |_| {}, false),
        ];
        for (row, (act, kind, effect, is_confirmed)) in table.iter().enumerate() {
            let directory = tempfile::tempdir().unwrap();
            let journal = Journal::create(directory.path()).unwrap();
            let now = &mut journal.now();
            let node = Node { kind: *kind, name: "it".into() };
            let mut claims = Claims::default();
            register(now, 1, 0);
            claims.add(*act, node.clone(), Before::of(now), now);
            // An unharmed cluster answers and commits.
            let asked = Instant::now() + Duration::from_secs(3);
            now.views.insert(
                "a".into(),
                View { member: "it".into(), cluster: "c".into(), epoch: 1, leader: None, applied: 0, asked },
            );
            now.transactions.push((1, true));
            effect(now);
            claims.observe(now);
            if *act == Act::Pause {
                claims.before_resume(&node, now, asked);
            }
            assert_eq!(claims.unconfirmed.is_empty(), *is_confirmed, "row {row}");
        }
    }
}
