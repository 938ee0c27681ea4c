//! The storage settings that a REST catalog sends with a table: which of them are refused, and when they expire.

use std::collections::BTreeMap;
use std::time::Duration;

use super::storage::ACCESS_KEY;

type Properties = BTreeMap<String, String>;

/// The beginnings of the settings that do harm if they are ignored, whether a job or its catalog has them, and what to do instead.
pub(super) const REFUSED: [(&str, &str); 2] = [
    ("s3.sse.", "set the default encryption of the bucket instead, and 's3.sse.type' = 'none'"),
    (ASSUME_ROLE, "give the TaskManagers that role, or let the catalog vend credentials"),
];

pub(super) const REMOTE_SIGNING: &str = "s3.remote-signing-enabled";

const ASSUME_ROLE: &str = "client.assume-role.";

/// A job sets this to `none` to store files without the encryption that its catalog asks for.
pub(super) const SSE_TYPE: &str = "s3.sse.type";

const EXPIRES_AT_MS: &str = "s3.session-token-expires-at-ms";

/// For credentials that do not say when they expire. Those of AWS last at least 15 minutes.
pub(super) const CREDENTIALS_AGE_MAX: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Vended {
    /// The catalog's defaults, the job's options, the catalog's overrides and the table's configuration. The later ones win.
    pub(super) properties: Properties,
    pub(super) credentials: Vec<Credential>,
}

/// For the locations that begin with `prefix`.
#[cfg_attr(not(feature = "s3"), expect(dead_code, reason = "only S3 has settings"))]
pub(super) struct Credential {
    pub(super) prefix: String,
    pub(super) config: Properties,
}

impl Vended {
    fn layers(&self) -> impl Iterator<Item = &Properties> {
        self.credentials.iter().map(|credential| &credential.config).chain([&self.properties])
    }

    pub(super) fn has_keys(&self) -> bool {
        self.layers().any(|layer| layer.contains_key(ACCESS_KEY))
    }

    /// The first setting that is refused, and what to do instead. `options` are those of the job.
    pub(super) fn refused(&self, options: &Properties) -> Option<(&str, &'static str)> {
        let is_off = |value: &str| value.is_empty() || value.eq_ignore_ascii_case("none");
        // Vended keys take the place of the role.
        let is_met =
            |key: &str| if key.starts_with(ASSUME_ROLE) { self.has_keys() } else { options.contains_key(SSE_TYPE) };
        self.layers().flatten().filter(|(key, value)| !is_off(value) && !is_met(key)).find_map(|(key, _)| {
            REFUSED.iter().find(|(start, _)| key.starts_with(start)).map(|(_, remedy)| (key.as_str(), *remedy))
        })
    }

    /// Whether the catalog offers to sign requests instead of vending keys.
    pub(super) fn needs_remote_signing(&self) -> bool {
        let is_enabled = |value: &String| value.eq_ignore_ascii_case("true");
        !self.has_keys() && self.layers().any(|layer| layer.get(REMOTE_SIGNING).is_some_and(is_enabled))
    }

    /// How long the credentials are used. Half of their time is left for the upload, and for the difference between clocks.
    pub(super) fn usable_for(&self, now_ms: i64) -> Duration {
        let expiries = self.layers().filter_map(|layer| layer.get(EXPIRES_AT_MS)?.parse::<i64>().ok());
        let halves =
            expiries.map(|expiry| Duration::from_millis(expiry.saturating_sub(now_ms).max(0).cast_unsigned() / 2));
        halves.fold(CREDENTIALS_AGE_MAX, Duration::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vended(table: &[(&str, &str)], credential: &[(&str, &str)]) -> Vended {
        let [properties, config] = [table, credential].map(|pairs| {
            Properties::from_iter(pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())))
        });
        Vended { properties, credentials: vec![Credential { prefix: "s3://".to_owned(), config }] }
    }

    #[test]
    fn credentials_are_renewed_before_the_first_of_them_expires() {
        for (table, credential, seconds) in [("9000", "5000", 2), ("0", "", 0), ("never", "9999999", 300)] {
            let vended = vended(&[(EXPIRES_AT_MS, table)], &[(EXPIRES_AT_MS, credential)]);
            assert_eq!(vended.usable_for(1000), Duration::from_secs(seconds), "{table} {credential}");
        }
    }

    #[test]
    fn encryption_and_remote_signing_are_noticed_unless_they_are_off() {
        assert_eq!(
            vended(&[], &[("s3.sse.type", "kms")]).refused(&Properties::new()),
            Some(("s3.sse.type", REFUSED[0].1))
        );
        assert_eq!(
            vended(&[("s3.sse.type", "none"), ("s3.endpoint", "http://s3")], &[]).refused(&Properties::new()),
            None
        );
        let declining: Properties = [(SSE_TYPE.to_owned(), "none".to_owned())].into();
        assert_eq!(vended(&[(SSE_TYPE, "kms")], &[]).refused(&declining), None);
        assert_eq!(vended(&[("client.assume-role.arn", "a")], &[(ACCESS_KEY, "id")]).refused(&Properties::new()), None);
        assert!(vended(&[(REMOTE_SIGNING, "true")], &[]).needs_remote_signing());
        assert!(!vended(&[(REMOTE_SIGNING, "true")], &[(ACCESS_KEY, "id")]).needs_remote_signing());
        assert!(!vended(&[(REMOTE_SIGNING, "false")], &[]).needs_remote_signing());
    }
}
