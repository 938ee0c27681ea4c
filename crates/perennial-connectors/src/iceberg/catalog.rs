//! A client of Iceberg's REST catalog API.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use perennial::{Record, RuntimeContext};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use ureq::http::{Request, Response, header};
use ureq::{Agent, Body};

use super::IcebergTable;
use super::error::IcebergError;
use super::metadata::Metadata;
use crate::abbreviate::abbreviate;
use crate::http::answer::{Next, next};
use crate::http::client::{Certificates, agent};
use crate::pauses::{PAUSES, wait};

/// The catalog properties that this module reads.
pub(super) const PROPERTIES: [&str; 5] = ["warehouse", "token", "credential", "scope", "oauth2-server-uri"];

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The response to a commit lists all snapshots of the table.
const RESPONSE_BYTES_MAX: u64 = 256 << 20;

/// A conflict means that another writer has succeeded, so it gets more attempts and shorter pauses than an outage.
const CONFLICTS_MAX: u64 = 30;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

#[derive(Clone, Debug, Default, PartialEq, Eq, Record)]
pub(super) struct TableName {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl TableName {
    pub(super) fn invalid(&self, problem: impl ToString) -> IcebergError {
        IcebergError::Invalid { table: self.to_string(), problem: problem.to_string() }
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.namespace, self.name)
    }
}

