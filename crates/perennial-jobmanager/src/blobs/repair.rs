//! Copies that are missing: the leader asks all members what they have, and has copies made until every file has enough.
//!
//! A member that was lost, replaced or added needs nothing else.

mod verify;

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use perennial_base::{OnError, TaskGroup, boxed, next_output};
use perennial_meta::{Member, MembershipWatch, ReadError};
use perennial_rpc::blob::Blob;
use perennial_rpc::dispatcher::query::{StoredAt, StoredFiles};
use perennial_types::{ByteSize, FileDigest, JobManagerId};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{info, warn};

use self::verify::Verifier;
use super::wanted::{Named, Reader, Unreadable, Wanted};
use super::{BlobHandle, Log, Roster};
use crate::role::{Role, RoleWatch};

/// How often the copies are counted, at least and at most. Operators see what the last count has found.
const PERIOD: Duration = Duration::from_secs(60);
const PERIOD_SHORT: Duration = Duration::from_secs(5);

/// The longer the lists, the less often they are asked for: a second of pause for so many files.
const FILES_A_SECOND: u64 = 1000;

/// For so long nothing is copied for a member that does not answer: a process that is started again is back before, with all it had.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Time a change of the members waits for copies. What was copied counts at the next try.
const BRING_MAX: Duration = Duration::from_secs(100);

/// The longest wait for checkpoints before a removal, and how often the log is read meanwhile. A checkpoint that takes longer is
/// still uploading, and its replicas are counted among the voters of the time when it has finished.
const IN_FLIGHT_WAIT_MAX: Duration = Duration::from_secs(20);
const IN_FLIGHT_POLL: Duration = Duration::from_millis(200);

/// Files that are copied at a time. The disks take one piece after the other in any case.
const COPIES_AT_ONCE: usize = 4;

/// Makes copies that are missing. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Repair {
    log: Arc<dyn Log>,
    handle: BlobHandle,
    known: Arc<Mutex<Known>>,
    copies: watch::Sender<Option<StoredFiles>>,
}

#[derive(Default)]
struct Known {
    reader: Reader,
    lists: Lists,
    verifier: Verifier,
}

/// What members have.
#[derive(Default)]
struct Lists {
    /// Files with their lengths, of those that have answered.
    files: BTreeMap<JobManagerId, HashMap<FileDigest, u64>>,
    /// Since when others have not.
    silent: HashMap<JobManagerId, Instant>,
}

/// A file with too few copies.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Short {
    file: Blob,
    copies: usize,
    from: Vec<JobManagerId>,
    /// Members that may take it, in this order.
    to: Vec<JobManagerId>,
}

/// What is short where these members vote.
fn find_short(named: &Named, lists: &Lists, roster: &Roster) -> Vec<Short> {
    let needed = roster.needed();
    let short = named.iter().filter_map(|(digest, length)| {
        let has = |id: &JobManagerId| {
            let found = lists.files.get(id)?.get(digest).copied();
            found.filter(|found| length.is_none_or(|length| length == *found))
        };
        let takers = roster.takers(*digest);
        let (holders, lacking): (Vec<_>, Vec<_>) =
            takers.iter().map(|member| member.id).partition(|id| has(id).is_some());
        if holders.len() >= needed {
            return None;
        }
        let from: Vec<JobManagerId> = lists.files.keys().copied().filter(|id| has(id).is_some()).collect();
        let bytes = from.iter().find_map(has).or(*length).unwrap_or_default();
        let to = lacking.into_iter().filter(|id| lists.files.contains_key(id)).collect();
        Some(Short { file: Blob { digest: *digest, bytes }, copies: holders.len(), from, to })
    });
    short.collect()
}

impl Lists {
    fn note(&mut self, answers: HashMap<JobManagerId, Result<Vec<Blob>, String>>, now: Instant) {
        self.files.clear();
        self.silent.retain(|id, _| answers.contains_key(id));
        for (id, answer) in answers {
            match answer {
                Ok(files) => {
                    self.silent.remove(&id);
                    self.files.insert(id, files.into_iter().map(|file| (file.digest, file.bytes)).collect());
                }
                Err(_) => _ = self.silent.entry(id).or_insert(now),
            }
        }
    }

    /// Whether a member may be back in a moment.
    fn may_grow(&self, now: Instant) -> bool {
        self.silent.values().any(|since| now.duration_since(*since) < SILENCE_MAX)
    }
}

/// Whether to wait for members that may be back in a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Begin {
    WhenSettled,
    Now,
}

/// What has come of a repair.
#[derive(Default)]
struct Repaired {
    short: Vec<Short>,
    /// Members that did not list their files.
    silent: Vec<JobManagerId>,
    /// Why copies were not made.
    reasons: Vec<String>,
    /// Checkpoints whose files were not looked at, although a member has their metadata.
    unreadable: Vec<Unreadable>,
    /// Files of a leaving voter of which no remaining replica could be read.
    unverified: usize,
}

