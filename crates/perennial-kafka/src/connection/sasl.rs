//! Who this client is, for brokers that ask for a name.

mod scram;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;

use self::scram::Scram;
pub use self::scram::ScramHash;
use super::Connection;
use crate::error::{Error, Failure};

/// How this client proves who it is: `sasl.mechanism` with what belongs to it.
#[derive(Clone)]
pub enum Sasl {
    /// `PLAIN`: name and password, as they are. For connections with TLS.
    Plain {
        /// The name.
        username: String,
        /// The password.
        password: String,
    },
    /// `SCRAM-SHA-256` and `SCRAM-SHA-512`: the password is proven and not sent.
    Scram {
        /// Which of both.
        hash: ScramHash,
        /// The name.
        username: String,
        /// The password.
        password: String,
    },
    /// `OAUTHBEARER`: a token of somebody whom the broker trusts.
    OauthBearer {
        /// Where the token comes from.
        token: Token,
        /// SASL extensions (KIP-342), by which managed services select a cluster or an identity pool.
        extensions: BTreeMap<String, String>,
    },
}

/// Where a token comes from.
#[derive(Clone)]
pub enum Token {
    /// It is in the settings.
    Text(String),
    /// A file has it. It is read for each connection, so another process can renew it.
    File(PathBuf),
}

impl Sasl {
    fn mechanism(&self) -> &'static str {
        match self {
            Self::Plain { .. } => "PLAIN",
            Self::Scram { hash, .. } => hash.mechanism(),
            Self::OauthBearer { .. } => "OAUTHBEARER",
        }
    }
}

/// Shows no secret.
impl fmt::Debug for Sasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.mechanism())
    }
}

impl Connection {
    /// Says who this client is. Returns when the broker wants to hear it again.
    pub(super) fn authenticate(&mut self, sasl: &Sasl) -> Result<Option<Instant>, Error> {
        let request = SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(sasl.mechanism()));
        let answer = self.call(&request)?;
        let known = answer.mechanisms.iter().map(StrBytes::as_str).collect::<Vec<_>>().join(", ");
        self.refused::<SaslHandshakeRequest>(
            answer.error_code,
            format!("the broker supports the SASL mechanisms {known}; sasl.mechanism must be one of them"),
        )?;
        match sasl {
            Sasl::Plain { username, password } => {
                self.prove(format!("\0{username}\0{password}")).map(|(_, until)| until)
            }
            Sasl::Scram { hash, username, password } => {
                let mut scram = Scram::new(*hash, username, password).map_err(|reason| self.unproven(reason))?;
                let (challenge, _) = self.prove(scram.begin())?;
                let proof = scram.prove(&challenge).map_err(|reason| self.unproven(reason))?;
                let (signature, until) = self.prove(proof)?;
                scram.verify(&signature).map_err(|reason| self.unproven(reason))?;
                Ok(until)
            }
            Sasl::OauthBearer { token, extensions } => {
                let token = match token {
                    Token::Text(token) => token.clone(),
                    Token::File(path) => std::fs::read_to_string(path)
                        .map_err(|source| Error::GiveUp(Failure::Token { path: path.clone(), source }))?,
                };
                let (problem, until) = self.prove(bearer_message(token.trim(), extensions))?;
                if !problem.is_empty() {
                    // The broker says no in two steps, and waits for this in between.
                    self.prove("\x01")?;
                }
                Ok(until)
            }
        }
    }

    fn prove(&mut self, bytes: impl Into<Bytes>) -> Result<(Bytes, Option<Instant>), Error> {
        let answer = self.call(&SaslAuthenticateRequest::default().with_auth_bytes(bytes.into()))?;
        let message = answer.error_message.map(|message| message.to_string());
        self.refused::<SaslAuthenticateRequest>(answer.error_code, message)?;
        let lifetime = u64::try_from(answer.session_lifetime_ms).ok().filter(|lifetime| *lifetime > 0);
        // Somewhat earlier, so that no request meets the end.
        let until = lifetime.map(|lifetime| Instant::now() + Duration::from_millis(lifetime / 10 * 9));
        Ok((answer.auth_bytes, until))
    }

    fn unproven(&self, reason: &'static str) -> Error {
        Error::GiveUp(Failure::Unproven { broker: self.broker.clone(), reason })
    }
}

/// The client's first message of RFC 7628.
fn bearer_message(token: &str, extensions: &BTreeMap<String, String>) -> String {
    let extensions: String = extensions.iter().flat_map(|(key, value)| [key, "=", value, "\x01"]).collect();
    format!("n,,\x01auth=Bearer {token}\x01{extensions}\x01")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;

    fn message(options: &str) -> Option<String> {
        let login = format!("OAuthBearerLoginModule required token=t {options};");
        let settings = Settings::new([
            ("bootstrap.servers", "localhost:9092"),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "OAUTHBEARER"),
            ("sasl.jaas.config", &login),
        ]);
        let Some(Sasl::OauthBearer { extensions, .. }) = settings.ok()?.dial.sasl else { panic!() };
        Some(bearer_message("t", &extensions))
    }

    #[test]
    fn extensions_follow_the_token() {
        assert_eq!(message("scope=s").unwrap(), "n,,\x01auth=Bearer t\x01\x01");
        assert_eq!(
            message("extension_logicalCluster='lkc-1' extension_identityPoolId=pool-2").unwrap(),
            "n,,\x01auth=Bearer t\x01identityPoolId=pool-2\x01logicalCluster=lkc-1\x01\x01"
        );
        for invalid in ["extension_auth=x", "extension_=x", "extension_a1=x", "extension_a=''", "extension_a='x\x01'"] {
            assert_eq!(message(invalid), None, "{invalid}");
        }
    }
}
