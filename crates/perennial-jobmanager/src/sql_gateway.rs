//! The sessions of the SQL gateway. Requests only change a [`session`] in the log; its [`driver`] carries the statements out.
//!
//! A new leader therefore resumes every statement. Only the times of the last requests are in memory.

mod driver;
pub mod runner;
mod session;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_base::{BoxFuture, boxed};
use perennial_meta::{Command, Outcome, StateReader};
use perennial_rpc::dispatcher::sql::{Ending, Output, SessionAction, SessionRequest, SessionResponse};
use perennial_rpc::dispatcher::{ErrorCode, RequestError, Unavailable};
use perennial_rpc::taskmanager::{Finding, Inquiry, LogName};
use perennial_types::config::options;
use perennial_types::sql_result::{FILE_PREFIX, Page, PageRequest};
use perennial_types::{RequestId, lock};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::dispatcher::Dispatcher;
use crate::dispatcher::snapshots::result_vertex;
use crate::error::{unreadable, unwritten};
use crate::job_master::masters::Masters;
use crate::leadership::Leadership;
use crate::resource_manager::taskmanagers::TaskManagers;
use crate::settings::{Settings, SqlGatewayLimits};
use crate::tasks::to_the_end;
pub(crate) use driver::supervise;
use runner::SessionState;
use session::{Operation, Phase, Session, check_size, query_job};

/// How long a request waits for rows. Flink's clients ask again at once.
const FETCH_WAIT: Duration = Duration::from_secs(1);
const FETCH_INTERVAL: Duration = Duration::from_millis(40);

/// Attempts at changing a session that other requests change too.
const ATTEMPTS: usize = 16;

