//! A client of the whole store, which calls one JobManager after another until a call succeeds.

use std::collections::HashSet;
use std::fmt::Display;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_base::Patience;
use perennial_types::{FileDigest, lock};

use super::{Blob, BlobClient, BlobContent, BlobGateway, BlobPeers, GetBlobError, PutBlobError};
use crate::artifact::{ArtifactBytes, GetArtifactError, PutScope};
use crate::blob_bytes;
use crate::dispatcher::Unavailable;

/// A member that is asked for a range must send some bytes within this time, because a task waits for them.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a call to one member has failed.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The member has not returned the file.
    #[error(transparent)]
    Get(#[from] GetBlobError),
    /// The member has not returned the artifact.
    #[error(transparent)]
    GetArtifact(#[from] GetArtifactError),
    /// The member has not stored the file.
    #[error(transparent)]
    Put(#[from] PutBlobError),
    /// The member has not taken the call.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// A download broke off.
    #[error(transparent)]
    Interrupted(io::Error),
    /// The bytes of a download have this wrong digest.
    #[error("the JobManager sent data with digest {0}, which does not match the expected digest")]
    Corrupt(FileDigest),
    /// The caller's disk has failed, so no other member is tried.
    #[error(transparent)]
    Local(io::Error),
}

/// Why a call has succeeded at no member.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The members that were tried, in that order, with their errors.
    #[error("{}", describe(.0))]
    Members(Vec<(String, MemberError)>),
    /// The caller's disk has failed.
    #[error(transparent)]
    Local(io::Error),
}

impl StoreError {
    /// The members whose error is of some kind, with that error.
    pub fn members(&self, is_of_kind: fn(&MemberError) -> bool) -> Vec<&(String, MemberError)> {
        let Self::Members(failures) = self else { return Vec::new() };
        failures.iter().filter(|(_, error)| is_of_kind(error)).collect()
    }
}

impl MemberError {
    /// Whether the member has answered that it lacks the file.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Get(GetBlobError::NotFound { .. }))
    }
}

fn describe(failures: &[(String, MemberError)]) -> String {
    let reasons = Vec::from_iter(failures.iter().map(|(member, error)| format!("{member}: {error}")));
    if reasons.is_empty() { "no JobManager is known".to_owned() } else { reasons.join("; ") }
}

/// Calls these members in order, and returns the first success.
pub async fn try_members<M: Display, T, F>(members: Vec<M>, call: impl Fn(M) -> F) -> Result<T, StoreError>
where
    F: Future<Output = Result<T, MemberError>>,
{
    let mut failures = Vec::new();
    for member in members {
        let name = member.to_string();
        match call(member).await {
            Ok(answer) => return Ok(answer),
            Err(MemberError::Local(error)) => return Err(StoreError::Local(error)),
            Err(error) => failures.push((name, error)),
        }
    }
    Err(StoreError::Members(failures))
}

/// Reaches the store through any of its members. Clones share the connections and the list of members.
#[derive(Debug, Clone)]
pub struct StoreClient {
    /// The connections to the members.
    pub peers: BlobPeers,
    members: Arc<Mutex<Vec<String>>>,
}

impl StoreClient {
    /// A client that knows no member yet.
    pub fn new(peers: BlobPeers) -> Self {
        Self { peers, members: Arc::default() }
    }

    /// A client with the same members and connections of its own, for downloads that stall on purpose.
    pub fn separate(&self) -> Self {
        Self { peers: self.peers.separate(), members: Arc::clone(&self.members) }
    }

    /// Sets the addresses that later calls try, the preferred one first.
    pub fn set_members(&self, addresses: Vec<String>) {
        *lock(&self.members) = addresses;
    }

