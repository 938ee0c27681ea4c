//! The address of a database, and the connection to one of its hosts.

use std::hash::{BuildHasher, RandomState};
use std::str::FromStr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::config::{Host, LoadBalanceHosts};
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::error::Failure;

/// Longest login at one host, including DNS and TLS.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Parameters of libpq that the client knows by another value. Every certificate is verified, with its host name.
const SYNONYMS: [(&str, &str); 4] = [
    ("sslmode=verify-full", "sslmode=require"),
    ("sslmode=verify-ca", "sslmode=require"),
    ("target_session_attrs=primary", "target_session_attrs=read-write"),
    ("target_session_attrs=standby", "target_session_attrs=read-only"),
];

/// Why an address is rejected. The parser's own message is not shown, since it may quote a part of the password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AddressError {
    #[error(
        "the address is not of the form postgresql://USER:PASSWORD@HOST:PORT/DATABASE, in which special characters are written as %XX"
    )]
    Form,
    #[error("the address has the parameter `{0}`, which is not supported, or has an unsupported value")]
    Parameter(String),
}

pub(super) fn parse(address: &str) -> Result<Config, AddressError> {
    let (location, query) = address.split_at(address.find('?').unwrap_or(address.len()));
    let query = SYNONYMS.iter().fold(query.to_owned(), |query, (libpq, ours)| query.replace(libpq, ours));
    Config::from_str(&format!("{location}{query}")).map_err(|_| {
        // What looks like a parameter may be the rest of a password with an unescaped `?` or `&`.
        let is_secret = query.contains('@') || address.contains("password");
        let rejected =
            query.split(['?', '&']).find(|pair| Config::from_str(&format!("postgresql://host?{pair}")).is_err());
        match rejected.and_then(|pair| pair.split_once('=')) {
            Some((name, _)) if !is_secret => AddressError::Parameter(name.to_owned()),
            _ => AddressError::Form,
        }
    })
}

/// Hosts, ports and database: never the password.
pub(super) fn describe(config: &Config) -> String {
    format!("{}/{}", servers(config).join(","), config.get_dbname().or(config.get_user()).unwrap_or_default())
}

/// Each host with its port.
pub(super) fn servers(config: &Config) -> Vec<String> {
    let hosts = by_host(config).into_iter().map(|config| {
        let host = match config.get_hosts().first() {
            Some(Host::Tcp(host)) => host.clone(),
            Some(Host::Unix(directory)) => directory.display().to_string(),
            None => "localhost".to_owned(),
        };
        format!("{host}:{}", config.get_ports().first().unwrap_or(&5432))
    });
    hosts.collect()
}

/// Logs in at the first host that lets it.
///
/// The client applies `connect_timeout` only to the socket, which a frozen server still accepts. So the next host is tried after that
/// time, while the earlier logins continue: the only usable host may just be slow.
pub(super) async fn connect(config: &Config, tls: &MakeRustlsConnect) -> Result<Client, Failure> {
    let mut hosts = by_host(config);
    if config.get_load_balance_hosts() == LoadBalanceHosts::Random {
        hosts.sort_by_cached_key(|_| RandomState::new().hash_one(()));
    }
    let mut hosts = hosts.into_iter();
    let delay = config.get_connect_timeout().copied().unwrap_or(LOGIN_TIMEOUT);
    let mut logins = JoinSet::new();
    let mut failure = Failure::Silent;
    loop {
        if let Some(host) = hosts.next() {
            let tls = tls.clone();
            logins.spawn(timeout(LOGIN_TIMEOUT, async move { host.connect(tls).await }));
        }
        let ended = tokio::select! {
            ended = logins.join_next() => ended,
            () = sleep(delay) => continue,
        };
        match ended {
            Some(Ok(Ok(Ok((client, connection))))) => {
                // It ends with the client. Its errors are those of the requests.
                #[expect(clippy::disallowed_methods, reason = "jobs do not link perennial-base")]
                tokio::spawn(async { drop(connection.await) });
                return Ok(client);
            }
            Some(Ok(Ok(Err(error)))) => failure = error.into(),
            // A timeout says less than the error of another host.
            Some(_) => {}
            None => return Err(failure),
        }
    }
}

