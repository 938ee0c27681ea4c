//! TLS for the HTTP client `ureq`, whose own TLS takes no verifier.

use std::fmt;
use std::io::{self, Read, Write};
use std::sync::{Arc, OnceLock};

use perennial_types::error_chain;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::Error;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport, TransportAdapter,
};

use super::{ServiceTls, TlsAdvice};
use crate::Refused;

/// The link of a chain of connectors that adds TLS to `https` connections. What TLS refuses is an I/O error with a [`Refused`].
///
/// It leaves a connection to the next link if the agent turns verification off.
#[derive(Clone)]
pub struct HttpsConnector {
    tls: ServiceTls,
    advice: TlsAdvice,
    /// The first connection reads the files, which only the machines that run a job need to have. Clones share the result.
    config: Arc<OnceLock<Arc<ClientConfig>>>,
}

impl HttpsConnector {
    /// Reads no file yet.
    pub fn new(tls: ServiceTls, advice: TlsAdvice) -> Self {
        Self { tls, advice, config: Arc::default() }
    }

    fn config(&self) -> io::Result<Arc<ClientConfig>> {
        if let Some(config) = self.config.get() {
            return Ok(Arc::clone(config));
        }
        let config = self.tls.client().map_err(|error| io::Error::other(Refused(error_chain(&error))))?;
        Ok(Arc::clone(self.config.get_or_init(|| config)))
    }
}

/// Without the passwords of the files.
impl fmt::Debug for HttpsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpsConnector")
    }
}

impl<In: Transport> Connector<In> for HttpsConnector {
    type Out = Either<In, HttpsConnection>;

    fn connect(&self, details: &ConnectionDetails<'_>, chained: Option<In>) -> Result<Option<Self::Out>, Error> {
        let Some(transport) = chained else { return Ok(None) };
        if !details.needs_tls() || transport.is_tls() || details.config.tls_config().disable_verification() {
            return Ok(Some(Either::A(transport)));
        }
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session = ClientConnection::new(self.config()?, name).map_err(io::Error::other)?;
        let transport: Box<dyn Transport> = Box::new(transport);
        let mut socket = TransportAdapter::new(transport, Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        session.complete_io(&mut socket).map_err(|error| self.advice.explain_io(error))?;
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(HttpsConnection { stream: StreamOwned::new(session, socket), buffers, advice: self.advice })))
    }
}

/// A connection of an [`HttpsConnector`].
pub struct HttpsConnection {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
    /// In TLS 1.3, a server refuses the client's certificate after the handshake.
    advice: TlsAdvice,
}

impl fmt::Debug for HttpsConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpsConnection")
    }
}

impl Transport for HttpsConnection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        let bytes = self.buffers.output().get(..amount).unwrap_or_default();
        Ok(self.stream.write_all(bytes).map_err(|error| self.advice.explain_io(error))?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let count = self.stream.read(self.buffers.input_append_buf()).map_err(|error| self.advice.explain_io(error))?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}
