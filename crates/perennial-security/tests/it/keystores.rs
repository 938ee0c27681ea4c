//! Keystores as keytool writes them.
#![cfg(feature = "pkcs12")]

use perennial_security::{RestServer, RestTrust};
use perennial_types::Configuration;
use perennial_types::config::{Origin, SetError};

fn config(keystore: &str, truststore: &str, password: &str) -> Result<Configuration, SetError> {
    let mut config = Configuration::new();
    let file = |name: &str| format!("{}/tests/keystores/{name}", env!("CARGO_MANIFEST_DIR"));
    for (key, value) in [
        ("security.ssl.rest.enabled", "true".to_owned()),
        ("security.ssl.rest.authentication-enabled", "true".to_owned()),
        ("security.ssl.rest.keystore", file(keystore)),
        ("security.ssl.rest.keystore-password", password.to_owned()),
        ("security.ssl.rest.truststore", file(truststore)),
        ("security.ssl.rest.truststore-password", password.to_owned()),
    ] {
        config.set(key, &value, Origin::Flag(key.to_owned()))?;
    }
    Ok(config)
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn keystores_of_java_are_read_since_version_9() {
    for keystore in ["java-9.p12", "java-17.p12"] {
        let config = config(keystore, "trust.p12", "changeit").unwrap();
        assert!(RestServer::new(&config).unwrap().is_some(), "{keystore}");
        RestTrust::new(&config).client(&[]).unwrap();
    }
}

#[test]
fn what_cannot_be_read_says_why() {
    for (keystore, truststore, password, expected) in [
        ("java-17.p12", "trust.p12", "other", "with the password that is set for it"),
        ("java-8.jks", "trust.p12", "changeit", "keytool -importkeystore"),
        ("trust.p12", "trust.p12", "changeit", "the file has no private key"),
    ] {
        let error = RestServer::new(&config(keystore, truststore, password).unwrap()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// `openssl pkcs12 -export -nokeys -in ca.pem` marks no certificate as trusted, and people give these files no password.
#[test]
fn truststores_of_openssl_are_read() {
    for (truststore, password) in [("openssl.p12", "changeit"), ("openssl-empty.p12", "")] {
        let mut config = Configuration::new();
        let path = format!("{}/tests/keystores/{truststore}", env!("CARGO_MANIFEST_DIR"));
        for (key, value) in [
            ("security.ssl.rest.enabled", "true"),
            ("security.ssl.rest.truststore", &path),
            ("security.ssl.rest.truststore-password", password),
        ] {
            config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
        }
        let client = RestTrust::new(&config).client(&[]);
        assert!(client.is_ok(), "{truststore}: {}", client.err().unwrap());
    }
}
