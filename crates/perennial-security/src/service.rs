//! TLS towards servers that are none of ours, such as message brokers and databases.

mod advice;
#[cfg(feature = "https")]
mod https;
mod verifier;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::{ClientConfig, SupportedProtocolVersion};

use self::verifier::{Trusted, Verifier};
use crate::SecurityError;
use crate::credentials::{OF_THE_SYSTEM, provider};
use crate::files::Store;

pub use self::advice::TlsAdvice;
#[cfg(feature = "https")]
pub use self::https::{HttpsConnection, HttpsConnector};

/// A file with certificates or keys: PEM, or PKCS#12 with its password.
#[derive(Clone)]
pub struct StoreFile {
    /// Where it is.
    pub path: PathBuf,
    /// The password of a PKCS#12 file.
    pub password: Option<String>,
}

impl StoreFile {
    /// The bundle of the system's CAs, whatever `SSL_CERT_FILE` says.
    pub fn of_system() -> Self {
        Self { path: OF_THE_SYSTEM.into(), password: None }
    }
}

/// Whom a client believes, and what it shows.
#[derive(Clone, Default)]
pub struct ServiceTls {
    /// The CAs of the servers, or their own certificates. Without it, the system's trust store or `SSL_CERT_FILE` counts.
    pub truststore: Option<StoreFile>,
    /// A certificate with its key, for servers that ask for it.
    pub keystore: Option<StoreFile>,
    /// Believes a certificate of these CAs whatever host it names.
    pub any_name: bool,
    /// The versions of TLS that it speaks; none for all that are safe.
    pub versions: Vec<&'static SupportedProtocolVersion>,
}

impl ServiceTls {
    /// For who connects.
    pub fn client(&self) -> Result<Arc<ClientConfig>, SecurityError> {
        let trusted = match self.truststore.as_ref().map(Store::from) {
            Some(truststore) => OnceLock::from(Trusted::new(truststore.certificates()?)),
            None => OnceLock::new(),
        };
        let unusable = |path: &Path, error: rustls::Error| SecurityError::unusable(path, error.to_string());
        let provider = provider();
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(if self.versions.is_empty() {
                rustls::DEFAULT_VERSIONS
            } else {
                self.versions.as_slice()
            })
            .map_err(|error| unusable(Path::new("the list of TLS versions"), error))?;
        let verifier = Verifier { trusted, any_name: self.any_name, algorithms };
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Arc::new(match self.keystore.as_ref().map(Store::from) {
            Some(own) => builder
                .with_client_auth_cert(own.certificates()?, own.key()?)
                .map_err(|error| unusable(&own.path, error))?,
            None => builder.with_no_client_auth(),
        }))
    }
}

impl From<&StoreFile> for Store {
    fn from(file: &StoreFile) -> Self {
        Self::new(&file.path, file.password.clone())
    }
}
