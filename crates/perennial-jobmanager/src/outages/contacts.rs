//! When this member last had contact with the leader of each recent epoch, also across a restart of its process.
//!
//! A new leader may have been down when an outage began, so it asks all members. The latest contact is in a file, whose content is never
//! synced because nothing but the length of an outage depends on it.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use perennial_base::{TaskGroup, unix_ms};
use perennial_meta::MetaStore;
use perennial_rpc::dispatcher::DispatcherClient;
use perennial_rpc::dispatcher::query::LeaderContact;
use perennial_rpc::dispatcher::request::{LastContact, SendRequest};
use perennial_rpc::transport;
use perennial_types::{LeaderEpoch, lock, private, sync_directory};
use tracing::{debug, warn};

const FILE_NAME: &str = "last-leader-contact";

/// The format version, the epoch, the time, and whether this member led. The length is fixed, so that it is overwritten in place.
type Encoded = [u8; 18];
const VERSION: u8 = 1;

/// Pause between two samples, and between two writes of the file.
const INTERVAL: Duration = Duration::from_millis(250);

/// Epochs that are remembered. Elections that come to nothing may follow the epoch that a new leader asks about.
const EPOCHS_MAX: usize = 8;

/// Time that a member has to answer. The record of a failover waits for it.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Contact {
    at_ms: u64,
    was_leader: bool,
}

/// See the [module](self). Cheap to clone.
#[derive(Clone)]
pub(crate) struct Contacts {
    meta: MetaStore,
    by_epoch: Arc<Mutex<BTreeMap<LeaderEpoch, Contact>>>,
}

impl Contacts {
    /// Reads the file in `data_dir`, and keeps it up to date until the group of tasks stops.
    pub(crate) fn spawn(tasks: &TaskGroup, data_dir: &Path, meta: MetaStore) -> Self {
        let path = data_dir.join(FILE_NAME);
        let file = private::file().read(true).write(true).create(true).truncate(false).open(&path);
        let file = file.and_then(|file| sync_directory(data_dir).map(|()| file));
        let file = file.inspect_err(|error| warn!(path = %path.display(), %error, "cannot open a file")).ok();
        let mut bytes = Encoded::default();
        let stored = file.as_ref().and_then(|file| file.read_exact_at(&mut bytes, 0).ok()).and_then(|()| decode(bytes));
        let this = Self { meta, by_epoch: Arc::new(Mutex::new(stored.into_iter().collect())) };
        tasks.spawn_until_stopped("sample-leader-contact", this.clone().sample());
        if let Some(file) = file {
            tasks.spawn_until_stopped("store-leader-contact", this.clone().store(Arc::new(file)));
        }
        this
    }

    async fn sample(self) {
        loop {
            let age = self.meta.last_contact().filter(|_| self.meta.is_led());
            let view = self.meta.leadership().borrow().clone();
            if let Some((age, leader)) = age.zip(view.leader) {
                let at_ms = unix_ms().saturating_sub(age.as_millis() as u64);
                let mut by_epoch = lock(&self.by_epoch);
                // An epoch from the file is higher than the current one if the metadata was restored from a backup.
                by_epoch.retain(|epoch, _| *epoch <= view.epoch);
                by_epoch.insert(view.epoch, Contact { at_ms, was_leader: leader.id == self.meta.this() });
                if by_epoch.len() > EPOCHS_MAX {
                    by_epoch.pop_first();
                }
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// A task of its own, so that a slow disk does not delay the samples.
    async fn store(self, file: Arc<File>) {
        let mut stored = self.latest();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let Some(latest) = self.latest().filter(|latest| stored != Some(*latest)) else { continue };
            let file = Arc::clone(&file);
            match perennial_base::spawn_blocking(move || file.write_all_at(&encode(latest), 0)).await {
                Ok(Ok(())) => stored = Some(latest),
                failed => debug!(?failed, "cannot store the time of the last contact with a leader"),
            }
        }
    }

    fn latest(&self) -> Option<(LeaderEpoch, Contact)> {
        lock(&self.by_epoch).last_key_value().map(|(epoch, contact)| (*epoch, *contact))
    }

    /// The time since the last contact with any leader.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.latest().map(|(_, contact)| Duration::from_millis(unix_ms().saturating_sub(contact.at_ms)))
    }

    /// This member's last contact with the leader of `epoch`.
    pub(crate) fn last(&self, epoch: LeaderEpoch) -> Option<LeaderContact> {
        let Contact { at_ms, was_leader } = *lock(&self.by_epoch).get(&epoch)?;
        Some(LeaderContact { age_ms: unix_ms().saturating_sub(at_ms), was_leader })
    }

    /// How long before the election at `elected` the leader of `epoch` last had its quorum, as far as any member remembers.
    pub(crate) async fn gap_after(&self, epoch: LeaderEpoch, elected: Instant) -> Option<Duration> {
        let gap = |since_election: Duration, contact: LeaderContact| {
            Some((Duration::from_millis(contact.age_ms).checked_sub(since_election)?, contact.was_leader))
        };
        let others = self.meta.members().into_iter().filter(|member| member.id != self.meta.this());
        let answers = join_all(others.map(async |member| {
            let client = DispatcherClient::new(transport::member(&member.address).ok()?, &member.address);
            // Measured before the request, so that its delay cannot make a contact look later than the election.
            let since_election = elected.elapsed();
            gap(
                since_election,
                tokio::time::timeout(ANSWER_TIMEOUT, client.request(LastContact(epoch))).await.ok()?.ok()??,
            )
        }));
        let own = self.last(epoch).and_then(|contact| gap(elected.elapsed(), contact));
        shortest_gap(answers.await.into_iter().chain([own]).flatten())
    }
}

/// The former leader knows best, because followers still hear a leader that has lost its quorum. Otherwise the latest contact counts.
fn shortest_gap(gaps: impl Iterator<Item = (Duration, bool)>) -> Option<Duration> {
    gaps.min_by_key(|(gap, was_leader)| (!was_leader, *gap)).map(|(gap, _)| gap)
}

fn encode((epoch, Contact { at_ms, was_leader }): (LeaderEpoch, Contact)) -> Vec<u8> {
    [&[VERSION][..], &epoch.0.to_be_bytes(), &at_ms.to_be_bytes(), &[u8::from(was_leader)]].concat()
}

fn decode(bytes: Encoded) -> Option<(LeaderEpoch, Contact)> {
    let [VERSION, numbers @ .., was_leader] = bytes else { return None };
    let (epoch, at_ms) = (u64::from_be_bytes(*numbers.first_chunk()?), u64::from_be_bytes(*numbers.last_chunk()?));
    Some((LeaderEpoch(epoch), Contact { at_ms, was_leader: was_leader == 1 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_contact_keeps_its_bytes() {
        let contact = (LeaderEpoch(2), Contact { at_ms: 258, was_leader: true });
        assert_eq!(perennial_types::hex(&encode(contact)), "010000000000000002000000000000010201");
        assert_eq!(decode(encode(contact).try_into().unwrap()), Some(contact));
        assert_eq!(decode(Encoded::default()), None);
    }

    #[test]
    fn the_former_leader_is_believed_and_otherwise_the_latest_contact() {
        let gap = |gaps: &[(u64, bool)]| {
            shortest_gap(gaps.iter().map(|(s, was_leader)| (Duration::from_secs(*s), *was_leader)))
                .map(|it| it.as_secs())
        };
        assert_eq!(gap(&[(3600, false), (49, false)]), Some(49));
        assert_eq!(gap(&[(1, false), (49, true)]), Some(49));
        assert_eq!(gap(&[]), None);
    }
}
