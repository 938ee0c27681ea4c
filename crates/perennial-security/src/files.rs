//! Certificates and keys in files.

use std::io;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Why certificates, keys or tokens cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file does not hold what it should.
    #[error("{} cannot be used: {reason}", path.display())]
    Unusable {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// TLS is switched on, and an option is missing.
    #[error("{switch} is on, but {what} is not configured; set {option} or security.ssl.dir")]
    Missing {
        /// What was switched on.
        switch: &'static str,
        /// The option.
        option: &'static str,
        /// What it names.
        what: &'static str,
    },
}

impl SecurityError {
    /// A file that does not hold what it should.
    pub fn unusable(path: &Path, reason: impl Into<String>) -> Self {
        Self::Unusable { path: path.to_owned(), reason: reason.into() }
    }
}

/// Reads a file.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, SecurityError> {
    std::fs::read(path).map_err(|source| SecurityError::Read { path: path.to_owned(), source })
}

/// A file with certificates or keys: PEM, or PKCS#12 with its password.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    pub(crate) path: PathBuf,
    #[cfg_attr(not(feature = "pkcs12"), expect(dead_code, reason = "PEM files have none"))]
    password: Option<String>,
}

impl From<PathBuf> for Store {
    fn from(path: PathBuf) -> Self {
        Self { path, password: None }
    }
}

/// What a file holds.
enum Content {
    Pem(Vec<u8>),
    Pkcs12(Entries),
}

/// What a PKCS#12 file holds.
#[derive(Default)]
struct Entries {
    certificates: Vec<CertificateDer<'static>>,
    key: Option<PrivateKeyDer<'static>>,
}

impl Store {
    pub(crate) fn new(path: impl Into<PathBuf>, password: Option<String>) -> Self {
        Self { path: path.into(), password }
    }

    fn read(&self) -> Result<Content, SecurityError> {
        let bytes = read(&self.path)?;
        // PKCS#12 is a sequence of ASN.1, and a keystore of Java 8 has a number of its own.
        match bytes.as_slice() {
            [0x30, ..] => pkcs12(self, &bytes).map(Content::Pkcs12),
            [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => {
                let reason = "it is a keystore of Java 8 (JKS or JCEKS), which is not supported; convert it to PKCS#12: \
                    keytool -importkeystore -srckeystore OLD -destkeystore NEW -deststoretype pkcs12";
                Err(SecurityError::unusable(&self.path, reason))
            }
            _ => Ok(Content::Pem(bytes)),
        }
    }

    /// Its certificates; at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
        let found = match self.read()? {
            Content::Pem(text) => CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>(),
            Content::Pkcs12(entries) => Ok(entries.certificates),
        };
        match found {
            Ok(found) if !found.is_empty() => Ok(found),
            Ok(_) => {
                Err(SecurityError::unusable(&self.path, "the file has no certificate (-----BEGIN CERTIFICATE-----)"))
            }
            Err(error) => Err(SecurityError::unusable(&self.path, error.to_string())),
        }
    }

    /// Its first private key.
    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, SecurityError> {
        match self.read()? {
            Content::Pem(text) if String::from_utf8_lossy(&text).lines().any(is_encryption_mark) => {
                let reason = "its private key is encrypted, which is not supported in PEM; replace the key with the \
                    output of: openssl pkey -in FILE";
                Err(SecurityError::unusable(&self.path, reason))
            }
            Content::Pem(text) => PrivateKeyDer::from_pem_slice(&text).map_err(|error| {
                let reason = format!("the file has no private key (-----BEGIN PRIVATE KEY-----): {error}");
                SecurityError::unusable(&self.path, reason)
            }),
            Content::Pkcs12(entries) => {
                entries.key.ok_or_else(|| SecurityError::unusable(&self.path, "the file has no private key"))
            }
        }
    }

    /// The CAs among its certificates.
    pub(crate) fn authorities(&self) -> Result<RootCertStore, SecurityError> {
        let mut roots = RootCertStore::empty();
        // Some of a system's are of forms that nobody uses any more.
        let (added, _) = roots.add_parsable_certificates(self.certificates()?);
        match added {
            0 => Err(SecurityError::unusable(&self.path, "the file contains no CA certificate")),
            _ => Ok(roots),
        }
    }
}

/// The label of PKCS#8, or a header of OpenSSL's older formats.
fn is_encryption_mark(line: &str) -> bool {
    matches!(line.trim(), "-----BEGIN ENCRYPTED PRIVATE KEY-----" | "Proc-Type: 4,ENCRYPTED")
}

#[cfg(feature = "pkcs12")]
fn pkcs12(store: &Store, bytes: &[u8]) -> Result<Entries, SecurityError> {
    use p12_keystore::{KeyStore, KeyStoreEntry};

    use crate::elliptic::completed;

    let password = store.password.as_deref().unwrap_or_default();
    let read = KeyStore::from_pkcs12(bytes, password).map_err(|error| {
        let reason = match store.password {
            Some(_) => format!("the file cannot be read as PKCS#12 with the password that is set for it: {error}"),
            None => format!("the file is PKCS#12, and cannot be read without its password, which is not set: {error}"),
        };
        SecurityError::unusable(&store.path, reason)
    })?;
    let der = |certificate: &p12_keystore::Certificate| CertificateDer::from(certificate.as_der().to_vec());
    let mut entries = Entries::default();
    for (_, entry) in read.entries() {
        match entry {
            KeyStoreEntry::PrivateKeyChain(own) if entries.key.is_none() => {
                let completed = own.chain().first().and_then(|certificate| completed(own.key(), &der(certificate)));
                entries.key = completed.or_else(|| PrivateKeyDer::try_from(own.key().to_vec()).ok());
                // The certificate of the key goes first.
                entries.certificates.splice(0..0, own.chain().iter().map(der));
            }
            KeyStoreEntry::Certificate(certificate) => entries.certificates.push(der(certificate)),
            KeyStoreEntry::PrivateKeyChain(_) | KeyStoreEntry::Secret(_) => {}
        }
    }
    if entries.certificates.is_empty() {
        entries.certificates = crate::unmarked::certificates(bytes, password).unwrap_or_default();
    }
    Ok(entries)
}

#[cfg(not(feature = "pkcs12"))]
fn pkcs12(store: &Store, _: &[u8]) -> Result<Entries, SecurityError> {
    let reason = "it is PKCS#12, and jobs read PEM only; convert it: openssl pkcs12 -in OLD -out NEW -nodes";
    Err(SecurityError::unusable(&store.path, reason))
}