impl Repaired {
    /// Whether the voters may become those of this roster. The error says what is in the way.
    fn allows_change(&self, roster: &Roster) -> Result<(), String> {
        if let Some(unreadable) = self.unreadable.first() {
            return Err(format!("{unreadable}; try again"));
        }
        if let count @ 1.. = self.unverified {
            return Err(format!(
                "checkpoint files could not be verified on the remaining JobManagers (affected files: {count}); try \
                 again"
            ));
        }
        let unseen = self.short.iter().filter(|short| short.from.is_empty()).count();
        if let left @ 1.. = self.short.len() - unseen {
            let reasons = self.reasons.join("; ");
            return Err(format!("checkpoint files have too few copies (affected files: {left}): {reasons}; try again"));
        }
        // A file is lost, and no reason to refuse, only if every remaining voter says that it lacks the file.
        match roster.voters().find(|voter| unseen > 0 && self.silent.contains(&voter.id)) {
            Some(Member { name, .. }) => Err(format!(
                "checkpoint files are not on any reachable JobManager (affected files: {unseen}), and {name} may have \
                 them; start or replace {name}, and try again"
            )),
            None => Ok(()),
        }
    }
}

impl Repair {
    pub(crate) fn new(log: impl Log + 'static, handle: BlobHandle) -> Self {
        Self { log: Arc::new(log), handle, known: Arc::default(), copies: watch::Sender::new(None) }
    }

    /// What this member has found last as a leader; `None` when it does not lead, or has not looked yet.
    pub(crate) fn copies(&self) -> Option<StoredFiles> {
        self.copies.borrow().clone()
    }

    /// How many replicas this member has created as a leader.
    pub(crate) fn repaired_count(&self) -> u64 {
        self.handle.repaired_count.load(Ordering::Relaxed)
    }

    /// Has every file at as many of these voters as have to have it when they are the voters. The error says what is in the way.
    pub(crate) async fn bring(&self, voters: &[JobManagerId]) -> Result<(), String> {
        let mut roster = (self.handle.roster)();
        let leaving: Vec<Member> = roster.voters().filter(|voter| !voters.contains(&voter.id)).cloned().collect();
        roster.members.iter_mut().for_each(|member| member.voter = voters.contains(&member.id));
        let mut first_answers = HashMap::new();
        let repair = async {
            if !leaving.is_empty() {
                let waiting = tokio::time::timeout(IN_FLIGHT_WAIT_MAX, self.wait_for_checkpoints());
                (first_answers, _) = tokio::join!(self.handle.lists(&leaving), waiting);
            }
            self.repair(&roster, Begin::Now).await
        };
        let Ok(repaired) = tokio::time::timeout(BRING_MAX, repair).await else {
            return Err("checkpoint files are still being copied between the JobManagers; try again".to_owned());
        };
        let repaired = repaired.map_err(|error| error.to_string())?;
        // Only a member that was unreachable from the start is given up with its replicas.
        let has_answered = |member: &&Member| first_answers.get(&member.id).is_some_and(Result::is_ok);
        match leaving.iter().filter(has_answered).find(|member| repaired.silent.contains(&member.id)) {
            Some(Member { name, .. }) => {
                Err(format!("{name} stopped answering before its checkpoint files were verified; try again"))
            }
            None => repaired.allows_change(&roster),
        }
    }

    /// Waits for the checkpoints that are in flight now. Repair does not know their files yet, and after an earlier removal or a lost
    /// disk, this removal could take the last replica.
    async fn wait_for_checkpoints(&self) -> Result<(), ReadError> {
        let mut last_awaited = None;
        loop {
            let Wanted { oldest, newest, .. } = self.known.lock().await.reader.look(&*self.log, &self.handle).await?;
            let last_awaited = *last_awaited.get_or_insert(newest);
            if oldest.is_none_or(|oldest| oldest > last_awaited) {
                return Ok(());
            }
            tokio::time::sleep(IN_FLIGHT_POLL).await;
        }
    }

    /// Repairs once, and returns the time until the next round. `reported` is the last logged number of under-replicated files.
    pub(super) async fn round(&self, reported: &mut usize) -> Duration {
        let repaired = self.repair(&(self.handle.roster)(), Begin::WhenSettled).await;
        // Garbage collection logs this error.
        let Ok(Repaired { short, silent, reasons, .. }) = repaired else { return PERIOD_SHORT };
        let bytes = ByteSize(short.iter().map(|short| short.file.bytes).sum());
        if *reported != short.len() && !short.is_empty() {
            warn!(files = short.len(), %bytes, ?reasons, "checkpoint files have too few copies");
        }
        *reported = short.len();
        let files = self.copies().map_or(0, |copies| copies.needed);
        if short.is_empty() && silent.is_empty() { pause(files) } else { PERIOD_SHORT }
    }

