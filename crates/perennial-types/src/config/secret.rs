//! The rule for what is a password: in options, in a job's arguments, in URLs and in messages.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use serde_json::Value;

use super::options::PIPELINE_SQL_SCRIPT;

/// What is shown in place of a secret.
pub const MASK: &str = "******";

/// Parts of the keys of secret options, as in Flink.
const SECRET: [&str; 11] = [
    "password",
    "secret",
    "fs.azure.account.key",
    "apikey",
    "api-key",
    "auth-params",
    "service-key",
    "token",
    "basic-auth",
    "jaas.config",
    "http-headers",
];

/// Parts of the keys of connector options that hold credentials.
const CREDENTIALS: [&str; 7] = ["user.info", "user-info", "keystore.key", "key.pem", "jaas", "authorization", "cookie"];

/// Whether the whole value of an option is secret.
pub fn is_secret(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let last = key.rsplit(['.', '-', '_']).next().unwrap_or_default();
    // The error about a misspelled key shows its line.
    let is_password = ["pass", "pwd", "credential"].contains(&last) || strsim::osa_distance(last, "password") <= 2;
    let has = |parts: &[&str]| parts.iter().any(|part| key.contains(part));
    // The path of a file with a secret is not secret, and people have to find the file.
    let is_listed = has(&CREDENTIALS) || has(&SECRET) && !key.ends_with("file");
    // The options of datagen contain column names.
    !key.starts_with("fields.") && (is_password || is_listed)
}

/// The names of arguments and of a URL's parameters are free, so more spellings count than for options.
fn is_secret_parameter(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let is_listed = ["signature", "passphrase", "private-key", "privatekey"].iter().any(|end| name.ends_with(end));
    is_listed || name == "sig" || is_secret(&name)
}

/// The passwords in `scheme://user:password@host?password=…`, in `https://token@host` and in `host=… password=…`.
pub fn in_address(text: &str) -> Vec<Range<usize>> {
    let mut found = passwords(text, is_secret_parameter);
    if let Some((scheme, rest)) = text.split_once("://") {
        let start = scheme.len() + "://".len();
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        if let Some((token, _)) = authority.rsplit_once('@')
            && !token.contains(':')
            && (scheme.ends_with("http") || scheme.ends_with("https"))
        {
            found.push(start..start + token.len());
        }
    }
    merged(found)
}

/// The password before an `@`, and the values of the parameters with a secret name.
fn passwords(text: &str, is_secret_name: fn(&str) -> bool) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    // A password may contain any character, so it extends to the last `@`.
    if let Some((scheme, rest)) = text.split_once("://")
        && let Some((credentials, _)) = rest.rsplit_once('@')
        && let Some((user, _)) = credentials.split_once(':')
        && !(scheme.starts_with("jdbc:") && ends_in_parameter(credentials))
    {
        let start = scheme.len() + "://".len();
        found.push(start + user.len() + 1..start + credentials.len());
    }
    let mut start = 0;
    for parameter in text.split('&') {
        let mut value = start;
        let has_secret = parameter.split_inclusive('=').any(|part| {
            value += part.len();
            part.strip_suffix('=')
                .and_then(|key| key.trim_end().rsplit(['?', ';', ' ', '/']).next())
                .is_some_and(is_secret_name)
        });
        found.extend(has_secret.then_some(value..start + parameter.len()));
        start += parameter.len() + 1;
    }
    found
}

/// Whether the text before an `@` is `host:port/database?key=…`, and so has no user.
fn ends_in_parameter(text: &str) -> bool {
    let Some((location, parameters)) = text.split_once('?') else { return false };
    let is_host = |host: &str| host.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_ok());
    let has_hosts = location.split_once('/').is_some_and(|(hosts, _)| hosts.split(',').all(is_host));
    has_hosts && !location.contains('@') && parameters.contains('=')
}

/// The passwords in the value of an option.
pub fn in_value(key: &str, value: &str) -> Vec<Range<usize>> {
    merged(in_address(value).into_iter().chain(is_secret(key).then_some(0..value.len())).collect())
}

