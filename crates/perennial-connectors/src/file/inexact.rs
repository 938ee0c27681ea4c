//! What is said when parts are not as a job needs them that goes on from a savepoint or checkpoint of another one.

use std::path::{Path, PathBuf};

use perennial::{PreparedOutput, UserError};

use super::FileError;
use crate::start::Start;
use crate::turn::Written;

impl Start {
    /// A job has finished parts of which the restored checkpoint knows nothing. This job would write their records again. `later` is the
    /// number of parts that are named after later checkpoints: readers may have taken others away.
    pub(super) fn refuse_written(
        &self,
        directory: &Path,
        since: &Written,
        later: usize,
        checkpoint: u64,
    ) -> Result<(), UserError> {
        let job = self.origin().and_then(|origin| origin.job);
        let of_job = job.map(|job| format!(" of job {job}")).unwrap_or_default();
        if since.is_end {
            return self.refuse(&format!(
                "records between the checkpoints {} and {checkpoint}{of_job} may be missing in {}: another job has \
                 resumed from the earlier of these checkpoints, and has discarded an unknown number of records. Write \
                 into another directory, or {}",
                since.checkpoint,
                directory.display(),
                self.where_to_start(),
            ));
        }
        let count = match later {
            0 => "the number of records is unknown".to_owned(),
            _ => format!("the directory has {} from later checkpoints", parts(later)),
        };
        self.refuse(&format!(
            "{} has parts of job {} with records from after checkpoint {checkpoint}{of_job}, which this job would write again; {count}. Write \
             into another directory, or {}",
            directory.display(),
            since.turn.job(),
            self.where_to_start(),
        ))
    }

    /// Finished parts have records from after what is restored, which the job would write again.
    pub(super) fn refuse_doubled(&self, directory: &Path, since: &[PathBuf], checkpoint: u64) -> Result<(), UserError> {
        let Some(first) = since.iter().min() else { return Ok(()) };
        let job = self.origin().and_then(|origin| origin.job);
        let of_job = job.map(|job| format!(" of job {job}")).unwrap_or_default();
        let what = match self.output() {
            // The job may have gone back behind its savepoint, and have come less far since.
            PreparedOutput::Doubtful => {
                format!("from checkpoints after {checkpoint}{of_job}, whose records this job may write again")
            }
            PreparedOutput::Promised | PreparedOutput::Committed => {
                format!("with records from after checkpoint {checkpoint}{of_job}, which this job would write again")
            }
        };
        self.refuse(&format!(
            "{} has {} {what}; the first is {}. Write into another directory, or {}",
            directory.display(),
            parts(since.len()),
            first.display(),
            self.where_to_start(),
        ))
    }

    /// Parts are nowhere that what is restored counts on.
    pub(super) fn refuse_lost(&self, count: usize, first: &FileError) -> Result<(), UserError> {
        let cause = self.cause_of_loss().map(|cause| format!(". {cause}")).unwrap_or_default();
        self.refuse(&format!("the records of {} would be missing: {first}{cause}", parts(count)))
    }
}

fn parts(count: usize) -> String {
    if count == 1 { "a part".to_owned() } else { format!("{count} parts") }
}
