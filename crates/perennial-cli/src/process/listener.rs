//! The one port for REST and clients.

use perennial_commands::{Exit, Failure, settings};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use axum::Router;
use perennial_rpc::transport::{self, Port};
use perennial_security::RestServer;
use perennial_types::config::{Origin, PortRanges, options};
use perennial_types::{Configuration, with_port};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// Time open requests have to end. Watches of jobs never do by themselves; their clients go on elsewhere.
const DRAIN: Duration = Duration::from_millis(200);

/// Takes the first port that is free.
pub(crate) async fn first_free(host: &str, ports: &PortRanges) -> io::Result<TcpListener> {
    let mut refused = None;
    for port in ports.iter() {
        match TcpListener::bind(with_port(host, port)).await {
            Ok(listener) => return Ok(listener),
            Err(error) => refused = Some(error),
        }
    }
    Err(refused.unwrap_or_else(|| io::ErrorKind::InvalidInput.into()))
}

/// The configuration for a JobManager or TaskManager, which binds its own ports to the host in the option `key`.
pub(crate) fn with_host(config: &Configuration, key: &str, host: &str) -> anyhow::Result<Configuration> {
    let mut config = config.clone();
    config.set(key, host, Origin::Flag(key.to_owned()))?;
    Ok(config)
}

/// Takes the REST port.
pub(crate) async fn bind(config: &Configuration, host: &str) -> Result<TcpListener, Failure> {
    let port = config.get(&options::REST_PORT);
    let ports = settings::rest_ports(config);
    first_free(host, &ports).await.map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::AddrInUse => {
                format!(
                    "stop the process that uses the port, or choose another port with -D rest.port={}; 0 picks a free port",
                    port.wrapping_add(1).max(1024)
                )
            }
            io::ErrorKind::PermissionDenied => {
                "ports below 1024 require privileges; choose a higher one with -D rest.port=8081".to_owned()
            }
            _ => "rest.bind-address has to be an address of this machine, such as 127.0.0.1 or 0.0.0.0".to_owned(),
        };
        let what = format!("cannot listen on {} for REST (rest.bind-address, rest.port)", with_port(host, &ports));
        Failure::new(Exit::Failed, anyhow::Error::from(error).context(what)).hint(hint)
    })
}

/// Where clients reach a listener: `rest.address` when it is set, else as this machine does.
pub(crate) fn advertised(config: &Configuration, local: SocketAddr) -> String {
    let host = config.get(&options::REST_ADDRESS);
    host.map_or_else(|| from_here(local).to_string(), |host| with_port(&host, local.port()))
}

/// Where this machine reaches what listens on this address: a wildcard is this machine.
pub(crate) fn from_here(local: SocketAddr) -> SocketAddr {
    let host = match local.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        host => host,
    };
    SocketAddr::new(host, local.port())
}

/// Serves until the token is cancelled and open requests have ended or had their time.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<RestServer>,
    routes: Router,
    stop: CancellationToken,
) -> Result<(), Infallible> {
    tokio::select! {
        served = transport::serve(listener, Port::Clients(tls), routes.into(), stop.clone()) => served,
        () = async { stop.cancelled().await; tokio::time::sleep(DRAIN).await } => Ok(()),
    }
}
