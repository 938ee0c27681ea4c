//! When the certificates end that a process shows.
#![cfg(feature = "dates")]

use std::fs;
use std::path::Path;

use perennial_security::ShownCertificates;
use perennial_types::Configuration;
use perennial_types::config::Origin;
use rcgen::{CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

const YEAR_MS: u64 = 31_556_952_000;

#[cfg(test)]
fn named(name: &str, until: i32) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = date_time_ymd(until, 1, 1);
    params
}

/// Writes a certificate with its key, and its authority, each good until the first day of a year.
#[cfg(test)]
fn write(dir: &Path, (own, authority): (i32, i32)) {
    let (key, authority_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let mut params = named("authority", authority);
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    fs::write(dir.join("ca.crt"), params.self_signed(&authority_key).unwrap().pem()).unwrap();
    let certificate = named("own", own).signed_by(&key, &Issuer::new(params, authority_key)).unwrap();
    fs::write(dir.join("tls.crt"), certificate.pem()).unwrap();
    fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
}

/// The year and the file of the first end.
#[cfg(test)]
fn end(config: &Configuration) -> Option<(u64, String)> {
    let end = ShownCertificates::new(config).first_end()?;
    Some((1970 + (end.at_ms + YEAR_MS / 2) / YEAR_MS, end.file.rsplit('/').next().unwrap().to_owned()))
}

#[test]
fn the_first_of_certificates_and_authorities_ends_it() {
    let (cluster, rest) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut config = Configuration::new();
    assert_eq!(end(&config), None, "nothing is shown without TLS");
    let set = |config: &mut Configuration, key: &str, value: &Path| {
        config.set(key, value.to_str().unwrap(), Origin::Flag(key.to_owned())).unwrap();
    };
    set(&mut config, "security.ssl.dir", cluster.path());
    write(cluster.path(), (2040, 2045));
    assert_eq!(end(&config), Some((2040, "tls.crt".to_owned())));
    write(cluster.path(), (2040, 2035));
    assert_eq!(end(&config), Some((2035, "ca.crt".to_owned())));
    // REST has a certificate of its own.
    write(rest.path(), (2031, 2045));
    let both = rest.path().join("rest.pem");
    let text = ["tls.crt", "tls.key"].map(|name| fs::read_to_string(rest.path().join(name)).unwrap()).concat();
    fs::write(&both, text).unwrap();
    set(&mut config, "security.ssl.rest.keystore", &both);
    assert_eq!(end(&config), Some((2031, "rest.pem".to_owned())));
}
