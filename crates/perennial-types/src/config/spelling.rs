//! Decides whether an unknown key is a mistake. Other unknown keys may belong to another release or program.

use std::fmt;

/// A key with at most this many inserted, removed, replaced or swapped characters is a misspelling.
const EDITS_MAX: usize = 2;

/// An ignored key in this namespace may leave a port unprotected.
const SECURITY: &str = "security.";

/// Why an unknown key is refused. Its text is the hint for the user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Misspelling<K> {
    /// It is close to this known key.
    Of(K),
    /// It is in the namespace `security`.
    Security,
}

impl<K: AsRef<str>> Misspelling<K> {
    /// Compares an unknown key with the `known` ones, ignoring case.
    pub fn find(unknown: &str, known: impl IntoIterator<Item = K>) -> Option<Self> {
        let unknown = unknown.to_ascii_lowercase();
        let length = unknown.chars().count();
        let candidates = known.into_iter().filter(|key| key.as_ref().len().abs_diff(length) <= EDITS_MAX);
        let edits = candidates.map(|key| (strsim::osa_distance(&unknown, &key.as_ref().to_ascii_lowercase()), key));
        match edits.min_by_key(|(edits, _)| *edits) {
            Some((..=EDITS_MAX, key)) => Some(Self::Of(key)),
            _ => unknown.starts_with(SECURITY).then_some(Self::Security),
        }
    }
}

impl<K: fmt::Display> fmt::Display for Misspelling<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Of(key) => write!(f, "did you mean `{key}`?"),
            Self::Security => f.write_str("unknown security options are never ignored; correct or remove the key"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_misspelled_within_two_edits_or_in_the_namespace_security() {
        let known = ["fetch.max.bytes", "fetch.min.bytes", "security.protocol"];
        for (key, expected) in [
            ("fetch.min.byte", Some(Misspelling::Of("fetch.min.bytes"))),
            ("fetch-max-bytes", Some(Misspelling::Of("fetch.max.bytes"))),
            ("fecth.mxa.bytes", Some(Misspelling::Of("fetch.max.bytes"))),
            ("fetch–max–bytes", Some(Misspelling::Of("fetch.max.bytes"))),
            ("FETCH.MAX.BYTES", Some(Misspelling::Of("fetch.max.bytes"))),
            ("securty.protocol", Some(Misspelling::Of("security.protocol"))),
            ("security.tls", Some(Misspelling::Security)),
            ("fetch-max-byte", None),
            ("app.security.level", None),
            ("", None),
        ] {
            assert_eq!(Misspelling::find(key, known), expected, "{key}");
        }
    }
}
