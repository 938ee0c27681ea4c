//! Where a port listens: on the address that the user has set, else on all interfaces if it is authenticated, else on loopback.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use perennial_security::{is_https, is_mutual_tls};
use perennial_types::Configuration;
use perennial_types::config::{ConfigOption, options};

/// The bind address for all interfaces in the cluster's IP version. The image cannot know that version.
const ALL_INTERFACES: &str = "*";

/// A port of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// A JobManager's RPC port.
    Rpc,
    /// A JobManager's REST port.
    Rest,
    /// The data ports of a TaskManager's executors, and the port that tests the route to them.
    Data,
    /// A TaskManager's port for health probes.
    Probes,
    /// The port for Prometheus.
    Metrics,
    /// A history server's port.
    History,
}

/// Where a port listens.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Binding {
    pub(super) host: String,
    pub(super) warning: Option<String>,
}

/// Why a process must not start.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The port would be on loopback, but the cluster has an address that is not, or that does not resolve.
    Unreachable { port: Port, address: Address, resolves: bool, all_interfaces: IpAddr },
    /// The RPC port would serve other machines without the token that REST asks for.
    TokensBypassed { host: String },
}

/// A host of the cluster, and the option that names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    key: &'static str,
    host: String,
}

/// Decides where `port` listens. `look_up` gives the addresses of a name, and is called only if the decision depends on them.
pub(super) fn decide(
    port: Port,
    config: &Configuration,
    look_up: &mut dyn FnMut(&str) -> Vec<IpAddr>,
) -> Result<Binding, Refusal> {
    if port.defaults_to_loopback(config) {
        return on_loopback(port, config, look_up);
    }
    let host = config.get(&port.option()).filter(|host| host != ALL_INTERFACES);
    let host = host.unwrap_or_else(|| all_interfaces(config).to_string());
    let bypasses_tokens = port == Port::Rpc
        && has_tokens(config)
        && !port.is_authenticated(config)
        && !config.get(&options::TRUSTED_NETWORK)
        && loopback_of(&resolve(&host, look_up)).is_none();
    if bypasses_tokens { Err(Refusal::TokensBypassed { host }) } else { Ok(Binding { host, warning: None }) }
}

/// The loopback address at which the rest of the cluster expects the port.
fn on_loopback(
    port: Port,
    config: &Configuration,
    look_up: &mut dyn FnMut(&str) -> Vec<IpAddr>,
) -> Result<Binding, Refusal> {
    let mut locate = |address: Address| {
        let ips = resolve(&address.host, look_up);
        let (resolves, all_interfaces) = (!ips.is_empty(), all_interfaces(config));
        loopback_of(&ips).ok_or(Refusal::Unreachable { port, address, resolves, all_interfaces })
    };
    let own = port.advertised(config);
    let advertised = own.clone().map(&mut locate).transpose()?;
    let others = port.others(config).into_iter().map(locate).collect::<Result<Vec<_>, _>>()?;
    // A TaskManager without an address advertises the one from which it reaches the JobManagers.
    let facing = match others.first() {
        Some(IpAddr::V6(_)) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        _ => IpAddr::V4(Ipv4Addr::LOCALHOST),
    };
    let ip = advertised.unwrap_or(facing);
    // Debian maps a machine's own name to 127.0.1.1, while other machines resolve that name to its real address.
    let warning = own.filter(|own| literal(&own.host).is_none()).map(|Address { key, host }| {
        format!(
            "`{host}` ({key}) resolves to {ip} on this machine, so {port} listens only on loopback; for other machines, \
             set {}",
            port.option().key
        )
    });
    Ok(Binding { host: ip.to_string(), warning })
}

impl Port {
    /// The option with its bind address.
    pub(super) fn option(self) -> ConfigOption<Option<String>> {
        match self {
            Self::Rpc => options::JOBMANAGER_BIND_HOST,
            Self::Rest | Self::Metrics => options::REST_BIND_ADDRESS,
            Self::Data | Self::Probes => options::TASKMANAGER_BIND_HOST,
            Self::History => options::HISTORYSERVER_WEB_ADDRESS,
        }
    }

    pub(super) fn defaults_to_loopback(self, config: &Configuration) -> bool {
        config.get(&self.option()).is_none() && !self.is_authenticated(config)
    }

