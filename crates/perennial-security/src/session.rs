//! TLS between two executors, without I/O: the caller moves the bytes, so one thread can serve many connections.

use std::io::{self, BufRead, Write};

use rustls::pki_types::{IpAddr, Ipv4Addr, ServerName};
use rustls::{ClientConnection, Connection, ServerConnection};

use crate::{Members, explain};

/// One end of a TLS connection between processes of the cluster. No plaintext passes before the peer is authenticated.
#[derive(Debug)]
pub struct TlsSession(Connection);

impl TlsSession {
    /// The end that has connected.
    pub fn client(members: &Members) -> io::Result<Self> {
        // Members are known by their CA, so this name is neither sent nor held against anything.
        let nobody = ServerName::IpAddress(IpAddr::V4(Ipv4Addr::from([0; 4])));
        Ok(Self::new(ClientConnection::new(members.client(), nobody).map_err(io::Error::other)?.into()))
    }

    /// The end that has accepted.
    pub fn server(members: &Members) -> io::Result<Self> {
        Ok(Self::new(ServerConnection::new(members.server()).map_err(io::Error::other)?.into()))
    }

    fn new(mut connection: Connection) -> Self {
        // `encrypt` empties the buffer in each call.
        connection.set_buffer_limit(None);
        Self(connection)
    }

    /// Writes all that is to be sent to `ciphertext`: handshake messages, alerts, and `plaintext` once the handshake is complete.
    pub fn encrypt(&mut self, plaintext: &[u8], ciphertext: &mut dyn Write) -> io::Result<()> {
        self.0.writer().write_all(plaintext)?;
        while self.0.wants_write() {
            self.0.write_tls(ciphertext)?;
        }
        Ok(())
    }

    /// Appends the content of received bytes to `plaintext`. Call [`Self::encrypt`] afterwards, even after an error: the session
    /// may have to answer.
    pub fn decrypt(&mut self, mut ciphertext: &[u8], plaintext: &mut Vec<u8>) -> io::Result<()> {
        while !ciphertext.is_empty() && self.0.read_tls(&mut ciphertext)? > 0 {
            self.0.process_new_packets().map_err(|error| explain(io::Error::new(io::ErrorKind::InvalidData, error)))?;
            let mut reader = self.0.reader();
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                let count = chunk.len();
                plaintext.extend_from_slice(chunk);
                reader.consume(count);
            }
        }
        Ok(())
    }
}
