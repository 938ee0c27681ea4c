//! Finds out whether an executor is alive, by connecting to its data port.
//!
//! The executor's kernel accepts connections while the process exists, even if it is stopped or overloaded, and refuses them once it
//! has exited. So a connection attempt tells in a millisecond what a heartbeat tells in seconds. If another process has taken the port,
//! the leader only waits for the heartbeat timeout. A machine that is lost or cut off does not answer, and then nothing is known.

use std::io::ErrorKind;
use std::time::Duration;

use perennial_coordination::job::Liveness;
use perennial_rpc::transport::{Fallback, open_tcp};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

/// The longest wait for one connection, after the lookup of its host: many round trips of a healthy network.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// How long the port is watched. A killed process closes its sockets only after it has freed its memory, which takes about half a
/// second for a few gigabytes.
const WATCH_DURATION: Duration = Duration::from_secs(2);

/// The pause after the first attempt. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// Returns as soon as the port refuses a connection, and otherwise with the result of the last attempt.
pub(crate) async fn liveness(address: &str) -> Liveness {
    let mut last = Liveness::Unknown;
    let watch = async {
        let mut pause = FIRST_PAUSE;
        loop {
            match open_tcp(address, Fallback::None, CONNECT_TIMEOUT).await {
                Ok(connection) => {
                    last = Liveness::Alive;
                    wait_until_closed(connection).await;
                }
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Liveness::Gone,
                Err(_) => last = Liveness::Unknown,
            }
            sleep(pause).await;
            pause *= 2;
        }
    };
    timeout(WATCH_DURATION, watch).await.unwrap_or(last)
}

async fn wait_until_closed(mut connection: TcpStream) {
    while connection.read(&mut [0; 256]).await.is_ok_and(|bytes| bytes > 0) {}
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    #[tokio::test]
    async fn who_listens_is_alive_who_refuses_is_gone_and_who_has_no_address_is_unknown() {
        let (listener, address) = listen().await;
        assert_eq!(tokio::join!(liveness(&address), liveness("no address")), (Liveness::Alive, Liveness::Unknown));
        drop(listener);
        assert_eq!(liveness(&address).await, Liveness::Gone);
    }

    #[tokio::test]
    async fn a_process_that_exits_slowly_is_gone() {
        let (listener, address) = listen().await;
        let exit = async move {
            let _connection = listener.accept().await.unwrap();
            sleep(WATCH_DURATION / 5).await;
        };
        assert_eq!(tokio::join!(liveness(&address), exit).0, Liveness::Gone);
    }
}