    fn is_authenticated(self, config: &Configuration) -> bool {
        match self {
            Self::Rpc => is_mutual_tls(config),
            Self::Data => is_mutual_tls(config) && config.get(&options::TASKMANAGER_DATA_SSL_ENABLED),
            Self::Rest => has_tokens(config) || (is_https(config) && config.get(&options::SSL_REST_AUTHENTICATION)),
            Self::History => has_tokens(config),
            Self::Probes | Self::Metrics => false,
        }
    }

    /// The host at which others are told to reach the port.
    fn advertised(self, config: &Configuration) -> Option<Address> {
        match self {
            Self::Rpc => Some(own_peer_entry(config).unwrap_or_else(|| rpc_address(config))),
            Self::Rest => Some(single(config, options::REST_ADDRESS).unwrap_or_else(|| rpc_address(config))),
            Self::Data => single(config, options::TASKMANAGER_HOST),
            Self::Probes | Self::Metrics | Self::History => None,
        }
    }

    /// Further hosts that show whether the port's users are on other machines.
    fn others(self, config: &Configuration) -> Vec<Address> {
        let group = || [listed(config, options::JOBMANAGER_RAFT_PEERS), vec![rpc_address(config)]].concat();
        match self {
            Self::Rest if config.get(&options::REST_ADDRESS).is_some() => Vec::new(),
            Self::Rpc | Self::Rest => group(),
            Self::Data => [listed(config, options::TASKMANAGER_JOBMANAGERS), group()].concat(),
            Self::Probes | Self::Metrics | Self::History => Vec::new(),
        }
    }
}

fn has_tokens(config: &Configuration) -> bool {
    config.get(&options::TOKENS_FILE).is_some()
}

/// `::` also accepts IPv4, but cannot be bound on a machine without IPv6.
fn all_interfaces(config: &Configuration) -> IpAddr {
    let own = [Port::Rest, Port::Data].into_iter().filter_map(|port| port.advertised(config));
    let uses_ipv6 = own.chain(Port::Data.others(config)).any(|address| address.host.contains(':'));
    if uses_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

fn rpc_address(config: &Configuration) -> Address {
    Address { key: options::JOBMANAGER_RPC_ADDRESS.key, host: config.get(&options::JOBMANAGER_RPC_ADDRESS) }
}

fn single(config: &Configuration, option: ConfigOption<Option<String>>) -> Option<Address> {
    config.get(&option).map(|host| Address { key: option.key, host })
}

fn listed(config: &Configuration, option: ConfigOption<Vec<String>>) -> Vec<Address> {
    config.get(&option).iter().filter_map(|entry| Some(parse_entry(option.key, entry)?.1)).collect()
}

/// The entry that `jobmanager.resource-id` names, which overrides `jobmanager.rpc.address`.
fn own_peer_entry(config: &Configuration) -> Option<Address> {
    let (own, peers) = (config.get(&options::JOBMANAGER_RESOURCE_ID)?, options::JOBMANAGER_RAFT_PEERS);
    let entries = config.get(&peers);
    entries.iter().filter_map(|entry| parse_entry(peers.key, entry)).find(|(name, _)| *name == own).map(|(_, it)| it)
}

/// The name and host of `name=host:port` or `host:port`. A malformed entry is left to the process, which has a better error.
fn parse_entry<'a>(key: &'static str, entry: &'a str) -> Option<(&'a str, Address)> {
    let (name, address) = entry.split_once('=').unwrap_or((entry, entry));
    let (host, _port) = address.trim().rsplit_once(':')?;
    Some((name.trim(), Address { key, host: host.to_owned() }))
}

/// The address of a host that needs no lookup.
fn literal(host: &str) -> Option<IpAddr> {
    if host.eq_ignore_ascii_case("localhost") {
        return Some(Ipv4Addr::LOCALHOST.into());
    }
    host.trim_matches(['[', ']']).parse().ok()
}

fn resolve(host: &str, look_up: &mut dyn FnMut(&str) -> Vec<IpAddr>) -> Vec<IpAddr> {
    literal(host).map_or_else(|| look_up(host), |ip| vec![ip])
}

