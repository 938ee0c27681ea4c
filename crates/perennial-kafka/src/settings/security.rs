//! The options of security, which have a meaning only together.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use perennial_security::rustls::version::{TLS12, TLS13};
use perennial_security::rustls::{ClientConfig, SupportedProtocolVersion};
use perennial_security::{ServiceTls, StoreFile};

use super::{SettingsError, Value, jaas};
use crate::connection::{Sasl, ScramHash, Token};

/// The options that were found.
#[derive(Default)]
pub(super) struct Security {
    has_tls: bool,
    has_sasl: bool,
    mechanism: Mechanism,
    login: HashMap<String, String>,
    token_file: Option<PathBuf>,
    pub(super) truststore: Keystore,
    pub(super) keystore: Keystore,
    pub(super) any_name: bool,
    versions: Vec<&'static SupportedProtocolVersion>,
}

/// A file whose place and password are two options.
#[derive(Default)]
pub(super) struct Keystore {
    pub(super) path: Option<PathBuf>,
    pub(super) password: Option<String>,
}

#[derive(Debug, Clone, Copy, Default)]
enum Mechanism {
    #[default]
    None,
    Plain,
    Scram(ScramHash),
    OauthBearer,
}

impl Security {
    pub(super) fn choose_protocol(&mut self, value: &Value<'_>) -> Result<(), SettingsError> {
        let protocols = [
            ("PLAINTEXT", (false, false)),
            ("SSL", (true, false)),
            ("SASL_PLAINTEXT", (false, true)),
            ("SASL_SSL", (true, true)),
        ];
        (self.has_tls, self.has_sasl) = value.choose(&protocols, "PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
        Ok(())
    }

    pub(super) fn choose_versions(&mut self, value: &Value<'_>) -> Result<(), SettingsError> {
        let versions = [("TLSv1.2", &TLS12), ("TLSv1.3", &TLS13)];
        // Java has older ones, which nobody should speak.
        self.versions =
            value.list().iter().filter_map(|name| Some(versions.iter().find(|(known, _)| known == name)?.1)).collect();
        if self.versions.is_empty() { Err(value.invalid("TLSv1.2, TLSv1.3 or both")) } else { Ok(()) }
    }

    pub(super) fn choose_mechanism(&mut self, value: &Value<'_>) -> Result<(), SettingsError> {
        let mechanisms = [
            ("PLAIN", Mechanism::Plain),
            ("SCRAM-SHA-256", Mechanism::Scram(ScramHash::Sha256)),
            ("SCRAM-SHA-512", Mechanism::Scram(ScramHash::Sha512)),
            ("OAUTHBEARER", Mechanism::OauthBearer),
        ];
        self.mechanism = value.choose(&mechanisms, "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER")?;
        Ok(())
    }

    pub(super) fn log_in(&mut self, value: &Value<'_>) -> Result<(), SettingsError> {
        let expected = "of the form MODULE required OPTION=\"VALUE\" …; with a semicolon at its end";
        self.login = jaas::options(value.text).ok_or_else(|| value.invalid(expected))?;
        Ok(())
    }

    pub(super) fn token_file(&mut self, value: &Value<'_>) -> Result<(), SettingsError> {
        let path = value.text.strip_prefix("file://").ok_or_else(|| {
            value.invalid(
                "a URL of the form file:///PATH that names \
                a token file",
            )
        })?;
        self.token_file = Some(path.into());
        Ok(())
    }

    /// What a connection needs.
    pub(super) fn finish(mut self) -> Result<(Option<Arc<ClientConfig>>, Option<Sasl>), SettingsError> {
        let sasl = if self.has_sasl { Some(self.sasl()?) } else { None };
        let (truststore, keystore) = (self.truststore.file().or(Some(StoreFile::of_system())), self.keystore.file());
        let tls = ServiceTls { truststore, keystore, any_name: self.any_name, versions: self.versions };
        let tls = self.has_tls.then(|| tls.client().map_err(SettingsError::Certificates)).transpose()?;
        Ok((tls, sasl))
    }

    fn sasl(&mut self) -> Result<Sasl, SettingsError> {
        let mut login = |option| {
            let missing = SettingsError::Missing {
                key: "sasl.jaas.config with username and password",
                because: "sasl.mechanism",
            };
            self.login.remove(option).ok_or(missing)
        };
        Ok(match self.mechanism {
            Mechanism::Plain => Sasl::Plain { username: login("username")?, password: login("password")? },
            Mechanism::Scram(hash) => Sasl::Scram { hash, username: login("username")?, password: login("password")? },
            Mechanism::OauthBearer => Sasl::OauthBearer { token: self.token()?, extensions: self.extensions()? },
            Mechanism::None => {
                return Err(SettingsError::Missing { key: "sasl.mechanism", because: "security.protocol" });
            }
        })
    }

    fn token(&mut self) -> Result<Token, SettingsError> {
        let key = "sasl.oauthbearer.token.endpoint.url (or token=\"…\" in sasl.jaas.config)";
        let token = self.login.remove("token").map(Token::Text).or(self.token_file.take().map(Token::File));
        token.ok_or(SettingsError::Missing { key, because: "sasl.mechanism=OAUTHBEARER" })
    }

    /// The login's options `extension_NAME`.
    fn extensions(&self) -> Result<BTreeMap<String, String>, SettingsError> {
        let mut extensions = BTreeMap::new();
        for (option, value) in &self.login {
            let Some(name) = option.strip_prefix("extension_") else { continue };
            let is_name = !matches!(name, "" | "auth") && name.bytes().all(|byte| byte.is_ascii_alphabetic());
            if !is_name || value.is_empty() || !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
                let expected = "a valid SASL extension: the value must be printable ASCII, and the name must have only letters \
                     and not be `auth`";
                return Err(SettingsError::Invalid { key: format!("{option} in sasl.jaas.config"), expected });
            }
            extensions.insert(name.to_owned(), value.clone());
        }
        Ok(extensions)
    }
}

impl Keystore {
    fn file(self) -> Option<StoreFile> {
        self.path.map(|path| StoreFile { path, password: self.password })
    }
}
