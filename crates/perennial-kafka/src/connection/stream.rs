//! The bytes of a connection, encrypted or not.

use std::io::{self, BufReader, IoSlice, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use perennial_security::TlsAdvice;
use perennial_security::rustls::pki_types::ServerName;
use perennial_security::rustls::{ClientConfig, ClientConnection};

use super::readable::is_readable;

/// Bytes of ciphertext that are asked of the socket at once.
const CHUNK_BYTES: usize = 128 << 10;

const ADVICE: TlsAdvice = TlsAdvice::options("the file of ssl.truststore.location", "ssl.keystore.location");

/// A socket whose time-outs are set.
#[derive(Debug)]
pub(super) enum Stream {
    Plain(TcpStream),
    Tls { session: Box<ClientConnection>, socket: BufReader<TcpStream> },
}

impl Stream {
    /// Begins TLS with a host whose certificate has to have this name.
    pub(super) fn secure(mut socket: TcpStream, host: &str, config: Arc<ClientConfig>) -> io::Result<Self> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket).map_err(handshake_failure)?;
        }
        Ok(Self::Tls { session: Box::new(session), socket: BufReader::with_capacity(CHUNK_BYTES, socket) })
    }

    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls { socket, .. } => socket.get_ref(),
        }
    }

    /// Sends all parts, one after the other.
    pub(super) fn send(&mut self, mut parts: &mut [IoSlice<'_>]) -> io::Result<()> {
        while !parts.is_empty() {
            let sent = match self {
                Self::Plain(socket) => socket.write_vectored(parts),
                Self::Tls { session, socket } => {
                    let taken = session.writer().write_vectored(parts);
                    while session.wants_write() {
                        session.write_tls(&mut socket.get_ref())?;
                    }
                    taken
                }
            };
            match sent {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => IoSlice::advance_slices(&mut parts, sent),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether a read has something to give, or an error to report.
    pub(super) fn is_readable(&mut self) -> bool {
        let has_bytes = match self {
            Self::Plain(_) => false,
            Self::Tls { session, socket } => {
                let decrypted = session.process_new_packets().map_or(1, |state| state.plaintext_bytes_to_read());
                decrypted > 0 || !socket.buffer().is_empty()
            }
        };
        has_bytes || is_readable(self.socket())
    }

    /// Reads once, as much as `into` has room for. Waits for the socket if it has nothing. `WouldBlock` means that the rest of a
    /// TLS record is missing.
    pub(super) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) => socket.read(into),
            Self::Tls { session, socket } => {
                match session.reader().read(into) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    done => return done,
                }
                if session.read_tls(socket)? == 0 {
                    return Ok(0);
                }
                session
                    .process_new_packets()
                    .map_err(|error| ADVICE.explain_io(io::Error::new(io::ErrorKind::InvalidData, error)))?;
                while session.wants_write() {
                    session.write_tls(&mut socket.get_ref())?;
                }
                session.reader().read(into)
            }
        }
    }
}

/// A broker without TLS takes the handshake for an oversized request, and closes the connection. So does a broker that stops.
fn handshake_failure(error: io::Error) -> io::Error {
    if !matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) {
        return ADVICE.explain_io(error);
    }
    let text = "the broker closed the connection during the TLS handshake; if this port has no TLS, set \
        security.protocol to PLAINTEXT or SASL_PLAINTEXT";
    io::Error::new(error.kind(), text)
}
