//! What a process shows, and whom it believes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use perennial_types::Configuration;
use perennial_types::config::{ConfigOption, options};
use rustls::client::WantsClientCert;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme};

use crate::files::Store;
use crate::{SecurityError, Usage, Watched, check};

/// Names in `security.ssl.dir`: those of a Kubernetes secret of type `kubernetes.io/tls`.
const CA: &str = "ca.crt";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// Where the system keeps the CAs that everybody believes.
pub(crate) const OF_THE_SYSTEM: &str = "/etc/ssl/certs/ca-certificates.crt";

/// What a connection may carry on the ports that speak HTTP, the preferred first.
const HTTP: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// A certificate with its key: one file with both, or two.
#[derive(Debug, Clone)]
pub(crate) struct Identity {
    pub(crate) certificate: Store,
    pub(crate) key: Store,
}

impl Identity {
    pub(crate) fn find(
        config: &Configuration,
        switch: &'static str,
        option: &ConfigOption<Option<String>>,
        password: Option<String>,
    ) -> Result<Self, SecurityError> {
        match (config.get(option), config.get(&options::SSL_DIR)) {
            (Some(both), _) => {
                let both = Store::new(both, password);
                Ok(Self { certificate: both.clone(), key: both })
            }
            (None, Some(dir)) => {
                let of_directory = |name| Store::from(Path::new(&dir).join(name));
                Ok(Self { certificate: of_directory(CERTIFICATE), key: of_directory(KEY) })
            }
            (None, None) => {
                Err(SecurityError::Missing { switch, option: option.key, what: "the certificate with its key" })
            }
        }
    }

    /// Whether this process may have it: users of a machine may read the CA, and not the key of its processes.
    fn is_readable(&self) -> bool {
        self.paths().iter().all(|path| File::open(path).is_ok())
    }

    fn paths(&self) -> Vec<PathBuf> {
        vec![self.certificate.path.clone(), self.key.path.clone()]
    }

    fn server(&self, roots: Option<Arc<RootCertStore>>) -> Result<ServerConfig, SecurityError> {
        let unusable = |error: rustls::Error| SecurityError::unusable(&self.certificate.path, error.to_string());
        let provider = Arc::new(provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).map_err(unusable)?;
        let builder = match roots {
            Some(roots) => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build();
                builder.with_client_cert_verifier(
                    verifier.map_err(|error| SecurityError::unusable(&self.certificate.path, error.to_string()))?,
                )
            }
            None => builder.with_no_client_auth(),
        };
        let config = builder.with_single_cert(self.certificate.certificates()?, self.key.key()?);
        let mut config = config.map_err(|error| check::unusable_pair(self, &error))?;
        config.alpn_protocols = HTTP.map(<[u8]>::to_vec).into();
        Ok(config)
    }
}

#[expect(
    deprecated,
    reason = "it has no post-quantum key exchange; the other provider needs more than a C compiler to build"
)]
pub(crate) fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Whether a part of the cluster speaks TLS.
pub(crate) fn is_on(config: &Configuration, switch: &ConfigOption<Option<bool>>) -> bool {
    config.get(switch).unwrap_or_else(|| config.get(&options::SSL_DIR).is_some())
}

/// Whether the REST port speaks https.
pub fn is_https(config: &Configuration) -> bool {
    is_on(config, &options::SSL_REST_ENABLED)
}

/// Whether the processes of the cluster use TLS with each other.
pub fn is_mutual_tls(config: &Configuration) -> bool {
    is_on(config, &options::SSL_INTERNAL_ENABLED)
}

/// The certificate and the CA for connections within the cluster.
fn internal_files(config: &Configuration) -> Result<(Identity, Store), SecurityError> {
    let switch = options::SSL_INTERNAL_ENABLED.key;
    let identity = Identity::find(config, switch, &options::SSL_INTERNAL_KEYSTORE, None)?;
    let option = &options::SSL_INTERNAL_TRUSTSTORE;
    let missing = || SecurityError::Missing { switch, option: option.key, what: "the cluster's CA" };
    Ok((identity, Store::from(authority(config, option).ok_or_else(missing)?)))
}

/// The CA that was named, else that of the directory.
pub(crate) fn authority(config: &Configuration, option: &ConfigOption<Option<String>>) -> Option<PathBuf> {
    let of_directory = || config.get(&options::SSL_DIR).map(|dir| Path::new(&dir).join(CA));
    config.get(option).map(PathBuf::from).or_else(of_directory)
}

/// Both sides of a connection between two processes of the cluster.
#[derive(Debug)]
pub struct Members(Watched<(Arc<ServerConfig>, Arc<ClientConfig>)>);

impl Members {
    /// What `security.ssl.internal.*` says; none when the cluster's processes speak in the clear.
    pub fn new(config: &Configuration) -> Result<Option<Self>, SecurityError> {
        Self::of_process(config, &[])
    }

    /// The same, but fails if peers would reject the certificate for one of `usages`. Changed files must pass the same check.
    pub fn of_process(config: &Configuration, usages: &[Usage]) -> Result<Option<Self>, SecurityError> {
        if !is_mutual_tls(config) {
            return Ok(None);
        }
        let (identity, authority) = internal_files(config)?;
        let mut paths = identity.paths();
        paths.push(authority.path.clone());
        let usages = usages.to_vec();
        let read = move || {
            let roots = Arc::new(authority.authorities()?);
            let sides = (Arc::new(identity.server(Some(Arc::clone(&roots)))?), Arc::new(dialler(&identity, roots)?));
            usages.iter().try_for_each(|usage| check::internal(&identity.certificate, &authority, *usage))?;
            Ok(sides)
        };
        Watched::new(paths, read).map(|watched| Some(Self(watched)))
    }

