//! Sends a request until it is answered for good.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use perennial::{Counter, Lease, RuntimeContext, UserError, WriteMode};
use ureq::Agent;
use ureq::http::{HeaderMap, Request, Uri, header};
use ureq::tls::TlsConfig;

use super::answer::{Next, next};
use super::error::HttpError;
use super::transport;
use crate::pauses::{PAUSES, wait};
use crate::tls::provider;

/// Longest pause that a server may ask for. A longer one fails the task, like a server that is gone.
pub(super) const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

/// Bytes of an answer that are read. Some servers say of each record what became of it.
const ANSWER_BYTES_MAX: u64 = 16 << 20;

/// Characters of an answer that an error shows.
const SHOWN_CHARS_MAX: usize = 300;

pub(super) struct Client {
    agent: Agent,
    uri: Uri,
    headers: HeaderMap,
    /// Counts attempts after the first.
    retries: Option<Counter>,
    /// The task with which attempts end.
    task: Option<RuntimeContext>,
    lease: Option<Arc<Lease>>,
}

/// How a request ended that the server did not refuse.
pub(super) enum Sent {
    /// With the body of the answer, unless it broke off.
    Taken(Result<Vec<u8>, ureq::Error>),
    /// It is too large for the server.
    TooLarge,
}

/// What comes next, the status of an answer, and its body.
type Asked = (Next, u16, Result<Vec<u8>, ureq::Error>);

/// Whether a client verifies the certificates of servers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Certificates {
    Verified,
    #[cfg(feature = "elasticsearch")]
    Ignored,
}

/// A connection pool. `timeout` limits a request with its response.
pub(crate) fn agent(timeout: Duration, certificates: Certificates) -> Agent {
    let tls = TlsConfig::builder().disable_verification(certificates != Certificates::Verified);
    let config = Agent::config_builder()
        .timeout_global(Some(timeout))
        .http_status_as_error(false)
        // To follow one is to ask again without the records.
        .max_redirects(0)
        .tls_config(tls.unversioned_rustls_crypto_provider(provider()).build());
    transport::unleased(config.build())
}

pub(crate) fn parse_url(text: &str) -> Option<Uri> {
    text.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
}

impl Client {
    pub(super) fn new(uri: Uri, headers: HeaderMap, agent: Agent) -> Self {
        Self { agent, uri, headers, retries: None, task: None, lease: None }
    }

    /// A client for the same server that sends only under this lease.
    pub(super) fn with_lease(&self, lease: &Arc<Lease>) -> Self {
        let agent = transport::leased(&self.agent, Arc::clone(lease));
        Self { lease: Some(Arc::clone(lease)), ..Self::new(self.uri.clone(), self.headers.clone(), agent) }
    }

    /// Shows how often something had to be sent again, as the metric `retries`. Nothing is once the task has ended.
    pub(super) fn open(&mut self, context: &RuntimeContext) {
        *self = self.with_lease(&Arc::new(context.lease(WriteMode::Append)));
        self.retries = Some(context.metrics().counter("retries"));
        self.task = Some(context.clone());
    }

    pub(super) fn send(&self, key: &str, body: &[u8], can_halve: bool) -> Result<Sent, HttpError> {
        let mut pauses = PAUSES.into_iter();
        loop {
            let (wanted, problem): (_, UserError) = match self.ask(Some(key), body) {
                Ok((Next::Done, _, answer)) => return Ok(Sent::Taken(answer)),
                Ok((Next::Halve, ..)) if can_halve => return Ok(Sent::TooLarge),
                Ok((Next::Halve | Next::Fail, status, answer)) => {
                    return Err(HttpError::Refused { server: self.server(), status, answer: shown(answer) });
                }
                Ok((Next::Again(wanted), status, answer)) => (wanted, format!("{status} {}", shown(answer)).into()),
                Err(error) => (Duration::ZERO, error.into()),
            };
            let pause = pauses.next().filter(|_| wanted <= RETRY_AFTER_MAX);
            let again = |pause: Duration| wait(pause.max(wanted), &self.server(), &*problem, self.task.as_ref());
            if !pause.is_some_and(again) {
                return Err(HttpError::Unavailable { server: self.server(), source: problem });
            }
            self.retries.iter().for_each(Counter::inc);
        }
    }

    pub(super) fn ask(&self, key: Option<&str>, body: &[u8]) -> Result<Asked, ureq::Error> {
        self.lease.as_deref().map_or(Ok(()), Lease::wait).map_err(std::io::Error::other)?;
        let mut request = Request::post(&self.uri);
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let mut request = request.body(body)?;
        request.headers_mut().extend(self.headers.clone());
        let mut response = self.agent.run(request)?;
        let (status, headers) = (response.status(), response.headers());
        let retry_after = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
        let next = next(status, retry_after, SystemTime::now());
        // Read to its end, the answer leaves a connection for the next request.
        let answer = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
        Ok((next, status.as_u16(), answer))
    }

    /// The status and the body of the answer to one `GET`.
    #[cfg(feature = "elasticsearch")]
    pub(super) fn get(&self) -> Result<(u16, Vec<u8>), ureq::Error> {
        let mut request = Request::get(&self.uri).body(())?;
        request.headers_mut().extend(self.headers.clone());
        let mut response = self.agent.run(request)?;
        let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?;
        Ok((response.status().as_u16(), body))
    }

    /// The address without user, password and query.
    pub(super) fn server(&self) -> String {
        let (scheme, host) = (self.uri.scheme_str().unwrap_or_default(), self.uri.host().unwrap_or_default());
        let port = self.uri.port().map(|port| format!(":{port}")).unwrap_or_default();
        format!("{scheme}://{host}{port}{}", self.uri.path())
    }
}

/// The beginning of an answer, for people.
pub(super) fn shown(answer: Result<Vec<u8>, ureq::Error>) -> String {
    String::from_utf8_lossy(&answer.unwrap_or_default()).chars().take(SHOWN_CHARS_MAX).collect()
}