/// The passwords in a value that SQL leaves out of stored definitions.
///
/// Savepoints and catalogs are compared with those definitions, so this rule is part of their format and must not find more.
pub fn in_stored_value(key: &str, value: &str) -> Vec<Range<usize>> {
    merged(passwords(value, is_secret).into_iter().chain(is_secret(key).then_some(0..value.len())).collect())
}

/// The passwords in the words of a text that are URLs or `password=…`.
fn in_text(text: &str) -> Vec<Range<usize>> {
    // A mask never covers a quote or a backslash, so JSON stays valid.
    let ends_word = |c: char| c.is_ascii_whitespace() || c.is_ascii_control() || "\"'`\\".contains(c);
    let (mut found, mut start) = (Vec::new(), 0);
    for word in text.split(ends_word) {
        if ["://", "assword=", "ASSWORD="].iter().any(|mark| word.contains(mark)) {
            let address = word.trim_end_matches([':', ',', '.', ';', ')']);
            // A hint spells the form of an address with this word.
            let secrets =
                in_address(address).into_iter().filter(|range| address.get(range.clone()) != Some("PASSWORD"));
            found.extend(secrets.map(|range| start + range.start..start + range.end));
        }
        start += word.len() + 1;
    }
    found
}

/// The same positions as sorted, disjoint ranges.
pub fn merged(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let overlaps = next.start <= kept.end;
        if overlaps {
            kept.end = kept.end.max(next.end);
        }
        overlaps
    });
    ranges
}

/// A part of `text`, with a mask of fixed length for each of the sorted `secrets`.
pub fn mask(text: &str, part: Range<usize>, secrets: &[Range<usize>]) -> String {
    let slice = |range: Range<usize>| text.get(range).unwrap_or_default();
    let mut masked = String::new();
    let mut at = part.start;
    for secret in secrets.iter().filter(|secret| secret.start.max(part.start) < secret.end.min(part.end)) {
        masked.extend([slice(at..secret.start.max(at)), MASK]);
        at = secret.end.min(part.end);
    }
    masked + slice(at..part.end)
}

fn without<'t>(text: &'t str, secrets: &[Range<usize>]) -> Cow<'t, str> {
    if secrets.is_empty() { Cow::Borrowed(text) } else { Cow::Owned(mask(text, 0..text.len(), secrets)) }
}

/// The value of an option, with its passwords masked.
pub fn shown<'v>(key: &str, value: &'v str) -> Cow<'v, str> {
    if key == PIPELINE_SQL_SCRIPT.key { shown_text(value) } else { without(value, &in_value(key, value)) }
}

/// A message or a log line, with the passwords of its URLs masked.
pub fn shown_text(text: &str) -> Cow<'_, str> {
    without(text, &in_text(text))
}

