//! What a page may ask, and how it speaks to its reader.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Uri, header};
use perennial_client::RequestError;
use perennial_client::query::{self, JobActivity, JobOverview};
use perennial_client::request::{MaskedCatalog, Outages, SendRequest, TaskManagerVersions};
use perennial_client::{Ask, DispatcherGateway, JobSummary, Members, Stale, StateAge, TaskManagerSummary, Unavailable};
use perennial_security::Role;
use perennial_types::deployment::DeploymentStatus;
use perennial_types::sql_catalog::Catalog;
use perennial_types::{Configuration, JobId, TaskManagerId, VertexId, first_page};
use tokio::sync::OnceCell;

use crate::Ui;
use crate::faults::Faults;
use crate::history::History;
use crate::rest::Rest;
use crate::series::Series;

/// Time that a page waits for the leader. Without an answer it shows what this JobManager knows, and that there is no leader.
pub(crate) const PATIENCE: Duration = Duration::from_millis(700);

/// Everything that a page is made from, besides its address.
pub(crate) struct Context<'a> {
    pub(crate) gateway: &'a dyn DispatcherGateway,
    pub(crate) rest: &'a Rest,
    pub(crate) members: &'a Members,
    /// Options of the JobManager that serves the page.
    pub(crate) config: &'a Configuration,
    /// A history server has none.
    pub(crate) has_cluster: bool,
    pub(crate) history: &'a History,
    pub(crate) series: &'a Series,
    pub(crate) faults: &'a Faults,
    pub(crate) language: Language,
    /// Where links of the page begin.
    pub(crate) base: String,
    /// Only for the frame: sections are shared by all readers.
    pub(crate) role: Option<Role>,
    // The page and the frame around it show the same of these.
    jobs: OnceCell<Result<Known<Vec<JobSummary>>, Unavailable>>,
    taskmanagers: OnceCell<Result<Vec<TaskManagerSummary>, Unavailable>>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(ui: &'a Ui, reader: &Reader) -> Self {
        Self {
            gateway: &*ui.gateway,
            rest: &ui.rest,
            members: &ui.members,
            config: &ui.config,
            has_cluster: ui.has_cluster,
            history: &ui.history,
            series: &ui.series,
            faults: &ui.faults,
            language: reader.language,
            base: reader.base.clone(),
            role: reader.role,
            jobs: OnceCell::new(),
            taskmanagers: OnceCell::new(),
        }
    }

    /// Running and ended jobs.
    pub(crate) async fn jobs(&self) -> Result<Known<Vec<JobSummary>>, Unavailable> {
        let ask = async || {
            let jobs = query::newest(self.ask_leader(query::Jobs), self.gateway.ask(query::AppliedJobs)).await;
            jobs.map(|(value, age)| Known { value, age })
        };
        self.jobs.get_or_init(ask).await.clone()
    }

    /// One job, with the subtasks of this vertex; `None` when there is no such job.
    pub(crate) async fn job(
        &self,
        job: JobId,
        vertex: Option<VertexId>,
    ) -> Result<Known<Option<JobOverview>>, Unavailable> {
        let applied = async {
            let Stale { value, age } = self.gateway.ask(query::AppliedJob(job)).await?;
            Ok(Stale { value: value.map(|job| job.overview(vertex, &[])), age })
        };
        let (value, age) = query::newest(self.ask_leader(query::Overview(job, vertex)), applied).await?;
        Ok(Known { value, age })
    }

    /// What the jobs do that have not ended. Only a leader knows.
    pub(crate) async fn activity(&self) -> BTreeMap<JobId, JobActivity> {
        self.ask_leader(query::Activity).await.unwrap_or_default()
    }

    /// Registered TaskManagers, whom only a leader knows.
    pub(crate) async fn taskmanagers(&self) -> Result<Vec<TaskManagerSummary>, Unavailable> {
        self.taskmanagers.get_or_init(|| self.ask_leader(query::TaskManagers)).await.clone()
    }

    /// The versions of the TaskManagers.
    pub(crate) async fn taskmanager_versions(&self) -> BTreeMap<TaskManagerId, String> {
        Self::with_timeout(async { Ok(self.gateway.request(TaskManagerVersions).await?) }).await.unwrap_or_default()
    }

    /// The record of outages, which needs no leader.
    pub(crate) async fn outages(&self) -> query::Outages {
        self.gateway.request(Outages).await.unwrap_or_default()
    }

    /// Asks the leader, and does not wait long for one.
    pub(crate) async fn ask_leader<Q: query::Question>(&self, question: Q) -> Result<Q::Answer, Unavailable> {
        Self::with_timeout(self.gateway.ask(question)).await
    }

    /// The autoscaler's decisions for a job.
    pub(crate) async fn autoscaling(&self, job: JobId) -> Result<Option<query::Autoscaling>, Unavailable> {
        Self::with_timeout(self.gateway.autoscaling(job)).await
    }

    /// All deployments. Only a leader knows them, and a history server has none.
    pub(crate) async fn deployments(&self) -> Result<Vec<DeploymentStatus>, Unavailable> {
        if self.has_cluster { Self::with_timeout(self.gateway.deployments()).await } else { Ok(Vec::new()) }
    }

    /// The SQL catalog without its secrets.
    pub(crate) async fn catalog(&self) -> Result<Catalog, RequestError> {
        Self::with_timeout(async { Ok(self.gateway.request(MaskedCatalog).await) }).await?
    }

    /// The leader's verdict.
    pub(crate) async fn health(&self) -> Result<query::ClusterHealth, Unavailable> {
        Self::with_timeout(self.gateway.health()).await
    }

    async fn with_timeout<T>(request: impl Future<Output = Result<T, Unavailable>>) -> Result<T, Unavailable> {
        let answer = tokio::time::timeout(PATIENCE, request).await;
        answer.unwrap_or_else(|_| {
            Err(Unavailable::NoLeader { reason: format!("no answer within {} ms", PATIENCE.as_millis()) })
        })
    }

    /// The text in the reader's language.
    pub(crate) fn text(&self, english: &'static str, chinese: &'static str) -> &'static str {
        match self.language {
            Language::English => english,
            Language::Chinese => chinese,
        }
    }
}

