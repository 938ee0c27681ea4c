//! Checks a process's own certificate as its peers will.
//!
//! A handshake finds the same defects, but only the side that rejects the connection learns the reason.

use std::sync::Arc;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, Error, InconsistentKeys, RootCertStore};

use crate::SecurityError;
use crate::credentials::{Identity, provider};
use crate::files::Store;

const RENEW: &str = "replace the certificate, or run `perennial tls renew` if `perennial tls init` made it";

/// A side of a connection between two processes of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Usage {
    /// The process connects to others.
    Client,
    /// The process accepts connections.
    Server,
}

/// Fails if a process that trusts `authority` would reject the certificate now.
pub(crate) fn internal(certificate: &Store, authority: &Store, usage: Usage) -> Result<(), SecurityError> {
    let chain = certificate.certificates()?;
    let Some((own, intermediates)) = chain.split_first() else { return Ok(()) };
    let roots = authority.authorities()?;
    let (name, verified) = match usage {
        Usage::Client => ("clientAuth", verify_client(own, intermediates, roots)),
        Usage::Server => ("serverAuth", verify_server(own, intermediates, &roots)),
    };
    let reason = match verified {
        Ok(()) => return Ok(()),
        Err(Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. })) => format!(
            "the certificate's extended key usage lacks {name}, so other processes of the cluster would reject it; issue it with \
             both serverAuth and clientAuth"
        ),
        // `BadSignature` if another CA has the same name, as all CAs of `perennial tls init` do.
        Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => format!(
            "the certificate is not signed by a CA in {}; add its CA to that file, or append the missing intermediate \
             certificates to the certificate file",
            authority.path.display()
        ),
        Err(error) => describe(&error),
    };
    Err(SecurityError::unusable(&certificate.path, reason))
}

/// Fails if every client that verifies the certificate of the REST port would reject it now.
///
/// The issuer is not checked: clients have their own trust stores, and some accept self-signed certificates.
pub(crate) fn rest(certificate: &Store) -> Result<(), SecurityError> {
    let chain = certificate.certificates()?;
    let Some(own) = chain.first() else { return Ok(()) };
    // Dates and key usage are verified before the issuer is looked up.
    let Err(Error::InvalidCertificate(defect)) = verify_server(own, &[], &RootCertStore::empty()) else {
        return Ok(());
    };
    let reason = match defect {
        CertificateError::InvalidPurposeContext { .. } => {
            "the certificate's extended key usage lacks serverAuth, so REST clients would reject it; issue it with serverAuth"
                .to_owned()
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            describe(&defect.into())
        }
        _ => return Ok(()),
    };
    Err(SecurityError::unusable(&certificate.path, reason))
}

/// Explains why rustls does not accept a certificate together with its key.
pub(crate) fn unusable_pair(identity: &Identity, error: &Error) -> SecurityError {
    let (certificate, key) = (&identity.certificate.path, &identity.key.path);
    match error {
        Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => {
            let reason = format!(
                "the file's first certificate does not match the private key in {}; use the key that the certificate was issued for, \
                 and put CA certificates after it",
                key.display()
            );
            SecurityError::unusable(certificate, reason)
        }
        // rustls has no variant for a key that it cannot load.
        Error::General(problem) => {
            let reason = format!("{problem}; use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519");
            SecurityError::unusable(key, reason)
        }
        error => SecurityError::unusable(certificate, describe(error)),
    }
}

fn verify_client(
    own: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: RootCertStore,
) -> Result<(), Error> {
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::new(provider())).build();
    let verifier = verifier.map_err(|error| Error::General(error.to_string()))?;
    verifier.verify_client_cert(own, intermediates, UnixTime::now()).map(drop)
}

fn verify_server(
    own: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
) -> Result<(), Error> {
    let (own, algorithms) = (ParsedCertificate::try_from(own)?, provider().signature_verification_algorithms.all);
    verify_server_cert_signed_by_trust_anchor(&own, roots, intermediates, UnixTime::now(), algorithms)
}

/// The defect of a certificate, and its fix.
fn describe(error: &Error) -> String {
    let Error::InvalidCertificate(defect) = error else { return error.to_string() };
    match defect {
        CertificateError::ExpiredContext { time, not_after } => {
            format!("a certificate in the file expired {} ago by this machine's clock; {RENEW}", between(*not_after, *time))
        }
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "a certificate in the file is not valid yet: it becomes valid in {}; correct this machine's clock, or \
             {RENEW}",
            between(*time, *not_before)
        ),
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the certificate's signature algorithm is not supported; have it signed with SHA-256 or SHA-384, by a CA whose key is \
             RSA, P-256 or P-384"
                .to_owned()
        }
        // rustls passes these on as opaque errors of its verifier.
        CertificateError::Other(other) if other.to_string().contains("CaUsedAsEndEntity") => {
            "the file's first certificate is a CA certificate (CA:TRUE); use a certificate that this CA has signed".to_owned()
        }
        CertificateError::Other(other) if other.to_string().contains("UnsupportedCertVersion") => {
            "the certificate is not X.509 version 3; issue it with an extension, such as extendedKeyUsage=serverAuth,clientAuth"
                .to_owned()
        }
        defect => format!("the certificate is invalid ({defect}); {RENEW}"),
    }
}

/// The time between two moments, in a unit that tells clock skew from a forgotten renewal.
pub(crate) fn between(earlier: UnixTime, later: UnixTime) -> String {
    match later.as_secs().saturating_sub(earlier.as_secs()) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} minutes", seconds / 60),
        seconds @ 7200..172_800 => format!("{} hours", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
