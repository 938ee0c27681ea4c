//! Where the pages are served as well: the other JobManagers, as far as the configuration names them to clients.

use perennial_security::is_https;
use perennial_types::Configuration;
use perennial_types::config::options;

/// Names of the browser's own machine. The script keeps the one in the address bar, because cookies are scoped by name.
const LOOPBACK: [&str; 2] = ["//127.0.0.1:", "//localhost:"];

/// Origins such as `http://jm-2:8081`, this JobManager's own among them. The host `*` stands for the host of the open page.
pub(crate) fn origins(config: &Configuration) -> Vec<String> {
    let scheme = if is_https(config) { "https" } else { "http" };
    config.get(&options::CLIENT_ENDPOINTS).iter().filter_map(|endpoint| origin(scheme, endpoint)).collect()
}

/// The origins that the script may contact.
pub(crate) fn allowed(config: &Configuration) -> Vec<String> {
    let aliases = |origin: String| match LOOPBACK.into_iter().find(|name| origin.contains(name)) {
        Some(name) => LOOPBACK.map(|alias| origin.replace(name, alias)).to_vec(),
        None => vec![origin],
    };
    origins(config).into_iter().flat_map(aliases).collect()
}

/// Also accepts a published port as Docker writes it: `8082` or `0.0.0.0:8082` for all interfaces, `127.0.0.1:` for an unknown port.
fn origin(scheme: &str, endpoint: &str) -> Option<String> {
    let address = endpoint.split_once("://").map_or(endpoint, |(_, address)| address);
    let port = ["0.0.0.0:", "[::]:"].iter().find_map(|any| address.strip_prefix(any)).unwrap_or(address);
    if let Ok(port) = port.parse::<u16>() {
        return Some(format!("{scheme}://*:{port}"));
    }
    // It becomes part of a header and of an attribute that is split at spaces.
    let is_plain = address.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    (is_plain && !address.is_empty() && !address.ends_with(':')).then(|| format!("{scheme}://{address}"))
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn published_ports_become_origins() {
        let mut config = Configuration::new();
        let endpoints = "jm-1:8081,http://localhost:1,2,0.0.0.0:3,[::]:4,127.0.0.1:,a b:5";
        config.set(options::CLIENT_ENDPOINTS.key, endpoints, Origin::Default).unwrap();
        assert_eq!(origins(&config).join(" "), "http://jm-1:8081 http://localhost:1 http://*:2 http://*:3 http://*:4");
        assert!(allowed(&config).join(" ").contains("8081 http://127.0.0.1:1 http://localhost:1 http://*:2"));
    }
}
