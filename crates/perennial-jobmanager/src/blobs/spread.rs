//! A file on its way to several members at once.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use perennial_base::{boxed, next_output};
use perennial_meta::Member;
use perennial_rpc::artifact::{ArtifactBytes, bytes_after};
use perennial_rpc::blob::{Blob, PutBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::transport::replica_timeout;
use perennial_types::{FileDigest, JobManagerId};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;

use super::{BlobHandle, MEMBER_DEADLINE, Roster, next_chunk};

/// Chunks on their way to each member.
const CHUNKS_AHEAD: usize = 4;

/// Longest time a member may take for a chunk while others wait. Its disk may be busy with larger pieces.
const CHUNK_DEADLINE: Duration = Duration::from_secs(20);

/// For so long, a member whose write was overdue is the last choice for replicas.
const SLOW_WRITER_MEMORY: Duration = Duration::from_secs(120);

/// When each member's write was last overdue. A member with a hanging disk still answers, so it does not count as silent.
#[derive(Default)]
pub(super) struct SlowWriters(Mutex<HashMap<JobManagerId, Instant>>);

impl SlowWriters {
    fn mark(&self, member: JobManagerId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(member, Instant::now());
    }

    fn last(&self, members: VecDeque<Member>) -> Vec<Member> {
        let mut marked = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        marked.retain(|_, at| at.elapsed() < SLOW_WRITER_MEMORY);
        let mut members = Vec::from(members);
        members.sort_by_key(|member| marked.get(&member.id).copied());
        members
    }
}

/// What goes to a member that has asked for the bytes.
type Feed = mpsc::Sender<std::io::Result<Bytes>>;

/// A member that is to store the file.
struct Taker {
    member: Member,
    task: AbortHandle,
    /// When it has to have said whether it takes the file.
    deadline: Instant,
}

impl Roster {
    /// The voters in the order in which they are asked to take a file. Followers first, so that the leader's disk is left to the log.
    pub(super) fn takers(&self, digest: FileDigest) -> VecDeque<Member> {
        let (leader, mut followers): (Vec<_>, Vec<_>) =
            self.voters().cloned().partition(|member| Some(member.id) == self.leader);
        let first = digest.as_bytes().last().map_or(0, |byte| usize::from(*byte)) % followers.len().max(1);
        followers.rotate_left(first);
        followers.into_iter().chain(leader).collect()
    }
}

impl BlobHandle {
    /// Stores a file at as many members as have to have it. Its bytes are taken when enough members are ready for them.
    pub(super) async fn spread(
        &self,
        file: Blob,
        keep: Duration,
        mut bytes: ArtifactBytes,
    ) -> Result<(), PutBlobError> {
        let roster = (self.roster)();
        let needed = roster.needed();
        let mut takers = VecDeque::from(self.silent_last(self.slow_writers.last(roster.takers(file.digest))));
        let (ask, mut asked) = mpsc::channel::<(JobManagerId, Feed)>(takers.len().max(1));
        let (mut puts, mut offered) = (JoinSet::new(), Vec::<Taker>::new());
        let (mut ready, mut holders, mut refused) = (Vec::<(Taker, Feed)>::new(), Vec::<Member>::new(), Vec::new());
        loop {
            while holders.len() + ready.len() + offered.len() < needed
                && let Some(member) = takers.pop_front()
            {
                let (feed, chunks) = mpsc::channel(CHUNKS_AHEAD);
                let (ask, id) = (ask.clone(), member.id);
                let begin = async move { _ = ask.send((id, feed)).await };
                let chunks = bytes_after(begin, Box::pin(ReceiverStream::new(chunks)));
                let (handle, to) = (self.clone(), member.clone());
                let task = puts.spawn(boxed(async move {
                    let put = handle.put_at(&to, file, keep, chunks).await.map_err(|error| refusal(&to, error));
                    (to, put)
                }));
                offered.push(Taker { member, task, deadline: Instant::now() + replica_timeout(MEMBER_DEADLINE) });
            }
            let Some(deadline) = offered.iter().map(|taker| taker.deadline).min() else { break };
            let answer = async {
                tokio::select! {
                    // In this order: who has asked may have failed since.
                    biased;
                    Some(asked) = asked.recv() => Ok(asked),
                    Some(put) = next_output(&mut puts) => Err(put),
                }
            };
            match timeout_at(deadline, answer).await {
                Ok(Ok((id, feed))) => {
                    ready.extend(
                        offered.extract_if(.., |taker| taker.member.id == id).map(|taker| (taker, feed.clone())),
                    );
                }
                Ok(Err((member, put))) => {
                    offered.retain(|taker| taker.member.id != member.id);
                    ready.retain(|(taker, _)| taker.member.id != member.id);
                    note(member, put, &mut holders, &mut refused);
                }
                Err(_) => {
                    for late in offered.extract_if(.., |taker| taker.deadline <= deadline) {
                        late.task.abort();
                        self.peers.mark_silent(&late.member.address);
                        refused.push(silent(&late.member));
                    }
                }
            }
        }
        if holders.len() + ready.len() < needed {
            return Err(too_few(holders.len() + ready.len(), needed, &refused));
        }
        while !ready.is_empty()
            && let Some(chunk) = next_chunk(&mut bytes, CHUNK_DEADLINE).await?
        {
            for (taker, feed) in std::mem::take(&mut ready) {
                match timeout(replica_timeout(CHUNK_DEADLINE), feed.send(Ok(chunk.clone()))).await {
                    Ok(Ok(())) => ready.push((taker, feed)),
                    // It says why below.
                    Ok(Err(_)) => {}
                    Err(_) => {
                        taker.task.abort();
                        self.peers.mark_silent(&taker.member.address);
                        self.slow_writers.mark(taker.member.id);
                        refused.push(silent(&taker.member));
                    }
                }
            }
        }
        // Dropping the feeds ends the streams.
        let mut writing = Vec::from_iter(ready.into_iter().map(|(taker, _)| taker.member.id));
        let mut is_overdue = false;
        while holders.len() < needed {
            // A member that has failed is replaced at once. If a disk may hang, another member gets a replica too, and the first to finish counts.
            while (std::mem::take(&mut is_overdue) || holders.len() + writing.len() < needed)
                && let Some(from) = holders.first().cloned()
                && let Some(to) = takers.pop_front()
            {
                writing.push(to.id);
                let handle = self.clone();
                puts.spawn(boxed(async move {
                    let copied = handle.copy(file, keep, &from, &to).await;
                    (to, copied)
                }));
            }
            match timeout(replica_timeout(MEMBER_DEADLINE), next_output(&mut puts)).await {
                Ok(Some((member, put))) => {
                    writing.retain(|id| *id != member.id);
                    note(member, put, &mut holders, &mut refused);
                }
                Ok(None) => break,
                // They may all be slow for a good reason, such as a large file.
                Err(_) if holders.is_empty() && writing.len() >= needed => {}
                Err(_) => {
                    writing.iter().for_each(|id| self.slow_writers.mark(*id));
                    // Only the sender still has the bytes, and it tries again.
                    if holders.is_empty() {
                        break;
                    }
                    if takers.is_empty() {
                        // A member that has failed may be back by now.
                        takers = roster.takers(file.digest);
                        takers
                            .retain(|it| !writing.contains(&it.id) && holders.iter().all(|holder| holder.id != it.id));
                    }
                    is_overdue = true;
                }
            }
        }
        match holders.len() < needed {
            true => Err(too_few(holders.len(), needed, &refused)),
            false => Ok(()),
        }
    }
}

/// Notes what became of the file at a member.
fn note(member: Member, put: Result<(), String>, holders: &mut Vec<Member>, refused: &mut Vec<String>) {
    match put {
        Ok(()) if holders.iter().any(|holder| holder.id == member.id) => {}
        Ok(()) => holders.push(member),
        Err(reason) => refused.push(reason),
    }
}

fn refusal(member: &Member, error: PutBlobError) -> String {
    match error {
        error @ PutBlobError::NoRoom { .. } => error.to_string(),
        PutBlobError::Unavailable(Unavailable::Unreachable { .. }) => silent(member),
        error => format!("{}: {error}", member.name),
    }
}

fn silent(member: &Member) -> String {
    format!("{} does not answer", member.name)
}

fn too_few(copies: usize, needed: usize, refused: &[String]) -> PutBlobError {
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    PutBlobError::TooFewCopies { copies: count(copies), needed: count(needed), reason: refused.join("; ") }
}
