//! Clients that submit, read and cancel jobs through all members, for the check of linearizability.
//!
//! Their job is the sample `idle`. It wants more slots than there are, so no task of it ever starts.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_client::{CancelJobError, DispatcherGateway, Prepared, SubmitJob, SubmitJobError, query};
use perennial_types::{JobId, JobStatus, RequestId, lock};
use tokio::time::{sleep, timeout};

use crate::evidence::{Answer, Life, Request, What};
use crate::journal::Journal;
use crate::watch::{ANSWER_LIMIT, Member};

/// The newest jobs are read again and again.
const JOBS_READ: usize = 8;

/// Time between two reads at one member.
const READ_EVERY: Duration = Duration::from_millis(50);

/// Time after all members have refused a request.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// One writer, and a reader for each member.
#[derive(Clone)]
pub(crate) struct Clients {
    members: Vec<Member>,
    journal: Journal,
    /// Jobs whose submission was acknowledged, the newest first.
    jobs: Arc<Mutex<VecDeque<JobId>>>,
    is_stopping: Arc<Mutex<bool>>,
}

/// Why a request is sent again.
struct NoAnswer;

impl Clients {
    pub(crate) fn new(members: &[Member], journal: &Journal) -> Self {
        Self { members: members.to_vec(), journal: journal.clone(), jobs: Arc::default(), is_stopping: Arc::default() }
    }

    /// The writer ends when its job is cancelled.
    pub(crate) fn stop(&self) {
        *lock(&self.is_stopping) = true;
    }

    /// Submits a job twice under one request id, lets it live for `pause`, and cancels it; again and again.
    pub(crate) async fn write(self, prepared: Prepared, pause: Duration) {
        let mut graph = prepared.plan.graph;
        "chaos client".clone_into(&mut graph.name);
        let (artifact, plan) = (prepared.artifact.digest(), prepared.request);
        let template = SubmitJob { request: RequestId::random(), job: None, artifact, plan, graph, restore: None };
        for turn in (0..).take_while(|_| !*lock(&self.is_stopping)) {
            let submission = SubmitJob { request: RequestId::random(), ..template.clone() };
            let submit = async |member: Member| {
                member.client.submit_job(submission.clone()).await.map_err(|error| {
                    if !matches!(error, SubmitJobError::Unavailable(_)) {
                        self.journal
                            .now()
                            .broken
                            .get_or_insert(format!("the cluster refused a job that a test client submitted: {error}"));
                    }
                    NoAnswer
                })
            };
            let (job, request) = self.insist(turn, submit).await;
            self.record(request, job, Answer::Submitted);
            self.journal.now().waiting = Some(job);
            {
                let mut jobs = lock(&self.jobs);
                jobs.push_front(job);
                jobs.truncate(JOBS_READ);
            }
            self.read(turn + 1, job).await;
            sleep(pause).await;
            let (again, request) = self.insist(turn + 1, submit).await;
            self.record(request, job, Answer::SubmittedAgain(again.to_string()));

            let id = RequestId::random();
            self.record((self.journal.us(), 0, String::new()), job, Answer::Cancelling);
            let cancel = async |member: Member| match member.client.cancel_job(job, id).await {
                Err(CancelJobError::Unavailable(_)) => Err(NoAnswer),
                Err(CancelJobError::UnknownJob { .. }) => Ok(Answer::Read(Life::Unknown)),
                _ => Ok(Answer::Cancelled),
            };
            let (answer, request) = self.insist(turn + 2, cancel).await;
            self.record(request, job, answer);
            self.journal.now().waiting = None;
            self.read(turn, job).await;
        }
    }

    /// Reads through one member. Every second read is of the newest job.
    pub(crate) async fn read_on(self, member: usize) {
        for turn in 0.. {
            let job = lock(&self.jobs).get(if turn % 2 == 0 { 0 } else { turn / 2 % JOBS_READ }).copied();
            if let Some(job) = job {
                self.read(member, job).await;
            }
            sleep(READ_EVERY).await;
        }
    }

    /// A read without an answer shows nothing, and is not noted.
    async fn read(&self, turn: usize, job: JobId) {
        let (began_us, Some(member)) = (self.journal.us(), self.members.get(turn % self.members.len())) else { return };
        let life = match member.ask(query::Job(job)).await.map(|job| job.map(|job| job.summary.status)) {
            None => return,
            Some(None) => Life::Unknown,
            Some(Some(JobStatus::Cancelling | JobStatus::Canceled)) => Life::Cancelled,
            Some(Some(_)) => Life::Alive,
        };
        self.record((began_us, 1, member.endpoint.clone()), job, Answer::Read(life));
    }

    /// Asks one member after the other until one answers. Also gives the time of the first try, the tries, and who has answered.
    async fn insist<T, F>(&self, turn: usize, ask: impl Fn(Member) -> F) -> (T, (u64, u32, String))
    where
        F: Future<Output = Result<T, NoAnswer>>,
    {
        let (began_us, mut tries) = (self.journal.us(), 0);
        loop {
            for member in self.members.iter().cycle().skip(turn % self.members.len()).take(self.members.len()) {
                tries += 1;
                if let Ok(Ok(answer)) = timeout(ANSWER_LIMIT, ask(member.clone())).await {
                    return (answer, (began_us, tries, member.endpoint.clone()));
                }
            }
            sleep(RETRY_AFTER).await;
        }
    }

    fn record(&self, (began_us, tries, endpoint): (u64, u32, String), job: JobId, answer: Answer) {
        let mut now = self.journal.now();
        let member = now.views.get(&endpoint).map_or(endpoint, |view| view.member.clone());
        now.record(What::Request(Request { began_us, tries, member, job: job.to_string(), answer }));
    }
}