/// Repeats `attempt` after outages and conflicts. It must begin by loading the table, because a failed request may have been applied.
pub(super) fn retry<T>(
    task: &RuntimeContext,
    attempt: &mut dyn FnMut() -> Result<T, IcebergError>,
) -> Result<T, IcebergError> {
    let (mut pauses, mut conflicts) = (PAUSES.into_iter(), 1..=CONFLICTS_MAX);
    loop {
        let error = match attempt() {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let jitter = getrandom::u64()?;
        let pause = match error {
            IcebergError::Unavailable { .. } => pauses.next(),
            _ if error.is_conflict() => conflicts.next().map(|count| Duration::from_millis(jitter % (50 * count))),
            _ => None,
        };
        if !pause.is_some_and(|pause| wait(pause, "the Iceberg catalog", &error, Some(task))) {
            return Err(error);
        }
    }
}

/// How a catalog's configuration spells paths. Both parts are already percent-encoded.
#[derive(Clone)]
struct Paths {
    prefix: String,
    namespace_separator: String,
}

impl Paths {
    fn namespaces(&self) -> String {
        format!("{}/namespaces", self.prefix).trim_start_matches('/').to_owned()
    }

    fn tables(&self, namespace: &str) -> String {
        let levels = Vec::from_iter(namespace.split('.').map(|level| utf8_percent_encode(level, RESERVED).to_string()));
        format!("{}/{}/tables", self.namespaces(), levels.join(&self.namespace_separator))
    }

    fn table(&self, table: &TableName) -> String {
        format!("{}/{}", self.tables(&table.namespace), utf8_percent_encode(&table.name, RESERVED))
    }
}

pub(super) struct Catalog {
    agent: Agent,
    uri: String,
    properties: BTreeMap<String, String>,
    token: Option<String>,
    paths: Option<Paths>,
}

impl Catalog {
    /// Does no I/O.
    pub(super) fn new(table: &IcebergTable, timeout: Duration) -> Self {
        let properties = table.catalog_properties.clone();
        let token = properties.get("token").cloned();
        Self { agent: agent(timeout, Certificates::Verified), uri: table.uri.clone(), properties, token, paths: None }
    }

    pub(super) fn load(&mut self, table: &TableName) -> Result<Option<Metadata>, IcebergError> {
        let path = self.paths()?.table(table) + "?snapshots=refs";
        let action = format!("load the table `{table}`");
        match self.request(&action, &path, None) {
            Err(error) if error.status() == Some(404) => Ok(None),
            body => metadata(table, &action, &body?).map(Some),
        }
    }

    /// Creates the namespace only if that is missing, because it takes another right.
    pub(super) fn create(&mut self, table: &TableName, request: &Value) -> Result<Metadata, IcebergError> {
        let paths = self.paths()?;
        let (action, path) = (format!("create the table `{table}`"), paths.tables(&table.namespace));
        let body = match self.request(&action, &path, Some(request)) {
            Err(error) if error.status() == Some(404) => {
                let namespace = json!({"namespace": Vec::from_iter(table.namespace.split('.')), "properties": {}});
                self.request(
                    &format!("create the namespace `{}`", table.namespace),
                    &paths.namespaces(),
                    Some(&namespace),
                )?;
                self.request(&action, &path, Some(request))
            }
            body => body,
        };
        metadata(table, &action, &body?)
    }

    pub(super) fn commit(&mut self, table: &TableName, request: &Value) -> Result<(), IcebergError> {
        let (action, path) = (format!("commit to the table `{table}`"), self.paths()?.table(table));
        // Only the table's metadata tells the catalog's response from the page of a proxy.
        metadata(table, &action, &self.request(&action, &path, Some(request))?).map(drop)
    }

    fn paths(&mut self) -> Result<Paths, IcebergError> {
        if let Some(paths) = &self.paths {
            return Ok(paths.clone());
        }
        let query =
            self.properties.get("warehouse").map(|name| format!("?warehouse={}", utf8_percent_encode(name, RESERVED)));
        let action = "return its configuration at /v1/config";
        let config: Value =
            parse(action, &self.request(action, &format!("config{}", query.unwrap_or_default()), None)?)?;
        let get = |key, default| {
            ["overrides", "defaults"].iter().find_map(|set| config.get(set)?.get(key)?.as_str()).unwrap_or(default)
        };
        let paths = Paths {
            prefix: get("prefix", "").trim_matches('/').to_owned(),
            namespace_separator: get("namespace-separator", "%1F").to_owned(),
        };
        Ok(self.paths.insert(paths).clone())
    }

    /// `POST` if there is a body. A token that has expired is renewed.
    fn request(&mut self, action: &str, path: &str, body: Option<&Value>) -> Result<Vec<u8>, IcebergError> {
        if self.token.is_none() {
            self.log_in()?;
        }
        match self.read(action, self.send(path, body)) {
            Err(error) if matches!(error.status(), Some(401 | 419)) && self.log_in()? => {
                self.read(action, self.send(path, body))
            }
            response => response,
        }
    }

    fn send(&self, path: &str, body: Option<&Value>) -> Result<Response<Body>, ureq::Error> {
        let mut request = Request::builder().uri(format!("{}/v1/{path}", self.uri));
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        match body {
            Some(body) => self
                .agent
                .run(request.method("POST").header(header::CONTENT_TYPE, "application/json").body(body.to_string())?),
            None => self.agent.run(request.body(())?),
        }
    }

    /// Gets a token with OAuth's client credentials flow. Returns false if there are no credentials.
    fn log_in(&mut self) -> Result<bool, IcebergError> {
        #[derive(Deserialize)]
        struct Issued {
            access_token: String,
        }
        let Some(credential) = self.properties.get("credential") else { return Ok(false) };
        let (id, secret) = credential.split_once(':').unwrap_or(("", credential));
        let scope = self.properties.get("scope").map_or("catalog", String::as_str);
        let form =
            [("grant_type", "client_credentials"), ("client_id", id), ("client_secret", secret), ("scope", scope)];
        let url = self
            .properties
            .get("oauth2-server-uri")
            .cloned()
            .unwrap_or_else(|| format!("{}/v1/oauth/tokens", self.uri));
        let response = self.agent.post(url).send_form(form.into_iter().filter(|(_, value)| !value.is_empty()));
        let action = "issue a token for the catalog property `credential`";
        self.token = Some(parse::<Issued>(action, &self.read(action, response)?)?.access_token);
        Ok(true)
    }

    fn read(&self, action: &str, response: Result<Response<Body>, ureq::Error>) -> Result<Vec<u8>, IcebergError> {
        let mut response = response.map_err(|error| unavailable(action, &error))?;
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec();
        let (body, status) = (body.map_err(|error| unavailable(action, &error))?, response.status().as_u16());
        match next(response.status(), None, SystemTime::now()) {
            Next::Done => Ok(body),
            Next::Again(_) => Err(unavailable(action, &format_args!("status {status}: {}", self.message(&body)))),
            Next::Halve | Next::Fail => {
                Err(IcebergError::Refused { action: action.to_owned(), status, message: self.message(&body) })
            }
        }
    }

    /// Some servers quote the token or secret that they reject.
    fn message(&self, body: &[u8]) -> String {
        let error: Value = serde_json::from_slice(body).unwrap_or_default();
        let message = error.pointer("/error/message").and_then(Value::as_str);
        let message = message.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned);
        let secret = self.properties.get("credential").and_then(|credential| credential.splitn(2, ':').last());
        let secrets = secret.into_iter().chain(self.token.as_deref()).filter(|secret| !secret.is_empty());
        abbreviate(secrets.fold(message, |message, secret| message.replace(secret, "******")))
    }
}

fn unavailable(action: &str, problem: &dyn fmt::Display) -> IcebergError {
    IcebergError::Unavailable { action: action.to_owned(), problem: problem.to_string() }
}

fn parse<T: DeserializeOwned>(action: &str, body: &[u8]) -> Result<T, IcebergError> {
    serde_json::from_slice(body).map_err(|error| unavailable(action, &format_args!("invalid response: {error}")))
}

fn metadata(table: &TableName, action: &str, body: &[u8]) -> Result<Metadata, IcebergError> {
    #[derive(Deserialize)]
    struct Loaded {
        metadata: Metadata,
    }
    Ok(Metadata { name: table.clone(), ..parse::<Loaded>(action, body)?.metadata })
}
