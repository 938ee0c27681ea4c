//! SCRAM of RFC 5802: both sides prove that they know the password, and neither sends it.

use std::num::NonZeroU32;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::rand::{SecureRandom, SystemRandom};
use ring::{digest, hmac, pbkdf2};

/// Fewer rounds make a stolen password file easy to read. Brokers refuse to store fewer, too.
const ROUNDS_MIN: u32 = 4096;

/// More rounds would only keep this client busy.
const ROUNDS_MAX: u32 = 1_000_000;

/// Random bytes of this client in each exchange.
const NONCE_BYTES: usize = 18;

/// The hash of `SCRAM-SHA-256` or `SCRAM-SHA-512`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScramHash {
    /// `SCRAM-SHA-256`.
    Sha256,
    /// `SCRAM-SHA-512`.
    Sha512,
}

impl ScramHash {
    pub(super) fn mechanism(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn pbkdf2(self) -> pbkdf2::Algorithm {
        match self {
            Self::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            Self::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        }
    }

    fn digest(self) -> &'static digest::Algorithm {
        self.hmac().digest_algorithm()
    }
}

/// One exchange.
pub(super) struct Scram<'p> {
    hash: ScramHash,
    password: &'p str,
    nonce: String,
    /// The first message without its head.
    first: String,
    /// What the broker has to send at the end.
    expected: Option<hmac::Tag>,
}

impl<'p> Scram<'p> {
    pub(super) fn new(hash: ScramHash, username: &str, password: &'p str) -> Result<Self, &'static str> {
        let mut nonce = [0; NONCE_BYTES];
        SystemRandom::new().fill(&mut nonce).map_err(|_| "the system's random number generator failed")?;
        Ok(Self::with_nonce(hash, username, password, BASE64_STANDARD.encode(nonce)))
    }

    fn with_nonce(hash: ScramHash, username: &str, password: &'p str, nonce: String) -> Self {
        let first = format!("n={},r={nonce}", username.replace('=', "=3D").replace(',', "=2C"));
        Self { hash, password, nonce, first, expected: None }
    }

    /// The first message.
    pub(super) fn begin(&self) -> String {
        format!("n,,{}", self.first)
    }

    /// The second message: the answer to the broker's challenge.
    pub(super) fn prove(&mut self, challenge: &[u8]) -> Result<String, &'static str> {
        const MALFORMED: &str = "the broker's SCRAM challenge is malformed";
        let challenge = std::str::from_utf8(challenge).map_err(|_| MALFORMED)?;
        let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name)).ok_or(MALFORMED);
        let nonce = field("r=")?;
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err("the broker's SCRAM challenge does not match this client's nonce");
        }
        let salt = BASE64_STANDARD.decode(field("s=")?).map_err(|_| MALFORMED)?;
        let rounds: u32 = field("i=")?.parse().map_err(|_| MALFORMED)?;
        let rounds = NonZeroU32::new(rounds).filter(|rounds| (ROUNDS_MIN..=ROUNDS_MAX).contains(&rounds.get()));
        let rounds = rounds.ok_or("the broker's SCRAM challenge has too few or too many iterations")?;

        let mut salted = vec![0; self.hash.digest().output_len()];
        pbkdf2::derive(self.hash.pbkdf2(), rounds, &salt, self.password.as_bytes(), &mut salted);
        let salted = hmac::Key::new(self.hash.hmac(), &salted);
        let client_key = hmac::sign(&salted, b"Client Key");
        let stored_key = digest::digest(self.hash.digest(), client_key.as_ref());
        let last = format!("c=biws,r={nonce}");
        let all = format!("{},{challenge},{last}", self.first);
        let signature = hmac::sign(&hmac::Key::new(self.hash.hmac(), stored_key.as_ref()), all.as_bytes());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();

        let server_key = hmac::sign(&salted, b"Server Key");
        self.expected = Some(hmac::sign(&hmac::Key::new(self.hash.hmac(), server_key.as_ref()), all.as_bytes()));
        Ok(format!("{last},p={}", BASE64_STANDARD.encode(proof)))
    }

    /// Looks whether the broker knows the password, too.
    pub(super) fn verify(&self, signature: &[u8]) -> Result<(), &'static str> {
        let expected = self.expected.as_ref().map(|expected| format!("v={}", BASE64_STANDARD.encode(expected)));
        let is_known = expected.is_some_and(|expected| signature == expected.as_bytes());
        if is_known {
            Ok(())
        } else {
            Err("the broker's SCRAM server signature is invalid, so it may not be the real broker")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of RFC 7677.
    #[test]
    fn the_example_of_the_standard() {
        let nonce = "rOprNGfwEbeRWgbNEkqO";
        let mut scram = Scram::with_nonce(ScramHash::Sha256, "user", "pencil", nonce.to_owned());
        assert_eq!(scram.begin(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let proof = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(scram.prove(challenge).unwrap(), proof);
        scram.verify(b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=").unwrap();
        scram.verify(b"v=AAAA").unwrap_err();
    }

    #[test]
    fn challenges_that_no_broker_sends_are_refused() {
        for challenge in
            ["", "r=other,s=AAAA,i=4096", "r=abcd,s=AAAA,i=1", "r=abcd,s=AAAA,i=4000000000", "r=abcd,s=!,i=4096"]
        {
            let mut scram = Scram::with_nonce(ScramHash::Sha512, "user", "pencil", "abc".to_owned());
            scram.prove(challenge.as_bytes()).unwrap_err();
        }
    }
}
