//! The host names under which a server answers.
//!
//! The owner of a domain can point it at any address (DNS rebinding). A browser then treats the cluster as part of that owner's site,
//! and only the `Host` header shows it. So a name counts if no stranger can own it, or if the operator has configured it.

use std::net::IpAddr;

use perennial_types::Configuration;
use perennial_types::config::options;

/// Domains that nobody can register.
const RESERVED: [&str; 3] = ["*.localhost", "*.svc", "*.cluster.local"];

/// Names, and patterns that begin with `*`.
#[derive(Debug)]
pub(super) struct AllowedHosts(Vec<String>);

impl AllowedHosts {
    pub(super) fn new(config: &Configuration) -> Self {
        let keys = [
            options::JOBMANAGER_RPC_ADDRESS.key,
            options::JOBMANAGER_BIND_HOST.key,
            options::REST_ADDRESS.key,
            options::REST_BIND_ADDRESS.key,
            options::HISTORYSERVER_WEB_ADDRESS.key,
        ];
        let lists = [&options::JOBMANAGER_RAFT_PEERS, &options::CLIENT_ENDPOINTS, &options::REST_ALLOWED_HOSTS];
        let single =
            config.effective().filter(|(option, ..)| keys.contains(&option.key)).map(|(_, value, _)| value.to_owned());
        // As a bind address, `*` means all interfaces, not all names.
        let single = single.filter(|address| address != "*");
        let addresses = single.chain(lists.into_iter().flat_map(|list| config.get(list)));
        let variables: Vec<String> = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned()).collect();
        let services = service_names(&std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default(), &variables);
        Self(addresses.map(|address| host_name(&address)).chain(services).collect())
    }

    /// Whether a request may name this host, with or without a port.
    pub(super) fn contains(&self, authority: &str) -> bool {
        let host = without_port(authority);
        let matches =
            |pattern: &str| pattern.strip_prefix('*').map_or(pattern == host, |suffix| host.ends_with(suffix));
        !host.contains('.')
            || host.parse::<IpAddr>().is_ok()
            || self.0.iter().map(String::as_str).chain(RESERVED).any(matches)
    }
}

/// The host of a configured address, such as `jm-1=host:6123` or `https://host/path`.
fn host_name(address: &str) -> String {
    let address = address.split_once("://").or_else(|| address.split_once('=')).map_or(address, |(_, rest)| rest);
    without_port(address.split_once('/').map_or(address, |(authority, _)| authority))
}

/// In lower case, and without brackets or a final dot.
pub(super) fn without_port(authority: &str) -> String {
    let end = if authority.starts_with('[') { ']' } else { ':' };
    let host = authority.split_once(end).map_or(authority, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches('.').to_ascii_lowercase()
}

/// The further names of services in a Kubernetes pod: those below the cluster's own domain, and `SERVICE.NAMESPACE`.
///
/// A namespace such as `dev` is also a public domain, so the short form counts only for the services that the environment names.
fn service_names(resolv_conf: &str, variables: &[String]) -> Vec<String> {
    let mut search = resolv_conf.lines().filter_map(|line| line.strip_prefix("search")).flat_map(str::split_whitespace);
    let Some((namespace, domain)) = search.find_map(|domain| domain.split_once(".svc.")) else { return Vec::new() };
    let services = variables.iter().filter_map(|name| name.strip_suffix("_SERVICE_HOST"));
    let short = services.map(|service| format!("{}.{namespace}", service.replace('_', "-")));
    short.chain([format!("*.svc.{domain}")]).map(|name| without_port(&name)).collect()
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn a_name_counts_if_it_is_configured_or_no_stranger_can_own_it() {
        let mut config = Configuration::new();
        for (key, value) in [
            ("jobmanager.rpc.address", "Rpc.example.com"),
            ("rest.address", "rest.example.com"),
            ("rest.bind-address", "*"),
            ("jobmanager.raft.peers", "jm-1=one.example.com:6123,two.example.com:6123"),
            ("client.endpoints", "https://proxy.example.com/a=b"),
            ("rest.allowed-hosts", "*.example.org,listed.example.com:443"),
        ] {
            config.set(key, value, Origin::Default).unwrap();
        }
        let hosts = AllowedHosts::new(&config);
        let allowed = "10.0.0.7:8081 [::1]:8081 [::ffff:10.0.0.7] localhost LOCALHOST.:1 a.localhost jm-1:8081 ui.flink.svc \
            jm-0.jm.flink.svc.cluster.local:8081 rpc.example.com:1 rest.example.com. one.example.com two.example.com \
            proxy.example.com a.b.example.org listed.example.com";
        for host in allowed.split(' ') {
            assert!(hosts.contains(host), "{host}");
        }
        let foreign = "example.com example.org notexample.org localhost.example.net 127.0.0.1.example.net a.svc.example.net \
            rest.example.com.example.net a.rest.example.com example.net.:8081 ui.dev";
        for host in foreign.split(' ') {
            assert!(!hosts.contains(host), "{host}");
        }
        config.set("rest.allowed-hosts", "*", Origin::Flag(String::new())).unwrap();
        assert!(AllowedHosts::new(&config).contains("example.net"));
    }

    #[test]
    fn a_pod_knows_its_services_and_its_cluster_domain() {
        let variables = ["PATH", "PERENNIAL_UI_SERVICE_HOST", "PERENNIAL_UI_SERVICE_PORT"].map(str::to_owned);
        let in_pod = "nameserver 10.96.0.10\nsearch dev.svc.corp.example svc.corp.example corp.example\n";
        assert_eq!(service_names(in_pod, &variables), ["perennial-ui.dev", "*.svc.corp.example"]);
        assert_eq!(service_names("search corp.example\n", &variables), [""; 0]);
    }
}
