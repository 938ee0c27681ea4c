//! Requests to a registry. They block: a format asks once for each schema.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use perennial_security::{HttpsConnector, Refused, ServiceTls, TlsAdvice};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ureq::http::{Method, Request, Response, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{ConnectProxyConnector, Connector, TcpConnector};
use ureq::{Agent, AsSendBody, Body};

use crate::FormatError;

/// Longest wait for an answer.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(5);

/// Waits between attempts. A registry is restarted or has a new leader in this time.
const PAUSES: [Duration; 4] =
    [Duration::from_millis(100), Duration::from_millis(300), Duration::from_secs(1), Duration::from_secs(3)];

/// What the API calls its JSON.
const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

const ADVICE: TlsAdvice = TlsAdvice::options(
    "the registry's truststore (`ssl.truststore.location` of the format, or `with_truststore`)",
    "`ssl.keystore.location` of the format, or `with_keystore`,",
);

#[derive(Clone)]
pub(super) struct Client {
    /// The servers of one registry; at least one.
    urls: Vec<String>,
    /// The index of the server that has answered last.
    current: Arc<AtomicUsize>,
    pub(super) authorization: Option<String>,
    tls: ServiceTls,
    agent: Agent,
}

/// Why there is no answer.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    problem: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The registry has no such subject or schema.
    Unknown,
    /// The registry refuses the request, and would again.
    Refused,
    /// The registry cannot be reached, or is in trouble.
    Unanswered,
    /// TLS with a server has failed, and would again.
    Untrusted,
}

/// The body of a refusal.
#[derive(Deserialize)]
struct Refusal {
    error_code: u32,
    message: String,
}

/// Codes of [`Refusal`]s for what the registry does not have. Other servers answer with 404 as well, but not with these.
const UNKNOWN_CODES: RangeInclusive<u32> = 40401..=40403;

impl Failure {
    fn unanswered(error: impl Display) -> Self {
        Self { cause: Cause::Unanswered, problem: error.to_string() }
    }
}

impl From<ureq::Error> for Failure {
    fn from(error: ureq::Error) -> Self {
        match error {
            ureq::Error::Io(error) if error.get_ref().is_some_and(|cause| cause.is::<Refused>()) => {
                Self { cause: Cause::Untrusted, problem: error.to_string() }
            }
            other => Self::unanswered(other),
        }
    }
}

impl From<Failure> for FormatError {
    fn from(Failure { cause, problem }: Failure) -> Self {
        match cause {
            Cause::Unknown => Self::BadRecord(problem.into()),
            Cause::Refused | Cause::Unanswered | Cause::Untrusted => Self::Unavailable(problem.into()),
        }
    }
}

impl Client {
    pub(super) fn new(urls: &str) -> Self {
        let tls = ServiceTls::default();
        Self { urls: split(urls), current: Arc::default(), authorization: None, agent: agent(tls.clone()), tls }
    }

    pub(super) fn change_tls(&mut self, change: impl FnOnce(&mut ServiceTls)) {
        change(&mut self.tls);
        self.agent = agent(self.tls.clone());
    }

    /// The addresses without the passwords that may be in them.
    pub(super) fn addresses(&self) -> String {
        self.urls.iter().map(|url| address(url)).collect::<Vec<_>>().join(",")
    }

    pub(super) fn validate(&self) -> Result<(), Failure> {
        let Some(index) = self.urls.iter().position(|url| !is_valid(url)) else { return Ok(()) };
        // A malformed address may have a password anywhere.
        let problem = format!(
            "address {} of the schema registry is not of the form http://HOST:PORT or https://HOST:PORT",
            index + 1
        );
        Err(Failure { cause: Cause::Refused, problem })
    }

    /// `waits`: what the registry does not have may come in some seconds. One of several servers learns of a new schema a little later than
    /// others.
    pub(super) fn get<T: DeserializeOwned>(&self, path: &str, waits: bool) -> Result<T, Failure> {
        self.ask(Method::GET, path, (), waits)
    }

    pub(super) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, Failure> {
        let body = serde_json::to_vec(body).map_err(Failure::unanswered)?;
        self.ask(Method::POST, path, &*body, false)
    }

