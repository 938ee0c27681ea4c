//! Servers, credentials and TLS mode, from a JDBC URL.

use std::fmt;

use percent_encoding::percent_decode_str;

const DEFAULT_PORT: u16 = 3306;

/// Parameters of the JDBC drivers for things that the connector decides itself.
const WITHOUT_EFFECT: &str = "allowMultiQueries allowPublicKeyRetrieval autoReconnect cachePrepStmts characterEncoding \
    characterSetResults connectTimeout failOverReadOnly prepStmtCacheSize prepStmtCacheSqlLimit \
    rewriteBatchedStatements socketTimeout tcpKeepAlive tinyInt1isBit useCursorFetch useLegacyDatetimeCode \
    useServerPrepStmts useUnicode";

/// Why an address is rejected. No message quotes what may be a part of the password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("is not of the form jdbc:mysql://HOST:PORT/DATABASE, in which special characters are written as %XX")]
    Form,
    #[error("has the parameter `{0}`, which is not supported, or has an unsupported value")]
    Parameter(String),
    #[error("has a parameter that is not supported or has an unsupported value")]
    UnnamedParameter,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tls {
    Disabled,
    /// Encrypts if the server offers it. MySQL generates a self-signed certificate by default, so this mode cannot verify.
    Preferred,
    Unverified,
    Verified,
}

/// Where and as whom to connect. It is displayed without credentials.
#[derive(Clone, Default)]
pub struct Address {
    pub(super) hosts: Vec<(String, u16)>,
    pub(super) database: Option<String>,
    pub user: Option<String>,
    pub password: Option<String>,
    /// For the caller's conversions between clock times and instants. Connections use UTC.
    pub time_zone: Option<String>,
    ssl_mode: Option<Tls>,
    use_ssl: Option<bool>,
    verifies_certificate: Option<bool>,
    /// Whether a date such as `0000-00-00` is read as null.
    pub(super) nulls_zero_dates: bool,
}

impl Address {
    pub fn new(host: &str, port: Option<u16>) -> Self {
        Self { hosts: vec![(host.to_owned(), port.unwrap_or(DEFAULT_PORT))], ..Self::default() }
    }

    /// Parses `[USER[:PASSWORD]@]HOST[:PORT][,…][/DATABASE][?NAME=VALUE&…]`.
    pub fn parse(url: &str) -> Result<Self, AddressError> {
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (location, query) = url.split_once('?').unwrap_or((url, ""));
        let (credentials, location) = location.rsplit_once('@').unwrap_or(("", location));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (hosts, database) = location.split_once('/').unwrap_or((location, ""));
        let hosts = hosts.split(',').map(parse_host).collect::<Option<_>>().ok_or(AddressError::Form)?;
        let [user, password, database] =
            [user, password, database].map(|part| (!part.is_empty()).then(|| decode(part)));
        let mut address = Self { hosts, database, user, password, ..Self::default() };
        let has_secret = url.contains('@') || url.contains("password");
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
            address
                .set(name, &decode(value))
                .map_err(|error| if has_secret { AddressError::UnnamedParameter } else { error })?;
        }
        Ok(address)
    }

    /// Applies a parameter of the JDBC driver.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), AddressError> {
        match (name, value.to_ascii_lowercase().as_str()) {
            ("user", _) => self.user = Some(value.to_owned()),
            ("password", _) => self.password = Some(value.to_owned()),
            ("connectionTimeZone", "local") => {}
            ("serverTimezone" | "connectionTimeZone", _) => self.time_zone = Some(value.to_owned()),
            ("sslMode", "disabled" | "disable") => self.ssl_mode = Some(Tls::Disabled),
            ("sslMode", "preferred") => self.ssl_mode = Some(Tls::Preferred),
            ("sslMode", "trust") => self.ssl_mode = Some(Tls::Unverified),
            ("sslMode", "required" | "verify_ca" | "verify_identity" | "verify-ca" | "verify-full") => {
                self.ssl_mode = Some(Tls::Verified);
            }
            ("useSSL" | "useSsl" | "requireSSL", "true") => self.use_ssl = Some(true),
            ("useSSL" | "useSsl", "false") => self.use_ssl = Some(false),
            ("verifyServerCertificate", flag @ ("true" | "false")) => self.verifies_certificate = Some(flag == "true"),
            ("zeroDateTimeBehavior", "converttonull" | "convert_to_null") => self.nulls_zero_dates = true,
            ("zeroDateTimeBehavior", "exception") | ("requireSSL", "false") => {}
            _ if WITHOUT_EFFECT.split(' ').any(|known| known == name) => {}
            _ => return Err(AddressError::Parameter(name.to_owned())),
        }
        Ok(())
    }

    pub(super) fn tls(&self) -> Tls {
        self.ssl_mode.unwrap_or(match (self.use_ssl, self.verifies_certificate) {
            (Some(false), _) => Tls::Disabled,
            (None, None | Some(false)) => Tls::Preferred,
            (Some(true), Some(false)) => Tls::Unverified,
            _ => Tls::Verified,
        })
    }
}

fn parse_host(text: &str) -> Option<(String, u16)> {
    let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (text, DEFAULT_PORT),
    };
    let host = host.trim_matches(['[', ']']);
    let is_valid = !host.is_empty() && host.chars().all(|it| it.is_alphanumeric() || "-._:".contains(it));
    is_valid.then(|| (host.to_owned(), port))
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hosts = Vec::from_iter(self.hosts.iter().map(|(host, port)| format!("{host}:{port}")));
        write!(out, "MySQL at {}", hosts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_shows_no_password() {
        let address = Address::parse("me:p%26w@a,[::1]:7/shop?serverTimezone=UTC").unwrap();
        assert_eq!(address.to_string(), "MySQL at a:3306,::1:7");
        assert_eq!([address.user, address.password, address.database].map(Option::unwrap), ["me", "p&w", "shop"]);
        for (url, expected) in [
            ("db/shop?sslMode=on", AddressError::Parameter("sslMode".to_owned())),
            ("db/shop?password=se&cr=et", AddressError::UnnamedParameter),
            ("me:se?cret@db/shop", AddressError::Form),
            ("(host=db,password=secret)/shop", AddressError::Form),
            ("/shop", AddressError::Form),
        ] {
            assert_eq!(Address::parse(url).err(), Some(expected), "{url}");
        }
    }

    #[test]
    fn requested_tls_is_verified_unless_that_is_turned_off() {
        for (query, expected) in [
            ("", Tls::Preferred),
            ("useSSL=false", Tls::Disabled),
            ("useSSL=true", Tls::Verified),
            ("verifyServerCertificate=true", Tls::Verified),
            ("verifyServerCertificate=false&useSSL=true", Tls::Unverified),
            ("sslMode=REQUIRED&useSSL=false", Tls::Verified),
        ] {
            assert_eq!(Address::parse(&format!("db?{query}")).unwrap().tls(), expected, "{query}");
        }
    }
}
