//! Session cookies of the web UI.
//!
//! A cookie holds the token, encrypted with a key that derives from the token's hash. So every JobManager with the tokens file can
//! verify it, also after a restart and without a quorum. The cookie alone does not reveal the token, and the file alone makes no cookie.

use std::sync::Arc;

use perennial_types::hex;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;

use crate::tokens::from_hex;
use crate::{TokenEntry, Tokens};

/// The session of a browser that has signed in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebSession {
    /// The token that it was opened with.
    pub token: TokenEntry,
    /// The time of the sign-in, in milliseconds of the Unix epoch. It identifies the session among those of its token.
    pub started_ms: u64,
}

/// Issues and verifies the cookies of one name. A value is valid under no other name.
#[derive(Debug, Clone)]
pub struct SessionCookies {
    /// The name of the cookie.
    pub name: &'static str,
    /// The tokens that can sign in.
    pub tokens: Arc<Tokens>,
}

impl SessionCookies {
    /// The cookie's value for a new session. `None` if the token is unknown.
    pub fn issue(&self, token: &str, now_ms: u64) -> Option<String> {
        let mut sealed = token.as_bytes().to_vec();
        self.key(&self.tokens.find(token)?)?.seal_in_place_append_tag(nonce(now_ms), Aad::empty(), &mut sealed).ok()?;
        Some(format!("{now_ms}.{}", hex(&sealed)))
    }

    /// The session of a cookie's value. `None` if it is forged, or if its token is revoked.
    pub fn verify(&self, value: &str) -> Option<WebSession> {
        let (started_ms, sealed) = value.split_once('.')?;
        let (started_ms, sealed) = (started_ms.parse().ok()?, from_hex(sealed)?);
        self.tokens.entries.get().iter().find_map(|entry| {
            let mut buffer = sealed.clone();
            let token = self.key(entry)?.open_in_place(nonce(started_ms), Aad::empty(), &mut buffer).ok()?;
            Some(WebSession { token: self.tokens.find(std::str::from_utf8(token).ok()?)?, started_ms })
        })
    }

    fn key(&self, entry: &TokenEntry) -> Option<LessSafeKey> {
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &entry.digest), self.name.as_bytes());
        UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).map(LessSafeKey::new).ok()
    }
}

/// A key encrypts only its own token, so a nonce that repeats gives the same cookie and reveals nothing.
fn nonce(started_ms: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&started_ms.to_be_bytes());
    Nonce::assume_unique_for_key(bytes)
}

#[cfg(test)]
mod tests {
    use perennial_types::Configuration;
    use perennial_types::config::{Origin, options};

    use super::*;
    use crate::Role;

    #[test]
    fn a_cookie_is_valid_for_its_name_and_time_while_its_token_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        let (other, entry) = (TokenEntry::new("a", Role::Operator, "one"), TokenEntry::new("b", Role::Viewer, "two"));
        std::fs::write(&path, format!("{other}\n{entry}\n")).unwrap();
        let mut config = Configuration::new();
        config.set(options::TOKENS_FILE.key, path.to_str().unwrap(), Origin::Flag(String::new())).unwrap();
        let process = |name| SessionCookies { name, tokens: Arc::new(Tokens::new(&config).unwrap().unwrap()) };
        let cookies = process("session");
        assert_eq!(cookies.issue("three", 7), None);
        let value = cookies.issue("two", 7).unwrap();
        assert!(!value.contains(&hex(b"two")), "{value}");
        assert_eq!(process("session").verify(&value), Some(WebSession { token: entry.clone(), started_ms: 7 }));
        assert_eq!(process("another").verify(&value), None);

        // A reader of the tokens file has the key, but not the token.
        let mut guess = b"guess".to_vec();
        cookies.key(&entry).unwrap().seal_in_place_append_tag(nonce(7), Aad::empty(), &mut guess).unwrap();
        for forged in [&value.replacen('7', "8", 1), &format!("7.{}", hex(&guess)), "two", "7.", "7.é", ""] {
            assert_eq!(cookies.verify(forged), None, "{forged}");
        }
        std::fs::write(&path, other.to_string()).unwrap();
        assert_eq!(cookies.verify(&value), None);
    }
}
