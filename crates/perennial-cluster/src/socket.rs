//! Which process holds one end of a TCP connection on this machine.
//!
//! The kernel is asked for the one socket, as in sock_diag(7). `/proc/net/tcp` lists all sockets of the machine, and tests leave tens of
//! thousands behind: a connection would wait longer for that list than its process waits for an answer.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::{fs, io};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;

/// `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

/// Where `idiag_inode` stands in an answer. An error has another type.
const INODE_AT: usize = 84;

/// One end of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Socket {
    inode: u32,
}

impl Socket {
    /// The end that has port `own` of 127.0.0.1, and is connected to port `other`. With `other` 0 it is a listener.
    pub fn between(own: u16, other: u16) -> io::Result<Self> {
        Self::find(SocketAddrV4::new(Ipv4Addr::LOCALHOST, own), SocketAddrV4::new(Ipv4Addr::LOCALHOST, other))
    }

    /// The end that has the address `own`, and is connected to `other`.
    pub(crate) fn find(own: SocketAddrV4, other: SocketAddrV4) -> io::Result<Self> {
        let kernel =
            socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))?;
        let ipv4_tcp = [2, 6, 0, 0];
        let ports = [own, other].map(|end| end.port().to_be_bytes()).concat();
        // The fields are as wide as IPv6 addresses.
        let ips = [own, other].map(|end| [&end.ip().octets()[..], &[0; 12]].concat()).concat();
        let head = [
            &REQUEST_BYTES.to_ne_bytes()[..],
            &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
            &NLM_F_REQUEST.to_ne_bytes(),
            &[0; 8],
        ];
        let (any_state, any_interface, any_cookie) = ([0xff; 4], [0; 4], [0xff; 8]);
        let id = [&ports[..], &ips, &any_interface, &any_cookie];
        send(&kernel, &[&head.concat()[..], &ipv4_tcp, &any_state, &id.concat()].concat(), SendFlags::empty())?;
        let mut answer = [0; 256];
        // The kernel has answered before `send` returns.
        recv(&kernel, &mut answer, RecvFlags::DONTWAIT)?;
        let is_found = answer.get(4..6) == Some(&SOCK_DIAG_BY_FAMILY.to_ne_bytes()[..]);
        let inode = answer.get(INODE_AT..).and_then(<[u8]>::first_chunk).filter(|_| is_found);
        inode.map(|inode| Self { inode: u32::from_ne_bytes(*inode) }).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Whether its process has closed it. The kernel keeps it until the other end closes too.
    pub(crate) fn is_closed(self) -> bool {
        self.inode == 0
    }

    /// Whether a process has it open.
    pub fn is_held_by(self, pid: u32) -> bool {
        let (Ok(files), name) = (fs::read_dir(format!("/proc/{pid}/fd")), format!("socket:[{}]", self.inode)) else {
            return false;
        };
        files.flatten().any(|file| fs::read_link(file.path()).is_ok_and(|to| to.as_os_str() == name.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_end_of_a_connection_is_found_at_its_process() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (own, other) = (stream.local_addr().unwrap().port(), stream.peer_addr().unwrap().port());
        let socket = Socket::between(own, other).unwrap();
        assert!(socket.is_held_by(std::process::id()) && !socket.is_held_by(std::os::unix::process::parent_id()));
        assert!(Socket::between(other, 0).is_ok() && Socket::between(1, 1).is_err());
        assert!(!socket.is_closed());
        drop(stream);
        assert!(!socket.is_held_by(std::process::id()));
    }
}
