//! The two connections to a peer: one for control calls, and one for transfers of entries and snapshots.
//!
//! On a slow link, a transfer fills its connection's buffers for seconds. Heartbeats, votes and pings must not wait behind it.
//!
//! The pings of the transfer connection wait there too, so they need a long timeout. To notice a lost peer as quickly as the control
//! connection does, the transfer connection ends with it.
//!
//! A transfer that gets no answer may be on a slow link, or on one that loses large packets. Its connection cannot tell which, so it
//! asks for a test of the link: [`Connections::suspect_packet_loss`].

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tonic::transport::{Channel, Endpoint};
use tower::BoxError;

use crate::transport::{Connection, Dialer};

/// Bytes from which a write may need a packet above the MTU. Tunnels leave at least 1280 bytes, headers included.
const LARGE_WRITE_BYTES: usize = 1000;

/// Silence after a large write from which its loss is suspected.
const SUSPECT_AFTER: Duration = Duration::from_millis(100);

/// What the two connections know of each other.
#[derive(Debug, Default)]
pub(super) struct Connections {
    /// Notified when a control connection ends, or cannot be made.
    control_ended: Arc<Notify>,
    /// Open sockets of each kind. One that has broken may outlive its successor's dial.
    controls: AtomicUsize,
    transfers: AtomicUsize,
    /// Notified when the transfer connection has made a large write, or has ended without the control connection.
    may_have_lost: Notify,
    /// Whether the transfer connection has received something since this was cleared.
    has_read: AtomicBool,
}

impl Connections {
    /// The channel for control calls.
    pub(super) fn control(self: &Arc<Self>, endpoint: &Endpoint, dialer: Dialer) -> Channel {
        self.channel(endpoint, dialer, || Role::Control)
    }

    /// The channel for transfers.
    pub(super) fn transfer(self: &Arc<Self>, endpoint: &Endpoint, dialer: Dialer) -> Channel {
        let control_ended = Arc::clone(&self.control_ended);
        self.channel(endpoint, dialer, move || Role::Transfer(Box::pin(Arc::clone(&control_ended).notified_owned())))
    }

    /// Whether the control connection is established.
    pub(super) fn has_control(&self) -> bool {
        self.controls.load(Ordering::Relaxed) > 0
    }

    /// Whether the transfer connection is established.
    pub(super) fn has_transfer(&self) -> bool {
        self.transfers.load(Ordering::Relaxed) > 0
    }

    /// Resolves when the transfer connection has gone silent after a large write, or has failed alone.
    pub(super) async fn suspect_packet_loss(&self) {
        self.may_have_lost.notified().await;
        loop {
            self.has_read.store(false, Ordering::Relaxed);
            tokio::time::sleep(SUSPECT_AFTER).await;
            if !self.has_read.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    fn channel(
        self: &Arc<Self>,
        endpoint: &Endpoint,
        dialer: Dialer,
        role: impl Fn() -> Role + Send + Sync + 'static,
    ) -> Channel {
        let shared = Arc::new((Arc::clone(self), role));
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| {
            let shared = Arc::clone(&shared);
            async move {
                let dialed = dialer.dial(uri).await;
                let (connections, role) = (Arc::clone(&shared.0), shared.1());
                match (&role, &dialed) {
                    (Role::Control, Err(_)) => connections.control_ended.notify_waiters(),
                    (Role::Control, Ok(_)) => _ = connections.controls.fetch_add(1, Ordering::Relaxed),
                    (_, Ok(_)) => _ = connections.transfers.fetch_add(1, Ordering::Relaxed),
                    _ => {}
                }
                Ok::<_, BoxError>(TokioIo::new(Paired { socket: dialed?, connections, role }))
            }
        }))
    }
}

enum Role {
    Control,
    /// Resolves when the control connection has ended.
    Transfer(Pin<Box<OwnedNotified>>),
    /// A transfer connection that has ended with the control connection.
    Aborted,
}

/// One of the two connections.
struct Paired {
    socket: Box<dyn Connection>,
    connections: Arc<Connections>,
    role: Role,
}

impl Paired {
    /// The socket, unless the connection has to end. Writes check too, because HTTP/2 may not read while a write is blocked.
    fn socket(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Box<dyn Connection>>> {
        if let Role::Transfer(control_ended) = &mut self.role
            && control_ended.as_mut().poll(cx).is_ready()
        {
            self.role = Role::Aborted;
        }
        match self.role {
            Role::Aborted => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection for heartbeats has ended"))
            }
            _ => Ok(Pin::new(&mut self.socket)),
        }
    }

    fn note_write(&self, bytes: usize) -> usize {
        if bytes >= LARGE_WRITE_BYTES && matches!(self.role, Role::Transfer(_)) {
            self.connections.may_have_lost.notify_one();
        }
        bytes
    }
}

impl Drop for Paired {
    fn drop(&mut self) {
        let Connections { control_ended, controls, transfers, may_have_lost, .. } = &*self.connections;
        if matches!(self.role, Role::Control) {
            controls.fetch_sub(1, Ordering::Relaxed);
            return control_ended.notify_waiters();
        }
        transfers.fetch_sub(1, Ordering::Relaxed);
        if matches!(self.role, Role::Transfer(_)) {
            may_have_lost.notify_one();
        }
    }
}

impl AsyncRead for Paired {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = self.socket(cx)?.poll_read(cx, buffer);
        if read.is_ready() && matches!(self.role, Role::Transfer(_)) {
            self.connections.has_read.store(true, Ordering::Relaxed);
        }
        read
    }
}

impl AsyncWrite for Paired {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket(cx)?.poll_write(cx, bytes).map_ok(|written| self.note_write(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket(cx)?.poll_write_vectored(cx, slices).map_ok(|written| self.note_write(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(cx)?.poll_shutdown(cx)
    }
}
