//! Schemas that are kept in a registry, beside the messages that are written with them.

mod client;

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use perennial_security::StoreFile;
use serde::{Deserialize, Serialize};

use self::client::{Cause, Client};
use crate::FormatError;

/// A schema registry with Confluent's API. Apicurio, Karapace and Redpanda have it too.
///
/// Clones share what they have learnt, so a schema is asked for once in each process. A registry that does not answer is asked again for some seconds, then
/// the task fails. Without a [truststore](Self::with_truststore), `https` trusts the certificates of the machine, or those in the file that
/// the environment variable `SSL_CERT_FILE` names.
#[derive(Clone)]
pub struct SchemaRegistry {
    client: Client,
    /// Each by its id; `None` if the registry did not have it for some seconds.
    schemas: Arc<Mutex<HashMap<u32, Option<Known>>>>,
}

#[derive(Clone)]
struct Known {
    text: Arc<str>,
    /// Whether it is not complete without others.
    refers: bool,
}

/// A schema as it is sent to the registry.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NewSchema<'a> {
    schema: &'a str,
    schema_type: &'static str,
}

#[derive(Deserialize)]
struct KnownSchema {
    schema: String,
    #[serde(default)]
    references: Vec<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct SchemaId {
    id: u32,
}

impl SchemaRegistry {
    /// The registry at this address, such as `http://registry:8081`. Commas separate the addresses of its servers, if it has several: a
    /// request goes to the next server when one does not answer.
    pub fn new(url: &str) -> Self {
        Self { client: Client::new(url), schemas: Arc::default() }
    }

    /// Fails if an address is malformed, as the first request would.
    pub fn validate(&self) -> Result<(), FormatError> {
        Ok(self.client.validate()?)
    }

    /// Trusts only the CAs and the server certificates in this file, which every TaskManager needs. Only PKCS#12 has a password.
    #[must_use]
    pub fn with_truststore(mut self, path: impl Into<PathBuf>, password: Option<&str>) -> Self {
        let file = StoreFile { path: path.into(), password: password.map(str::to_owned) };
        self.client.change_tls(|tls| tls.truststore = Some(file));
        self
    }

    /// Presents the certificate in this file, which also has its key.
    #[must_use]
    pub fn with_keystore(mut self, path: impl Into<PathBuf>, password: Option<&str>) -> Self {
        let file = StoreFile { path: path.into(), password: password.map(str::to_owned) };
        self.client.change_tls(|tls| tls.keystore = Some(file));
        self
    }

    /// Accepts a trusted certificate whatever host it names.
    #[must_use]
    pub fn without_host_name_verification(mut self) -> Self {
        self.client.change_tls(|tls| tls.any_name = true);
        self
    }

    /// Sends this token instead of a user and a password.
    #[must_use]
    pub fn with_bearer_token(mut self, token: &str) -> Self {
        self.client.authorization = Some(format!("Bearer {token}"));
        self
    }

    /// Says who asks.
    #[must_use]
    pub fn with_basic_auth(mut self, user: &str, password: &str) -> Self {
        self.client.authorization = Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))));
        self
    }

    /// The schema with this id.
    #[cfg_attr(not(feature = "avro"), allow(dead_code, reason = "Protobuf is read without it"))]
    pub(crate) fn schema(&self, id: u32) -> Result<Arc<str>, FormatError> {
        let Known { text, refers } = self.known(id)?;
        if refers {
            let problem = format!("schema {id} refers to other schemas, which is not supported");
            return Err(FormatError::Unavailable(problem.into()));
        }
        Ok(text)
    }

    /// Its text, whatever else it needs.
    #[cfg_attr(not(feature = "protobuf"), allow(dead_code, reason = "Avro needs all of it"))]
    pub(crate) fn text(&self, id: u32) -> Result<Arc<str>, FormatError> {
        Ok(self.known(id)?.text)
    }

    fn known(&self, id: u32) -> Result<Known, FormatError> {
        let schemas = || self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        let known = schemas().get(&id).cloned();
        if let Some(Some(known)) = known {
            return Ok(known);
        }
        let known: KnownSchema =
            self.client.get(&format!("/schemas/ids/{id}"), known.is_none()).inspect_err(|failure| {
                if failure.cause == Cause::Unknown {
                    schemas().insert(id, None);
                }
            })?;
        let known = Known { text: known.schema.into(), refers: !known.references.is_empty() };
        schemas().insert(id, Some(known.clone()));
        Ok(known)
    }

    /// The id of a schema of this type, `AVRO` or `PROTOBUF`, under a subject. It is registered if it is new: a job that may only read needs one that is there.
    pub(crate) fn id_of(&self, subject: &str, schema: &str, schema_type: &'static str) -> Result<u32, FormatError> {
        let subject = format!("/subjects/{}", utf8_percent_encode(subject, NON_ALPHANUMERIC));
        let schema = NewSchema { schema, schema_type };
        let SchemaId { id } = match self.client.post(&subject, &schema) {
            Err(failure) if failure.cause == Cause::Unknown => {
                self.client.post(&format!("{subject}/versions"), &schema)?
            }
            known => known?,
        };
        Ok(id)
    }
}

/// Without the password.
impl fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SchemaRegistry").field(&self.client.addresses()).finish()
    }
}

#[cfg(test)]
pub(crate) mod tests;
