//! The server behind each port. It is compiled here once, for whatever is served, in the clear and with TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use perennial_base::{BoxFuture, boxed};
use perennial_security::RestServer;
use perennial_security::rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::codegen::http::Request;
use tonic::service::Routes;
use tonic::transport::server::TcpConnectInfo;
use tracing::{debug, warn};

use super::backlog::{limit_unsent, limited};
use super::clients::{Clients, Connected};
use super::greet::greet;
use super::stream::Connection;
use super::{members, peer_timeout, web};
use crate::grpc::KEEP_ALIVE;

/// Pause after a failed accept, so that a process out of descriptors does not spin, and until there may be room for one more client.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Streams one connection of a member may have open: its forwarded requests and watches.
const STREAMS_MAX: u32 = 4096;

/// Who comes to a port.
#[derive(Debug)]
pub enum Port {
    /// Other processes of the cluster, with gRPC. They prove what was said at the start ([`Identity`](super::Identity)), and a
    /// silent one is given up.
    Members,
    /// People, tools and clients: HTTP/1.1 and gRPC, told apart by their first bytes. With `https` when that is given.
    Clients(Option<RestServer>),
}

/// Serves until the token is cancelled and open requests have ended. Connections end with the future.
pub fn serve(
    listener: TcpListener,
    port: Port,
    routes: Routes,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), Infallible>> {
    Box::pin(Arc::new(Server::new(port, routes, stop)).listen(listener))
}

/// What the connections of a port share.
struct Server {
    http: auto::Builder<TokioExecutor>,
    routes: Routes,
    /// What TLS needs, if the port speaks it. Asked for each connection: renewed certificates hold from the next one on.
    tls: Option<Box<dyn Fn() -> Arc<ServerConfig> + Send + Sync>>,
    /// Connections that may have to give way.
    clients: Arc<Clients>,
    /// Whether the first request shows a connection to be of a member, which never gives way.
    is_for_members: bool,
    stop: CancellationToken,
}

impl Server {
    fn new(port: Port, routes: Routes, stop: CancellationToken) -> Self {
        let mut http = auto::Builder::new(TokioExecutor::new());
        let is_for_members = matches!(port, Port::Members);
        let clients = if is_for_members { Clients::strangers() } else { Clients::of_this_process() };
        let tls: Option<Box<dyn Fn() -> _ + Send + Sync>> = match port {
            Port::Clients(None) => None,
            Port::Clients(Some(tls)) => Some(Box::new(move || tls.server())),
            Port::Members => {
                http = http.http2_only();
                http.http2()
                    .timer(TokioTimer::new())
                    .keep_alive_interval(KEEP_ALIVE)
                    .keep_alive_timeout(peer_timeout(KEEP_ALIVE))
                    .max_concurrent_streams(STREAMS_MAX);
                members().map(|members| -> Box<dyn Fn() -> _ + Send + Sync> { Box::new(move || members.server()) })
            }
        };
        Self { http, routes, tls, clients, is_for_members, stop }
    }

    async fn listen(self: Arc<Self>, listener: TcpListener) -> Result<(), Infallible> {
        let mut connections = JoinSet::new();
        loop {
            let has_room = self.clients.make_room();
            tokio::select! {
                accepted = listener.accept(), if has_room => match accepted {
                    Ok((socket, peer)) => {
                        connections.spawn(boxed(Arc::clone(&self).attend(socket, peer, self.clients.connected())));
                        // A connection that gives way closes its file only when its task runs.
                        tokio::task::yield_now().await;
                    }
                    Err(error) => {
                        warn!(%error, "a connection could not be accepted");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
                // A request that panics costs its connection, and must not let a client stop the server.
                Some(ended) = connections.join_next() => if let Err(error) = ended {
                    tracing::error!(%error, "internal error: a connection ended with a panic");
                },
                () = tokio::time::sleep(ACCEPT_PAUSE), if !has_room => {}
                () = self.stop.cancelled() => break,
            }
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
        Ok(())
    }

    /// Answers a connection until it ends or gives way, which may be before its handshake.
    async fn attend(self: Arc<Self>, socket: TcpStream, peer: SocketAddr, client: Connected) {
        let client = Arc::new(client);
        tokio::select! {
            () = self.answer(socket, peer, Arc::clone(&client)) => {}
            () = client.gives_way() => debug!(%peer, "a silent connection gives way to another"),
        }
    }

    async fn answer(&self, socket: TcpStream, peer: SocketAddr, client: Arc<Connected>) {
        // Answers are small and somebody waits for them. A connection that is gone by now fails by itself.
        _ = socket.set_nodelay(true);
        limit_unsent(&socket);
        let local_addr = socket.local_addr().ok();
        let connection: Box<dyn Connection> = match &self.tls {
            None => limited(socket, self.is_for_members),
            Some(tls) => match greet(socket, peer, tls()).await {
                Some(secured) => limited(secured, self.is_for_members),
                None => return,
            },
        };
        let info = TcpConnectInfo { local_addr, remote_addr: Some(peer) };
        let (routes, is_member) = (self.routes.clone(), self.is_for_members);
        let routes = tower::service_fn(move |mut request: Request<_>| {
            request.extensions_mut().insert(info.clone());
            if is_member {
                client.leave();
            }
            let requested = (!is_member).then(|| client.request());
            let answer = web::answer(routes.clone(), request);
            async move {
                let answer = answer.await?;
                Ok::<_, Infallible>(answer.map(|body| match requested {
                    Some(requested) => requested.until_sent(body),
                    None => body,
                }))
            }
        });
        let served = self.http.serve_connection(TokioIo::new(connection), TowerToHyperService::new(routes));
        let mut served = pin!(served);
        let ended = tokio::select! {
            ended = served.as_mut() => ended,
            () = self.stop.cancelled() => {
                served.as_mut().graceful_shutdown();
                served.await
            }
        };
        if let Err(error) = ended {
            debug!(%peer, error, "a connection broke");
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// How HTTP/2 begins: the preface, no settings, and `GET /`.
    const REQUEST: &[u8] =
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x05\0\0\0\x01\x82\x86\x84";

    /// Reads frames of HTTP/2 up to the first one of a type.
    async fn read_to(socket: &mut TcpStream, kind: u8) {
        let mut head = [0; 9];
        loop {
            socket.read_exact(&mut head).await.unwrap();
            socket.read_exact(&mut vec![0; u16::from_be_bytes([head[1], head[2]]).into()]).await.unwrap();
            if head[3] == kind {
                return;
            }
        }
    }

    #[tokio::test]
    async fn at_the_port_of_members_silent_strangers_give_way_and_members_stay() {
        const HEADERS: u8 = 1;
        const PING: u8 = 6;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = Server::new(Port::Members, Routes::default(), CancellationToken::new());
        perennial_base::spawn(Arc::new(Server { clients: Clients::at_most(3), ..server }).listen(listener));
        let mut member = TcpStream::connect(address).await.unwrap();
        member.write_all(REQUEST).await.unwrap();
        read_to(&mut member, HEADERS).await;
        let mut strangers = Vec::new();
        for _ in 0..5 {
            strangers.push(TcpStream::connect(address).await.unwrap());
        }
        let mut said = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(60), strangers[0].read_to_end(&mut said)).await;
        assert!(closed.is_ok(), "the first stranger keeps its connection");
        member.write_all(b"\0\0\x08\x06\0\0\0\0\0a member").await.unwrap();
        read_to(&mut member, PING).await;
    }
}