/// One configuration for each host. Lists of unequal length stay together, and the client rejects them.
pub(super) fn by_host(config: &Config) -> Vec<Config> {
    let hosts = config.get_hosts();
    let addresses = config.get_hostaddrs();
    let ports = config.get_ports();
    let count = hosts.len().max(addresses.len());
    let fits = |length| length == 0 || length == count;
    if count <= 1 || !(fits(hosts.len()) && fits(addresses.len()) && (fits(ports.len()) || ports.len() == 1)) {
        return vec![config.clone()];
    }
    let single = |index| {
        let mut single = without_hosts(config);
        match hosts.get(index) {
            Some(Host::Tcp(name)) => _ = single.host(name),
            Some(Host::Unix(path)) => _ = single.host_path(path),
            None => {}
        }
        set(&mut single, Config::hostaddr, addresses.get(index).copied());
        set(&mut single, Config::port, ports.get(index).or(ports.first()).copied());
        single
    };
    (0..count).map(single).collect()
}

/// Hosts cannot be removed from a `Config`, so everything else is copied.
fn without_hosts(from: &Config) -> Config {
    let mut to = Config::new();
    set(&mut to, Config::user, from.get_user());
    set(&mut to, Config::password, from.get_password());
    set(&mut to, Config::dbname, from.get_dbname());
    set(&mut to, Config::options, from.get_options());
    set(&mut to, Config::application_name, from.get_application_name());
    set(&mut to, Config::connect_timeout, from.get_connect_timeout().copied());
    set(&mut to, Config::tcp_user_timeout, from.get_tcp_user_timeout().copied());
    set(&mut to, Config::keepalives_interval, from.get_keepalives_interval());
    set(&mut to, Config::keepalives_retries, from.get_keepalives_retries());
    to.keepalives(from.get_keepalives())
        .keepalives_idle(from.get_keepalives_idle())
        .ssl_mode(from.get_ssl_mode())
        .ssl_negotiation(from.get_ssl_negotiation())
        .channel_binding(from.get_channel_binding())
        .target_session_attrs(from.get_target_session_attrs())
        .load_balance_hosts(from.get_load_balance_hosts());
    to
}

fn set<V>(config: &mut Config, setter: fn(&mut Config, V) -> &mut Config, value: Option<V>) {
    if let Some(value) = value {
        setter(config, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_keeps_all_parameters() {
        let query = "options=-x&application_name=a&sslmode=verify-full&sslnegotiation=direct&connect_timeout=1&tcp_user_timeout=2\
                     &keepalives=0&keepalives_idle=3&keepalives_interval=4&keepalives_retries=5&target_session_attrs=primary\
                     &channel_binding=require&load_balance_hosts=random";
        let config = |hosts| parse(&format!("postgresql://me:secret@{hosts}/shop?{query}")).unwrap();
        assert_eq!(by_host(&config("a:1,%2Fb:2,c")), ["a:1", "%2Fb:2", "c"].map(config));
        assert_eq!(describe(&config("a:1,c")), "a:1,c:5432/shop");
    }

    #[test]
    fn a_rejected_parameter_is_named_unless_it_may_be_a_password() {
        let error = |address| parse(address).unwrap_err();
        assert_eq!(
            error("postgresql://db/shop?sslmode=require&sslcert=a"),
            AddressError::Parameter("sslcert".to_owned())
        );
        assert_eq!(error("postgresql://db/shop?password=se&cr=et"), AddressError::Form);
        assert_eq!(error("postgresql://me:se?cr=et@db:port/shop"), AddressError::Form);
    }
}
