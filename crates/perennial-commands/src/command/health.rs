//! `perennial health`: does the JobManager of this machine serve?

use perennial_client::{Client, ClusterStatus};
use perennial_types::config::options;
use perennial_types::{Configuration, with_port};

use crate::failure::{Exit, Failure};
use crate::settings::rest_ports;
use crate::{bind, output};

/// Checks each of `endpoints`, or without any the local JobManager.
pub(crate) async fn run(live: bool, endpoints: &[String], config: &Configuration) -> Result<Exit, Failure> {
    let local = [local_rest(config)];
    let endpoints = if endpoints.is_empty() { &local[..] } else { endpoints };
    let mut worst = Exit::Done;
    for (_, answer) in Client::new(endpoints, config.get(&options::CLIENT_TIMEOUT))?.survey().await {
        let (exit, text) = verdict(&answer?, live);
        output::highlighted(&format!("{text}\n"))?;
        if exit != Exit::Done {
            worst = exit;
        }
    }
    Ok(worst)
}

fn verdict(status: &ClusterStatus, live: bool) -> (Exit, String) {
    let name = status.name_of(status.from);
    match status.leader {
        _ if live => (Exit::Done, format!("alive: {name} responds")),
        Some(leader) => (Exit::Done, format!("healthy: {name} is ready, the leader is {}", status.name_of(leader))),
        None => (Exit::Degraded, format!("degraded: {name} has no leader")),
    }
}

/// The REST port as it is reached from here, whatever clients elsewhere are told.
fn local_rest(config: &Configuration) -> String {
    let bound = bind::rest_host(config);
    let host = match bound.as_deref() {
        // Without a host, the JobManager has got its bind address from a flag.
        None | Some("0.0.0.0") => "127.0.0.1",
        Some("::" | "[::]") => "::1",
        Some(host) => host,
    };
    with_port(host, rest_ports(config).iter().next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn this_machine_is_asked_and_not_the_advertised_address() {
        let mut config = Configuration::new();
        config.set("rest.address", "192.0.2.1", Origin::Flag(String::new())).unwrap();
        assert_eq!(local_rest(&config), "127.0.0.1:8081");
        config.set("rest.bind-address", "10.0.0.7", Origin::Flag(String::new())).unwrap();
        config.set("rest.port", "9", Origin::Flag(String::new())).unwrap();
        assert_eq!(local_rest(&config), "10.0.0.7:9");
        config.set("rest.bind-port", "10-12", Origin::Flag(String::new())).unwrap();
        assert_eq!(local_rest(&config), "10.0.0.7:10");
        config.set("rest.bind-address", "::", Origin::Flag(String::new())).unwrap();
        assert_eq!(local_rest(&config), "[::1]:10");
    }
}
