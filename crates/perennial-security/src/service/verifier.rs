//! Verifies the certificate of a server: a trusted CA has signed it, or it is itself in the trust store.
//!
//! Java, OpenSSL and Go accept the second kind, and rustls's own verifier does not: it refuses a CA certificate as a server's, and
//! every certificate of version 1. Such a certificate needs no chain, because it equals a trusted one in every byte. Its dates, its
//! name and the signature of the handshake are checked as for any other.

use std::sync::OnceLock;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::{Certificate, TbsCertificate};

/// The certificates of a trust store.
#[derive(Debug)]
pub(super) struct Trusted {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Trusted {
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { certificates, roots }
    }

    /// Those of the system, or of `SSL_CERT_FILE` and `SSL_CERT_DIR`. A machine may have none.
    fn of_system() -> Self {
        let loaded = rustls_native_certs::load_native_certs();
        for error in &loaded.errors {
            tracing::warn!(%error, "a part of the system's trust store cannot be read");
        }
        Self::new(loaded.certs)
    }
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// If empty, the first handshake reads the system's trust store. That takes longer than a connection without TLS.
    pub(super) trusted: OnceLock<Trusted>,
    pub(super) any_name: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn trusted(&self) -> &Trusted {
        self.trusted.get_or_init(Trusted::of_system)
    }

    fn is_in_trust_store(&self, certificate: &CertificateDer<'_>) -> bool {
        self.trusted().certificates.iter().any(|trusted| trusted.as_ref() == certificate.as_ref())
    }

    fn verify_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (certificate, roots) = (ParsedCertificate::try_from(certificate)?, &self.trusted().roots);
        verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, self.algorithms.all)?;
        if self.any_name { Ok(()) } else { verify_server_name(&certificate, name) }
    }

    fn verify_alone(
        &self,
        certificate: &CertificateDer<'_>,
        name: &ServerName<'_>,
        time: UnixTime,
    ) -> Result<(), Error> {
        let fields = parse(certificate)?;
        let [not_before, not_after] = [fields.validity.not_before, fields.validity.not_after]
            .map(|limit| UnixTime::since_unix_epoch(limit.to_unix_duration()));
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before }.into());
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after }.into());
        }
        if self.any_name {
            return Ok(());
        }
        if fields.extensions.iter().flatten().any(|extension| extension.extn_id == SubjectAltName::OID) {
            return verify_server_name(&ParsedCertificate::try_from(certificate)?, name);
        }
        // Without alternative names the common name counts, as in RFC 2818.
        let attributes = fields.subject.0.iter().flat_map(|part| part.0.iter());
        let common_name = attributes.rev().find(|attribute| attribute.oid == COMMON_NAME);
        let common_name = common_name.map(|attribute| String::from_utf8_lossy(attribute.value.value()).into_owned());
        match common_name {
            Some(common_name) if common_name.eq_ignore_ascii_case(&name.to_str()) => Ok(()),
            other => {
                let (expected, presented) = (name.to_owned(), other.into_iter().collect());
                Err(CertificateError::NotValidForNameContext { expected, presented }.into())
            }
        }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = match self.verify_chain(certificate, intermediates, name, now) {
            Err(_) if self.is_in_trust_store(certificate) => self.verify_alone(certificate, name, now),
            verified => verified,
        };
        verified.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(certificate).is_ok() {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        // rustls verifies with a bare key only for TLS 1.3. In TLS 1.2, a scheme stands for several curves.
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        if algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(message, &public_key(certificate)?, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse(certificate: &CertificateDer<'_>) -> Result<TbsCertificate, CertificateError> {
    let parsed = Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
    Ok(parsed.tbs_certificate)
}

/// The key of a certificate of any version. rustls's parser goes first, because it accepts more serial numbers and dates.
fn public_key(certificate: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    if let Ok(parsed) = ParsedCertificate::try_from(certificate) {
        return Ok(parsed.subject_public_key_info());
    }
    let key = parse(certificate)?.subject_public_key_info.to_der();
    key.map(SubjectPublicKeyInfoDer::from).map_err(|_| CertificateError::BadEncoding)
}
