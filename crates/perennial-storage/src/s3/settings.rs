//! How a server is reached.

use std::collections::BTreeMap;
use std::fmt;

use perennial_types::Configuration;
use perennial_types::config::{Origin, options};

/// How one place in S3 is reached, instead of the options `s3.…` of the process: another bucket may have other credentials, or lie on
/// another server.
///
/// For what is not said the variables `AWS_…` count, and then what a machine of Amazon's is given. Nothing shows the secret.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct S3Settings {
    pub(super) endpoint: Option<String>,
    pub(super) region: Option<String>,
    pub(super) access_key: Option<String>,
    pub(super) secret_key: Option<String>,
    pub(super) session_token: Option<String>,
    pub(super) path_style: bool,
}

impl S3Settings {
    /// Amazon's servers, with the credentials that the process has.
    pub fn new() -> Self {
        Self::default()
    }

    /// Address of a server with the API of S3, such as `http://minio:9000`.
    pub fn with_endpoint(self, endpoint: &str) -> Self {
        Self { endpoint: Some(endpoint.to_owned()), ..self }
    }

    /// Region of the bucket.
    pub fn with_region(self, region: &str) -> Self {
        Self { region: Some(region.to_owned()), ..self }
    }

    /// The key that signs requests, and the secret that belongs to it.
    pub fn with_credentials(self, access_key: &str, secret_key: &str) -> Self {
        Self { access_key: Some(access_key.to_owned()), secret_key: Some(secret_key.to_owned()), ..self }
    }

    /// The token that belongs to temporary [credentials](Self::with_credentials).
    pub fn with_session_token(self, token: &str) -> Self {
        Self { session_token: Some(token.to_owned()), ..self }
    }

    /// Requests name the bucket in the path instead of the host. Most servers other than Amazon's need it.
    pub fn with_path_style_access(self) -> Self {
        Self { path_style: true, ..self }
    }

    /// What the options `s3.…` say among those of a task, which has them from its process.
    pub fn of_options(options: &BTreeMap<String, String>) -> Self {
        let mut config = Configuration::new();
        for (key, value) in options {
            // The process has refused wrong options at its start.
            _ = config.set(key, value, Origin::Flag(key.clone()));
        }
        Self::of(&config)
    }

    pub(crate) fn of(config: &Configuration) -> Self {
        Self {
            endpoint: config.get(&options::S3_ENDPOINT),
            region: config.get(&options::S3_REGION),
            access_key: config.get(&options::S3_ACCESS_KEY),
            secret_key: config.get(&options::S3_SECRET_KEY),
            session_token: None,
            path_style: config.get(&options::S3_PATH_STYLE_ACCESS),
        }
    }
}

impl fmt::Debug for S3Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { endpoint, region, access_key, path_style, .. } = self;
        let mut shown = f.debug_struct("S3Settings");
        shown.field("endpoint", endpoint).field("region", region).field("access_key", access_key);
        shown.field("path_style", path_style).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_has_the_settings_of_its_options() {
        let options = [("s3.endpoint", "http://minio:9000"), ("s3.path.style.access", "true"), ("other", "1")];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let expected = S3Settings::new().with_endpoint("http://minio:9000").with_path_style_access();
        assert_eq!(S3Settings::of_options(&options), expected);
    }

    #[test]
    fn the_secret_is_not_shown() {
        let settings = S3Settings::new().with_credentials("id", "hidden").with_endpoint("http://minio:9000");
        let shown = format!("{settings:?}");
        assert!(shown.contains("id") && shown.contains("minio") && !shown.contains("hidden"), "{shown}");
    }
}
