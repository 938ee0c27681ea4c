//! A job that a test steers while it runs.

use std::cell::RefCell;
use std::thread::JoinHandle;

use perennial_runtime::local::{ClientError, JobClient, LocalRun};

use super::{Savepoint, refused};
use crate::{JobError, JobResult, StreamExecutionEnvironment};

/// Runs a job in this process while the test has it take checkpoints, fail and stop.
///
/// It is the job of an environment made by [`StreamExecutionEnvironment::local`], and runs as on a cluster. A failure that the test has not
/// asked for ends it, unless the job names a restart strategy. Dropped, it is cancelled.
///
/// ```
/// use std::time::Duration;
/// use perennial::prelude::*;
/// use perennial::testing::TestJob;
///
/// # fn main() -> Result<(), JobError> {
/// let env = StreamExecutionEnvironment::local();
/// // A long interval, so that only the test and each start trigger checkpoints.
/// env.enable_checkpointing(Duration::from_secs(3600));
/// let results = env.generate(|number| number).rate(10_000.0).key_by(|number| number % 3).count().collect();
///
/// let job = TestJob::start(&env)?;
/// job.checkpoint()?;
/// let before = results.take(); // what the checkpoint has is committed
/// job.fail("Keyed Aggregation", 0)?; // runs again when this returns
/// job.checkpoint()?;
/// let after = results.take();
/// assert!(before.iter().all(|result| !after.contains(result)), "nothing comes twice");
/// let savepoint = job.stop()?;
/// # let _ = savepoint;
/// # Ok(())
/// # }
/// ```
pub struct TestJob {
    client: JobClient,
    /// None once its end was told.
    thread: RefCell<Option<JoinHandle<Result<JobResult, JobError>>>>,
    /// It may have to begin anew.
    _from: Option<Savepoint>,
}

impl TestJob {
    /// Starts what was built. It can be started again.
    pub fn start(env: &StreamExecutionEnvironment) -> Result<Self, JobError> {
        Self::run(env, None)
    }

    /// As [`start`](Self::start), and goes on from a savepoint, also at another parallelism.
    pub fn start_from(savepoint: &Savepoint, env: &StreamExecutionEnvironment) -> Result<Self, JobError> {
        savepoint.restore_into(env);
        Self::run(env, Some(savepoint.clone()))
    }

    fn run(env: &StreamExecutionEnvironment, from: Option<Savepoint>) -> Result<Self, JobError> {
        let job = env.executable()?;
        let run = LocalRun::new(env.effective_options()).ending_with_first_failure();
        let client = run.client();
        let run = move || Ok(JobResult::new(&job.graph, &run.run(&job)?));
        let thread = std::thread::Builder::new().name("job".to_owned()).spawn(run).map_err(JobError::other)?;
        Ok(Self { client, thread: RefCell::new(Some(thread)), _from: from })
    }

    /// Takes a checkpoint. It is complete when this returns, and the sinks have committed what they wrote before it, but for those that do
    /// so on threads of their own.
    pub fn checkpoint(&self) -> Result<(), JobError> {
        self.answer(self.client.checkpoint().map(drop))
    }

    /// Takes a savepoint. The job goes on.
    pub fn savepoint(&self) -> Result<Savepoint, JobError> {
        self.answer(Savepoint::take(|directory| self.client.savepoint(directory)))
    }

    /// Stops the job with a savepoint. Another one can [begin with that](Self::start_from).
    pub fn stop(self) -> Result<Savepoint, JobError> {
        self.stop_with_result().map(|(savepoint, _)| savepoint)
    }

    /// As [`stop`](Self::stop), and also returns how the job went.
    pub fn stop_with_result(self) -> Result<(Savepoint, JobResult), JobError> {
        let savepoint = self.answer(Savepoint::take(|directory| self.client.stop(directory, false)))?;
        Ok((savepoint, self.join()?))
    }

    /// Makes one subtask fail, and waits until the job runs again, from its last checkpoint. `operator` is a part of the name of its vertex,
    /// which consists of the names of its operators.
    pub fn fail(&self, operator: &str, subtask: u32) -> Result<(), JobError> {
        self.answer(self.client.fail(operator, subtask))
    }

    /// Makes every task fail, as when the process dies, and waits until the job runs again, from its last checkpoint.
    pub fn fail_all(&self) -> Result<(), JobError> {
        self.answer(self.client.fail_all())
    }

    /// Whether the job has finished or failed, so that [`wait`](Self::wait) returns at once.
    pub fn has_ended(&self) -> bool {
        self.thread.borrow().as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Waits for the end of the job.
    pub fn wait(self) -> Result<JobResult, JobError> {
        self.join()
    }

    /// Cancels the job and waits for its end.
    pub fn cancel(self) -> Result<JobResult, JobError> {
        self.client.cancel();
        self.join()
    }

    /// What a job says that has failed is how.
    fn answer<T>(&self, answer: Result<T, ClientError>) -> Result<T, JobError> {
        if let Err(ClientError::Ended) = answer {
            self.join()?;
        }
        answer.map_err(refused)
    }

    fn join(&self) -> Result<JobResult, JobError> {
        let Some(thread) = self.thread.take() else { return Err(refused(ClientError::Ended)) };
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl Drop for TestJob {
    fn drop(&mut self) {
        self.client.cancel();
        // How it ended is for those who have waited.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
