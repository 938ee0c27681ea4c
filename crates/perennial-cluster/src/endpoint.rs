//! The REST port of one JobManager, asked in HTTP/1.1 by hand: what goes over the wire is what is tested.

use std::fmt;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use perennial_security::RestTrust;
use perennial_security::rustls::{ClientConnection, StreamOwned, pki_types::ServerName};
use perennial_types::Configuration;
use perennial_types::config::{Origin, options};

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

    /// The same with the head of the answer, whose header names are in small letters.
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
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Type: {content_type}\r\n\
             Content-Length: {}\r\n\r\n",
            body.len()
        );
        let socket = TcpStream::connect_timeout(&([127, 0, 0, 1], self.port).into(), limit)?;
        socket.set_read_timeout(Some(limit))?;
        match self.tls {
            None => converse(socket, &head, body),
            Some(dir) => {
                let mut config = Configuration::new();
                config.set(options::SSL_DIR.key, &dir.display().to_string(), Origin::Flag("test".to_owned()))?;
                let client = RestTrust::new(&config).client(&[])?;
                let session = ClientConnection::new(client, ServerName::try_from("127.0.0.1")?)?;
                converse(StreamOwned::new(session, socket), &head, body)
            }
        }
    }
}

/// Type of a JSON body.
pub(crate) const JSON: &str = "application/json";

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "127.0.0.1:{}", self.port)
    }
}

/// Status code, head and body of the answer.
fn converse(mut stream: impl Read + Write, head: &str, body: &[u8]) -> Result<(u16, String, String)> {
    stream.write_all(head.as_bytes())?;
    // A server that refuses the body need not read all of it.
    let sent = stream.write_all(body);
    let mut answer = String::new();
    let read = stream.read_to_string(&mut answer);
    if answer.is_empty() {
        sent?;
        read?;
    }
    let (head, body) = answer.split_once("\r\n\r\n").context("no HTTP answer")?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).context("no HTTP status")?;
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    Ok((status, head.to_owned(), if chunked { dechunk(body) } else { body.to_owned() }))
}

/// Joins the chunks of a chunked body.
fn dechunk(mut body: &str) -> String {
    let mut whole = String::new();
    while let Some((size, rest)) = body.split_once("\r\n") {
        let Ok(size) = usize::from_str_radix(size.trim(), 16) else { break };
        let Some((chunk, rest)) = rest.split_at_checked(size) else { break };
        whole.push_str(chunk);
        body = rest.trim_start_matches("\r\n");
    }
    whole
}
