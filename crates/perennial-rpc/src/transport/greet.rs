//! How a port that speaks TLS begins a connection, with a clear word to who speaks in the clear.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use perennial_security::rustls::ServerConfig;
use perennial_security::{explain, is_tls};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tracing::warn;

use super::peer_timeout;
use super::stream::Secured;

/// Time a peer has for its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// How HTTP/2 begins; gRPC always does.
const HTTP2_PREFACE: &[u8] = b"PRI ";

/// What a peer is told that does not speak TLS.
pub(super) const SPEAK_TLS: &str =
    "this port speaks TLS: use https://, and give all processes of a cluster the same security.ssl options";

/// HTTP/2's `INADEQUATE_SECURITY`.
const INADEQUATE_SECURITY: u32 = 0xc;

/// A connection whose handshake is done. A refused one is told in the log.
pub(super) async fn greet(socket: TcpStream, peer: SocketAddr, config: Arc<ServerConfig>) -> Option<Secured> {
    let timeout = peer_timeout(HANDSHAKE_TIMEOUT);
    match tokio::time::timeout(timeout, handshake(socket, config)).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => {
            warn!(%peer, %error, "a connection was refused");
            None
        }
        Err(_) => {
            warn!(%peer, "a connection was closed: no TLS handshake within {} s", timeout.as_secs());
            None
        }
    }
}

/// None when the peer has only looked whether somebody listens.
async fn handshake(mut socket: TcpStream, config: Arc<ServerConfig>) -> io::Result<Option<Secured>> {
    let mut first = [0; 4];
    match socket.peek(&mut first).await {
        Ok(0) | Err(_) => return Ok(None),
        Ok(_) if is_tls(first[0]) => {}
        Ok(_) => {
            turn_away(&mut socket).await?;
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the client does not speak TLS, which this port requires",
            ));
        }
    }
    let stream = TlsAcceptor::from(config).accept(socket).await.map_err(explain)?;
    Ok(Some(Secured::new(stream.into())))
}

/// Says in the peer's own words that this port speaks TLS.
async fn turn_away(socket: &mut TcpStream) -> io::Result<()> {
    let mut request = [0; 4096];
    let count = socket.read(&mut request).await?;
    let answer = if request.get(..count).unwrap_or_default().starts_with(HTTP2_PREFACE) {
        go_away()
    } else {
        let body = format!("{{\"errors\":[\"{SPEAK_TLS}\"]}}");
        let head = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length:";
        format!("{head} {}\r\n\r\n{body}", body.len()).into_bytes()
    };
    socket.write_all(&answer).await?;
    socket.shutdown().await?;
    // Closed with bytes unread, the answer would be lost on the way.
    while socket.read(&mut request).await? > 0 {}
    Ok(())
}

/// The two frames with which an HTTP/2 server begins and ends: its settings, none, and `GOAWAY` with the reason.
fn go_away() -> Vec<u8> {
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    let frame = |kind: u8, payload: &[u8]| {
        let [_, length @ ..] = (payload.len() as u32).to_be_bytes();
        [&length[..], &[kind, 0], &[0; 4], payload].concat()
    };
    let reason = [&[0; 4], &INADEQUATE_SECURITY.to_be_bytes()[..], SPEAK_TLS.as_bytes()].concat();
    [frame(SETTINGS, &[]), frame(GOAWAY, &reason)].concat()
}
