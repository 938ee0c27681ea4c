//! How this process reaches others: in the clear, or with TLS.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use perennial_base::BoxFuture;
use perennial_security::rustls::ClientConfig;
use perennial_security::rustls::pki_types::ServerName;
use perennial_security::{Members, RestTrust, ShownCertificates, explain};
use perennial_types::CertificateEnd;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tonic::codegen::http::Uri;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tower::{BoxError, Service, ServiceExt};

use super::backlog::{limit_unsent, limited};
use super::stream::{Connection, Secured};
use super::{Fallback, Resolved, peer_timeout, resolve};
use crate::grpc::{CONNECT_TIMEOUT, causes};

/// How this process proves who it is, and whom it believes.
#[derive(Debug, Default)]
pub struct Identity {
    /// To the other processes of its cluster; none when they speak in the clear.
    pub members: Option<Arc<Members>>,
    /// By whom it knows REST ports.
    pub rest: Option<RestTrust>,
    /// What it shows them, where they ask for a token. Never logged.
    pub token: Option<Bearer>,
    /// What it shows in all.
    pub certificates: ShownCertificates,
}

/// A process is one member of one cluster, whoever in it dials. Never set where processes speak in the clear.
static IDENTITY: OnceLock<Identity> = OnceLock::new();

/// Says who this process is, once, before it dials anybody.
pub fn identify(identity: Identity) {
    // A second call would be by a second cluster in this process, of which tests have some, none with TLS.
    _ = IDENTITY.set(identity);
}

/// What this process proves to the others of its cluster; none when they speak in the clear.
pub fn members() -> Option<Arc<Members>> {
    IDENTITY.get().and_then(|identity| identity.members.clone())
}

/// When this process has to have another certificate; none when it shows none.
pub fn certificate_end() -> Option<CertificateEnd> {
    IDENTITY.get().and_then(|identity| identity.certificates.first_end())
}

/// The token that this process shows.
pub fn token() -> Option<&'static str> {
    IDENTITY.get()?.token.as_ref().map(|bearer| bearer.token.as_str())
}

/// A token as it travels.
#[derive(Clone)]
pub struct Bearer {
    token: String,
    header: MetadataValue<Ascii>,
}

impl Bearer {
    /// A token; none when it holds what no header can.
    pub fn new(token: &str) -> Option<Self> {
        let mut header: MetadataValue<Ascii> = format!("Bearer {token}").parse().ok()?;
        header.set_sensitive(true);
        Some(Self { token: token.to_owned(), header }).filter(|_| !token.is_empty())
    }
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bearer(…)")
    }
}

/// Puts the token of this process, if it has one, into the head of a request.
pub(crate) fn show_token(head: &mut MetadataMap) {
    if let Some(bearer) = IDENTITY.get().and_then(|identity| identity.token.as_ref()) {
        head.insert("authorization", bearer.header.clone());
    }
}

/// Whom a connection leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Whom {
    /// The RPC port of a JobManager.
    Member,
    /// The REST port of one, with https or without.
    Rest { https: bool },
}

/// Whether a REST address without a scheme means https.
pub(crate) fn rest_is_https() -> bool {
    IDENTITY.get().and_then(|identity| identity.rest.as_ref()).is_some_and(|rest| rest.by_default)
}

/// Whether there is nothing to prove and nothing to look at.
fn is_clear(whom: Whom) -> bool {
    match whom {
        Whom::Member => IDENTITY.get().is_none_or(|identity| identity.members.is_none()),
        Whom::Rest { https } => !https,
    }
}

/// What TLS needs to reach `whom`, and to speak one of these protocols with a REST port.
fn tls(whom: Whom, protocols: &[&[u8]]) -> io::Result<Arc<ClientConfig>> {
    let identity = IDENTITY
        .get()
        .ok_or_else(|| io::Error::other("this process has no trusted CA configured for TLS; set security.ssl.dir"))?;
    match (whom, &identity.members, &identity.rest) {
        (Whom::Member, Some(members), _) => Ok(members.client()),
        (Whom::Rest { .. }, _, Some(rest)) => {
            rest.client(protocols).map_err(|error| io::Error::other(perennial_types::error_chain(&error)))
        }
        _ => Err(io::Error::other("this process has no certificate and no trusted CA for TLS; set security.ssl.dir")),
    }
}

