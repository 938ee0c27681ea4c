//! Connections: how long anything may take, and how a failure reads.

mod backlog;
mod channel;
mod clients;
mod cluster_tag;
mod dial;
mod greet;
mod resolver;
mod rest;
mod send_window;
mod serve;
mod stream;
mod timeouts;
mod web;

use perennial_security::Refused;
use perennial_types::with_port;
use tonic::codegen::http::uri::Authority;
use tonic::{Code, Status};

use crate::WireError;
use crate::dispatcher::Unavailable;
use crate::grpc::endpoint;

pub use channel::Channel;
pub(crate) use channel::{Progress, Streamed};
pub use cluster_tag::ClusterTag;
pub use dial::{Bearer, Identity, certificate_end, identify, members, token};
pub(crate) use dial::{Dialer, Whom, connect, connect_lazy, show_token};
#[cfg(test)]
pub(crate) use resolver::hang_lookup;
pub(crate) use resolver::lookup_problem;
pub use resolver::{Fallback, LookupError, Resolved, open_tcp, resolve};
pub use rest::{GetError, get};
pub use serve::{Port, serve};
pub(crate) use stream::Connection;
pub use timeouts::{peer_timeout, replica_timeout, set_heartbeat_timeout};
pub(crate) use web::HeldBack;

/// An address that is none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{address}` is not an address: expected host:port such as jm-1:8081, or http://host/path for a proxy")]
pub struct AddressError {
    /// What was given.
    pub address: String,
}

/// A channel to the REST port of a JobManager that connects when first used and again after a loss. `https://host:port` speaks
/// TLS, `http://host:port` does not, and `host:port` does what this process was told ([`Identity::rest`]). With `http` or `https`
/// the port may be missing. The address may have a path, below which a proxy has the cluster.
///
/// Must be called inside a tokio runtime. A connection attempt has a deadline; a silent peer is found by pings.
pub fn channel(address: &str) -> Result<Channel, AddressError> {
    let (https, usual_port, rest) = match (address.strip_prefix("https://"), address.strip_prefix("http://")) {
        (Some(rest), _) => (true, Some(443), rest),
        (None, Some(rest)) => (false, Some(80), rest),
        (None, None) => (dial::rest_is_https(), None, address),
    };
    let (host, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
    let host = host.parse::<Authority>().ok().filter(|host| !host.host().is_empty());
    let found = host.and_then(|host| {
        // Whatever is no port there, such as a name too long for one, is a mistake.
        let has_port = host.as_str() != host.host();
        let port = if has_port { host.port_u16() } else { usual_port };
        let host = with_port(host.host(), port?);
        let http2 = connect_lazy(&endpoint(&host).ok()?, Whom::Rest { https });
        let scheme = if https { "https" } else { "http" };
        Some(Channel::to_rest(http2, format!("{scheme}://{host}{}", path.trim_end_matches('/'))))
    });
    found.ok_or_else(|| no_address(address))
}

/// The same to the RPC port of a JobManager, as one process of the cluster to another ([`Identity::members`]).
pub fn member(address: &str) -> Result<Channel, AddressError> {
    let is_address =
        address.rsplit_once(':').is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    let endpoint = endpoint(address).ok().filter(|_| is_address);
    endpoint.map(|endpoint| connect_lazy(&endpoint, Whom::Member).into()).ok_or_else(|| no_address(address))
}

fn no_address(address: &str) -> AddressError {
    AddressError { address: address.to_owned() }
}

/// Why a call failed, with the deepest cause and without what every such text begins with.
pub fn explain(status: &Status) -> String {
    if requires_tls(status) {
        return greet::SPEAK_TLS.to_owned();
    }
    let mut cause: &dyn std::error::Error = status;
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    if std::ptr::addr_eq(cause, status as &dyn std::error::Error) {
        return status.message().to_owned();
    }
    let text = cause.to_string();
    match text.split_once(" (os error ") {
        Some((text, _)) => text.to_lowercase(),
        None => text,
    }
}

/// Whether a TLS port has refused a plain connection.
fn requires_tls(status: &Status) -> bool {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    let mut reasons = causes.filter_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
    reasons.any(|reason| reason == h2::Reason::INADEQUATE_SECURITY)
}

/// The error for a request that some endpoints have refused and none has answered. A reason that several share appears once.
pub fn denied<'a>(reasons_by_endpoint: impl Iterator<Item = (&'a str, &'a str)>) -> Unavailable {
    let mut groups: Vec<(Vec<&str>, &str)> = Vec::new();
    for (endpoint, reason) in reasons_by_endpoint {
        match groups.iter_mut().find(|(_, shared)| *shared == reason) {
            Some((endpoints, _)) => endpoints.push(endpoint),
            None => groups.push((vec![endpoint], reason)),
        }
    }
    let lines = groups.iter().map(|(endpoints, reason)| format!("{}: {reason}", endpoints.join(", ")));
    Unavailable::Denied { reason: lines.collect::<Vec<_>>().join("; ") }
}

/// Why a call to `endpoint` was not answered.
pub(crate) fn unanswered(endpoint: &str, status: &Status) -> Unavailable {
    let reason = format!("{endpoint}: {}", explain(status));
    let mut causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    let refused = causes.any(|cause| {
        let error = cause.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        error.is_some_and(|error| error.is::<Refused>())
    });
    match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => Unavailable::Denied { reason },
        _ if refused || requires_tls(status) => Unavailable::Denied { reason },
        _ => Unavailable::Unreachable { reason },
    }
}

/// The answer to a request that cannot be read.
pub(crate) fn malformed(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn addresses_are_host_and_port() {
        for address in
            ["jm-1:8081", "127.0.0.1:1", "http://jm-1:8081", "http://jm-1:8081/", "https://jm-1:8081", "[::1]:8081"]
        {
            assert!(channel(address).is_ok(), "{address}");
        }
        for address in
            ["http://example.com", "https://[::1]/", "http://example.com/streams/orders", "jm-1:8081/streams"]
        {
            assert!(channel(address).is_ok(), "{address}");
        }
        for address in
            ["", "jm-1", ":8081", "jm-1:port", "jm-1:99999", "jm 1:80", "http://", "http://jm-1:port", "::1:80"]
        {
            assert!(channel(address).is_err(), "{address}");
            assert!(member(address).is_err(), "{address}");
        }
    }
}
