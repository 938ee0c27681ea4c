//! Measures the round trip to each other member, and warns when it gets too long.
//!
//! A probe opens a `Watch` call and drops it. Every release answers that call at once, without Raft or the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use perennial_types::{JobManagerId, lock};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::identity::Identity;
use crate::network::Peers;
use crate::round_trip::{RoundTrip, Samples};

/// Time between probes of a member.
const PERIOD: Duration = Duration::from_millis(500);

/// Time a member has to answer a probe.
const DEADLINE: Duration = Duration::from_secs(1);

/// The round trips to all other members. Written by [`run`].
pub(crate) struct RoundTrips {
    identity: Arc<Identity>,
    /// Round trip from which this member warns.
    pub(crate) warning: Duration,
    samples: Mutex<BTreeMap<JobManagerId, Samples>>,
}

impl RoundTrips {
    pub(crate) fn new(identity: Arc<Identity>, warning: Duration) -> Self {
        Self { identity, warning, samples: Mutex::default() }
    }

    /// The estimate for one member.
    pub(crate) fn to(&self, member: JobManagerId) -> RoundTrip {
        lock(&self.samples).get(&member).map(Samples::estimate).unwrap_or_default()
    }

    /// The longest estimate for a voter: after a failure, an election may need any of them.
    pub(crate) fn longest(&self) -> RoundTrip {
        let members = self.identity.members();
        members.voters().map(|voter| self.to(voter)).max().unwrap_or_default()
    }

    /// What is shown to people; see [`Samples::reported`].
    pub(crate) fn reported(&self, member: JobManagerId) -> Option<Duration> {
        lock(&self.samples).get(&member)?.reported(self.warning)
    }
}

/// Probes all other members until the store stops.
pub(crate) async fn run(peers: Arc<Peers>, stop: CancellationToken) {
    let round_trips = &peers.round_trips;
    let identity = &round_trips.identity;
    let mut tick = tokio::time::interval(PERIOD);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut warned = BTreeSet::new();
    let probing = async {
        loop {
            tick.tick().await;
            let members = identity.members();
            lock(&round_trips.samples).retain(|id, _| members.nodes.contains_key(&id.0));
            join_all(members.others(identity.this()).map(|(id, _)| probe(&peers, id))).await;
            for (id, node) in members.others(identity.this()) {
                let Some(round_trip) = round_trips.reported(id) else { continue };
                let (member, round_trip_ms) = (&node.name, round_trip.as_millis());
                if round_trip >= round_trips.warning && warned.insert(id) {
                    tracing::warn!(
                        member,
                        round_trip_ms,
                        warning_ms = round_trips.warning.as_millis(),
                        "the round trip to a JobManager is too long for a stable leader; place the JobManagers closer to each other"
                    );
                } else if round_trip < round_trips.warning && warned.remove(&id) {
                    tracing::info!(member, round_trip_ms, "the round trip to a JobManager is short enough again");
                }
            }
        }
    };
    stop.run_until_cancelled(probing).await;
}

async fn probe(peers: &Peers, member: JobManagerId) {
    let sent = Instant::now();
    let sample = peers.watch(member, DEADLINE).await.ok().map(|_| sent.elapsed());
    lock(&peers.round_trips.samples).entry(member).or_default().add(sample);
    if sample.is_some() {
        peers.prepare_transfers(member, DEADLINE).await;
    }
}
