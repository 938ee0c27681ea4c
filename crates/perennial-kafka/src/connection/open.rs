//! How a connection begins: the socket, then the versions that both sides speak.

use std::collections::BTreeMap;
use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, SaslHandshakeRequest};
use kafka_protocol::protocol::{StrBytes, VersionRange};
use perennial_security::rustls::ClientConfig;

use super::sasl::Sasl;
use super::stream::Stream;
use super::{Connection, Incoming, Outgoing};
use crate::api::Api;
use crate::error::{Error, Failure};

/// What a broker knows.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// The versions of requests, by their keys.
    requests: BTreeMap<i16, VersionRange>,
    /// The levels of features that are switched on.
    features: BTreeMap<StrBytes, i16>,
}

impl Versions {
    /// The newest version of a request that both sides know.
    pub(super) fn newest<R: Api>(&self) -> Option<i16> {
        let ours = VersionRange { min: R::VERSIONS.min, max: R::NEWEST };
        let common = self.requests.get(&(R::KEY as i16))?.intersect(&ours);
        (!common.is_empty()).then_some(common.max)
    }

    pub(super) fn feature(&self, name: &str) -> i16 {
        self.features.iter().find(|(known, _)| known.as_str() == name).map_or(0, |(_, level)| *level)
    }
}

impl From<ApiVersionsResponse> for Versions {
    fn from(answer: ApiVersionsResponse) -> Self {
        let requests = answer.api_keys.into_iter();
        let features = answer.finalized_features.into_iter();
        Self {
            requests: requests
                .map(|key| (key.api_key, VersionRange { min: key.min_version, max: key.max_version }))
                .collect(),
            features: features.map(|feature| (feature.name, feature.max_version_level)).collect(),
        }
    }
}

/// How to connect.
#[derive(Debug, Clone)]
pub struct Dial {
    /// `client.id`: what the logs and quotas of brokers call this client.
    pub client_id: String,
    /// `socket.connection.setup.timeout.ms`: how long making a connection may take, for each address of a broker.
    pub connect_timeout: Duration,
    /// `request.timeout.ms`: how long an answer may take.
    pub request_timeout: Duration,
    /// `connections.max.idle.ms`: a connection that was not used for so long is replaced before it is used again. Clouds drop such
    /// connections without a word, Azure after four minutes.
    pub idle_max: Duration,
    /// Speaks TLS, and believes what this says.
    pub tls: Option<Arc<ClientConfig>>,
    /// Who this client is, for brokers that ask.
    pub sasl: Option<Sasl>,
}

impl Default for Dial {
    fn default() -> Self {
        Self {
            client_id: "perennial".to_owned(),
            connect_timeout: Duration::from_secs(10),
            request_timeout: Duration::from_secs(30),
            idle_max: Duration::from_secs(3 * 60),
            tls: None,
            sasl: None,
        }
    }
}

impl Connection {
    /// Connects to `host:port` and asks the broker which versions it speaks.
    pub fn open(broker: &str, dial: &Dial) -> Result<Self, Error> {
        let stream = connect(broker, dial).map_err(|source| {
            // A certificate that is refused is refused the next time, too.
            let kind = if source.kind() == io::ErrorKind::InvalidData { Error::GiveUp } else { Error::Retry };
            kind(Failure::Connect { broker: broker.to_owned(), source })
        })?;
        let mut connection = Self {
            broker: broker.to_owned(),
            client_id: StrBytes::from_string(dial.client_id.clone()),
            stream,
            versions: Versions::default(),
            request: Outgoing::default(),
            incoming: Incoming::default(),
            next_correlation: 0,
            request_timeout: dial.request_timeout,
            broken: false,
            has_served: false,
            outstanding: 0,
            renew_at: None,
            used_at: Instant::now(),
            idle_max: dial.idle_max,
        };
        connection.versions = connection.negotiate()?.into();
        if let Some(sasl) = &dial.sasl {
            connection.renew_at = connection.authenticate(sasl)?;
        }
        Ok(connection)
    }

    /// Fails if the port needs a login. Such a port closes a connection without one silently, but names its mechanisms to a client
    /// that proposes an unknown one.
    pub(crate) fn check_no_login_required(mut self, dial: &Dial) -> Result<(), Error> {
        let answer = self.call(&SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("NONE")));
        match answer {
            Ok(answer)
                if answer.error_code == ResponseError::UnsupportedSaslMechanism.code()
                    && !answer.mechanisms.is_empty() =>
            {
                let mechanisms = answer.mechanisms.iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", ");
                let protocol = if dial.tls.is_some() { "SASL_SSL" } else { "SASL_PLAINTEXT" };
                Err(Error::GiveUp(Failure::LoginRequired { broker: self.broker, protocol, mechanisms }))
            }
            _ => Ok(()),
        }
    }

    /// Asks again which features are switched on. Administrators may change them while the connection is open.
    pub(crate) fn renew_features(&mut self) -> Result<(), Error> {
        self.versions = self.negotiate()?.into();
        Ok(())
    }

    fn negotiate(&mut self) -> Result<ApiVersionsResponse, Error> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("perennial"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let pending = self.send_as(&request, ApiVersionsRequest::NEWEST)?;
        let mut answer = self.receive(pending)?;
        if ResponseError::try_from_code(answer.error_code) == Some(ResponseError::UnsupportedVersion) {
            let pending = self.send_as(&ApiVersionsRequest::default(), 0)?;
            answer = self.receive(pending)?;
        }
        self.refused::<ApiVersionsRequest>(answer.error_code, None)?;
        Ok(answer)
    }
}

fn connect(broker: &str, dial: &Dial) -> io::Result<Stream> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the broker's host name does not resolve to an address");
    for address in broker.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, dial.connect_timeout) {
            Ok(socket) => {
                socket.set_nodelay(true)?;
                socket.set_read_timeout(Some(dial.request_timeout))?;
                socket.set_write_timeout(Some(dial.request_timeout))?;
                return match &dial.tls {
                    Some(config) => Stream::secure(socket, host(broker), Arc::clone(config)),
                    None => Ok(Stream::Plain(socket)),
                };
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// The name in `name:port`, and the address in `[address]:port`.
fn host(broker: &str) -> &str {
    let host = broker.rsplit_once(':').map_or(broker, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}
