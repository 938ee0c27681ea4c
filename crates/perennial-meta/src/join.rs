//! How a process finds its place in a group that exists: it asks the JobManagers it knows.
//!
//! One that may found the group asks, too, as long as its directory holds nothing. The group may have been founded without it, and the member
//! of its name may have another number by now, because a lost directory was replaced.

use std::time::Duration;

use futures_util::future::join_all;
use perennial_rpc::group::{GroupClient, GroupError, GroupGateway, Place};
use perennial_rpc::transport::{Fallback, member, resolve};
use tokio::time::Instant;

use crate::config::{MetaConfig, Peer, peer_list};
use crate::ground;
use crate::identity::group_hash;
use crate::members::Members;

/// Pause between two rounds of asking.
const PAUSE: Duration = Duration::from_secs(1);

/// Time a JobManager has to answer. Those that found a group start together, and one that is starting answers late: nobody waits for it for long.
const ANSWER_DEADLINE: Duration = Duration::from_millis(500);

/// Round trips of a request on a new connection, with one to spare: TCP, TLS, the request itself.
const REQUEST_ROUND_TRIPS: u32 = 4;

/// What came of one round.
enum Round {
    Found(Place),
    NotAdded,
    /// Nobody knows a group; why.
    NoGroup(String),
}

/// Asks until the group has a place for this name. Waits for as long as it takes, and says in the log for what.
pub(crate) async fn find_place(config: &MetaConfig) -> Place {
    let (name, address) = (&config.name, &config.address);
    let mut told = String::new();
    loop {
        let waiting = match combine(ask_all(config).await) {
            Round::Found(place) => return found(config, place),
            Round::NotAdded => {
                format!(
                    "the JobManager Raft group has no member {name} yet; add it: perennial member add {name}={address}"
                )
            }
            Round::NoGroup(reasons) => format!(
                "none of the JobManagers {} belongs to a Raft group yet: {reasons}; retrying every second",
                peer_list(&config.peers)
            ),
        };
        if waiting != told {
            tracing::warn!("{waiting}");
            told = waiting;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The same for a process that may found the group: `None` when nobody knows one.
///
/// A minority that knows a group may be left over from an earlier cluster, whose id must not get into this directory. If their group is the one
/// of the peer list, this process starts as a founder, and [`crate::admission`] decides.
pub(crate) async fn look_for_place(config: &MetaConfig) -> Option<Place> {
    let answers = ask_all(config).await;
    let is_majority = answers.iter().filter(|answer| matches!(answer, Round::Found(_))).count() > answers.len() / 2;
    match combine(answers) {
        Round::Found(place) if !is_majority && is_as_configured(&place, config) => None,
        Round::Found(place) => Some(found(config, place)),
        Round::NotAdded => Some(find_place(config).await),
        Round::NoGroup(_) => None,
    }
}

/// Whether the group has the members that the peer list would found it with.
fn is_as_configured(place: &Place, config: &MetaConfig) -> bool {
    place.group == group_hash(&config.peers)
        && Members::from(place.clone()).nodes == Members::founding(&config.peers).nodes
}

fn found(config: &MetaConfig, place: Place) -> Place {
    tracing::info!(name = config.name, id = place.id.0, cluster = %place.cluster, "found the place in the group");
    place
}

async fn ask_all(config: &MetaConfig) -> Vec<Round> {
    let others = config.peers.iter().filter(|peer| peer.name != config.name);
    join_all(others.map(|peer| ask(peer, &config.name))).await
}

fn combine(answers: Vec<Round>) -> Round {
    let mut round = Round::NoGroup(String::new());
    for answer in answers {
        round = match (round, answer) {
            // A follower may not have applied the newest change of the membership yet.
            (Round::Found(first), Round::Found(second)) if second.index > first.index => Round::Found(second),
            (Round::Found(place), _) | (_, Round::Found(place)) => Round::Found(place),
            (Round::NoGroup(reasons), Round::NoGroup(reason)) if reasons.is_empty() => Round::NoGroup(reason),
            (Round::NoGroup(reasons), Round::NoGroup(reason)) => Round::NoGroup(format!("{reasons}; {reason}")),
            _ => Round::NotAdded,
        };
    }
    round
}

async fn ask(peer: &Peer, name: &str) -> Round {
    let channel = match member(&peer.address) {
        Ok(channel) => channel,
        Err(error) => return Round::NoGroup(error.to_string()),
    };
    // The deadline begins after the lookup, whose result the connection reuses.
    if let Err(error) = resolve(&peer.address, Fallback::None).await {
        return Round::NoGroup(format!("{}: {error}", peer.address));
    }
    let client = GroupClient::new(channel, &peer.address);
    let began = Instant::now();
    let overdue = async {
        let round_trip = connect_time(&peer.address).await;
        tokio::time::sleep_until(began + ANSWER_DEADLINE + round_trip * REQUEST_ROUND_TRIPS).await;
    };
    let answer = tokio::select! {
        // An answer counts even if the deadline has passed at the same moment.
        biased;
        answer = client.find_place(name.to_owned()) => Some(answer),
        () = overdue => None,
    };
    match answer {
        Some(Ok(Some(place))) => Round::Found(place),
        Some(Err(GroupError::UnknownMember(_))) => Round::NotAdded,
        Some(Ok(None)) => Round::NoGroup(format!("{} belongs to no Raft group", peer.address)),
        Some(Err(error)) => Round::NoGroup(error.to_string()),
        None => Round::NoGroup(format!("{}: no answer in time", peer.address)),
    }
}

/// One round trip, measured by connecting; zero if that fails.
async fn connect_time(address: &str) -> Duration {
    let began = Instant::now();
    match tokio::time::timeout(ANSWER_DEADLINE, ground::connect(address)).await {
        Ok(Ok(())) => began.elapsed(),
        _ => Duration::ZERO,
    }
}
