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

use perennial_state::{Places, Storage};
use perennial_types::{CLUSTER_MARK as MARK, ClusterId, Home};

/// Why a cluster does not use a directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CannotClaim {
    /// It is another's.
    #[error(
        "the checkpoints at {directory} belong to cluster {owner}, and this is cluster {this}; give the job another \
         id or another execution.checkpointing.dir, or remove {directory}/{MARK}{owner} if that cluster no longer \
         exists"
    )]
    Other { directory: String, owner: ClusterId, this: ClusterId },
    /// It is that of a cluster whose metadata this one began with, and whose jobs are not taken over yet.
    #[error("{obstacle}")]
    Predecessor { obstacle: String },
    /// The log is out of date, and a checkpoint that may be the newest cannot be read. An older one would repeat output.
    #[error(
        "the checkpoint at {location} cannot be read: {cause}; fix the storage, or move that checkpoint away to resume from an \
         older one, which may repeat output"
    )]
    Unreadable { location: String, cause: String },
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
pub(crate) fn check(places: &Places, directory: &str, this: ClusterId) -> Result<bool, CannotClaim> {
    if Home::of(directory) == Home::Cluster {
        return Ok(true);
    }
    check_in(&*places.open(directory)?, directory, this)
}

fn check_in(storage: &dyn Storage, directory: &str, this: ClusterId) -> Result<bool, CannotClaim> {
    let mut is_own = false;
    for name in storage.list("")? {
        match name.strip_prefix(MARK).and_then(|id| id.parse::<ClusterId>().ok()) {
            Some(owner) if owner != this => {
                return Err(CannotClaim::Other { directory: directory.to_owned(), owner, this });
            }
            owner => is_own |= owner.is_some(),
        }
    }
    Ok(is_own)
}

/// Marks a directory as this cluster's, unless another's mark is there. The mark is durable then. Blocks.
pub(crate) fn claim(places: &Places, directory: &str, this: ClusterId) -> Result<(), CannotClaim> {
    if Home::of(directory) == Home::Cluster {
        return Ok(());
    }
    let storage = places.open(directory)?;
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
pub(crate) fn take_over(places: &Places, directory: &str, from: ClusterId, this: ClusterId) -> Result<(), CannotClaim> {
    let storage = places.open(directory)?;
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
    use perennial_state::is_mark;

    use super::*;

    const A: ClusterId = ClusterId::from_bytes([1; 16]);
    const B: ClusterId = ClusterId::from_bytes([2; 16]);

    #[test]
    fn a_directory_is_of_the_cluster_that_claims_it_first_and_of_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let job = directory.path().join("all/job");
        let path = job.to_str().unwrap();
        assert!(
            matches!(check(&Places::default(), path, A), Ok(false)) && !directory.path().join("all").exists(),
            "looking makes nothing"
        );
        claim(&Places::default(), path, A).unwrap();
        claim(&Places::default(), path, A).unwrap();
        assert!(matches!(check(&Places::default(), path, A), Ok(true)));
        for refused in [check(&Places::default(), path, B).map(drop), claim(&Places::default(), path, B)] {
            let text = refused.unwrap_err().to_string();
            assert!(text.contains(&format!("belong to cluster {A}, and this is cluster {B}")), "{text}");
        }
        let names: Vec<_> = std::fs::read_dir(&job).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, [format!("cluster-{A}").as_str()]);
        assert!(is_mark(names[0].to_str().unwrap()) && !is_mark("cluster-a"));
    }

    /// What another cluster has marked at the same moment is nobody's.
    #[test]
    fn a_directory_with_two_marks_is_used_by_neither() {
        let directory = tempfile::tempdir().unwrap();
        for cluster in [A, B] {
            std::fs::write(directory.path().join(format!("cluster-{cluster}")), "").unwrap();
        }
        for cluster in [A, B] {
            let refused = claim(&Places::default(), directory.path().to_str().unwrap(), cluster);
            assert!(matches!(refused, Err(CannotClaim::Other { this, .. }) if this == cluster));
        }
    }

    #[test]
    fn a_directory_that_was_taken_over_is_no_longer_the_first_ones() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        claim(&Places::default(), path, A).unwrap();
        take_over(&Places::default(), path, A, B).unwrap();
        assert!(matches!(check(&Places::default(), path, B), Ok(true)));
        assert!(matches!(claim(&Places::default(), path, A), Err(CannotClaim::Other { owner: B, .. })));
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_an_error_of_the_storage() {
        assert!(matches!(claim(&Places::default(), "/proc/nowhere", A), Err(CannotClaim::Storage(_))));
    }
}