    /// Makes copies until nothing is short, as far as that goes.
    async fn repair(&self, roster: &Roster, begin: Begin) -> Result<Repaired, ReadError> {
        let Wanted { named: before, mut unreadable, .. } =
            self.known.lock().await.reader.look(&*self.log, &self.handle).await?;
        if begin == Begin::Now && before.is_empty() {
            // Nobody has to wait for members that do not answer.
            return Ok(Repaired::default());
        }
        let answers = self.handle.lists(&roster.members).await;
        let mut known = self.known.lock().await;
        let Known { reader, lists, verifier, .. } = &mut *known;
        lists.note(answers, Instant::now());
        // What was needed before and after was needed all the time, and members had no reason to lack it.
        let mut named = reader.look(&*self.log, &self.handle).await?.named;
        named.retain(|file, _| before.contains_key(file));
        let mut unverified = 0;
        if begin == Begin::Now {
            unverified = verifier.verify_remaining(&self.handle, roster, &named, lists).await;
        }
        let mut short = find_short(&named, lists, roster);
        self.tell(&named, lists, &short);
        let mut reasons = Vec::new();
        if begin == Begin::Now || !lists.may_grow(Instant::now()) {
            reasons = make_copies(&self.handle, roster, short, lists).await;
            short = find_short(&named, lists, roster);
            self.tell(&named, lists, &short);
        }
        // Metadata that no member has stays unreadable, and must not hold up other checkpoints.
        let is_listed = |file: FileDigest| lists.files.values().any(|files| files.contains_key(&file));
        unreadable.retain(|checkpoint| checkpoint.file.is_some_and(is_listed));
        Ok(Repaired { short, silent: lists.silent.keys().copied().collect(), reasons, unreadable, unverified })
    }

    fn tell(&self, named: &Named, lists: &Lists, short: &[Short]) {
        let mut by_copies = BTreeMap::new();
        short.iter().for_each(|short| *by_copies.entry(short.copies as u64).or_default() += 1);
        let members = lists.files.iter();
        let mut members: Vec<StoredAt> = members
            .map(|(id, files)| StoredAt { id: *id, files: files.len() as u64, bytes: files.values().sum() })
            .collect();
        members.sort_by_key(|at| at.id);
        self.copies.send_replace(Some(StoredFiles { needed: named.len() as u64, short: by_copies, members }));
    }
}

/// Has members copy what is short, and notes who has it then. Returns why others did not take it.
async fn make_copies(handle: &BlobHandle, roster: &Roster, short: Vec<Short>, lists: &mut Lists) -> Vec<String> {
    let (mut queue, mut copying) = (short.into_iter(), JoinSet::new());
    let (mut made, mut bytes, mut reasons) = (0, 0, Vec::<String>::new());
    loop {
        while copying.len() < COPIES_AT_ONCE
            && let Some(short) = queue.next()
        {
            let (handle, members, needed) = (handle.clone(), roster.members.clone(), roster.needed());
            copying.spawn(boxed(async move { copy_one(&handle, &members, needed, short).await }));
        }
        let Some((file, takers, failures)) = next_output(&mut copying).await else { break };
        for taker in takers {
            (made, bytes) = (made + 1, bytes + file.bytes);
            handle.repaired_count.fetch_add(1, Ordering::Relaxed);
            lists.files.entry(taker).or_default().insert(file.digest, file.bytes);
        }
        for failure in failures {
            if !reasons.contains(&failure) {
                reasons.push(failure);
            }
        }
    }
    if made > 0 {
        info!(copies = made, bytes = %ByteSize(bytes), "files of checkpoints were copied to other JobManagers");
    }
    reasons
}

/// Copies a file to members that lack it until enough have it. Returns those that took it, and why others did not.
async fn copy_one(
    handle: &BlobHandle,
    members: &[Member],
    needed: usize,
    short: Short,
) -> (Blob, Vec<JobManagerId>, Vec<String>) {
    let (mut takers, mut failures) = (Vec::new(), Vec::new());
    let member = |id: &JobManagerId| members.iter().find(|member| member.id == *id);
    for to in short.to.iter().filter_map(member) {
        if short.copies + takers.len() >= needed {
            break;
        }
        for from in short.from.iter().filter_map(member) {
            match handle.copy(short.file, Duration::ZERO, from, to).await {
                Ok(()) => {
                    takers.push(to.id);
                    break;
                }
                Err(failure) => failures.push(failure),
            }
        }
    }
    (short.file, takers, failures)
}

/// Time until so many files are counted again, when none of them is short.
fn pause(files: u64) -> Duration {
    Duration::from_secs(files / FILES_A_SECOND).clamp(PERIOD_SHORT, PERIOD)
}

/// Looks after the copies while this member leads, until the group of tasks stops.
pub(crate) fn spawn_repair(tasks: &TaskGroup, repair: Repair, mut membership: MembershipWatch, mut role: RoleWatch) {
    let token = tasks.token().clone();
    tasks.spawn("blob-repair", OnError::Report, async move {
        let work = async {
            let mut reported = 0;
            loop {
                if !matches!(&*role.borrow_and_update(), Role::Leader(_)) {
                    repair.copies.send_replace(None);
                    if role.changed().await.is_err() {
                        return;
                    }
                    continue;
                }
                let again = repair.round(&mut reported).await;
                tokio::select! {
                    () = tokio::time::sleep(again) => {}
                    () = membership.changed() => {}
                    _ = role.changed() => {}
                }
            }
        };
        token.run_until_cancelled(work).await;
        Ok::<(), Infallible>(())
    });
}

#[cfg(test)]
mod tests;
