//! Which cluster the checkpoints of a job belong to.
//!
//! ```text
//! {execution.checkpointing.dir}/{job}/cluster-{cluster}
//! ```
//! Clusters may share the directory above, since each job has its own below it. Two of them would use one when both run a job of
//! the same id, as in application mode with `--job-id`, or after a snapshot of the metadata was restored as another cluster. So
//! a leader marks the directory before the first file goes there, and neither writes nor deletes anything below the mark of another.
//!
//! What the cluster keeps itself needs no mark: nobody else reaches it.
//!
//! The mark is a name: two clusters that mark a directory at the same time find each other's, and both step back.
//!
//! A cluster that was restored from a snapshot takes the directories over when the one that marked them is gone
//! ([`super::predecessors`]). Should that one come back, it finds the new mark and stops.

use std::io;

use perennial_storage::{Storage, StorageResolver, marker_owner};
use perennial_types::{CLUSTER_MARK as MARK, ClusterId, Location};

/// Why a cluster does not use a directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CannotClaim {
    /// It is another's.
    #[error(
        "the checkpoints at {directory} belong to cluster {owner}, and this is cluster {this}; give the job another \
         id or another execution.checkpointing.dir, or remove {directory}/{MARK}{owner} if that cluster no longer \
         exists"
    )]
    Other { directory: Location, owner: ClusterId, this: ClusterId },
    /// It is that of a cluster whose metadata this one began with, and whose jobs are not taken over yet.
    #[error("{obstacle}")]
    Predecessor { obstacle: String },
    /// The log is out of date, and a checkpoint that may be the newest cannot be read. An older one would repeat output.
    #[error(
        "the checkpoint at {location} cannot be read: {cause}; fix the storage, or move that checkpoint away to resume from an \
         older one, which may repeat output"
    )]
    Unreadable { location: Location, cause: String },
    /// It cannot be reached, or takes no files.
    #[error(transparent)]
    Storage(#[from] io::Error),
}

impl CannotClaim {
    /// Whether another cluster has the directory.
    pub(crate) fn is_taken(&self) -> bool {
        matches!(self, Self::Other { .. } | Self::Predecessor { .. })
    }
}

/// Makes sure that no other cluster has marked a directory. Touches nothing. Blocks. Returns whether this one has.
pub(crate) fn check(resolver: &StorageResolver, directory: &Location, this: ClusterId) -> Result<bool, CannotClaim> {
    if directory.is_cluster() {
        return Ok(true);
    }
    check_in(&*resolver.open(directory)?, directory, this)
}

fn check_in(storage: &dyn Storage, directory: &Location, this: ClusterId) -> Result<bool, CannotClaim> {
    let mut is_own = false;
    for name in storage.list("")? {
        match marker_owner(&name) {
            Some(owner) if owner != this => {
                return Err(CannotClaim::Other { directory: directory.clone(), owner, this });
            }
            owner => is_own |= owner.is_some(),
        }
    }
    Ok(is_own)
}

/// Marks a directory as this cluster's, unless another's mark is there. The mark is durable then. Blocks.
pub(crate) fn claim(resolver: &StorageResolver, directory: &Location, this: ClusterId) -> Result<(), CannotClaim> {
    if directory.is_cluster() {
        return Ok(());
    }
    let storage = resolver.open(directory)?;
    if check_in(&*storage, directory, this)? {
        return Ok(());
    }
    put_mark(&*storage, this)?;
    check_in(&*storage, directory, this).map(drop).inspect_err(|_| {
        // Best effort: with both marks there nobody uses the directory.
        _ = storage.delete_all(&format!("{MARK}{this}"));
    })
}

/// Takes a directory over from a cluster that is gone: its mark gives way to this one's. Blocks.
pub(crate) fn take_over(
    resolver: &StorageResolver,
    directory: &Location,
    from: ClusterId,
    this: ClusterId,
) -> Result<(), CannotClaim> {
    let storage = resolver.open(directory)?;
    // The new one first: the directory is never without a mark.
    put_mark(&*storage, this)?;
    storage.delete_all(&format!("{MARK}{from}"))?;
    check_in(&*storage, directory, this).map(drop)
}

fn put_mark(storage: &dyn Storage, this: ClusterId) -> io::Result<()> {
    let text = b"the checkpoints beside this file belong to the cluster it is named after\n".to_vec();
    storage.put(&format!("{MARK}{this}"), &mut [text].into_iter())
}

#[cfg(test)]
mod tests {

    use super::*;

    const A: ClusterId = ClusterId::from_bytes([1; 16]);
    const B: ClusterId = ClusterId::from_bytes([2; 16]);

    #[test]
    fn a_directory_is_of_the_cluster_that_claims_it_first_and_of_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let job = directory.path().join("all/job");
        let path = &Location::new(job.to_string_lossy());
        assert!(
            matches!(check(&StorageResolver::default(), path, A), Ok(false)) && !directory.path().join("all").exists(),
            "looking makes nothing"
        );
        claim(&StorageResolver::default(), path, A).unwrap();
        claim(&StorageResolver::default(), path, A).unwrap();
        assert!(matches!(check(&StorageResolver::default(), path, A), Ok(true)));
        for refused in
            [check(&StorageResolver::default(), path, B).map(drop), claim(&StorageResolver::default(), path, B)]
        {
            let text = refused.unwrap_err().to_string();
            assert!(text.contains(&format!("belong to cluster {A}, and this is cluster {B}")), "{text}");
        }
        let names: Vec<_> = std::fs::read_dir(&job).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, [format!("cluster-{A}").as_str()]);
        assert!(marker_owner(names[0].to_str().unwrap()) == Some(A) && marker_owner("cluster-a").is_none());
    }

    /// What another cluster has marked at the same moment is nobody's.
    #[test]
    fn a_directory_with_two_marks_is_used_by_neither() {
        let directory = tempfile::tempdir().unwrap();
        for cluster in [A, B] {
            std::fs::write(directory.path().join(format!("cluster-{cluster}")), "").unwrap();
        }
        for cluster in [A, B] {
            let refused = claim(&StorageResolver::default(), &directory.path().to_str().unwrap().into(), cluster);
            assert!(matches!(refused, Err(CannotClaim::Other { this, .. }) if this == cluster));
        }
    }

    #[test]
    fn a_directory_that_was_taken_over_is_no_longer_the_first_ones() {
        let directory = tempfile::tempdir().unwrap();
        let path = &Location::new(directory.path().to_string_lossy());
        claim(&StorageResolver::default(), path, A).unwrap();
        take_over(&StorageResolver::default(), path, A, B).unwrap();
        assert!(matches!(check(&StorageResolver::default(), path, B), Ok(true)));
        assert!(matches!(claim(&StorageResolver::default(), path, A), Err(CannotClaim::Other { owner: B, .. })));
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_an_error_of_the_storage() {
        assert!(matches!(claim(&StorageResolver::default(), &"/proc/nowhere".into(), A), Err(CannotClaim::Storage(_))));
    }
}
