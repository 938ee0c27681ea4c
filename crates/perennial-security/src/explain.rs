//! What a failed connection means, with the next step.

use std::io;
use std::net::IpAddr;

use rustls::{AlertDescription as Alert, CertificateError, Error, InvalidMessage};

/// The first byte of a connection that speaks TLS: a handshake record.
const HANDSHAKE: u8 = 0x16;

/// Whether a connection that begins with this byte speaks TLS.
pub fn is_tls(first: u8) -> bool {
    first == HANDSHAKE
}

/// A connection that TLS has refused, on this side or the other, with the next step. Trying again does not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub(crate) String);

/// An error of a connection, in words that say what to do where TLS has refused; others stay as they are.
pub fn explain(error: io::Error) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else { return error };
    match meaning(cause) {
        Some(text) => io::Error::new(io::ErrorKind::InvalidData, Refused(text)),
        None => error,
    }
}

fn meaning(error: &Error) -> Option<String> {
    let renew = "`perennial tls renew` creates a new certificate, and processes reload it automatically";
    Some(match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the peer's certificate is signed by a different CA than ours; all processes and clients \
             need the same ca.crt"
                .to_owned()
        }
        Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            format!("the peer's certificate has expired; {renew}")
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { expected, presented }) => {
            let names: Vec<String> = presented.iter().map(|name| plain_name(name)).collect();
            let valid = if names.is_empty() { "no name".to_owned() } else { names.join(", ") };
            format!(
                "the peer's certificate is not valid for {}, but for {valid}; connect with a name that the certificate \
                 is valid for, or create a certificate for the name you used: perennial tls renew --hosts NAME,…",
                expected.to_str()
            )
        }
        Error::NoCertificatesPresented => {
            "the peer presented no certificate; processes of the cluster need one, see security.ssl.internal.enabled"
                .to_owned()
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "the peer refused our certificate, which is signed by a different CA than the peer's; all processes need \
             the same ca.crt"
                .to_owned()
        }
        Error::AlertReceived(Alert::CertificateExpired) => format!(
            "the peer refused our certificate, which has \
            expired; {renew}"
        ),
        Error::AlertReceived(Alert::CertificateRequired) => {
            "the peer accepts only processes of the cluster, which present a certificate signed by its \
             CA (security.ssl.dir)"
                .to_owned()
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer does not speak TLS; for a REST port without TLS use http://HOST:PORT, and give all processes of \
             a cluster the same security.ssl options"
                .to_owned()
        }
        _ => return None,
    })
}

/// rustls gives a certificate's names only in their debug format, such as `DnsName("host")`.
pub(crate) fn plain_name(debug: &str) -> String {
    let name = debug.split_once('(').map_or(debug, |(_, name)| name.trim_matches(['"', ')']));
    name.parse::<IpAddr>().map_or_else(|_| name.to_owned(), |ip| ip.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_a_certificate_are_plain() {
        let presented = [r#"DnsName("host1")"#, "IpAddress(0::1)"].map(str::to_owned).into();
        let error = CertificateError::NotValidForNameContext { expected: "host2".try_into().unwrap(), presented };
        let text = meaning(&error.into()).unwrap();
        assert!(text.contains("not valid for host2, but for host1, ::1; "), "{text}");
    }
}
