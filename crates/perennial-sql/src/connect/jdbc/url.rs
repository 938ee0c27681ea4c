//! Translates a JDBC URL into an address of libpq. Errors never quote it, because it may contain a password.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use perennial_sql_planner::SqlError;

use crate::options::Options;

const SCHEME: &str = "jdbc:postgresql://";

/// The client recognizes `verify-full` only with its hyphen.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// Parameters of the JDBC driver, with their names in libpq.
const RENAMED: [(&str, &str); 5] = [
    ("user", "user"),
    ("password", "password"),
    ("sslmode", "sslmode"),
    ("ApplicationName", "application_name"),
    ("connectTimeout", "connect_timeout"),
];

/// Parameters that ask for what the connector does anyway.
const WITHOUT_EFFECT: [&str; 4] = ["stringtype", "reWriteBatchedInserts", "tcpKeepAlive", "prepareThreshold"];

pub(super) fn check_database(options: &Options<'_>) -> Result<(), SqlError> {
    let Some(url) = options.text("url").filter(|url| !url.starts_with(SCHEME)) else { return Ok(()) };
    let problem = match url.split(':').nth(1) {
        Some("mysql" | "mariadb") => "names MySQL, which is not supported",
        _ => "does not name a PostgreSQL server",
    };
    Err(options
        .error("url", problem)
        .hint(format!("the jdbc connector supports only PostgreSQL: {SCHEME}host:5432/database")))
}

pub(super) fn address(options: &Options<'_>) -> Result<String, SqlError> {
    let url = options.require("url")?.trim_start_matches(SCHEME);
    let (location, query) = url.split_once('?').unwrap_or((url, ""));
    let mut parameters = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
        let value = percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
        match (name, RENAMED.iter().find(|(jdbc, _)| *jdbc == name)) {
            (_, Some((_, libpq))) => parameters.push((*libpq, value)),
            ("currentSchema", _) => {
                parameters.push(("options", format!("-csearch_path={}", value.replace(' ', "\\ "))))
            }
            ("ssl", _) if value == "false" => {}
            // A later `sslmode` overrides it.
            ("ssl", _) => parameters.insert(0, ("sslmode", "require".to_owned())),
            _ if WITHOUT_EFFECT.contains(&name) => {}
            _ => {
                let known = RENAMED.iter().map(|(jdbc, _)| *jdbc).chain(["currentSchema", "ssl"]).chain(WITHOUT_EFFECT);
                return Err(options.error("url", "has a parameter that is not supported").suggest(name, known));
            }
        }
    }
    parameters.extend(options.text("username").map(|user| ("user", user.to_owned())));
    parameters.extend(options.text("password").map(|password| ("password", password.to_owned())));
    let parameters: Vec<_> =
        parameters.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED))).collect();
    Ok(format!("postgresql://{location}?{}", parameters.join("&")))
}
