//! TLS and logins.

use std::fs;
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use perennial_kafka::kafka_protocol::messages::MetadataRequest;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Connection, Consumer, Error};
use perennial_test_servers::kafka::broker;

/// The options of a client for one of the broker's ports, with some of them changed.
fn settings(port: &str, changes: &[(&str, &str)]) -> Settings {
    let path = broker().dir.join(format!("{port}.properties"));
    let text = fs::read_to_string(path).unwrap();
    let options = text.lines().map(|line| line.split_once('=').unwrap());
    let kept = options.filter(|(key, _)| !changes.iter().any(|(changed, _)| changed == key));
    Settings::new(kept.chain(changes.iter().copied()).filter(|(_, value)| !value.is_empty())).unwrap()
}

fn open(port: &str, changes: &[(&str, &str)]) -> Result<Connection, Error> {
    let settings = settings(port, changes);
    Connection::open(&settings.bootstrap[0], &settings.dial)
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn every_port_lets_in_who_belongs_there() {
    for port in ["ssl", "sasl_ssl", "sasl_plaintext"] {
        let mut connection = open(port, &[]).unwrap();
        assert_eq!(connection.call(&MetadataRequest::default()).unwrap().brokers.len(), 1, "{port}");
    }
}

#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn every_mechanism_logs_in() {
    let plain = r#"PlainLoginModule required username="alice" password="wonderland";"#;
    open("sasl_ssl", &[("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", plain)]).unwrap();
    open("sasl_plaintext", &[("sasl.mechanism", "SCRAM-SHA-256")]).unwrap();

    // A token without a signature, as test brokers take it.
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    let until = now + Duration::from_secs(600);
    let claims = format!(r#"{{"sub":"alice","iat":{},"exp":{}}}"#, now.as_secs(), until.as_secs());
    let encode = |text: &str| BASE64_URL_SAFE_NO_PAD.encode(text);
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), format!("{}.{}.\n", encode(r#"{"alg":"none"}"#), encode(&claims))).unwrap();
    let url = format!("file://{}", file.path().display());
    let token = [("sasl.mechanism", "OAUTHBEARER"), ("sasl.oauthbearer.token.endpoint.url", url.as_str())];
    open("sasl_ssl", &token).unwrap();
    let extensions =
        ("sasl.jaas.config", "OAuthBearerLoginModule required extension_cluster=c-1 extension_pool='p 2';");
    open("sasl_ssl", &[token[0], token[1], extensions]).unwrap();

    fs::write(file.path(), "nonsense").unwrap();
    let error = open("sasl_ssl", &token).unwrap_err();
    assert!(matches!(error, Error::GiveUp(_)), "{error:?}");
}

/// A login that is wrong is wrong the next time, too. The error says what to change.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn strangers_are_told_what_is_missing() {
    let login = |password| format!(r#"ScramLoginModule required username="alice" password="{password}";"#);
    let system = "/etc/ssl/certs/ca-certificates.crt";
    for (port, key, value, expected) in [
        ("sasl_plaintext", "sasl.jaas.config", login("looking-glass").as_str(), "SaslAuthenticationFailed"),
        ("ssl", "ssl.keystore.location", "", "ssl.keystore.location"),
        ("sasl_ssl", "ssl.truststore.location", system, "ssl.truststore.location"),
        ("sasl_ssl", "security.protocol", "SASL_PLAINTEXT", "security.protocol"),
    ] {
        let error = open(port, &[(key, value)]).unwrap_err();
        let cause = std::error::Error::source(&error).map(ToString::to_string).unwrap_or_default();
        let text = format!("{error}: {cause}");
        assert!(matches!(error, Error::GiveUp(_)) && text.contains(expected), "{key}: {text}");
        assert!(!text.contains("looking-glass"));
    }
}

/// The broker closes such a connection without a word, at the first request after ApiVersions.
#[test]
#[ignore = "needs Apache Kafka; tests/run runs it"]
fn a_client_without_a_login_is_told_that_the_port_needs_one() {
    for (port, protocol, expected) in
        [("sasl_ssl", "SSL", "SASL_SSL"), ("sasl_plaintext", "PLAINTEXT", "SASL_PLAINTEXT")]
    {
        let mut settings = settings(port, &[("security.protocol", protocol)]);
        settings.bootstrap.push(settings.bootstrap[0].replace("localhost", "127.0.0.1"));
        let consumer =
            Consumer::new(settings.bootstrap, settings.dial, vec!["orders".to_owned()], settings.consumer, || {});
        let error = consumer.unwrap().wait(Duration::from_secs(60)).unwrap_err().to_string();
        assert!(error.contains(&format!("set security.protocol to {expected}")) && error.contains("SCRAM"), "{error}");
    }
}