    /// What `taskmanager.data.ssl.enabled` makes of it: for the records between executors.
    pub fn of_data(config: &Configuration) -> Result<Option<Self>, SecurityError> {
        if config.get(&options::TASKMANAGER_DATA_SSL_ENABLED) { Self::new(config) } else { Ok(None) }
    }

    /// The same for a command of a user, who may have no such certificate.
    pub fn of_client(config: &Configuration) -> Result<Option<Self>, SecurityError> {
        let identity = Identity::find(config, options::SSL_INTERNAL_ENABLED.key, &options::SSL_INTERNAL_KEYSTORE, None);
        if identity.is_ok_and(|identity| identity.is_readable()) { Self::new(config) } else { Ok(None) }
    }

    /// For who listens: who connects has to show a certificate of the cluster's CA.
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.get().0)
    }

    /// For who connects: who listens has to show one too, for whatever name.
    pub fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.0.get().1)
    }
}

fn dialler(identity: &Identity, roots: Arc<RootCertStore>) -> Result<ClientConfig, SecurityError> {
    let unusable = |error: rustls::Error| SecurityError::unusable(&identity.certificate.path, error.to_string());
    let provider = Arc::new(provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_protocol_versions(&[&rustls::version::TLS13]).map_err(unusable)?;
    let verifier = Arc::new(OfTheCluster { roots, provider });
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let mut config =
        builder.with_client_auth_cert(identity.certificate.certificates()?, identity.key.key()?).map_err(unusable)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// Believes every certificate of the cluster's CA, whatever names are in it. Everything else is as rustls does it.
#[derive(Debug)]
struct OfTheCluster {
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for OfTheCluster {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// The certificate of the REST port, which its clients show too where they are asked.
pub(crate) fn of_rest(config: &Configuration) -> Result<Identity, SecurityError> {
    let password = config.get(&options::SSL_REST_KEYSTORE_PASSWORD);
    Identity::find(config, options::SSL_REST_ENABLED.key, &options::SSL_REST_KEYSTORE, password)
}

/// The CAs of REST ports and their clients.
pub(crate) fn rest_authority(config: &Configuration) -> Option<Store> {
    let password = config.get(&options::SSL_REST_TRUSTSTORE_PASSWORD);
    authority(config, &options::SSL_REST_TRUSTSTORE).map(|path| Store::new(path, password))
}

/// What the REST port shows its clients.
#[derive(Debug)]
pub struct RestServer(Watched<Arc<ServerConfig>>);

impl RestServer {
    /// What `security.ssl.rest.*` says; none when REST speaks plain http. Fails if clients would reject the certificate.
    pub fn new(config: &Configuration) -> Result<Option<Self>, SecurityError> {
        if !is_https(config) {
            return Ok(None);
        }
        let identity = of_rest(config)?;
        let mut paths = identity.paths();
        let mut clients = None;
        if config.get(&options::SSL_REST_AUTHENTICATION) {
            let (switch, option) = (options::SSL_REST_AUTHENTICATION.key, options::SSL_REST_TRUSTSTORE);
            let missing =
                || SecurityError::Missing { switch, option: option.key, what: "the CA for client certificates" };
            let store = rest_authority(config).ok_or_else(missing)?;
            paths.push(store.path.clone());
            clients = Some(store);
        }
        let read = move || {
            let roots = clients.as_ref().map(Store::authorities).transpose()?;
            let server = identity.server(roots.map(Arc::new))?;
            check::rest(&identity.certificate)?;
            Ok(Arc::new(server))
        };
        Watched::new(paths, read).map(|watched| Some(Self(watched)))
    }

    /// For who listens.
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0.get())
    }
}

/// By whom clients know a REST port that speaks https.
#[derive(Debug)]
pub struct RestTrust {
    authority: Store,
    /// What is shown to a port that asks for it.
    identity: Option<Identity>,
    /// Whether addresses without a scheme mean https.
    pub by_default: bool,
}

impl RestTrust {
    /// What `security.ssl.rest.truststore` says, else what is there. Nothing is read before somebody speaks https.
    pub fn new(config: &Configuration) -> Self {
        Self {
            authority: rest_authority(config).unwrap_or_else(|| Store::from(PathBuf::from(OF_THE_SYSTEM))),
            identity: of_rest(config).ok().filter(Identity::is_readable),
            by_default: is_https(config),
        }
    }

    /// For who connects, in one of these protocols.
    pub fn client(&self, protocols: &[&[u8]]) -> Result<Arc<ClientConfig>, SecurityError> {
        let unusable = |error: rustls::Error| SecurityError::unusable(&self.authority.path, error.to_string());
        let builder = believing(self.authority.authorities()?).map_err(unusable)?;
        let mut config = match &self.identity {
            Some(own) => {
                builder.with_client_auth_cert(own.certificate.certificates()?, own.key.key()?).map_err(unusable)?
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Ok(Arc::new(config))
    }
}

/// The CAs to trust for downloads: those of the system, and those of the cluster's REST ports.
pub fn web_authorities(config: &Configuration) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let of_system = Store::from(PathBuf::from(OF_THE_SYSTEM)).certificates();
    match rest_authority(config) {
        None => of_system,
        // A system may have none.
        Some(ours) => Ok([ours.certificates()?, of_system.unwrap_or_default()].concat()),
    }
}

fn believing(roots: RootCertStore) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()));
    Ok(builder.with_protocol_versions(&[&rustls::version::TLS13])?.with_root_certificates(roots))
}
