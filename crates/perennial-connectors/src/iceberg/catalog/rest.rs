//! A client of Iceberg's REST catalog API.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use ureq::http::{HeaderName, HeaderValue, Request, Response, header};
use ureq::{Agent, Body};

use super::{Catalog, Commit, NewTable, TableName};
use crate::abbreviate::abbreviate;
use crate::http::answer::{Next, next};
use crate::http::client::{Certificates, agent};
use crate::iceberg::error::IcebergError;
use crate::iceberg::metadata::Metadata;
use crate::iceberg::vended::{Credential, Vended};

const PROPERTIES: [&str; 8] =
    ["warehouse", "prefix", "token", "credential", "scope", "audience", "resource", "oauth2-server-uri"];

const HEADER_PREFIX: &str = "header.";

/// The response to a commit lists all snapshots of the table.
const RESPONSE_BYTES_MAX: u64 = 256 << 20;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

type Properties = BTreeMap<String, String>;

/// Whether this client reads the catalog property, and can send it.
pub(in crate::iceberg) fn is_property(key: &str, value: &str) -> bool {
    let is_header = |name| HeaderName::try_from(name).is_ok() && HeaderValue::try_from(value).is_ok();
    PROPERTIES.contains(&key) || key.strip_prefix(HEADER_PREFIX).is_some_and(is_header)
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

pub(in crate::iceberg) struct RestCatalog {
    agent: Agent,
    uri: String,
    /// The job's options. Once `paths` is set, they are merged with the catalog's defaults and overrides.
    properties: Properties,
    token: Option<String>,
    paths: Option<Paths>,
}

impl Catalog for RestCatalog {
    fn load(&mut self, table: &TableName) -> Result<Option<Metadata>, IcebergError> {
        let path = self.paths()?.table(table) + "?snapshots=refs";
        let action = format!("load the table `{table}`");
        match self.request(&action, &path, None) {
            Err(error) if error.status() == Some(404) => Ok(None),
            body => self.metadata(table, &action, &body?).map(Some),
        }
    }

    /// Creates the namespace only if that is missing, because it takes another right.
    fn create(&mut self, table: &TableName, definition: &NewTable) -> Result<Metadata, IcebergError> {
        let mut properties = definition.properties.clone();
        properties.insert("format-version".to_owned(), definition.format_version.to_string());
        let request = json!({
            "name": table.name,
            "schema": definition.layout.schema,
            "partition-spec": definition.layout.spec,
            "properties": properties,
            "stage-create": false,
        });
        let paths = self.paths()?;
        let (action, path) = (format!("create the table `{table}`"), paths.tables(&table.namespace));
        let body = match self.request(&action, &path, Some(&request)) {
            Err(error) if error.status() == Some(404) => {
                let namespace = json!({"namespace": Vec::from_iter(table.namespace.split('.')), "properties": {}});
                self.request(
                    &format!("create the namespace `{}`", table.namespace),
                    &paths.namespaces(),
                    Some(&namespace),
                )?;
                self.request(&action, &path, Some(&request))
            }
            body => body,
        };
        self.metadata(table, &action, &body?)
    }

    fn commit(&mut self, base: &Metadata, commit: &Commit) -> Result<(), IcebergError> {
        let table = &base.name;
        let (action, path) = (format!("commit to the table `{table}`"), self.paths()?.table(table));
        let own_token = base.token.clone().map(|token| self.token.replace(token));
        let body = self.request(&action, &path, Some(&commit_request(base, commit)));
        if let Some(own_token) = own_token {
            self.token = own_token;
        }
        // Only the table's metadata tells the catalog's response from the page of a proxy.
        self.metadata(table, &action, &body?).map(drop)
    }
}

fn commit_request(base: &Metadata, commit: &Commit) -> Value {
    let mut branch = base.main_branch_at(commit.head);
    branch.extend([("action".to_owned(), json!("set-snapshot-ref")), ("ref-name".to_owned(), json!("main"))]);
    // A catalog ignores a spec that it has, and gives a new one the next id.
    let spec = commit.unpartitioned_spec.map(|id| json!({"action": "add-spec", "spec": {"spec-id": id, "fields": []}}));
    let snapshots = commit.snapshots.iter().map(|snapshot| json!({"action": "add-snapshot", "snapshot": snapshot}));
    let properties = json!({"action": "set-properties", "updates": commit.properties});
    let mut requirements = vec![
        json!({"type": "assert-table-uuid", "uuid": base.table_uuid}),
        json!({"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": base.current_snapshot_id()}),
        json!({"type": "assert-current-schema-id", "current-schema-id": base.current_schema_id}),
        json!({"type": "assert-default-spec-id", "default-spec-id": base.default_spec_id}),
    ];
    // A spec that another engine adds meanwhile would take the id by which the manifests name the unpartitioned one.
    let last_id = base.last_partition_id.filter(|_| spec.is_some());
    requirements.extend(
        last_id.map(|id| json!({"type": "assert-last-assigned-partition-id", "last-assigned-partition-id": id})),
    );
    json!({
        "requirements": requirements,
        "updates": Vec::from_iter(spec.into_iter().chain(snapshots).chain([json!(branch), properties])),
    })
}

impl RestCatalog {
    /// Does no I/O.
    pub(in crate::iceberg) fn new(uri: &str, properties: &Properties, timeout: Duration) -> Self {
        let (agent, token) = (agent(timeout, Certificates::Verified), properties.get("token").cloned());
        Self { agent, uri: uri.to_owned(), properties: properties.clone(), token, paths: None }
    }

    fn paths(&mut self) -> Result<Paths, IcebergError> {
        if let Some(paths) = &self.paths {
            return Ok(paths.clone());
        }
        let query =
            self.properties.get("warehouse").map(|name| format!("?warehouse={}", utf8_percent_encode(name, RESERVED)));
        let (action, path) = ("return its configuration at /v1/config", format!("config{}", query.unwrap_or_default()));
        let config: Value = parse(action, &self.request(action, &path, None)?)?;
        let (defaults, overrides) = (strings(config.get("defaults")), strings(config.get("overrides")));
        let advertised = overrides.get("uri").map(|uri| uri.trim_end_matches('/')).filter(|uri| *uri != self.uri);
        // The token must not leave TLS.
        if let Some(uri) = advertised.filter(|uri| uri.starts_with("https:") || !self.uri.starts_with("https:")) {
            // A catalog in a container often names an address that only its neighbours reach.
            let configured = std::mem::replace(&mut self.uri, uri.to_owned());
            if let Err(error) = self.read(action, self.send(&path, None)) {
                tracing::warn!(uri, %error, "ignoring the address that the Iceberg catalog advertises");
                self.uri = configured;
            }
        }
        self.properties = [defaults, std::mem::take(&mut self.properties), overrides].into_iter().flatten().collect();
        let get = |key, default| self.properties.get(key).map_or(default, String::as_str);
        let paths = Paths {
            prefix: get("prefix", "").trim_matches('/').to_owned(),
            namespace_separator: get("namespace-separator", "%1F").to_owned(),
        };
        Ok(self.paths.insert(paths).clone())
    }

    fn metadata(&self, table: &TableName, action: &str, body: &[u8]) -> Result<Metadata, IcebergError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Loaded {
            metadata: Metadata,
            config: Option<Value>,
            storage_credentials: Option<Vec<Value>>,
        }
        let Loaded { metadata, config, storage_credentials } = parse(action, body)?;
        let mut config = strings(config.as_ref());
        let token = config.remove("token");
        let properties = self.properties.clone().into_iter().chain(config).collect();
        let credential = |entry: &Value| {
            Some(Credential { prefix: entry.get("prefix")?.as_str()?.to_owned(), config: strings(entry.get("config")) })
        };
        let vended =
            Vended { properties, credentials: storage_credentials.iter().flatten().filter_map(credential).collect() };
        Ok(Metadata { name: table.clone(), vended, token, ..metadata })
    }

    fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        let valid = self.properties.iter().filter(|(key, value)| is_property(key, value));
        valid.filter_map(|(key, value)| Some((key.strip_prefix(HEADER_PREFIX)?, value.as_str())))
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
        for (name, value) in self.headers().filter(|(name, _)| self.token.is_none() || !is_authorization(name)) {
            request = request.header(name, value);
        }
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
        let optional = ["audience", "resource"].map(|key| (key, self.properties.get(key).map_or("", String::as_str)));
        // Polaris, for example, selects the realm of its token endpoint by a header.
        let request = self.headers().fold(self.agent.post(url), |request, (name, value)| request.header(name, value));
        let response = request.send_form(form.into_iter().chain(optional).filter(|(_, value)| !value.is_empty()));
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
        let headers = self.headers().filter(|(name, _)| is_authorization(name));
        let secrets = secret.into_iter().chain(self.token.as_deref()).chain(headers.map(|(_, value)| value));
        let secrets = secrets.filter(|secret| !secret.is_empty());
        abbreviate(secrets.fold(message, |message, secret| message.replace(secret, "******")))
    }
}

