//! Sends a file to all voters at the pace of the fastest majority, and returns when that majority has it.
//!
//! The other voters finish in the background, as far as their [feeds](super::feed) allow. Repair brings them the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::{boxed, next_output};
use perennial_rpc::artifact::ArtifactBytes;
use perennial_rpc::blob::{Blob, PutBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::transport::replica_timeout;
use perennial_types::JobManagerId;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::feed::Feed;
use super::{BlobHandle, MEMBER_DEADLINE, Member, Priority, Roster, next_chunk};

/// Longest time in which a majority may take no chunk of any file. Its disks may be busy.
const CHUNK_DEADLINE: Duration = Duration::from_secs(20);

/// Members that are overloaded or lag in the log get a file only if no majority of the others has accepted it within this time.
const OVERLOADED_DELAY: Duration = Duration::from_secs(1);

impl BlobHandle {
    /// Stores a file on a majority of the voters. Its bytes are read only when a majority is ready for them. Returns that majority.
    pub(super) async fn spread(
        &self,
        file: Blob,
        keep: Duration,
        mut bytes: ArtifactBytes,
    ) -> Result<Vec<JobManagerId>, PutBlobError> {
        let roster = (self.roster)();
        let mut upload = Upload {
            handle: self,
            roster: &roster,
            file,
            keep,
            writes: JoinSet::new(),
            feeds: BTreeMap::new(),
            progress: Arc::default(),
            holders: Vec::new(),
            failures: BTreeMap::new(),
        };
        let is_overloaded = |member: &&Member| self.feeds.is_overloaded(member.id) || self.lagging.contains(member.id);
        let (overloaded, others): (Vec<_>, Vec<_>) = roster.voters().partition(is_overloaded);
        others.into_iter().for_each(|member| upload.start(member, None));
        if !overloaded.is_empty() && upload.wait_until_ready(OVERLOADED_DELAY).await.is_err() {
            overloaded.into_iter().for_each(|member| upload.start(member, None));
        }
        upload.wait_while_progressing(replica_timeout(MEMBER_DEADLINE)).await?;
        while !upload.is_stored() {
            let Some(chunk) = next_chunk(&mut bytes, CHUNK_DEADLINE).await? else {
                upload.finish().await?;
                break;
            };
            upload.wait_while_progressing(replica_timeout(CHUNK_DEADLINE)).await?;
            upload.feeds.values().for_each(|feed| self.feeds.push(feed, chunk.clone()));
        }
        Ok(upload.holders.iter().map(|holder| holder.id).collect())
    }
}

struct Upload<'a> {
    handle: &'a BlobHandle,
    roster: &'a Roster,
    file: Blob,
    keep: Duration,
    writes: JoinSet<(Member, Result<(), String>)>,
    /// One for each write in progress.
    feeds: BTreeMap<JobManagerId, Arc<Feed>>,
    progress: Arc<Notify>,
    holders: Vec<Member>,
    failures: BTreeMap<JobManagerId, String>,
}