pub(crate) struct SqlGateway {
    leadership: Arc<Leadership>,
    limits: SqlGatewayLimits,
    /// Cancels the jobs of queries.
    dispatcher: Arc<Dispatcher>,
    /// Finds the task that has the rows of a query.
    masters: Arc<Masters>,
    /// Reads those rows.
    taskmanagers: Arc<TaskManagers>,
    activity: Mutex<Activity>,
    /// Woken when a session may have been created.
    opened: Notify,
    /// Held while a session is counted and created.
    opening: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Activity {
    /// The last request of each session that has a driver, and what wakes the driver.
    sessions: BTreeMap<RequestId, (Instant, Arc<Notify>)>,
    /// Each admitted query, with when this leader first saw its job and when its result was last read.
    queries: BTreeMap<RequestId, Option<(Instant, Instant)>>,
}

type Update<'a> = &'a (dyn Fn(&mut Session) -> Result<(), RequestError> + Sync);

impl SqlGateway {
    pub(crate) fn new(
        leadership: &Arc<Leadership>,
        settings: &Arc<Settings>,
        dispatcher: &Arc<Dispatcher>,
        masters: &Arc<Masters>,
        taskmanagers: &Arc<TaskManagers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            leadership: Arc::clone(leadership),
            limits: settings.sql_gateway.clone(),
            dispatcher: Arc::clone(dispatcher),
            masters: Arc::clone(masters),
            taskmanagers: Arc::clone(taskmanagers),
            activity: Mutex::default(),
            opened: Notify::new(),
            opening: tokio::sync::Mutex::default(),
        })
    }

    fn state(&self) -> StateReader {
        self.leadership.meta.state()
    }

    /// Answers a request of the gateway's REST API.
    pub(crate) async fn handle(self: &Arc<Self>, request: SessionRequest) -> Result<SessionResponse, RequestError> {
        let this = Arc::clone(self);
        to_the_end(boxed(async move { this.act_on_session(request).await })).await
    }

    async fn act_on_session(&self, request: SessionRequest) -> Result<SessionResponse, RequestError> {
        let SessionRequest { session: id, owner, action } = request;
        self.leadership.meta.read_barrier().await.map_err(unwritten)?;
        let owned = self.owned_session(id, &owner);
        match action {
            SessionAction::Open { properties, is_read_only } => self.open(id, owner, properties, is_read_only).await?,
            SessionAction::Options => return Ok(SessionResponse::Options(owned?.state.options)),
            // The first attempt at this request may have closed it.
            SessionAction::Close if matches!(owned, Err(RequestError::Refused { .. })) => {}
            SessionAction::Close => {
                owned?;
                self.close_session(id).await?;
            }
            SessionAction::Execute(operation, statement) => {
                owned?;
                self.update_session(id, &|session| session.add(operation, &statement)).await?;
            }
            SessionAction::Status(operation) => return Ok(status(phase(owned?, operation)?)),
            SessionAction::Cancel(operation) => {
                phase(owned?, operation)?;
                self.update_operation(id, operation, &Operation::cancel).await?;
                return Ok(status(phase(self.owned_session(id, &owner)?, operation)?));
            }
            SessionAction::CloseOperation(operation) => {
                owned?;
                self.update_operation(id, operation, &Operation::close).await?;
            }
            SessionAction::Fetch { operation, token, is_plain_text } => {
                let request = PageRequest { job: query_job(operation), token, is_plain_text };
                return self.fetch(id, &owner, operation, request).await;
            }
        }
        Ok(SessionResponse::Done)
    }

    async fn open(
        &self,
        id: RequestId,
        owner: String,
        properties: BTreeMap<String, String>,
        is_read_only: bool,
    ) -> Result<(), RequestError> {
        let state = SessionState { options: properties.clone(), properties, ..SessionState::default() };
        check_size("the options of a session", &state)?;
        let _opening = self.opening.lock().await;
        let open = self.state().sql_sessions().map_err(unreadable)?;
        // Viewers must not be able to lock submitters out.
        let limit = self.limits.sessions_max / if is_read_only { 2 } else { 1 };
        if !open.contains(&id) && open.len() >= limit {
            let key = options::SQL_GATEWAY_SESSIONS_MAX.key;
            let message = format!("the limit of open sessions ({limit}) is reached; close one, or raise {key}");
            return Err(RequestError::refused(ErrorCode::Limit, message));
        }
        let cluster = self.leadership.cluster;
        let session = Session { owner, cluster, state, operations: Vec::new(), is_closed: false };
        let stored = self.store_session(id, 0, &session).await;
        self.opened.notify_one();
        Ok(stored.map(drop)?)
    }

    async fn fetch(
        &self,
        id: RequestId,
        owner: &str,
        operation: RequestId,
        request: PageRequest,
    ) -> Result<SessionResponse, RequestError> {
        let (job, deadline) = (request.job, Instant::now() + FETCH_WAIT);
        loop {
            let response = match phase(self.owned_session(id, owner)?, operation)? {
                Phase::Query { columns } => {
                    if let Some(Some((_, read))) = lock(&self.activity).queries.get_mut(&operation) {
                        *read = Instant::now();
                    }
                    let page = self.read_page(request).await;
                    if page == Page::End {
                        // The job ends after this entry, and a lost response must still be repeatable then.
                        let drained = Phase::Drained { columns: columns.clone(), token: request.token };
                        self.update_operation(id, operation, &|it| it.enter(drained.clone())).await?;
                    }
                    SessionResponse::Page { job, columns, page }
                }
                Phase::Drained { columns, token } => {
                    let refusal = || {
                        Page::Refused(format!(
                            "all rows of the result have been fetched; its last page token is {token}"
                        ))
                    };
                    SessionResponse::Page {
                        job,
                        columns,
                        page: if token == request.token { Page::End } else { refusal() },
                    }
                }
                phase => status(phase),
            };
            let is_empty =
                matches!(response, SessionResponse::Running | SessionResponse::Page { page: Page::Empty, .. });
            if !is_empty || Instant::now() >= deadline {
                return Ok(response);
            }
            sleep(FETCH_INTERVAL).await;
        }
    }

    /// The page is empty while the sink cannot be reached: it may be starting, and the driver notices if the job fails.
    async fn read_page(&self, request: PageRequest) -> Page {
        let read = async {
            let details = self.masters.get(request.job)?.details();
            let sink = result_vertex(&details.graph)?;
            let taskmanager = details.executions.into_iter().find(|it| it.vertex == sink)?.taskmanager?;
            let file = LogName::Named(format!("{FILE_PREFIX}{}", serde_json::to_string(&request).ok()?));
            match self.taskmanagers.inspect(&taskmanager, Inquiry::ReadLog { file, offset: 0 }).await {
                Ok(Some(Finding::Chunk { bytes, .. })) => serde_json::from_slice(&bytes).ok(),
                _ => None,
            }
        };
        boxed(read).await.unwrap_or(Page::Empty)
    }

    /// The open session of this owner. Its idle timeout starts again.
    fn owned_session(&self, id: RequestId, owner: &str) -> Result<Session, RequestError> {
        let found = self.read_session(id)?.filter(|(_, session)| session.owner == owner && !session.is_closed);
        let message = "the session does not exist: it was closed, has expired, or belongs to another access token";
        let (_, session) = found.ok_or_else(|| RequestError::refused(ErrorCode::NotFound, message))?;
        lock(&self.activity).sessions.entry(id).and_modify(|(used, _)| *used = Instant::now());
        Ok(session)
    }

    fn read_session(&self, id: RequestId) -> Result<Option<(u64, Session)>, Unavailable> {
        let Some((index, json)) = self.state().sql_session(id).map_err(unreadable)? else { return Ok(None) };
        Ok(Some((index, serde_json::from_str(&json).map_err(|error| invalid_session(&error))?)))
    }

    /// Returns false if the session has changed since it had this index.
    async fn store_session(&self, id: RequestId, index: u64, session: &Session) -> Result<bool, Unavailable> {
        let json = serde_json::to_string(session).map_err(|error| invalid_session(&error))?;
        let json = (!session.is_closed || !session.operations.is_empty()).then_some(json);
        let written = self.leadership.write(Command::StoreSqlSession { id, index, json }).await?;
        lock(&self.activity).sessions.get(&id).inspect(|(_, changed)| changed.notify_one());
        Ok(written.outcome == Outcome::Done)
    }

    fn update_session<'a>(&'a self, id: RequestId, update: Update<'a>) -> BoxFuture<'a, Result<(), RequestError>> {
        boxed(async move {
            for _ in 0..ATTEMPTS {
                let Some((index, before)) = self.read_session(id)? else { return Ok(()) };
                let mut session = before.clone();
                update(&mut session)?;
                if session.is_closed {
                    session.close();
                }
                session.trim();
                if session == before || self.store_session(id, index, &session).await? {
                    return Ok(());
                }
            }
            let reason = "the session is being changed concurrently by another request; try again".to_owned();
            Err(Unavailable::Store { reason }.into())
        })
    }

    async fn close_session(&self, id: RequestId) -> Result<(), RequestError> {
        let close = |session: &mut Session| {
            session.is_closed = true;
            Ok(())
        };
        self.update_session(id, &close).await
    }

    async fn update_operation(
        &self,
        id: RequestId,
        operation: RequestId,
        change: &(dyn Fn(&mut Operation) + Sync),
    ) -> Result<(), RequestError> {
        let update = |session: &mut Session| {
            session.change(operation, change);
            Ok(())
        };
        self.update_session(id, &update).await
    }

    async fn end_operation(&self, id: RequestId, operation: RequestId, ending: Ending) -> Result<(), RequestError> {
        self.update_operation(id, operation, &|operation| operation.enter(Phase::Ended(ending.clone()))).await
    }
}

/// The error's own text may quote a statement, and thus a password.
fn invalid_session(error: &serde_json::Error) -> Unavailable {
    Unavailable::Store {
        reason: format!(
            "internal error: the stored SQL session is invalid at byte {}; open a new session",
            error.column()
        ),
    }
}

fn phase(session: Session, operation: RequestId) -> Result<Phase, RequestError> {
    let found = session.operations.into_iter().find(|it| it.id == operation && !it.is_closed);
    found
        .map(|it| it.phase)
        .ok_or_else(|| RequestError::refused(ErrorCode::NotFound, "the session has no such operation"))
}

fn status(phase: Phase) -> SessionResponse {
    match phase {
        Phase::Pending(_) | Phase::Waiting(_) => SessionResponse::Running,
        // As in Flink, a query's operation is finished once its result can be fetched.
        Phase::Query { .. } | Phase::Drained { .. } => SessionResponse::Ended(Ending::Finished(Output::default())),
        Phase::Ended(ending) => SessionResponse::Ended(ending),
    }
}
