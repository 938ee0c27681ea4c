//! Handshakes with servers of others, in memory.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

use std::fs;
use std::sync::Arc;

use perennial_security::rustls::crypto::ring;
use perennial_security::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use perennial_security::rustls::sign::{CertifiedKey, SingleCertAndKey};
use perennial_security::rustls::version::{TLS12, TLS13};
use perennial_security::rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};
use perennial_security::{ServiceTls, StoreFile, TlsAdvice};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use x509_cert::der::pem::{self, LineEnding};
use x509_cert::der::{Decode, Encode};
use x509_cert::{Certificate, Version};

type Der = CertificateDer<'static>;

fn params(common_name: &str, names: &[&str], is_ca: bool) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::from_iter(names.iter().map(|name| (*name).to_owned()))).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = if is_ca { IsCa::Ca(BasicConstraints::Unconstrained) } else { IsCa::NoCa };
    params
}

fn self_signed(params: &CertificateParams, key: &KeyPair) -> Der {
    params.self_signed(key).unwrap().der().clone()
}

/// rcgen writes only version 3. The issuer's signature no longer fits, and no test gets as far as checking it.
fn version_1(certificate: &Der) -> Der {
    let mut parsed = Certificate::from_der(certificate).unwrap();
    (parsed.tbs_certificate.version, parsed.tbs_certificate.extensions) = (Version::V1, None);
    parsed.to_der().unwrap().into()
}

/// Connects to `broker`, which presents a certificate and signs with a key. Returns the error, which both versions of TLS agree on.
fn connect(trusted: &Der, presented: &Der, key: &KeyPair, any_name: bool) -> Result<(), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), pem::encode_string("CERTIFICATE", LineEnding::LF, trusted).unwrap()).unwrap();
    let [old, new] = [&TLS12, &TLS13].map(|version| {
        let truststore = Some(StoreFile { path: file.path().to_owned(), password: None });
        let client = ServiceTls { truststore, keystore: None, any_name, versions: vec![version] }.client().unwrap();
        let key = ring::sign::any_supported_type(&PrivateKeyDer::try_from(key.serialize_der()).unwrap()).unwrap();
        let identity = SingleCertAndKey::from(CertifiedKey::new(vec![presented.clone()], key));
        let server = ServerConfig::builder_with_provider(Arc::clone(client.crypto_provider()));
        let server = server.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let server = ServerConnection::new(Arc::new(server.with_cert_resolver(Arc::new(identity)))).unwrap();
        handshake(ClientConnection::new(client, "broker".try_into().unwrap()).unwrap().into(), server.into())
    });
    // An error may tell the time.
    assert_eq!(old.is_ok(), new.is_ok(), "{old:?} {new:?}");
    new
}

fn handshake(mut sender: Connection, mut receiver: Connection) -> Result<(), String> {
    while sender.is_handshaking() || receiver.is_handshaking() {
        let mut flight = Vec::new();
        while sender.wants_write() {
            sender.write_tls(&mut flight).unwrap();
        }
        let mut rest = flight.as_slice();
        while !rest.is_empty() {
            receiver.read_tls(&mut rest).unwrap();
            receiver.process_new_packets().map_err(|error| TlsAdvice::SYSTEM.explain(&error).unwrap().to_string())?;
        }
        std::mem::swap(&mut sender, &mut receiver);
    }
    Ok(())
}

#[track_caller]
fn assert_refused(result: Result<(), String>, expected: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(expected) && !error.contains("Other"), "{error}");
}

#[test]
fn a_certificate_in_the_truststore_needs_its_name_and_its_key() {
    let (key, other_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let kinds = |name| {
        [
            self_signed(&params("any", &[name], true), &key),
            self_signed(&params("any", &[name], false), &key),
            self_signed(&params(name, &[], true), &key),
            version_1(&self_signed(&params(name, &[], false), &key)),
        ]
    };
    for (right, wrong) in kinds("broker").iter().zip(&kinds("elsewhere")) {
        assert_eq!(connect(right, right, &key, false), Ok(()));
        assert_refused(connect(wrong, wrong, &key, false), "not valid for broker, but for elsewhere");
        assert_eq!(connect(wrong, wrong, &key, true), Ok(()));
        for any_name in [false, true] {
            assert_refused(connect(right, right, &other_key, any_name), "signature");
        }
    }
    let both = self_signed(&params("broker", &["elsewhere"], true), &key);
    assert_refused(connect(&both, &both, &key, false), "but for elsewhere");
}

#[test]
fn a_certificate_in_the_truststore_needs_its_dates() {
    let key = KeyPair::generate().unwrap();
    for (from, to, expected) in [(2001, 2002, "expired"), (3001, 3002, "becomes valid in")] {
        let mut params = params("broker", &["broker"], true);
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(from, 1, 1), rcgen::date_time_ymd(to, 1, 1));
        let certificate = self_signed(&params, &key);
        assert_refused(connect(&certificate, &certificate, &key, true), expected);
    }
}

#[test]
fn any_other_certificate_needs_a_trusted_ca_and_is_refused_in_words() {
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let ca_params = params("ca", &[], true);
    let ca = self_signed(&ca_params, &ca_key);
    let issuer = Issuer::new(ca_params, ca_key);
    let signed = |names: &[&str]| params("broker", names, false).signed_by(&key, &issuer).unwrap().der().clone();
    assert_eq!(connect(&ca, &signed(&["broker"]), &key, false), Ok(()));
    assert_eq!(connect(&ca, &signed(&[]), &key, true), Ok(()));
    for (presented, expected) in [
        (signed(&["elsewhere"]), "not valid for broker, but for elsewhere"),
        (signed(&[]), "no subject alternative name"),
        (version_1(&signed(&[])), "not X.509 version 3"),
        (self_signed(&params("broker", &["broker"], true), &key), "add the certificate itself"),
        (self_signed(&params("broker", &["broker"], false), &key), "untrusted CA"),
    ] {
        assert_refused(connect(&ca, &presented, &key, false), expected);
    }
}

#[test]
fn an_encrypted_key_is_named_with_the_command_that_decrypts_it() {
    let (key, file) = (KeyPair::generate().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let certificate = params("client", &[], false).self_signed(&key).unwrap().pem();
    fs::write(file.path(), certificate + &key.serialize_pem().replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    let keystore = Some(StoreFile { path: file.path().to_owned(), password: None });
    let error = ServiceTls { keystore, ..ServiceTls::default() }.client().unwrap_err().to_string();
    assert!(error.contains("key is encrypted") && error.contains("openssl pkey"), "{error}");
}
