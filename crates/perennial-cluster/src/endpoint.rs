//! The REST port of one JobManager.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

use anyhow::{Context, Result};
use perennial_security::rustls::crypto::ring;
use ureq::Agent;
use ureq::http::Request;
use ureq::tls::{Certificate, ClientCert, PemItem, PrivateKey, TlsConfig, parse_pem};

/// The REST port of one JobManager, for threads that outlive no cluster but hold none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    pub(crate) port: u16,
    /// Directory of the certificates, when it speaks https.
    pub(crate) tls: Option<&'static Path>,
}

impl Endpoint {
    /// A port of this machine that somebody else serves.
    pub fn at(port: u16) -> Self {
        Self { port, tls: None }
    }

    /// The same port, spoken to in the clear whatever it expects.
    pub fn clear(self) -> Self {
        Self { tls: None, ..self }
    }

    /// A request, answered within `limit`: status code and body.
    pub fn request(&self, method: &str, path: &str, limit: Duration) -> Result<(u16, String)> {
        let (status, _, body) = self.answer(method, path, limit)?;
        Ok((status, body))
    }

    /// The same with the headers of the answer, one per line, their names in lower case.
    pub fn answer(&self, method: &str, path: &str, limit: Duration) -> Result<(u16, String, String)> {
        self.send_to(method, path, JSON, b"", limit)
    }

    /// A request with a body of this type: status code and body of the answer.
    pub fn send(&self, path: &str, content_type: &str, body: &[u8], limit: Duration) -> Result<(u16, String)> {
        let (status, _, body) = self.send_to("POST", path, content_type, body, limit)?;
        Ok((status, body))
    }

    /// Sends a file as the form of Flink's dashboard does, and as `curl -F jarfile=@…`.
    pub fn upload(&self, path: &str, name: &str, file: &[u8], limit: Duration) -> Result<(u16, String)> {
        let head = format!(
            "--perennial-form\r\nContent-Disposition: form-data; name=\"jarfile\"; filename=\"{name}\"\r\n\
             Content-Type: application/x-java-archive\r\n\r\n"
        );
        let body = [head.as_bytes(), file, b"\r\n--perennial-form--\r\n"].concat();
        self.send(path, "multipart/form-data; boundary=perennial-form", &body, limit)
    }

    /// Any request: status code, head and body of the answer.
    pub(crate) fn send_to(
        &self,
        method: &str,
        path: &str,
        content_type: &str,
        body: &[u8],
        limit: Duration,
    ) -> Result<(u16, String, String)> {
        self.send_with(method, path, ("content-type", content_type), body, limit)
    }

    /// The same with this header instead of the content type.
    pub fn send_with(
        &self,
        method: &str,
        path: &str,
        (name, value): (&str, &str),
        body: &[u8],
        limit: Duration,
    ) -> Result<(u16, String, String)> {
        let agent = self.agent(limit)?;
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let request = Request::builder()
            .method(method)
            .uri(format!("{scheme}://{self}{path}"))
            .header("connection", "close")
            .header(name, value);
        let response = match method {
            "POST" | "PUT" | "PATCH" => agent.run(request.body(body)?)?,
            _ => agent.run(request.body(())?)?,
        };
        let (head, body) = response.into_parts();
        let headers =
            head.headers.iter().map(|(name, value)| format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes())));
        Ok((head.status.as_u16(), headers.collect(), io::read_to_string(body.into_reader())?))
    }

    /// Returns every response as it is: tests look at redirects and errors.
    fn agent(&self, limit: Duration) -> Result<Agent> {
        let config = Agent::config_builder()
            .tls_config(self.tls.map(tls_config).transpose()?.unwrap_or_default())
            .proxy(None)
            .max_redirects(0)
            .http_status_as_error(false)
            .timeout_connect(Some(limit))
            .timeout_per_write(Some(limit))
            .timeout_per_read(Some(limit));
        Ok(config.build().into())
    }
}

/// Type of a JSON body.
pub(crate) const JSON: &str = "application/json";

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "127.0.0.1:{}", self.port)
    }
}

/// Trusts the CA in a directory of `perennial tls init`, and presents its certificate if asked.
#[expect(deprecated, reason = "the provider that `perennial-security` uses")]
fn tls_config(dir: &Path) -> Result<TlsConfig> {
    let read = |name| fs::read(dir.join(name)).with_context(|| format!("cannot read {name} in {}", dir.display()));
    let identity =
        ClientCert::new_with_certs(&certificates(&read("tls.crt")?)?, PrivateKey::from_pem(&read("tls.key")?)?);
    let config = TlsConfig::builder()
        .root_certs(certificates(&read("ca.crt")?)?.into())
        .client_cert(Some(identity))
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()));
    Ok(config.build())
}

fn certificates(pem: &[u8]) -> Result<Vec<Certificate<'static>>> {
    let mut found = Vec::new();
    for item in parse_pem(pem) {
        if let PemItem::Certificate(certificate) = item? {
            found.push(certificate);
        }
    }
    Ok(found)
}
