//! Why a handshake with a server has failed, in words, with the option that helps.

use std::error::Error as StdError;
use std::{io, iter};

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

use crate::Refused;
use crate::check::between;
use crate::explain::plain_name;

/// How the user of one client changes its TLS settings.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct TlsAdvice {
    /// Where trusted certificates are, such as `the file of ssl.truststore.location`.
    pub truststore: &'static str,
    /// The option for the client's own certificate, if there is one.
    pub keystore: Option<&'static str>,
    /// Whether the client accepts a certificate that is itself in the trust store.
    pub accepts_listed: bool,
}

impl TlsAdvice {
    /// For a client without options, which uses the system's trust store.
    pub const SYSTEM: Self = Self {
        truststore: "the system's trust store, or the file that SSL_CERT_FILE names",
        keystore: None,
        accepts_listed: true,
    };

    /// For a client with these options.
    pub const fn options(truststore: &'static str, keystore: &'static str) -> Self {
        Self { truststore, keystore: Some(keystore), accepts_listed: true }
    }

    /// What TLS has refused, if that is a cause of the error.
    pub fn explain(&self, error: &(dyn StdError + 'static)) -> Option<Refused> {
        let cause = iter::successors(Some(error), |error| (*error).source()).find_map(|error| {
            // The source of an I/O error is not the error that it wraps, but the source of that error.
            let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            wrapped.map_or_else(|| error.downcast_ref::<Error>(), |wrapped| wrapped.downcast_ref::<Error>())
        })?;
        Some(Refused(self.describe(cause)))
    }

    /// The same error in words if TLS has refused, and else unchanged.
    pub fn explain_io(&self, error: io::Error) -> io::Error {
        self.explain(&error).map_or(error, |refused| io::Error::new(io::ErrorKind::InvalidData, refused))
    }

    fn describe(&self, error: &Error) -> String {
        match error {
            Error::InvalidCertificate(defect) => format!("invalid peer certificate: {}", self.defect(defect)),
            Error::AlertReceived(
                Alert::CertificateRequired | Alert::BadCertificate | Alert::UnknownCA | Alert::CertificateUnknown,
            ) => {
                let remedy = self.keystore.map_or_else(
                    || "this connector cannot present one".to_owned(),
                    |option| format!("set {option} to a file with such a certificate and its key"),
                );
                format!("the server requires a client certificate that it trusts; {remedy}")
            }
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                "the server does not speak TLS on this port; check the port and the protocol".to_owned()
            }
            other => other.to_string(),
        }
    }

    fn defect(&self, defect: &CertificateError) -> String {
        let truststore = self.truststore;
        let or_list = |remedy: &str| match self.accepts_listed {
            true => format!("{remedy}, or add the certificate itself to {truststore}"),
            false => remedy.to_owned(),
        };
        match defect {
            CertificateError::UnknownIssuer => format!(
                "the server's certificate is signed by an untrusted CA; add that CA, or the certificate if it is \
                 self-signed, to {truststore}"
            ),
            CertificateError::BadSignature => format!(
                "a signature of the server does not match; check that the current certificate of its CA is in {truststore}"
            ),
            CertificateError::ExpiredContext { time, not_after } => {
                format!(
                    "the server's certificate expired {} ago by this machine's clock; renew it",
                    between(*not_after, *time)
                )
            }
            CertificateError::NotValidYetContext { time, not_before } => format!(
                "the server's certificate becomes valid in {}; check the clocks of both machines",
                between(*time, *not_before)
            ),
            CertificateError::NotValidForNameContext { expected, presented } if presented.is_empty() => format!(
                "the server's certificate has no subject alternative name; {}",
                or_list(&format!("issue it with the alternative name {}", expected.to_str()))
            ),
            CertificateError::NotValidForNameContext { expected, presented } => format!(
                "the server's certificate is not valid for {}, but for {}; connect with such a name, or issue the \
                 certificate for the name that you use",
                expected.to_str(),
                presented.iter().map(|name| plain_name(name)).collect::<Vec<_>>().join(", ")
            ),
            CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
                Some(webpki::Error::CaUsedAsEndEntity) => format!(
                    "the server presents a CA certificate (CA:TRUE), as self-signed ones often are; {}",
                    or_list("give the server a certificate with CA:FALSE")
                ),
                Some(webpki::Error::UnsupportedCertVersion) => format!(
                    "the server's certificate is not X.509 version 3; {}",
                    or_list("issue it with the extension subjectAltName")
                ),
                _ => other.to_string(),
            },
            other => other.to_string(),
        }
    }
}
