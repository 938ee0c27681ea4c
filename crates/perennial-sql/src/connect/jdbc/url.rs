//! Translates a JDBC URL into an address of libpq. Errors never quote it, because it may contain a password.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use perennial_sql_planner::SqlError;

use crate::options::Options;

const SCHEME: &str = "jdbc:postgresql://";

/// The client recognizes `verify-full` only with its hyphen.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// Parameters of the JDBC driver, with their names in libpq.
const RENAMED: [(&str, &str); 6] = [
    ("user", "user"),
    ("password", "password"),
    ("sslmode", "sslmode"),
    ("ApplicationName", "application_name"),
    ("connectTimeout", "connect_timeout"),
    ("loginTimeout", "connect_timeout"),
];

/// Values of `targetServerType`, with those of `target_session_attrs`. A sink never chooses a standby.
const SERVER_TYPES: [(&str, &str); 8] = [
    ("primary", "read-write"),
    ("master", "read-write"),
    ("secondary", "read-only"),
    ("slave", "read-only"),
    ("any", "any"),
    ("preferPrimary", "any"),
    ("preferSecondary", "any"),
    ("preferSlave", "any"),
];

/// Parameters that ask for what the connector does anyway.
const WITHOUT_EFFECT: [&str; 5] =
    ["stringtype", "reWriteBatchedInserts", "tcpKeepAlive", "prepareThreshold", "socketTimeout"];

pub(super) fn check_database(options: &Options<'_>) -> Result<(), SqlError> {
    if options.text("url").is_none_or(|url| url.starts_with(SCHEME)) || super::mysql::location(options).is_some() {
        return Ok(());
    }
    Err(options
        .error("url", "does not name a PostgreSQL, MySQL or MariaDB server")
        .hint(format!("write {SCHEME}host:5432/database or jdbc:mysql://host:3306/database")))
}

pub(super) fn address(options: &Options<'_>) -> Result<String, SqlError> {
    let url = options.require("url")?.trim_start_matches(SCHEME);
    let (location, query) = url.split_once('?').unwrap_or((url, ""));
    let (mut parameters, mut server_options) = (Vec::new(), Vec::new());
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        let value = percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
        match (name, RENAMED.iter().find(|(jdbc, _)| *jdbc == name)) {
            (_, Some((_, libpq))) => parameters.push((*libpq, value)),
            ("currentSchema", _) => server_options.push(format!("-csearch_path={}", value.replace(' ', "\\ "))),
            ("options", _) => server_options.push(value),
            ("loadBalanceHosts", _) => {
                parameters.push(("load_balance_hosts", if value == "true" { "random" } else { "disable" }.to_owned()));
            }
            ("targetServerType", _) => {
                let Some((_, attribute)) = SERVER_TYPES.iter().find(|(jdbc, _)| *jdbc == value) else {
                    let error = options.error("url", "has an invalid `targetServerType`");
                    return Err(error.suggest("", SERVER_TYPES.map(|(jdbc, _)| jdbc)));
                };
                parameters.push(("target_session_attrs", (*attribute).to_owned()));
            }
            ("sslrootcert", _) => {
                let error = options.error("url", "has the parameter `sslrootcert`, which is not supported");
                return Err(error.hint(
                    "add the CA certificate to the system trust store of each TaskManager, or set SSL_CERT_FILE \
                     there to its path",
                ));
            }
            ("ssl", _) if value == "false" => {}
            // A later `sslmode` overrides it.
            ("ssl", _) => parameters.insert(0, ("sslmode", "require".to_owned())),
            _ if WITHOUT_EFFECT.contains(&name) => {}
            _ => {
                let others = ["currentSchema", "options", "loadBalanceHosts", "targetServerType", "ssl"];
                let known = RENAMED.iter().map(|(jdbc, _)| *jdbc).chain(others).chain(WITHOUT_EFFECT);
                // What looks like a parameter may be the rest of a password with an unescaped `&` or `?`.
                let shown = if url.contains("password") || url.contains('@') {
                    "a parameter".to_owned()
                } else {
                    format!("the parameter `{name}`")
                };
                return Err(options.error("url", format!("has {shown} that is not supported")).suggest(name, known));
            }
        }
    }
    parameters.extend((!server_options.is_empty()).then(|| ("options", server_options.join(" "))));
    parameters.extend(options.text("username").map(|user| ("user", user.to_owned())));
    parameters.extend(options.text("password").map(|password| ("password", password.to_owned())));
    let parameters: Vec<_> =
        parameters.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED))).collect();
    Ok(format!("postgresql://{location}?{}", parameters.join("&")))
}