/// The value of a job's argument `--name`, with its passwords masked.
pub fn shown_argument(name: &str, value: &str) -> String {
    if is_secret_parameter(name) && !value.is_empty() {
        return MASK.to_owned();
    }
    // The planner has moved the passwords out of a SQL job's script, whose conditions look like `key = value`.
    if name == "script" {
        return shown_text(value).into_owned();
    }
    if let Ok(original @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str::<Value>(value) {
        let mut masked = original.clone();
        mask_members("", &mut masked);
        return if masked == original { value.to_owned() } else { masked.to_string() };
    }
    let is_name = |key: &str| key.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
    // An HTTP header.
    if let Some((header, _)) =
        value.split_once(':').filter(|(header, _)| is_name(header) && is_secret_parameter(header))
    {
        return format!("{header}: {MASK}");
    }
    match value.split_once('=').filter(|(key, _)| is_name(key)) {
        Some((key, value)) if !key.is_empty() && !value.contains('=') || is_secret_parameter(key) => {
            format!("{key}={}", shown_argument(key.trim_start_matches('-'), value))
        }
        _ => without(value, &in_address(value)).into_owned(),
    }
}

/// Masks the strings of a JSON value as arguments with the names of their members.
fn mask_members(name: &str, value: &mut Value) {
    match value {
        Value::String(text) => *text = shown_argument(name, text),
        Value::Array(items) => items.iter_mut().for_each(|item| mask_members(name, item)),
        Value::Object(members) => members.iter_mut().for_each(|(name, member)| mask_members(name, member)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// A job's arguments, with the passwords in `--password X`, `--password=X`, `password=X`, URLs and JSON masked.
pub fn shown_arguments(arguments: &[String]) -> Vec<String> {
    let previous = std::iter::once("").chain(arguments.iter().map(String::as_str));
    let shown = |(argument, previous): (&String, &str)| {
        let is_value = previous.starts_with('-') && !previous.contains('=') && !argument.starts_with("--");
        let (name, value) = if is_value { (previous, argument.as_str()) } else { ("", argument.as_str()) };
        match value.split_once('=').filter(|_| value.starts_with("--")) {
            Some((flag, value)) => format!("{flag}={}", shown_argument(flag.trim_start_matches('-'), value)),
            None => shown_argument(name.trim_start_matches('-'), value),
        }
    };
    arguments.iter().zip(previous).map(shown).collect()
}

/// Masks the arguments and options of a job in a copy that is only shown. No job may be started from that copy.
pub fn mask_job(plan: &mut crate::PlanRequest, graph: &mut crate::JobGraph) {
    plan.args = shown_arguments(&plan.args);
    for (key, value) in [&mut plan.config, &mut graph.config].into_iter().flat_map(BTreeMap::iter_mut) {
        *value = shown(key, value).into_owned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_known_by_their_keys() {
        assert_eq!(shown("s3.secret-key", "abc"), "******");
        assert_eq!(shown("s3.secret-key", ""), "", "that one is not set is no secret");
        assert_eq!(shown("s3.access-key", "abc"), "abc");
        for key in ["security.tokens.file", "client.token-file"] {
            assert_eq!(shown(key, "/etc/perennial/tokens"), "/etc/perennial/tokens");
        }
    }

    #[test]
    fn passwords_in_urls_are_masked_in_options_arguments_and_messages() {
        for url in [
            "http://user:hunter2@host:9000/path",
            "https://hunter2@host/path",
            "jdbc:postgresql://host/db?user=u&password=hunter2&ssl=true",
            "jdbc:sqlserver://host;password=hunter2",
            "https://host/file?X-Amz-Signature=hunter2",
            "https://host/file?sv=1&sig=hunter2",
            "https://host/rows?api_key=hunter2",
        ] {
            let masked = url.replace("hunter2", MASK);
            assert_eq!(shown("s3.endpoint", url), masked);
            assert_eq!(shown_argument("url", url), masked);
            for message in ["cannot reach URL: refused", "größe (URL)", r#"{"a":"\"URL\"","b":"me@example.org"}"#] {
                assert_eq!(shown_text(&message.replace("URL", url)), message.replace("URL", &masked));
            }
        }
    }

    #[test]
    fn passwords_in_arguments_are_masked() {
        for line in [
            "--password|hunter2|--user|me",
            "-password|hunter2",
            "--db.Password=hunter2",
            "--api_key|hunter2",
            "password=hunter2",
            "--header|Authorization: hunter2",
            "-Ds3.secret-key=hunter2",
            "--property|sasl.password=hunter2",
            "--property=sasl.password=hunter2",
            "--url=postgres://me:hunter2@host/db?a=b",
            "postgres://me:hunter2@host/db",
            "--database|host=h password=hunter2",
            r#"--settings|{"db":{"password":"hunter2"}}"#,
        ] {
            let arguments = Vec::from_iter(line.split('|').map(str::to_owned));
            assert_eq!(shown_arguments(&arguments).join("|"), line.replace("hunter2", MASK));
        }
        assert_eq!(shown_arguments(&["token=a&b=c".to_owned()]), ["token=******"]);
    }

    #[test]
    fn other_arguments_and_messages_are_shown() {
        let script = "CREATE TABLE t WITH ('url' = 'http://h:1'); SELECT * FROM t WHERE token = 'me@example.org'";
        let line = format!("--password-file|/run/p|--no-password|--key|id|a=b|abfs://box@account/x|--script|{script}");
        let arguments = Vec::from_iter(line.split('|').map(str::to_owned));
        assert_eq!(shown_arguments(&arguments), arguments);
        assert_eq!(shown(PIPELINE_SQL_SCRIPT.key, script), script);
        let message = "token=ci was refused by http://host:8081/jobs; ask me@example.org for pg://USER:PASSWORD@HOST";
        assert_eq!(shown_text(message), message);
    }
}
