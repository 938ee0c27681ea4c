//! Reads of jobs, and how old what they find may be.
//!
//! A read is linearizable whichever member is asked. When there is no leader to ask, as while one is elected, the asked
//! member answers from what it has applied and says so in its headers. With `?stale=true` it does so at once; with
//! `?stale=false` the request is refused instead.

use std::collections::BTreeMap;

use perennial_client::{Ask, DispatcherGateway, JobDetails, JobSummary, Stale, StateAge, Unavailable, query};

use crate::answer::{Answer, Refusal, job_id};

/// What was read.
pub(crate) struct Read<T> {
    pub(crate) value: T,
    age: Option<StateAge>,
}

impl<T> Read<T> {
    /// Whether no leader was asked.
    pub(crate) fn is_stale(&self) -> bool {
        self.age.is_some()
    }

    /// Answers with what is made of it.
    pub(crate) fn answer<'a, A>(&'a self, make: impl FnOnce(&'a T) -> A) -> Answer<A> {
        Answer { value: make(&self.value), age: self.age }
    }

    /// The same where what was asked for may not be there.
    pub(crate) fn try_answer<'a, A>(
        &'a self,
        make: impl FnOnce(&'a T) -> Result<A, Refusal>,
    ) -> Result<Answer<A>, Refusal> {
        Ok(Answer { value: make(&self.value)?, age: self.age })
    }
}

/// How old an answer may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wanted {
    /// As new as there is: stale only while nothing newer can be had.
    Newest,
    /// Up to date, or none.
    UpToDate,
    /// What the asked member has applied.
    Applied,
}

fn wanted(parameters: &BTreeMap<String, String>) -> Result<Wanted, Refusal> {
    match parameters.get("stale").map(String::as_str) {
        None => Ok(Wanted::Newest),
        Some("true" | "") => Ok(Wanted::Applied),
        Some("false") => Ok(Wanted::UpToDate),
        Some(other) => {
            Err(Refusal::bad_request(format!("the query parameter stale `{other}` is invalid: expected true or false")))
        }
    }
}

async fn read<T>(
    wanted: Wanted,
    newest: impl Future<Output = Result<T, Unavailable>>,
    applied: impl Future<Output = Result<Stale<T>, Unavailable>>,
) -> Result<Read<T>, Refusal> {
    let (value, age) = match wanted {
        Wanted::Applied => applied.await.map(|Stale { value, age }| (value, Some(age)))?,
        Wanted::UpToDate => (newest.await?, None),
        Wanted::Newest => query::newest(newest, applied).await?,
    };
    Ok(Read { value, age })
}

/// Every job that is listed.
pub(crate) async fn jobs(
    gateway: &dyn DispatcherGateway,
    parameters: &BTreeMap<String, String>,
) -> Result<Read<Vec<JobSummary>>, Refusal> {
    read(wanted(parameters)?, gateway.ask(query::Jobs), gateway.ask(query::AppliedJobs)).await
}

/// The job with the id of a path.
pub(crate) async fn job(
    gateway: &dyn DispatcherGateway,
    id: &str,
    parameters: &BTreeMap<String, String>,
) -> Result<Read<JobDetails>, Refusal> {
    let job = job_id(id)?;
    let Read { value, age } =
        read(wanted(parameters)?, gateway.ask(query::Job(job)), gateway.ask(query::AppliedJob(job))).await?;
    Ok(Read { value: value.ok_or_else(|| Refusal::no_such_job(job))?, age })
}
