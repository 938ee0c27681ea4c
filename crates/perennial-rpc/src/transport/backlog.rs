//! Limits what a connection has waiting in its socket and on its link. Pings wait behind the former, and all connections behind the latter.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use perennial_types::lock;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

use super::send_window::{Sample, SendWindow};
use super::stream::Connection;

/// Bytes that a socket accepts beyond those that it has sent. By default it takes megabytes, behind which a ping times out on a slow link.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// Bytes that are written between two samples.
const CREDIT_BYTES_MAX: usize = 128 << 10;

/// How often a full window is sampled in one round trip. The kernel has no event for acknowledgements.
const SAMPLES_PER_ROUND_TRIP: u32 = 8;

/// `TCP_ESTABLISHED` in Linux's `tcp_states.h`.
const ESTABLISHED: u8 = 1;

/// The base round trip that a connection to each host has last had, for as long as one is open.
static BASES: Mutex<BTreeMap<Option<IpAddr>, Weak<Mutex<Duration>>>> = Mutex::new(BTreeMap::new());

fn shared_base(socket: BorrowedFd<'_>) -> Arc<Mutex<Duration>> {
    let host = SockRef::from(&socket).peer_addr().ok().and_then(|peer| peer.as_socket()).map(|peer| peer.ip());
    let mut bases = lock(&BASES);
    bases.retain(|_, base| base.strong_count() > 0);
    let base = bases.get(&host).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(Mutex::new(Duration::MAX)));
    bases.insert(host, Arc::downgrade(&base));
    base
}

/// Limits the unsent bytes of a socket. A kernel that refuses the option only loses that limit.
pub(super) fn limit_unsent(socket: &TcpStream) {
    _ = SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

/// Boxes a connection. One between the processes of a cluster may share its link with Raft, so it writes within a [`SendWindow`].
pub(super) fn limited(connection: impl Connection + AsFd + 'static, is_in_cluster: bool) -> Box<dyn Connection> {
    match is_in_cluster {
        true => Box::new(Windowed {
            base: shared_base(connection.as_fd()),
            connection,
            window: None,
            credit: 0,
            next_sample: None,
        }),
        false => Box::new(connection),
    }
}

struct Windowed<C> {
    connection: C,
    base: Arc<Mutex<Duration>>,
    window: Option<SendWindow>,
    /// Bytes that may be written before the next sample.
    credit: usize,
    next_sample: Option<Pin<Box<Sleep>>>,
}

impl<C: AsFd> Windowed<C> {
    fn poll_credit(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        while self.credit == 0 {
            if let Some(next_sample) = &mut self.next_sample {
                ready!(next_sample.as_mut().poll(cx));
            }
            // A connection that has ended must get to its write, which reports that.
            let Some(sample) = sample(self.connection.as_fd()) else {
                (self.credit, self.next_sample) = (CREDIT_BYTES_MAX, None);
                break;
            };
            let now = Instant::now();
            let window = self.window.get_or_insert_with(|| SendWindow::new(sample, *lock(&self.base), now));
            self.credit = window.credit(sample, now).min(CREDIT_BYTES_MAX);
            *lock(&self.base) = window.base();
            let pause = (sample.round_trip / SAMPLES_PER_ROUND_TRIP).max(Duration::from_millis(1));
            self.next_sample = (self.credit == 0).then(|| Box::pin(sleep(pause)));
        }
        Poll::Ready(self.credit)
    }
}

/// `None` if the connection has ended, or the kernel does not tell.
#[expect(unsafe_code, reason = "no safe wrapper has `TCP_INFO` and `SIOCOUTQ`")]
fn sample(socket: BorrowedFd<'_>) -> Option<Sample> {
    let (mut outstanding, mut length): (libc::c_int, _) = (0, size_of::<libc::tcp_info>() as libc::socklen_t);
    // SAFETY: `tcp_info` has only integers, so any bytes are valid. The kernel writes at most `length` bytes to it, and one `int` for
    // `TIOCOUTQ`, which on a socket is `SIOCOUTQ`. The descriptor is borrowed for both calls.
    let (info, results) = unsafe {
        let (socket, mut info) = (socket.as_raw_fd(), std::mem::zeroed::<libc::tcp_info>());
        let results = [
            libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut length),
            libc::ioctl(socket, libc::TIOCOUTQ, &raw mut outstanding),
        ];
        (info, results)
    };
    let is_known = results == [0, 0] && info.tcpi_state == ESTABLISHED && info.tcpi_rtt > 0 && info.tcpi_snd_mss > 0;
    is_known.then_some(Sample {
        outstanding: outstanding.try_into().ok()?,
        round_trip: Duration::from_micros(info.tcpi_rtt.into()),
        segment_bytes: info.tcpi_snd_mss as usize,
    })
}

impl<C: Connection> AsyncRead for Windowed<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_read(cx, buffer)
    }
}

impl<C: Connection + AsFd> AsyncWrite for Windowed<C> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let credit = ready!(self.poll_credit(cx));
        let connection = Pin::new(&mut self.connection);
        let written = ready!(match slices.iter().map(|slice| slice.len()).sum::<usize>() <= credit {
            true => connection.poll_write_vectored(cx, slices),
            false => connection.poll_write_vectored(cx, &truncated(slices, credit)),
        })?;
        self.credit = credit.saturating_sub(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

/// The first bytes of these slices.
fn truncated<'a>(slices: &'a [IoSlice<'_>], mut bytes: usize) -> Vec<IoSlice<'a>> {
    let heads = slices.iter().map(|slice| {
        let head = slice.get(..bytes).unwrap_or(slice);
        bytes -= head.len();
        IoSlice::new(head)
    });
    heads.collect()
}

#[cfg(test)]
mod tests {
    use bytes::Buf;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn bytes_arrive_whole_and_in_order() {
        let (near, mut far) = pair().await;
        let sent = Vec::from_iter((0..3_000_000_u32).map(|at| (at % 251) as u8));
        let (head, tail) = sent.split_at(100_001);
        let write = async { limited(near, true).write_all_buf(&mut Buf::chain(head, tail)).await.unwrap() };
        let mut received = Vec::new();
        tokio::join!(write, far.read_to_end(&mut received)).1.unwrap();
        assert!(received == sent);
    }

    #[tokio::test]
    async fn little_waits_in_the_socket_of_a_peer_that_does_not_read() {
        let (near, _far) = pair().await;
        limit_unsent(&near);
        near.writable().await.unwrap();
        while near.try_write(&[0; 16 << 10]).is_ok() {}
        let Sample { outstanding, .. } = sample(near.as_fd()).unwrap();
        assert!((1..256 << 10).contains(&outstanding), "{outstanding}");
    }

    #[tokio::test]
    async fn a_write_behind_a_full_window_fails_when_the_peer_is_gone() {
        let (near, far) = pair().await;
        near.writable().await.unwrap();
        while near.try_write(&[0; 16 << 10]).is_ok() {}
        drop(far);
        limited(near, true).write_all(&vec![0; 16 << 20]).await.unwrap_err();
    }
}
