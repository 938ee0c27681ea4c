//! The host that this TaskManager advertises: `taskmanager.host`, or else the machine's current address towards the JobManagers.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_rpc::transport::{self, Fallback};
use perennial_types::{lock, with_port};
use tracing::info;

/// Time a name server has to resolve a JobManager.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Clones share the value. The attachments and the fitness check update it, and the owner registers it.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    current: Arc<Mutex<String>>,
    /// The JobManagers of the configuration; empty if the host never changes.
    jobmanagers: Vec<String>,
}

impl Host {
    pub(crate) async fn find(configured: Option<String>, bind_host: &str, jobmanagers: &[String]) -> Self {
        // Executors that are bound to one address would not be reached at another.
        let bound = bind_host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
        let may_change = bound.is_some_and(|ip| ip.is_unspecified()) && configured.is_none();
        let host = match configured {
            Some(host) => host,
            None => {
                let facing = host_facing(jobmanagers, &rustix::system::uname().nodename().to_string_lossy()).await;
                // `localhost` may resolve to ::1 first, while the executors listen on 127.0.0.1.
                let faces_loopback = facing.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
                bound.filter(|ip| faces_loopback && ip.is_loopback()).map_or(facing, |ip| ip.to_string())
            }
        };
        let jobmanagers = if may_change { jobmanagers.to_vec() } else { Vec::new() };
        Self { current: Arc::new(Mutex::new(host)), jobmanagers }
    }

    pub(crate) fn get(&self) -> String {
        lock(&self.current).clone()
    }

    /// Follows the route to this JobManager if it is the first one, as a restart would, or if the machine has lost its address.
    /// Following every JobManager would alternate between the interfaces of a machine that has several.
    pub(crate) async fn follow_route_to(&self, jobmanager: &str) {
        if !self.jobmanagers.first().is_some_and(|first| first == jobmanager || self.is_lost()) {
            return;
        }
        let sources = source_addresses(jobmanager).await;
        let mut current = lock(&self.current);
        if let Some(new) = replacement(&current, &sources) {
            info!(old = %*current, %new, "the address of this TaskManager has changed");
            *current = new.to_string();
        }
    }

    /// Replaces an address that the machine has lost, without waiting for a new connection.
    pub(crate) async fn replace_if_lost(&self) {
        for jobmanager in &self.jobmanagers {
            if self.is_lost() {
                self.follow_route_to(jobmanager).await;
            }
        }
    }

    /// With `ip_nonlocal_bind`, a socket can be bound to any address, but not connected from it.
    pub(crate) fn is_lost(&self) -> bool {
        let connect = |ip: IpAddr| UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
        self.get().parse().is_ok_and(|ip| connect(ip).is_err())
    }
}

/// A host name needs no replacement, because peers resolve it for each connection. The IP version stays: executors listen on it.
fn replacement(current: &str, sources: &[IpAddr]) -> Option<IpAddr> {
    let current = current.parse::<IpAddr>().ok().filter(|current| !sources.contains(current))?;
    sources.iter().copied().find(|ip| is_routable(*ip) && ip.is_ipv4() == current.is_ipv4())
}

/// The address of this machine on the way to the first JobManager that resolves, else the address of the machine's name, else the name.
///
/// In Kubernetes a JobManager has a name only once it is ready, and the name of a pod is known to the pod alone.
async fn host_facing(jobmanagers: &[String], machine: &str) -> String {
    for address in jobmanagers {
        if let Some(ip) = source_addresses(address).await.first() {
            return ip.to_string();
        }
    }
    let own = resolve(&with_port(machine, 0)).await;
    let reached = own.iter().map(SocketAddr::ip).find(|ip| is_routable(*ip));
    reached.map_or_else(|| machine.to_owned(), |ip| ip.to_string())
}

/// Whether other machines can use an address. A link-local one of IPv6 needs the name of an interface too.
fn is_routable(ip: IpAddr) -> bool {
    !ip.is_loopback() && !matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

/// The addresses of `host:port`; none if the name server does not know them in time.
async fn resolve(address: &str) -> Vec<SocketAddr> {
    let lookup = tokio::time::timeout(RESOLVE_TIMEOUT, transport::resolve(address, Fallback::None)).await;
    lookup.into_iter().flatten().flat_map(|resolved| resolved.addresses).collect()
}

/// The local addresses from which the system would send to `host:port`. Connecting a UDP socket sends nothing.
async fn source_addresses(address: &str) -> Vec<IpAddr> {
    let source = |peer: SocketAddr| {
        let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(peer).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    resolve(address).await.into_iter().filter_map(source).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The system resolves the short form of an address without a name server.
    #[tokio::test]
    async fn without_a_jobmanager_that_resolves_the_address_of_the_machines_name_is_told() {
        assert_eq!(host_facing(&[], "192.0.519").await, "192.0.2.7");
        assert_eq!(host_facing(&[], "localhost").await, "localhost", "others cannot use a loopback address");
    }

    #[tokio::test]
    async fn towards_a_local_jobmanager_the_bound_loopback_address_is_told() {
        for (bound, told) in [("127.0.0.2", "127.0.0.2"), ("0.0.0.0", "127.0.0.1")] {
            assert_eq!(Host::find(None, bound, &["127.0.0.1:6123".to_owned()]).await.get(), told);
        }
    }

    #[test]
    fn an_address_is_replaced_only_by_one_that_peers_can_use() {
        for (current, sources, expected) in [
            ("192.0.2.1", "192.0.2.2", Some("192.0.2.2")),
            ("192.0.2.1", "fd00::2 127.0.0.1 192.0.2.2", Some("192.0.2.2")),
            ("fd00::1", "fe80::2 fd00::2", Some("fd00::2")),
            ("192.0.2.1", "192.0.2.2 192.0.2.1", None),
            ("192.0.2.1", "", None),
            ("machine", "192.0.2.2", None),
        ] {
            let sources: Vec<IpAddr> = sources.split_whitespace().map(|ip| ip.parse().unwrap()).collect();
            assert_eq!(replacement(current, &sources).map(|ip| ip.to_string()).as_deref(), expected, "{sources:?}");
        }
    }
}