    /// Sends a request until the registry answers it, a few times.
    fn ask<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: impl AsSendBody + Copy,
        waits: bool,
    ) -> Result<T, Failure> {
        self.validate()?;
        let mut pauses = PAUSES.into_iter();
        loop {
            let answer = self.ask_each(&method, path, body);
            let Err(Failure { cause, .. }) = answer else { return answer };
            match pauses.next() {
                Some(pause) if cause == Cause::Unanswered || cause == Cause::Unknown && waits => thread::sleep(pause),
                _ => return answer,
            }
        }
    }

    /// Asks one server after the other until one answers. The failure names each server that has not.
    fn ask_each<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &str,
        body: impl AsSendBody + Copy,
    ) -> Result<T, Failure> {
        let servers = self.urls.iter().enumerate().cycle().skip(self.current.load(Ordering::Relaxed));
        let (mut cause, mut problems) = (Cause::Untrusted, Vec::new());
        for (index, url) in servers.take(self.urls.len()) {
            let answer = self.send(method, url, path, body).map_err(Failure::from).and_then(read);
            let answer = answer.map_err(|Failure { cause, problem }| Failure {
                cause,
                problem: format!("schema registry {}: {method} {path}: {problem}", address(url)),
            });
            match answer {
                Err(failure) if matches!(failure.cause, Cause::Unanswered | Cause::Untrusted) => {
                    if failure.cause == Cause::Unanswered {
                        cause = Cause::Unanswered;
                    }
                    problems.push(failure.problem);
                }
                answer => {
                    self.current.store(index, Ordering::Relaxed);
                    return answer;
                }
            }
        }
        Err(Failure { cause, problem: problems.join("; ") })
    }

    fn send(
        &self,
        method: &Method,
        url: &str,
        path: &str,
        body: impl AsSendBody,
    ) -> Result<Response<Body>, ureq::Error> {
        let mut request = Request::builder().method(method).uri(format!("{url}{path}"));
        request = request.header("accept", CONTENT_TYPE).header("content-type", CONTENT_TYPE);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        self.agent.run(request.body(body)?)
    }
}

fn agent(tls: ServiceTls) -> Agent {
    let config = Agent::config_builder().timeout_global(Some(ANSWER_WAIT_MAX)).http_status_as_error(false).build();
    let tcp = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config, tcp.chain(HttpsConnector::new(tls, ADVICE)), DefaultResolver::default())
}

/// The addresses of a list with commas. A comma before the `@` of an address is part of its password.
fn split(list: &str) -> Vec<String> {
    let mut urls = Vec::new();
    let (list, mut start) = (list.trim().trim_end_matches(','), 0);
    for (comma, _) in list.match_indices(',') {
        let rest = list.get(comma..).unwrap_or_default();
        if !rest.split("://").next().unwrap_or_default().contains('@') {
            urls.extend(list.get(start..comma));
            start = comma + 1;
        }
    }
    urls.extend(list.get(start..));
    urls.into_iter().map(|url| url.trim().trim_end_matches('/').to_owned()).collect()
}

fn is_valid(url: &str) -> bool {
    let Ok(uri) = url.parse::<Uri>() else { return false };
    let (Some(authority), Some(host)) = (uri.authority(), uri.host()) else { return false };
    let has_valid_port = uri.port().is_some() || authority.as_str().ends_with(host);
    matches!(uri.scheme_str(), Some("http" | "https")) && !host.is_empty() && has_valid_port
}

/// Without a password that may be in it.
fn address(url: &str) -> &str {
    url.rsplit_once('@').map_or(url, |(_, address)| address)
}

fn read<T: DeserializeOwned>(mut response: Response<Body>) -> Result<T, Failure> {
    let (status, body) = (response.status(), response.body_mut());
    if status.is_success() {
        return body.read_json().map_err(Failure::unanswered);
    }
    let cause = if status.is_client_error() { Cause::Refused } else { Cause::Unanswered };
    Err(match body.read_json() {
        Ok(Refusal { error_code, message }) if UNKNOWN_CODES.contains(&error_code) => {
            Failure { cause: Cause::Unknown, problem: message }
        }
        Ok(Refusal { message, .. }) => Failure { cause, problem: format!("{status}: {message}") },
        Err(_) => Failure { cause, problem: status.to_string() },
    })
}
