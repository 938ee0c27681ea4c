//! A process checks its own certificate at startup, and when the files change.

#![cfg(test)]

use std::fs;
use std::sync::Arc;

use perennial_security::{Members, RestServer, Usage};
use perennial_types::Configuration;
use perennial_types::config::Origin;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tempfile::TempDir;

const BOTH: &[Usage] = &[Usage::Client, Usage::Server];

type Change = fn(&mut CertificateParams);

const VALID: Change = |_| {};
const EXPIRED: Change = |params| params.not_after = date_time_ymd(2001, 1, 1);
const FUTURE: Change = |params| params.not_before = date_time_ymd(3001, 1, 1);
const SERVER_ONLY: Change = |params| params.extended_key_usages = vec![ServerAuth];
const CLIENT_ONLY: Change = |params| params.extended_key_usages = vec![ClientAuth];
const IS_CA: Change = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(name: &str, parent: Option<&Self>, change: Change) -> Self {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.distinguished_name.push(DnType::CommonName, name);
        IS_CA(&mut params);
        change(&mut params);
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self { pem: certificate.unwrap().pem(), issuer: Issuer::new(params, key) }
    }
}

/// A `security.ssl.dir` with a CA and a key.
struct Files {
    dir: TempDir,
    root: Authority,
    key: KeyPair,
    config: Configuration,
}

impl Files {
    fn new(change: Change) -> Self {
        let (dir, mut config) = (tempfile::tempdir().unwrap(), Configuration::new());
        config.set("security.ssl.dir", dir.path().to_str().unwrap(), Origin::Flag(String::new())).unwrap();
        let files = Self { dir, root: Authority::new("root", None, VALID), key: KeyPair::generate().unwrap(), config };
        files.write("ca.crt", &files.root.pem);
        files.write("tls.key", &files.key.serialize_pem());
        files.write("tls.crt", &files.issue(&files.root, change));
        files
    }

    fn issue(&self, authority: &Authority, change: Change) -> String {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        change(&mut params);
        params.signed_by(&self.key, &authority.issuer).unwrap().pem()
    }

    /// Renames, so that the change shows even within one tick of the file system's clock.
    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join("new"), text).unwrap();
        fs::rename(self.dir.path().join("new"), self.dir.path().join(name)).unwrap();
    }

    /// The error with paths relative to the directory; empty if there is none.
    fn message(&self, error: Option<impl ToString>) -> String {
        error.map(|error| error.to_string()).unwrap_or_default().replace(&format!("{}/", self.dir.path().display()), "")
    }

    fn internal(&self, usages: &[Usage]) -> String {
        self.message(Members::of_process(&self.config, usages).err())
    }

    fn rest(&self) -> String {
        self.message(RestServer::new(&self.config).err())
    }
}

#[track_caller]
fn assert_error(message: &str, expected: &str) {
    let names_file = message.starts_with("tls.crt cannot be used: ");
    let holds = if expected.is_empty() { message.is_empty() } else { names_file && message.contains(expected) };
    assert!(holds, "expected `{expected}`, got `{message}`");
}

#[test]
fn a_certificate_is_rejected_for_the_connections_that_it_would_fail() {
    let (expired, future) =
        ("days ago by this machine's clock; replace the certificate", "days; correct this machine's clock");
    let both: Change = |params| params.extended_key_usages = vec![ServerAuth, ClientAuth];
    for (change, as_client, as_server, for_rest) in [
        (VALID, "", "", ""),
        (both, "", "", ""),
        (SERVER_ONLY, "lacks clientAuth", "", ""),
        (CLIENT_ONLY, "", "lacks serverAuth", "lacks serverAuth"),
        (EXPIRED, expired, expired, expired),
        (FUTURE, future, future, future),
        (IS_CA, "is a CA certificate", "is a CA certificate", ""),
    ] {
        let files = Files::new(change);
        assert_error(&files.internal(&[Usage::Client]), as_client);
        assert_error(&files.internal(&[Usage::Server]), as_server);
        assert_error(&files.rest(), for_rest);
        assert!(Members::new(&files.config).is_ok(), "commands and executors do not check");
    }
}

#[test]
fn an_internal_certificate_needs_a_chain_to_a_configured_authority() {
    let files = Files::new(VALID);
    let unsigned = "not signed by a CA in ca.crt";
    let (other, namesake) = (Authority::new("other", None, VALID), Authority::new("root", None, VALID));
    let middle = Authority::new("middle", Some(&files.root), VALID);
    let expired = Authority::new("middle", Some(&files.root), EXPIRED);
    for (authority, appended, expected) in [
        (&other, "", unsigned),
        (&namesake, "", unsigned),
        (&middle, "", unsigned),
        (&middle, middle.pem.as_str(), ""),
        (&expired, expired.pem.as_str(), "expired"),
    ] {
        files.write("tls.crt", &(files.issue(authority, VALID) + appended));
        assert_error(&files.internal(&[Usage::Client]), expected);
        assert_error(&files.internal(&[Usage::Server]), expected);
        assert_error(&files.rest(), "");
    }
    // While a CA is rotated, both are trusted.
    files.write("ca.crt", &format!("{}{}", files.root.pem, namesake.pem));
    for authority in [&files.root, &namesake] {
        files.write("tls.crt", &files.issue(authority, VALID));
        assert_error(&files.internal(BOTH), "");
    }
}

#[test]
fn a_key_must_be_supported_and_match_the_certificate() {
    let files = Files::new(VALID);
    files.write("tls.key", &KeyPair::generate().unwrap().serialize_pem());
    for message in [files.internal(BOTH), files.rest()] {
        assert_error(&message, "does not match the private key in tls.key");
    }
    files.write("tls.key", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n");
    for message in [files.internal(BOTH), files.rest()] {
        assert!(message.starts_with("tls.key cannot be used") && message.contains("use RSA"), "{message}");
    }
}

#[test]
fn a_running_process_keeps_its_certificate_until_a_usable_one_replaces_it() {
    let files = Files::new(VALID);
    let members = Members::of_process(&files.config, BOTH).unwrap().unwrap();
    let rest = RestServer::new(&files.config).unwrap().unwrap();
    let before = (members.server(), rest.server());
    let kept = || (Arc::ptr_eq(&before.0, &members.server()), Arc::ptr_eq(&before.1, &rest.server()));
    for change in [EXPIRED, FUTURE, CLIENT_ONLY] {
        files.write("tls.crt", &files.issue(&files.root, change));
        assert_eq!(kept(), (true, true));
    }
    let next = Authority::new("next", None, VALID);
    files.write("tls.crt", &files.issue(&next, VALID));
    assert_eq!(kept(), (true, false), "its CA is still missing, which matters only within the cluster");
    files.write("ca.crt", &next.pem);
    assert_eq!(kept(), (false, false));
}
