//! The options of a schema registry's client.
//!
//! Flink passes most of them to Confluent's client under other names, and those names can also be set below `properties.`.

use perennial_formats::SchemaRegistry;
use perennial_sql_planner::SqlError;

use crate::options::{OptionSpec, Options};

pub(super) const URL: OptionSpec =
    OptionSpec::new("url", "", "The address of the schema registry, or those of its servers with commas. Required.");
pub(super) const OLD_URL: OptionSpec = OptionSpec::new("schema-registry.url", "", "The former name of `url`.");
pub(super) const CREDENTIALS: OptionSpec = OptionSpec::new(
    "basic-auth.credentials-source",
    "USER_INFO",
    "The source of the schema registry credentials: `USER_INFO` or `URL`.",
);
pub(super) const USER_INFO: OptionSpec =
    OptionSpec::new("basic-auth.user-info", "", "`user:password` for the schema registry.");
pub(super) const TOKEN_SOURCE: OptionSpec =
    OptionSpec::new("bearer-auth.credentials-source", "STATIC_TOKEN", "Only `STATIC_TOKEN` is supported.");
pub(super) const TOKEN: OptionSpec =
    OptionSpec::new("bearer-auth.token", "", "A bearer token for the schema registry.");
pub(super) const TRUSTSTORE: OptionSpec = OptionSpec::new(
    "ssl.truststore.location",
    "",
    "A PEM or PKCS#12 file with the registry's CA or certificate, instead of the system's trust store.",
);
pub(super) const TRUSTSTORE_PASSWORD: OptionSpec =
    OptionSpec::new("ssl.truststore.password", "", "The password of a PKCS#12 truststore.");
pub(super) const KEYSTORE: OptionSpec =
    OptionSpec::new("ssl.keystore.location", "", "A PEM or PKCS#12 file with the client's certificate and key.");
pub(super) const KEYSTORE_PASSWORD: OptionSpec =
    OptionSpec::new("ssl.keystore.password", "", "The password of a PKCS#12 keystore.");
pub(super) const PROPERTIES: OptionSpec = OptionSpec::new(
    "properties.*",
    "",
    "Confluent's names of the options for credentials and TLS, such as `basic.auth.user.info`. An empty \
     `schema.registry.ssl.endpoint.identification.algorithm` accepts any host name.",
);

/// Has no name of Flink's.
const HOST_NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";

/// Flink's name of each option, and Confluent's.
const CONFLUENT_NAMES: [(&str, &str); 9] = [
    (CREDENTIALS.key, "basic.auth.credentials.source"),
    (USER_INFO.key, "basic.auth.user.info"),
    (TOKEN_SOURCE.key, "bearer.auth.credentials.source"),
    (TOKEN.key, "bearer.auth.token"),
    (TRUSTSTORE.key, TRUSTSTORE.key),
    (TRUSTSTORE_PASSWORD.key, TRUSTSTORE_PASSWORD.key),
    (KEYSTORE.key, KEYSTORE.key),
    (KEYSTORE_PASSWORD.key, KEYSTORE_PASSWORD.key),
    (HOST_NAME_CHECK, HOST_NAME_CHECK),
];

/// Properties without effect: a file's content tells its type, and a keystore's password also opens its key.
const IGNORED: [&str; 4] = ["ssl.truststore.type", "ssl.keystore.type", "ssl.key.password", "ssl.protocol"];

/// Confluent's client takes each property with and without this prefix.
const PREFIX: &str = "schema.registry.";

pub(super) fn client(options: &Options<'_>) -> Result<SchemaRegistry, SqlError> {
    check_properties(options)?;
    let url_key =
        if options.text(URL.key).is_none() && options.text(OLD_URL.key).is_some() { OLD_URL.key } else { URL.key };
    let mut registry = SchemaRegistry::new(options.require(url_key)?);
    registry.validate().map_err(|error| options.error(url_key, format!("is invalid: {error}")))?;

    let key = |name| key_of(options, name);
    let text = |name| options.text(&key(name));
    let has_user_in_url = options.choice(&key(CREDENTIALS.key), &[("USER_INFO", false), ("URL", true)])? == Some(true);
    let user = options.parse(&key(USER_INFO.key), "`user:password`", |text| text.split_once(':'))?;
    options.choice(&key(TOKEN_SOURCE.key), &[(TOKEN_SOURCE.default, ())])?;
    let is_token = |text: &&str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    let token =
        options.parse(&key(TOKEN.key), "printable ASCII without spaces", |text| Some(text.trim()).filter(is_token))?;
    match (user.filter(|_| !has_user_in_url), token) {
        (Some(_), Some(_)) => {
            return Err(options.error(&key(TOKEN.key), format!("cannot be combined with `{}`", key(USER_INFO.key))));
        }
        (Some((user, password)), None) => registry = registry.with_basic_auth(user, password),
        (None, Some(token)) => registry = registry.with_bearer_token(token),
        (None, None) if text(TOKEN_SOURCE.key).is_some() => return Err(options.missing(TOKEN.key)),
        (None, None) => {}
    }

    if let Some(path) = text(TRUSTSTORE.key) {
        registry = registry.with_truststore(path, text(TRUSTSTORE_PASSWORD.key));
    }
    if let Some(path) = text(KEYSTORE.key) {
        registry = registry.with_keystore(path, text(KEYSTORE_PASSWORD.key));
    }
    if options.choice(&key(HOST_NAME_CHECK), &[("https", true), ("", false)])? == Some(false) {
        registry = registry.without_host_name_verification();
    }
    Ok(registry)
}

/// The key under which the table sets an option. Flink's name takes precedence, as in Flink.
fn key_of(options: &Options<'_>, name: &str) -> String {
    let confluent = CONFLUENT_NAMES.iter().filter(|(flink, _)| *flink == name);
    let properties =
        confluent.flat_map(|(_, name)| [format!("properties.{PREFIX}{name}"), format!("properties.{name}")]);
    let mut keys = std::iter::once(name.to_owned()).chain(properties);
    keys.find(|key| options.text(key).is_some()).unwrap_or_else(|| name.to_owned())
}

fn check_properties(options: &Options<'_>) -> Result<(), SqlError> {
    let known = || CONFLUENT_NAMES.iter().map(|(_, confluent)| *confluent).chain(IGNORED);
    for property in options.keys().filter_map(|key| key.strip_prefix("properties.")) {
        let name = property.strip_prefix(PREFIX).unwrap_or(property);
        if !known().any(|known| known == name) {
            let error =
                options.error(&format!("properties.{property}"), "is not supported by the schema registry's client");
            return Err(error.suggest(name, known()));
        }
    }
    Ok(())
}