    /// Tries a call at each member, the silent ones last. A call that verifies a download thus gets past a damaged replica.
    pub async fn call<T, F>(&self, call: impl Fn(BlobClient) -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, MemberError>>,
    {
        let call = &call;
        try_members(self.silent_last(), |address| async move { call(self.peers.client(&address)?).await }).await
    }

    /// Leases files as [`BlobGateway::claim`] does, and returns those that need no upload.
    pub async fn claim(&self, files: &[Blob], lease: Duration) -> Result<HashSet<Blob>, StoreError> {
        let claim = |member: BlobClient| async move {
            let is_stored = member.claim(files.to_vec(), lease, PutScope::Replicated).await?;
            Ok(files.iter().zip(is_stored).filter_map(|(file, is_stored)| is_stored.then_some(*file)).collect())
        };
        self.call(claim).await
    }

    /// Stores a file on a majority. `open` returns its bytes for each attempt.
    pub async fn put<F>(&self, file: Blob, lease: Duration, open: impl Fn() -> F) -> Result<(), StoreError>
    where
        F: Future<Output = io::Result<ArtifactBytes>>,
    {
        let open = &open;
        let put = |member: BlobClient| async move {
            let chunks = open().await.map_err(MemberError::Local)?;
            Ok(member.put(file, lease, PutScope::Replicated, chunks).await?)
        };
        self.call(put).await
    }

    /// Reads a range of a file. Looks for a member with a replica before it lets one forward the read, because the links between the
    /// members may be what has failed.
    pub async fn read_range(
        &self,
        digest: FileDigest,
        Range { start, end }: Range<u64>,
    ) -> Result<Vec<u8>, StoreError> {
        let bytes = end.saturating_sub(start);
        let direct = |member: BlobClient| async move { member.get_from_here(digest, Some(start..end)).await };
        let mut failures = match self.read(self.silent_last(), digest, bytes, direct).await {
            Err(StoreError::Members(failures)) => failures,
            result => return result,
        };
        let lacking = failures.extract_if(.., |(_, error)| error.is_not_found()).map(|(member, _)| member).collect();
        let forwarded = |member: BlobClient| async move { member.get(digest, Some(start..end)).await };
        self.read(lacking, digest, bytes, forwarded).await.map_err(|error| match error {
            StoreError::Members(more) => StoreError::Members(failures.into_iter().chain(more).collect()),
            error => error,
        })
    }

    /// Reads ranges of a file with one request, as [`BlobGateway::get_ranges`] does. Skips silent members, because single reads follow
    /// a failure.
    pub async fn read_ranges(&self, digest: FileDigest, ranges: &[Range<u64>]) -> Result<Vec<u8>, StoreError> {
        let bytes = ranges.iter().map(|range| range.end.saturating_sub(range.start)).sum();
        let mut members = lock(&self.members).clone();
        members.retain(|address| !self.peers.is_silent(address));
        self.read(members, digest, bytes, |member| async move { member.get_ranges(digest, ranges.to_vec()).await })
            .await
    }

    async fn read<F: Future<Output = Result<BlobContent, GetBlobError>>>(
        &self,
        members: Vec<String>,
        digest: FileDigest,
        bytes: u64,
        request: impl Fn(BlobClient) -> F,
    ) -> Result<Vec<u8>, StoreError> {
        let request = &request;
        let read_from = |address: String| async move {
            let member = self.peers.client(&address)?;
            let mut timeout = Patience::new(READ_TIMEOUT, member.progress());
            let read = async {
                let content = request(member).await?;
                blob_bytes::collect(content, digest, Some(bytes)).await.map_err(MemberError::Interrupted)
            };
            timeout.wait(read).await.unwrap_or_else(|| {
                self.peers.mark_silent(&address);
                Err(MemberError::Interrupted(io::ErrorKind::TimedOut.into()))
            })
        };
        try_members(members, read_from).await
    }

    fn silent_last(&self) -> Vec<String> {
        let members = lock(&self.members).clone();
        self.peers.silent_last(members, String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls members that behave as they are named. Returns the result, and the members that were called.
    async fn call(members: &[&'static str]) -> (Result<&'static str, String>, Vec<&'static str>) {
        let called = Mutex::new(Vec::new());
        let result = try_members(members.to_vec(), |member| {
            lock(&called).push(member);
            std::future::ready(match member {
                "slow" => Err(MemberError::Interrupted(io::ErrorKind::TimedOut.into())),
                "disk" => Err(MemberError::Local(io::Error::other("the disk is full"))),
                _ => Ok(member),
            })
        });
        (result.await.map_err(|error| error.to_string()), called.into_inner().unwrap())
    }

    #[tokio::test]
    async fn members_are_tried_until_one_succeeds_or_the_local_disk_fails() {
        assert_eq!(call(&["slow", "good", "other"]).await, (Ok("good"), vec!["slow", "good"]));
        assert_eq!(call(&["slow", "disk", "good"]).await, (Err("the disk is full".to_owned()), vec!["slow", "disk"]));
        assert_eq!(call(&["slow", "slow"]).await.0.unwrap_err(), "slow: timed out; slow: timed out");
        assert_eq!(call(&[]).await.0.unwrap_err(), "no JobManager is known");
    }

    #[tokio::test]
    async fn a_client_tries_the_members_that_it_was_given_last() {
        let client = StoreClient::new(BlobPeers::default());
        let separate = client.separate();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || listener.incoming().for_each(drop));
        client.set_members(vec![address.clone()]);
        let digest = FileDigest::from_bytes([1; 32]);
        let errors = perennial_base::spawn(async move {
            let file = Blob { digest, bytes: 0 };
            let claimed = separate.claim(&[file], Duration::ZERO).await.unwrap_err();
            let put =
                separate.put(file, Duration::ZERO, || async { Ok(blob_bytes::chunks(Vec::new())) }).await.unwrap_err();
            let read = separate.read_range(digest, 0..1).await.unwrap_err();
            [claimed, put, read, separate.read_ranges(digest, &[0..1, 2..3]).await.unwrap_err()]
        });
        let tried = errors.await.unwrap().map(|error| error.to_string().starts_with(&address));
        assert_eq!(tried, [true, true, true, false], "a batch skips the member that has fallen silent");
    }
}
