//! What a metadata snapshot references without containing it: artifacts and checkpoints.

use std::collections::BTreeMap;
use std::io::{self, Read};

use perennial_types::{ClusterId, JobId};

use crate::kv::{self, Kind};
use crate::record::{ArtifactRecord, CheckpointHead, CompletedCheckpoint, JobHead};
use crate::snapshot::SnapshotReader;

/// The artifacts and checkpoints that a metadata snapshot references.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Inventory {
    /// The cluster that the snapshot is of.
    pub cluster: Option<ClusterId>,
    /// All artifacts.
    pub artifacts: Vec<ArtifactRecord>,
    /// All jobs, including ended ones.
    pub jobs: Vec<JobInventory>,
}

/// The checkpoints of one job.
#[derive(Debug)]
#[non_exhaustive]
pub struct JobInventory {
    /// The job.
    pub head: JobHead,
    /// Its checkpoint counter and directory, and what it was started from.
    pub checkpoint_head: CheckpointHead,
    /// Its retained checkpoints and savepoints, oldest first.
    pub checkpoints: Vec<CompletedCheckpoint>,
}

impl Inventory {
    /// Reads and verifies a whole snapshot file. Blocks.
    pub fn read(snapshot: &mut dyn Read) -> io::Result<Self> {
        let mut reader = SnapshotReader::over(io::BufReader::new(snapshot))?;
        let mut inventory = Self::default();
        let mut jobs = Vec::new();
        let mut heads = BTreeMap::new();
        let mut checkpoints = BTreeMap::<JobId, Vec<_>>::new();
        while let Some((key, value)) = reader.next_pair()? {
            let Some((&kind, rest)) = key.split_first() else { continue };
            let job = || rest.first_chunk().copied().map(JobId::from_bytes).ok_or(io::ErrorKind::InvalidData);
            match kind {
                kv::cluster::Cluster::PREFIX => inventory.cluster = Some(kv::cluster::Cluster::decode(&value)?),
                kv::artifact::Artifact::PREFIX => inventory.artifacts.push(kv::artifact::Artifact::decode(&value)?),
                kv::job::Job::PREFIX => jobs.push(kv::job::Job::decode(&value)?),
                kv::checkpoint_head::CheckpointHeads::PREFIX => {
                    heads.insert(job()?, kv::checkpoint_head::CheckpointHeads::decode(&value)?);
                }
                kv::checkpoint::Checkpoints::PREFIX => {
                    checkpoints.entry(job()?).or_default().push(kv::checkpoint::Checkpoints::decode(&value)?);
                }
                _ => {}
            }
        }
        inventory.jobs.extend(jobs.into_iter().map(|head| JobInventory {
            checkpoint_head: heads.remove(&head.job).unwrap_or_default(),
            checkpoints: checkpoints.remove(&head.job).unwrap_or_default(),
            head,
        }));
        Ok(inventory)
    }
}
