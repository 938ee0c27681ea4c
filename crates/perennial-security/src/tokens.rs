//! Bearer tokens: who may ask a JobManager for what.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use perennial_types::Configuration;
use perennial_types::config::options;
use ring::digest::{SHA256, digest};
use tracing::warn;

use crate::files::read;
use crate::{SecurityError, Watched};

/// What a token allows; each role may do what those before it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Reads.
    Viewer,
    /// Also runs, stops, cancels and rescales jobs, whoever has submitted them.
    Submitter,
    /// Also changes the cluster: its members, its leader, its end.
    Operator,
}

impl Role {
    /// As it is written.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Submitter => "submitter",
            Self::Operator => "operator",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let roles = [Self::Viewer, Self::Submitter, Self::Operator];
        let role = roles.into_iter().find(|role| role.as_str() == text);
        role.ok_or_else(|| format!("`{text}` is not a valid role: expected viewer, submitter or operator"))
    }
}

/// What is kept of a token: enough to know it again, not enough to use it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenEntry {
    /// Whose it is.
    pub name: String,
    /// What it allows.
    pub role: Role,
    pub(crate) digest: [u8; 32],
}

/// SHA-256.
fn hash(token: &str) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(digest(&SHA256, token.as_bytes()).as_ref());
    bytes
}

/// The bytes that hexadecimal digits stand for.
pub(crate) fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    pairs.iter().map(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()).collect()
}

impl TokenEntry {
    /// The entry of a token.
    pub fn new(name: &str, role: Role, token: &str) -> Self {
        Self { name: name.to_owned(), role, digest: hash(token) }
    }

    /// Reads the lines of a file: `name role sha256`, empty ones and such that begin with `#` aside.
    pub fn read_all(path: &Path) -> Result<Vec<Self>, SecurityError> {
        Self::read_lines(path)?.into_iter().collect()
    }

    /// Skips malformed lines. If one of them kept the previous file in effect, a token whose line was deleted would stay valid.
    fn read_valid(path: &Path) -> Result<Vec<Self>, SecurityError> {
        let valid = |line: Result<Self, SecurityError>| {
            line.inspect_err(|error| warn!(%error, "a line of the tokens file is ignored")).ok()
        };
        Ok(Self::read_lines(path)?.into_iter().filter_map(valid).collect())
    }

    fn read_lines(path: &Path) -> Result<Vec<Result<Self, SecurityError>>, SecurityError> {
        let bytes = read(path)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines =
            text.trim_start_matches('\u{feff}').lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
        let entry = |(number, line): (usize, &str)| {
            line.parse().map_err(|reason: String| SecurityError::unusable(path, format!("line {number}: {reason}")))
        };
        Ok(lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(entry).collect())
    }
}

impl fmt::Display for TokenEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.name, self.role, perennial_types::hex(&self.digest))
    }
}

impl FromStr for TokenEntry {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [name, role, hex] = words[..] else {
            return Err("expected name, role and SHA-256 of a token, separated by spaces".to_owned());
        };
        let digest = from_hex(hex).and_then(|bytes| bytes.try_into().ok());
        let digest = digest.ok_or("the SHA-256 of a token must have 64 hexadecimal digits")?;
        Ok(Self { name: name.to_owned(), role: role.parse()?, digest })
    }
}

/// The tokens that a JobManager takes.
#[derive(Debug)]
pub struct Tokens {
    pub(crate) entries: Watched<Vec<TokenEntry>>,
    /// That of this process itself, which is nowhere but in its memory.
    own: Option<TokenEntry>,
}

impl Tokens {
    /// The file of `security.tokens.file`; none when everybody may do everything. A change of the file holds from the next
    /// request on.
    pub fn new(config: &Configuration) -> Result<Option<Self>, SecurityError> {
        let Some(path) = config.get(&options::TOKENS_FILE).map(PathBuf::from) else { return Ok(None) };
        // At the start, a malformed line is an error.
        TokenEntry::read_all(&path)?;
        let from = path.clone();
        let entries = Watched::new(vec![path], move || TokenEntry::read_valid(&from))?;
        Ok(Some(Self { entries, own: None }))
    }

    /// Takes one more token, of an operator.
    #[must_use]
    pub fn with_own(self, token: Option<&str>) -> Self {
        Self { own: token.map(|token| TokenEntry::new("this process", Role::Operator, token)), ..self }
    }

    /// Whose token this is, and what it allows.
    pub fn find(&self, token: &str) -> Option<TokenEntry> {
        let digest = hash(token);
        let entries = self.entries.get();
        // All are compared, each to its last byte, so the time tells nothing.
        entries
            .iter()
            .chain(&self.own)
            .fold(None, |found, entry| {
                let differs = entry.digest.iter().zip(&digest).fold(0, |differs, (a, b)| differs | (a ^ b));
                if differs == 0 { Some(entry) } else { found }
            })
            .cloned()
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn a_token_is_known_by_its_line_and_a_changed_file_holds_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        let (viewer, operator) =
            (TokenEntry::new("grafana", Role::Viewer, "one"), TokenEntry::new("ann", Role::Operator, "two"));
        std::fs::write(&path, format!("# who may what\n\n{viewer}\n  {operator}\n")).unwrap();
        let mut config = Configuration::new();
        assert!(Tokens::new(&config).unwrap().is_none());
        config.set(options::TOKENS_FILE.key, path.to_str().unwrap(), Origin::Flag(String::new())).unwrap();
        let tokens = Tokens::new(&config).unwrap().unwrap().with_own(Some("mine"));
        assert_eq!(tokens.find("one"), Some(viewer));
        assert_eq!(tokens.find("two"), Some(operator.clone()));
        assert_eq!(tokens.find("mine").map(|own| own.role), Some(Role::Operator));
        assert_eq!((tokens.find(""), tokens.find("One")), (None, None));
        std::fs::write(&path, operator.to_string()).unwrap();
        assert_eq!((tokens.find("one"), tokens.find("two")), (None, Some(operator)));
    }

    #[test]
    fn a_malformed_line_prevents_a_start_but_no_revocation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens");
        let (revoked, kept) = (TokenEntry::new("a", Role::Viewer, "one"), TokenEntry::new("b", Role::Viewer, "two"));
        std::fs::write(&path, format!("\u{feff}# saved on Windows\r\n{revoked}\r\n{kept}\r\n")).unwrap();
        let mut config = Configuration::new();
        config.set(options::TOKENS_FILE.key, path.to_str().unwrap(), Origin::Flag(String::new())).unwrap();
        let tokens = Tokens::new(&config).unwrap().unwrap();
        assert_eq!(tokens.find("one"), Some(revoked));
        std::fs::write(&path, format!("a viewer\n{kept}\n")).unwrap();
        assert_eq!((tokens.find("one"), tokens.find("two")), (None, Some(kept)));
        assert!(Tokens::new(&config).unwrap_err().to_string().contains("line 1"));
    }

    #[test]
    fn wrong_lines_are_named() {
        let good = TokenEntry::new("a", Role::Viewer, "x").to_string();
        assert!(good.parse::<TokenEntry>().is_ok());
        for (line, expect) in [
            ("a viewer", "expected name"),
            ("a reader 00", "64 hexadecimal digits"),
            (&good.replace("viewer", "reader"), "`reader` is not a valid role"),
            (&good.replace("a viewer ", "a viewer é"), "64 hexadecimal"),
            (&format!("{good}00"), "64 hexadecimal"),
        ] {
            let said = line.parse::<TokenEntry>().unwrap_err();
            assert!(said.contains(expect), "{line}: {said}");
        }
    }
}
