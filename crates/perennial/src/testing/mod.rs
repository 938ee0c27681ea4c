//! Tests of jobs and of their parts, in the test's own process or under `perennial chaos`.
//!
//! | To test | Use |
//! | --- | --- |
//! | what a job makes of given records | [`StreamExecutionEnvironment::local`](crate::StreamExecutionEnvironment::local) and [`execute_and_collect`](crate::DataStream::execute_and_collect) |
//! | a function, by single records, watermarks and times | [`Harness`] |
//! | late records in a whole job | [`records`] |
//! | checkpoints, failures, savepoints | [`TestJob`] |
//! | a job on a real cluster whose processes are killed | [`Verifier`] and `perennial chaos` |

mod harness;
mod records;
#[doc(hidden)]
pub mod stepped;
mod test_job;
mod verifier;

use std::sync::Arc;

use perennial_runtime::local::{ClientError, Snapshot, TemporaryDirectory};
use perennial_types::config::options;

pub use harness::Harness;
pub use records::{TestRecords, records};
pub use test_job::TestJob;
pub use verifier::Verifier;
#[doc(hidden)]
pub use verifier::wire;
pub use verifier::wire::PARTITIONS;

use crate::{JobError, StreamExecutionEnvironment};

/// A savepoint of a job or function under test. Its files go with the last clone, and with the last job that has begun with it.
#[derive(Debug, Clone)]
pub struct Savepoint {
    location: String,
    _directory: Arc<TemporaryDirectory>,
}

impl Savepoint {
    /// Has one taken below a temporary directory.
    fn take(take: impl FnOnce(&str) -> Result<Snapshot, ClientError>) -> Result<Self, ClientError> {
        let directory = TemporaryDirectory::new();
        let directory =
            directory.map_err(|error| ClientError::Refused(format!("cannot create a directory: {error}")))?;
        let location = take(&directory.path().display().to_string())?.location;
        Ok(Self { location, _directory: Arc::new(directory) })
    }

    /// Has the job that is built in an environment begin with it.
    fn restore_into(&self, env: &StreamExecutionEnvironment) {
        env.set_option(options::STATE_RECOVERY_PATH.key, &self.location);
    }
}

/// Why a test did not get what it has asked a job for.
fn refused(error: ClientError) -> JobError {
    let remedy = match &error {
        ClientError::Ended => "give the job an unbounded source, or use `wait`",
        ClientError::TimedOut(_) => "check whether a task is blocked in one of the job's functions",
        ClientError::Refused(_) => "check the job's log output",
    };
    JobError::job(error.to_string(), remedy)
}
