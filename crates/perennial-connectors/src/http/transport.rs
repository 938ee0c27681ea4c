//! TCP connections that send only under a lease. Connecting, sending and retransmitting can each outlast one, and ureq's own
//! transport does not expose its socket.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use perennial::Lease;
use perennial_security::{HttpsConnector, ServiceTls, TlsAdvice};
use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, RustlsConnector,
    TcpConnector, Transport,
};
use ureq::{Agent, Error};

/// A new connection pool with the settings of `agent`.
pub(super) fn leased(agent: &Agent, lease: Arc<Lease>) -> Agent {
    with_tls(agent.config().clone(), ().chain(ConnectProxyConnector::default()).chain(LeasedConnector(lease)))
}

/// A connection pool that sends at any time.
pub(super) fn unleased(config: Config) -> Agent {
    with_tls(config, ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default()))
}

/// ureq's own TLS takes the connections that are not to be verified.
fn with_tls(config: Config, tcp: impl Connector) -> Agent {
    let verified = HttpsConnector::new(ServiceTls::default(), TlsAdvice::SYSTEM);
    Agent::with_parts(config, tcp.chain(verified).chain(RustlsConnector::default()), DefaultResolver::default())
}

#[derive(Clone)]
struct LeasedConnector(Arc<Lease>);

impl fmt::Debug for LeasedConnector {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("LeasedConnector")
    }
}

impl<Tunnel: Transport> Connector<Tunnel> for LeasedConnector {
    type Out = Either<Tunnel, Connection>;

    fn connect(&self, details: &ConnectionDetails<'_>, tunnel: Option<Tunnel>) -> Result<Option<Self::Out>, Error> {
        // The connection to a proxy has come from this connector already.
        if let Some(tunnel) = tunnel {
            return Ok(Some(Either::A(tunnel)));
        }
        let each = time_left(details.timeout).and_then(|left| left.checked_div(details.addrs.len() as u32));
        let mut connected = Err(io::Error::from(ErrorKind::AddrNotAvailable));
        for address in details.addrs.iter() {
            connected = connected.or_else(|_| TcpStream::connect_timeout(address, each.unwrap_or(Duration::MAX)));
        }
        let socket = Arc::new(connected?);
        socket.set_nodelay(true)?;
        self.0.watch(&socket);
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(Connection { socket, buffers, connector: self.clone() })))
    }
}

#[derive(Debug)]
struct Connection {
    socket: Arc<TcpStream>,
    buffers: LazyBuffers,
    connector: LeasedConnector,
}

impl Transport for Connection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.socket.set_write_timeout(time_left(timeout))?;
        self.connector.0.check().map_err(io::Error::other)?;
        let bytes = self.buffers.output().get(..amount).unwrap_or_default();
        self.socket.as_ref().write_all(bytes).map_err(|error| failure(error, timeout))
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.socket.set_read_timeout(time_left(timeout))?;
        let count = loop {
            match self.socket.as_ref().read(self.buffers.input_append_buf()) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read.map_err(|error| failure(error, timeout))?,
            }
        };
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    /// An idle connection has nothing to read, not even its end.
    fn is_open(&mut self) -> bool {
        let peeked = self.socket.set_nonblocking(true).and_then(|()| self.socket.peek(&mut [0]));
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) && self.socket.set_nonblocking(false).is_ok()
    }
}

fn time_left(timeout: NextTimeout) -> Option<Duration> {
    timeout.not_zero().map(|left| *left)
}

fn failure(error: io::Error, timeout: NextTimeout) -> Error {
    if error.kind() == ErrorKind::WouldBlock { Error::Timeout(timeout.reason) } else { error.into() }
}