impl Upload<'_> {
    /// Starts a member's write, from the replica of `source` or else from the upload.
    fn start(&mut self, member: &Member, source: Option<Member>) {
        let feed = self.handle.feeds.open(member.id, Arc::clone(&self.progress));
        self.feeds.insert(member.id, Arc::clone(&feed));
        let (handle, to, file, keep) = (self.handle.for_call(), member.clone(), self.file, self.keep);
        self.writes.spawn(boxed(async move {
            let written = match source {
                Some(from) => {
                    handle.copy(file, keep, &from, &to, Priority::Awaited).await.map_err(|error| error.to_string())
                }
                None => {
                    let shared = Arc::clone(&feed);
                    let bytes = handle.lagging.hold_back(to.id, feed.reader(), move || shared.is_late());
                    handle.put_at(&to, file, keep, bytes).await.map_err(|error| refusal(&to, &feed, error))
                }
            };
            feed.finish();
            (to, written)
        }));
    }

    fn is_stored(&self) -> bool {
        self.holders.len() >= self.roster.needed()
    }

    fn is_holder(&self, member: &Member) -> bool {
        self.holders.iter().any(|holder| holder.id == member.id)
    }

    /// The number of members that have the file, or whose feed `counts`.
    fn count(&self, counts: fn(&Feed) -> bool) -> usize {
        self.holders.len() + self.feeds.values().filter(|feed| counts(feed)).count()
    }

    /// Waits until that number is a majority, or too few members are left for one. Cancel-safe.
    async fn wait_for_majority(&mut self, counts: fn(&Feed) -> bool) -> Result<(), PutBlobError> {
        let may_succeed: fn(&Feed) -> bool = |feed| !feed.is_cancelled();
        while self.count(counts) < self.roster.needed() {
            if self.count(may_succeed) < self.roster.needed() {
                return Err(self.too_few(may_succeed));
            }
            let (member, written) = tokio::select! {
                // The simulation needs a fixed order.
                biased;
                Some(ended) = next_output(&mut self.writes) => ended,
                () = self.progress.notified() => continue,
            };
            self.feeds.remove(&member.id);
            match written {
                Ok(()) => self.holders.push(member),
                Err(reason) => _ = self.failures.insert(member.id, reason),
            }
        }
        Ok(())
    }

    async fn wait_until_ready(&mut self, deadline: Duration) -> Result<(), PutBlobError> {
        let ready = timeout(deadline, self.wait_for_majority(Feed::is_ready)).await;
        ready.unwrap_or_else(|_| Err(self.too_few(Feed::is_ready)))
    }

    /// The same, but a member that takes chunks of other files gets more time. They share its connection, which may be slow.
    async fn wait_while_progressing(&mut self, deadline: Duration) -> Result<(), PutBlobError> {
        loop {
            let began = Instant::now();
            let Err(error) = self.wait_until_ready(deadline).await else { return Ok(()) };
            let open = self.feeds.iter().filter(|(_, feed)| !feed.is_cancelled());
            let alive = open.filter(|(id, feed)| feed.is_ready() || self.handle.feeds.has_progressed(**id, began));
            if self.holders.len() + alive.count() < self.roster.needed() {
                return Err(error);
            }
        }
    }

    /// Waits for the syncs. Their deadline is that of the calls.
    async fn finish(&mut self) -> Result<(), PutBlobError> {
        self.feeds.values().for_each(|feed| feed.close());
        let roster = self.roster;
        loop {
            if let Ok(result) = timeout(replica_timeout(MEMBER_DEADLINE), self.wait_for_majority(|_| false)).await {
                return result;
            }
            // A needed disk may hang, while a member that was down is back by now.
            let Some(source) = self.holders.first().cloned() else { continue };
            for member in roster.voters() {
                if !self.is_holder(member) && !self.feeds.contains_key(&member.id) {
                    self.start(member, Some(source.clone()));
                }
            }
        }
    }

    fn too_few(&self, counts: fn(&Feed) -> bool) -> PutBlobError {
        let reason = |member: &Member| match self.feeds.get(&member.id) {
            Some(feed) if counts(feed) => None,
            Some(feed) if !feed.is_cancelled() => Some(silent(member)),
            _ => Some(self.failures.get(&member.id).cloned().unwrap_or_else(|| too_slow(member))),
        };
        let reasons = Vec::from_iter(self.roster.voters().filter(|member| !self.is_holder(member)).filter_map(reason));
        let [copies, needed] =
            [self.count(counts), self.roster.needed()].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        PutBlobError::TooFewCopies { copies, needed, reason: reasons.join("; ") }
    }
}

impl Drop for Upload<'_> {
    /// Aborting a write would not free the member's disk, but would hide that the member is overloaded.
    fn drop(&mut self) {
        self.feeds.values().for_each(|feed| feed.detach());
        self.handle.late_calls.adopt(std::mem::take(&mut self.writes));
    }
}

fn refusal(member: &Member, feed: &Feed, error: PutBlobError) -> String {
    match error {
        error @ PutBlobError::NoRoom { .. } => error.to_string(),
        PutBlobError::Unavailable(Unavailable::Unreachable { .. }) => silent(member),
        PutBlobError::DigestMismatch { .. } if feed.is_cancelled() => too_slow(member),
        error => format!("{}: {error}", member.name),
    }
}

fn silent(member: &Member) -> String {
    format!("{} does not answer", member.name)
}

fn too_slow(member: &Member) -> String {
    format!("{} writes too slowly", member.name)
}
