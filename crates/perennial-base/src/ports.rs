//! Ports for processes that are about to start.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::io::{Error, ErrorKind, Result};
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

/// Below those that the system gives to connections, which could take the port of a process that is down.
const PORTS: Range<u16> = 10_000..32_000;

/// Most ports that a process keeps reserved. Each takes a file descriptor, so the oldest reservations are released.
const RESERVATIONS_MAX: usize = 128;

/// Reserves a TCP port by binding the UDP port of the same number. Returns false if either is in use.
///
/// The TCP port itself must stay free for the process that will listen on it, and it is free again whenever that process is down.
fn reserve(port: u16) -> bool {
    static RESERVATIONS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port)) else { return false };
    if TcpListener::bind(("127.0.0.1", port)).is_err() {
        return false;
    }
    let mut reservations = RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner);
    if reservations.len() == RESERVATIONS_MAX {
        reservations.pop_front();
    }
    reservations.push_back(reservation);
    true
}

/// Ports of 127.0.0.1 that nobody listens on. Each call gives others, also in processes that run at the same time.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    // Anywhere, or programs that run side by side would find the same ones.
    static NEXT: LazyLock<AtomicUsize> = LazyLock::new(|| AtomicUsize::new(RandomState::new().hash_one(()) as usize));
    let port = |_| PORTS.start + (NEXT.fetch_add(1, Ordering::Relaxed) % PORTS.len()) as u16;
    let free: Vec<u16> = PORTS.map(port).filter(|port| reserve(*port)).take(count).collect();
    match free.len() == count {
        true => Ok(free),
        false => Err(Error::new(ErrorKind::AddrInUse, format!("cannot find {count} free ports in {PORTS:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_given_twice_or_taken_by_a_connection() {
        let (mut all, more) = (free_ports(50).unwrap(), free_ports(50).unwrap());
        all.extend(more);
        assert!(all.iter().all(|port| PORTS.contains(port)));
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 100);
    }

    #[test]
    fn a_port_stays_reserved_while_nobody_listens_on_it() {
        let port = free_ports(1).unwrap()[0];
        assert!(!reserve(port));
    }
}