fn is_authorization(name: &str) -> bool {
    name.eq_ignore_ascii_case(header::AUTHORIZATION.as_str())
}

fn unavailable(action: &str, problem: &dyn fmt::Display) -> IcebergError {
    IcebergError::Unavailable { action: action.to_owned(), problem: problem.to_string() }
}

fn parse<T: DeserializeOwned>(action: &str, body: &[u8]) -> Result<T, IcebergError> {
    serde_json::from_slice(body).map_err(|error| unavailable(action, &format_args!("invalid response: {error}")))
}

/// The members of an object that are text.
fn strings(object: Option<&Value>) -> Properties {
    let members = object.and_then(Value::as_object).into_iter().flatten();
    members.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_that_adds_a_spec_asserts_that_no_other_was_added() {
        let table = r#"{"format-version": 2, "table-uuid": "u", "location": "/t", "last-updated-ms": 1, "schemas": [],
            "current-schema-id": 0, "default-spec-id": 0, "partition-specs": [], "last-partition-id": 1000}"#;
        let table = serde_json::from_str(table).unwrap();
        let requirement = json!({"type": "assert-last-assigned-partition-id", "last-assigned-partition-id": 1000});
        for (unpartitioned_spec, expected) in [(None, None), (Some(1), Some(&requirement))] {
            let commit = Commit { snapshots: Vec::new(), head: 1, unpartitioned_spec, properties: BTreeMap::new() };
            assert_eq!(commit_request(&table, &commit).pointer("/requirements/4"), expected);
        }
    }
}