/// A channel that connects when first used, and again after a loss.
pub(crate) fn connect_lazy(endpoint: &Endpoint, whom: Whom) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| dial(uri, whom)))
}

/// A channel that is connected.
pub(crate) async fn connect(endpoint: &Endpoint, whom: Whom) -> Result<Channel, tonic::transport::Error> {
    endpoint.connect_with_connector(tower::service_fn(move |uri| dial(uri, whom))).await
}

async fn dial(uri: Uri, whom: Whom) -> Result<TokioIo<Box<dyn Connection>>, BoxError> {
    // The kernel accepts a connection however busy its process is, but a TLS handshake needs the process.
    let timeout = if members().is_some() { peer_timeout(CONNECT_TIMEOUT) } else { CONNECT_TIMEOUT };
    Ok(TokioIo::new(Dialer { whom, timeout, fallback: Fallback::None }.dial(uri).await?))
}

/// Makes connections for HTTP/2. Their endpoint must have no connect timeout, because tonic would count the lookup towards it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Dialer {
    pub(crate) whom: Whom,
    /// Time for TCP and TLS, after the lookup of the host name.
    pub(crate) timeout: Duration,
    pub(crate) fallback: Fallback,
}

impl Dialer {
    pub(crate) async fn dial(self, uri: Uri) -> Result<Box<dyn Connection>, BoxError> {
        let Resolved { addresses, stale } = resolve(&host_and_port(&uri), self.fallback).await?;
        match (self.connect(&uri, addresses).await, stale) {
            (Err(error), Some(stale)) => {
                Err(format!("{stale}, and its last address fails: {}", causes(&*error)).into())
            }
            (connected, _) => connected,
        }
    }

    async fn connect(self, uri: &Uri, addresses: Vec<SocketAddr>) -> Result<Box<dyn Connection>, BoxError> {
        let deadline = Instant::now() + self.timeout;
        let socket = connect_tcp(uri, addresses, self.timeout.min(CONNECT_TIMEOUT)).await?;
        limit_unsent(&socket);
        if is_clear(self.whom) {
            return Ok(limited(socket, self.whom == Whom::Member));
        }
        // A proxy without HTTP/2 takes the second one, and then says in plain text that it does not understand.
        let secured = timeout_at(deadline, secure(socket, uri, tls(self.whom, &[b"h2", b"http/1.1"])?)).await;
        let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake has not finished in time");
        Ok(limited(secured.map_err(late)??, self.whom == Whom::Member))
    }
}

/// Connects to a REST port, or to a proxy before it, for HTTP/1.1. Does TLS when the address says so.
#[derive(Debug, Clone, Copy)]
pub(super) struct DialHttp1;

impl Service<Uri> for DialHttp1 {
    type Response = TokioIo<Box<dyn Connection>>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(async move {
            let resolved = resolve(&host_and_port(&uri), Fallback::None).await?;
            let socket = connect_tcp(&uri, resolved.addresses, CONNECT_TIMEOUT).await?;
            let https = uri.scheme_str() == Some("https");
            let connection: Box<dyn Connection> = match https {
                true => Box::new(secure(socket, &uri, tls(Whom::Rest { https }, &[b"http/1.1"])?).await?),
                false => Box::new(socket),
            };
            Ok(TokioIo::new(connection))
        })
    }
}

fn host_and_port(uri: &Uri) -> String {
    format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80))
}

/// Connects to whichever address of the host answers.
async fn connect_tcp(uri: &Uri, addresses: Vec<SocketAddr>, timeout: Duration) -> Result<TcpStream, BoxError> {
    let resolved = tower::service_fn(move |_| std::future::ready(io::Result::Ok(addresses.clone().into_iter())));
    let mut connector = HttpConnector::new_with_resolver(resolved);
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(timeout));
    Ok(connector.oneshot(uri.clone()).await?.into_inner())
}

async fn secure(socket: TcpStream, uri: &Uri, config: Arc<ClientConfig>) -> io::Result<Secured> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let stream = TlsConnector::from(config).connect(name, socket).await.map_err(explain)?;
    Ok(Secured::new(stream.into()))
}