/// One of `ips` if all are loopback addresses. IPv4 comes first, because a machine may resolve names to `::1` without having IPv6.
fn loopback_of(ips: &[IpAddr]) -> Option<IpAddr> {
    let ips = ips.iter().map(IpAddr::to_canonical);
    ips.clone().min().filter(|_| ips.clone().all(|ip| ip.is_loopback()))
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rpc => "a JobManager's RPC port",
            Self::Rest => "a JobManager's REST port",
            Self::Data => "a TaskManager's data port",
            Self::Probes => "a TaskManager's port for health probes",
            Self::Metrics => "the port for Prometheus",
            Self::History => "the history server",
        })
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { port, address: Address { key, host }, resolves, all_interfaces } => {
                let problem = if *resolves { "is not a loopback address" } else { "does not resolve" };
                let authenticate = match port {
                    Port::Rest => "require tokens (security.tokens.file) or TLS client certificates",
                    Port::Data => "enable TLS (security.ssl.dir, with taskmanager.data.ssl.enabled left on)",
                    _ => "enable TLS (security.ssl.dir)",
                };
                write!(
                    f,
                    "{port} has no authentication and would listen only on loopback, but `{host}` ({key}) {problem}: \
                     either {authenticate}, or set {} to the address to listen on (`{all_interfaces}` for all interfaces)",
                    port.option().key
                )
            }
            Self::TokensBypassed { host } => write!(
                f,
                "security.tokens.file protects only REST, and a JobManager's RPC port on {host} (jobmanager.bind-host) \
                 would accept jobs from anyone: enable TLS (security.ssl.dir), bind that port to loopback, or set \
                 security.trusted-network: true if only the cluster can reach it"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    const PORTS: [Port; 6] = [Port::Rpc, Port::Rest, Port::Data, Port::Probes, Port::Metrics, Port::History];

    fn config(options: &str) -> Configuration {
        let mut config = Configuration::new();
        for (key, value) in options.split_whitespace().map(|option| option.split_once('=').unwrap()) {
            config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
        }
        config
    }

    fn decided(port: Port, options: &str) -> Result<Binding, Refusal> {
        decide(port, &config(options), &mut |name| {
            let ips = match name {
                "debian" => "127.0.1.1",
                "both" => "::1 127.0.0.1",
                "mixed" => "127.0.1.1 192.0.2.1",
                "far" => "192.0.2.1",
                _ => "",
            };
            ips.split_whitespace().map(|ip| ip.parse().unwrap()).collect()
        })
    }

    /// Compares the hosts of all ports, in the order of `PORTS`. `L` is 127.0.0.1, `A` is 0.0.0.0, and `-` a refusal.
    fn assert_hosts(table: &[(&str, &str)]) {
        for (options, expected) in table {
            let hosts = PORTS.map(|port| decided(port, options).map_or_else(|_| "-".to_owned(), |it| it.host));
            assert_eq!(hosts.join(" "), expected.replace('L', "127.0.0.1").replace('A', "0.0.0.0"), "{options}");
        }
    }

    #[test]
    fn only_authenticated_ports_leave_loopback_by_default() {
        assert_hosts(&[
            ("", "L L L L L L"),
            ("security.trusted-network=true", "L L L L L L"),
            ("security.tokens.file=t", "L A L L L A"),
            ("security.ssl.dir=d", "A L A L L L"),
            ("security.ssl.internal.enabled=true", "A L A L L L"),
            ("security.ssl.dir=d security.ssl.internal.enabled=false", "L L L L L L"),
            ("security.ssl.dir=d taskmanager.data.ssl.enabled=false", "A L L L L L"),
            ("security.ssl.dir=d security.ssl.rest.authentication-enabled=true", "A A A L L L"),
            ("security.ssl.rest.authentication-enabled=true", "L L L L L L"),
            ("security.ssl.dir=d security.tokens.file=t jobmanager.rpc.address=far", "A A A L L A"),
        ]);
    }

    #[test]
    fn a_bind_address_that_is_set_wins() {
        assert_hosts(&[
            ("jobmanager.bind-host=far jobmanager.rpc.address=far", "far - - L L L"),
            ("rest.bind-address=0.0.0.0 historyserver.web.address=far", "L A L L A far"),
            ("taskmanager.bind-host=* taskmanager.host=far", "L L A A L L"),
            ("security.ssl.dir=d jobmanager.bind-host=127.0.0.1", "L L A L L L"),
        ]);
    }

    #[test]
    fn a_port_that_its_peers_could_not_reach_is_refused() {
        assert_hosts(&[
            ("jobmanager.rpc.address=far", "- - - L L L"),
            ("jobmanager.rpc.address=mixed", "- - - L L L"),
            ("jobmanager.rpc.address=unknown", "- - - L L L"),
            ("jobmanager.rpc.address=0.0.0.0", "- - - L L L"),
            ("jobmanager.rpc.address=far rest.address=localhost", "- L - L L L"),
            ("jobmanager.rpc.address=far security.ssl.dir=d", "A - A L L L"),
            ("jobmanager.rpc.address=debian jobmanager.raft.peers=a=debian:1,b=far:1", "- - - L L L"),
            ("rest.address=far", "L - L L L L"),
            ("taskmanager.host=192.0.2.1", "L L - L L L"),
            ("taskmanager.jobmanagers=localhost:1,far:1", "L L - L L L"),
        ]);
    }

    #[test]
    fn a_port_listens_on_the_loopback_address_that_it_advertises() {
        assert_hosts(&[
            ("jobmanager.rpc.address=127.0.0.2", "127.0.0.2 127.0.0.2 L L L L"),
            ("jobmanager.rpc.address=debian", "127.0.1.1 127.0.1.1 L L L L"),
            ("jobmanager.rpc.address=both", "L L L L L L"),
            ("jobmanager.rpc.address=[::1]", "::1 ::1 ::1 L L L"),
            ("jobmanager.rpc.address=::ffff:127.0.0.1", "L L L L L L"),
            ("jobmanager.raft.peers=a=localhost:1,b=127.0.0.3:1 jobmanager.resource-id=b", "127.0.0.3 L L L L L"),
            ("taskmanager.host=127.0.0.4 rest.address=127.0.0.5", "L 127.0.0.5 127.0.0.4 L L L"),
            ("taskmanager.jobmanagers=[::1]:1", "L L ::1 L L L"),
        ]);
        let warning = |options| decided(Port::Rpc, options).unwrap().warning;
        assert!(warning("jobmanager.rpc.address=debian").unwrap().contains("jobmanager.bind-host"));
        assert_eq!([warning(""), warning("jobmanager.rpc.address=127.0.0.2")], [None, None]);
    }

    #[test]
    fn all_interfaces_include_ipv6_if_the_cluster_uses_it() {
        assert_hosts(&[
            ("security.ssl.dir=d security.tokens.file=t jobmanager.rpc.address=fd00::1", ":: :: :: L L ::"),
            ("jobmanager.bind-host=* jobmanager.raft.peers=a=far:1,b=[fd00::1]:2", ":: - - L L L"),
            ("taskmanager.bind-host=* rest.bind-address=0.0.0.0 taskmanager.host=fd00::1", "L A :: :: A L"),
        ]);
    }

    #[test]
    fn tokens_need_an_rpc_port_with_tls_on_loopback_or_on_a_trusted_network() {
        for (options, starts) in [
            ("jobmanager.bind-host=0.0.0.0", false),
            ("jobmanager.bind-host=*", false),
            ("jobmanager.bind-host=mixed", false),
            ("jobmanager.bind-host=unknown", false),
            ("jobmanager.bind-host=0.0.0.0 security.ssl.dir=d security.ssl.internal.enabled=false", false),
            ("jobmanager.bind-host=0.0.0.0 security.ssl.dir=d", true),
            ("jobmanager.bind-host=0.0.0.0 security.trusted-network=true", true),
            ("jobmanager.bind-host=localhost", true),
            ("jobmanager.bind-host=debian", true),
            ("jobmanager.bind-host=::1", true),
        ] {
            let refusal = decided(Port::Rpc, &format!("security.tokens.file=t {options}")).err();
            assert_eq!(refusal.is_none(), starts, "{options}");
            assert!(refusal.is_none_or(|it| it.to_string().contains("TLS (security.ssl.dir)")), "{options}");
        }
    }

    #[test]
    fn names_are_not_looked_up_for_a_port_that_is_set_or_authenticated() {
        let set = "jobmanager.bind-host=far rest.bind-address=far taskmanager.bind-host=far";
        for options in [set, "security.ssl.dir=d security.tokens.file=t"] {
            let config = config(&format!("jobmanager.rpc.address=far {options}"));
            for port in PORTS {
                assert!(decide(port, &config, &mut |name| panic!("{name} is looked up for {port}")).is_ok());
            }
        }
    }
}
