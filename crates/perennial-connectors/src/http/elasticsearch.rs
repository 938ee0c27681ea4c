//! Writes to Elasticsearch and OpenSearch through the bulk API, at least once.

mod batch;
mod cause;
mod mapping;
mod response;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use perennial::{DataStream, DataStreamSink, JobError, Record, UserError};
use ureq::http::{HeaderMap, HeaderValue, header};

pub use batch::{BulkAction, BulkOperation};

use super::client::{Certificates, Client, agent, parse_url};
use crate::DeliveryGuarantee;
use crate::pauses::PAUSES;
use writer::{BulkWriter, Emit};

const NAME: &str = "Elasticsearch Sink";

const BULK_PATH: &str = "_bulk?filter_path=items.*.status,items.*.error";

/// Sends one [`BulkAction`] for each record to Elasticsearch 7 or 8, or to OpenSearch.
///
/// The changes of a document keep their order if they reach the same subtask. A document that the server rejects fails the job.
pub struct ElasticsearchSink<T> {
    emit: Emit<T>,
    settings: Settings,
}

#[derive(Clone)]
struct Settings {
    hosts: Vec<String>,
    authorization: Option<String>,
    certificates: Certificates,
    timeout: Duration,
    batch_size: usize,
    batch_bytes: usize,
    batch_interval: Duration,
    backoff: Vec<Duration>,
    skips_rejected: bool,
    /// Follows the error for a rejected document.
    advice: String,
    guarantee: Option<DeliveryGuarantee>,
}

impl<T> ElasticsearchSink<T> {
    /// `hosts` are URLs such as `http://localhost:9200`, and take turns after failures.
    pub fn new(
        hosts: impl IntoIterator<Item = impl Into<String>>,
        emit: impl Fn(&T) -> Result<BulkAction, UserError> + Send + Sync + 'static,
    ) -> Self {
        let settings = Settings {
            hosts: hosts.into_iter().map(Into::into).collect(),
            authorization: None,
            certificates: Certificates::Verified,
            // The server waits a minute for an unavailable shard. A request that is abandoned earlier could overwrite newer changes.
            timeout: Duration::from_secs(90),
            batch_size: 1000,
            batch_bytes: 2 << 20,
            batch_interval: Duration::from_secs(1),
            backoff: PAUSES.to_vec(),
            skips_rejected: false,
            advice: String::new(),
            guarantee: None,
        };
        Self { emit: Arc::new(emit), settings }
    }

    /// Uses basic authentication.
    pub fn with_credentials(mut self, username: &str, password: &str) -> Self {
        self.settings.authorization =
            Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{username}:{password}"))));
        self
    }

    /// Accepts any TLS certificate.
    pub fn without_certificate_verification(mut self) -> Self {
        self.settings.certificates = Certificates::Ignored;
        self
    }

    /// Limits a request with its response. The default is 90 seconds.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// Sends a batch when it has this many actions. The default is 1,000.
    pub fn with_batch_size(mut self, actions: usize) -> Self {
        self.settings.batch_size = actions;
        self
    }

    /// Sends a batch when it has this size. The default is 2 MiB.
    pub fn with_batch_bytes(mut self, bytes: usize) -> Self {
        self.settings.batch_bytes = bytes;
        self
    }

    /// Sends a batch at this interval. The default is one second.
    pub fn with_batch_interval(mut self, interval: Duration) -> Self {
        self.settings.batch_interval = interval;
        self
    }

    /// The pauses before retries. The task fails if no action succeeds during all of them. By default they add up to 30 seconds.
    pub fn with_backoff(mut self, pauses: impl IntoIterator<Item = Duration>) -> Self {
        self.settings.backoff = pauses.into_iter().collect();
        self
    }

    /// `AtLeastOnce` allows [`BulkAction::append`], whose documents a retry or restart can repeat. `ExactlyOnce` is not supported.
    pub fn with_delivery_guarantee(mut self, guarantee: DeliveryGuarantee) -> Self {
        self.settings.guarantee = Some(guarantee);
        self
    }

    /// Logs invalid documents and counts them in the metric `numRecordsSendErrors`, instead of failing the job.
    ///
    /// An error that is not known to blame the document is never skipped.
    pub fn skipping_rejected_documents(mut self) -> Self {
        self.settings.skips_rejected = true;
        self
    }

    /// Ends the error for a rejected document with this text. For Perennial's SQL.
    #[doc(hidden)]
    pub fn with_advice(mut self, advice: &str) -> Self {
        self.settings.advice = format!("; {advice}");
        self
    }

    /// Whether the indices with this name or wildcard have a document. For Perennial's SQL.
    #[doc(hidden)]
    pub fn has_documents(&self, indices: &str) -> Result<bool, UserError> {
        let ask = |client: &Client| -> Result<bool, UserError> {
            let (_, status, body) = client.ask(None, &[])?;
            let answer = serde_json::from_slice::<serde_json::Value>(&body?).unwrap_or_default();
            let count = answer.get("count").and_then(serde_json::Value::as_u64);
            Ok(count.ok_or_else(|| format!("{} answers with status {status} and no count", client.server()))? > 0)
        };
        let clients = self.settings.clients(&format!("{indices}/_count?terminate_after=1&ignore_unavailable=true"));
        let none = Err("its hosts or its index are not valid in a URL".into());
        clients.iter().flatten().fold(none, |found, client| found.or_else(|_| ask(client)))
    }
}

impl Settings {
    /// One for each host, unless a host is invalid or there is none.
    fn clients(&self, path: &str) -> Option<Vec<Client>> {
        let mut headers =
            HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"))]);
        if let Some(authorization) = &self.authorization {
            let mut value = HeaderValue::try_from(authorization).ok()?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        let agent = agent(self.timeout, self.certificates);
        let client = |host: &String| {
            let url = format!("{}/{path}", host.trim_end_matches('/'));
            Some(Client::new(parse_url(&url)?, headers.clone(), agent.clone()))
        };
        self.hosts.iter().map(client).collect::<Option<Vec<_>>>().filter(|clients| !clients.is_empty())
    }
}

/// Sinks for Elasticsearch and OpenSearch.
pub trait ElasticsearchSinks<T> {
    /// Applies the action of each record at least once.
    fn sink_to_elasticsearch(&self, sink: ElasticsearchSink<T>) -> DataStreamSink;
}

impl<T: Record> ElasticsearchSinks<T> for DataStream<T> {
    fn sink_to_elasticsearch(&self, ElasticsearchSink { emit, settings }: ElasticsearchSink<T>) -> DataStreamSink {
        let refuse = |problem: &str, remedy: &str| {
            let (operator, problem, remedy) = (NAME.to_owned(), problem.to_owned(), remedy.to_owned());
            self.environment().fail(JobError::Operator { operator, problem, remedy });
            self.discard()
        };
        if settings.guarantee == Some(DeliveryGuarantee::ExactlyOnce) {
            return refuse(
                "Elasticsearch has no transactions",
                "give each document an id, so that a replay overwrites it",
            );
        }
        let Some(clients) = settings.clients(BULK_PATH) else {
            return refuse("an Elasticsearch host is missing or invalid", "use the form https://HOST:PORT");
        };
        let clients = Arc::<[Client]>::from(clients);
        self.sink_to(move |_| BulkWriter::new(Arc::clone(&emit), settings.clone(), Arc::clone(&clients))).name(NAME)
    }
}