/// What is known now: from the leader, or without one what this JobManager has applied.
#[derive(Clone)]
pub(crate) struct Known<T> {
    pub(crate) value: T,
    /// How old it may be; `None` when the leader has answered.
    pub(crate) age: Option<StateAge>,
}

/// Who reads a page.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    pub(crate) language: Language,
    /// Where the first page is for them.
    pub(crate) base: String,
    /// The role of their token; `None` without one. The guard of the REST port enforces it; pages only hide the buttons.
    pub(crate) role: Option<Role>,
}

impl Reader {
    /// Who has sent a request.
    pub(crate) fn of(headers: &HeaderMap, uri: &Uri) -> Self {
        let taken = headers.get("x-forwarded-prefix").and_then(|taken| taken.to_str().ok());
        Self { language: Language::of(headers), base: first_page(taken, uri.path()), role: None }
    }
}

impl<S: Sync> FromRequestParts<S> for Reader {
    type Rejection = Infallible;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let role = request.extensions.get::<Role>().copied();
        Ok(Self { role, ..Self::of(&request.headers, &request.uri) })
    }
}

/// Languages of the pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Language {
    English,
    /// Traditional Chinese.
    Chinese,
}

impl Language {
    /// The language that a browser asks for.
    fn of(headers: &HeaderMap) -> Self {
        let wanted = headers.get(header::ACCEPT_LANGUAGE).and_then(|wanted| wanted.to_str().ok()).unwrap_or_default();
        let first = wanted.split(',').map(str::trim).find(|tag| tag.starts_with("en") || tag.starts_with("zh"));
        if first.is_some_and(|tag| tag.starts_with("zh")) { Self::Chinese } else { Self::English }
    }

    /// As HTML has it.
    pub(crate) fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh-Hant",
        }
    }
}
