//! The files of a table in S3.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use perennial_storage::s3::{Bucket, S3Settings};
use perennial_types::config::options::{S3_ACCESS_KEY, S3_ENDPOINT, S3_PATH_STYLE_ACCESS, S3_REGION, S3_SECRET_KEY};

use super::{ACCESS_KEY, FileSystem, Properties, Vended, has_own_keys};

const DELEGATION_HEADER: &str = "header.X-Iceberg-Access-Delegation";

const SESSION_TOKEN: &str = "s3.session-token";

pub(super) struct S3 {
    /// The settings for the locations with each prefix. The empty prefix is among them.
    settings: BTreeMap<String, S3Settings>,
    /// The process does not keep the clients of temporary credentials.
    buckets: Mutex<BTreeMap<(String, S3Settings), Arc<Bucket>>>,
}

impl S3 {
    /// The catalog's settings count only if they have keys. A job that has its own keys must also ask for them.
    pub(super) fn new(options: &Properties, vended: &Vended, process: &Properties) -> Self {
        let mut settings = BTreeMap::from([(String::new(), merge(process, &[options]))]);
        if (!has_own_keys(options, process) && vended.has_keys())
            || options.keys().any(|key| key.eq_ignore_ascii_case(DELEGATION_HEADER))
        {
            settings.insert(String::new(), merge(process, &[options, &vended.properties]));
            settings.extend(vended.credentials.iter().map(|credential| {
                (credential.prefix.clone(), merge(process, &[options, &vended.properties, &credential.config]))
            }));
        }
        Self { settings, buckets: Mutex::default() }
    }

    /// Those of the longest prefix.
    fn settings(&self, location: &str) -> Option<&S3Settings> {
        self.settings.iter().rfind(|(prefix, _)| location.starts_with(*prefix)).map(|(_, settings)| settings)
    }

    fn locate<'a>(&self, location: &'a str) -> io::Result<(Arc<Bucket>, &'a str)> {
        let parts = perennial_types::bucket_and_key(location);
        let ((name, key), settings) = parts.zip(self.settings(location)).ok_or(io::ErrorKind::InvalidInput)?;
        let bucket = match self
            .buckets
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry((name.to_owned(), settings.clone()))
        {
            Entry::Occupied(entry) => Arc::clone(entry.get()),
            Entry::Vacant(entry) => Arc::clone(entry.insert(Bucket::open(name, settings)?)),
        };
        Ok((bucket, key))
    }
}

/// Each layer of catalog properties overrides the earlier ones, and all override the options of the process.
fn merge(process: &Properties, layers: &[&Properties]) -> S3Settings {
    let names = [
        ("s3.endpoint", S3_ENDPOINT.key),
        ("s3.path-style-access", S3_PATH_STYLE_ACCESS.key),
        (ACCESS_KEY, S3_ACCESS_KEY.key),
        ("s3.secret-access-key", S3_SECRET_KEY.key),
        ("s3.region", S3_REGION.key),
        ("client.region", S3_REGION.key),
    ];
    let mut options = process.clone();
    for layer in layers {
        options.extend(
            names.iter().filter_map(|(property, key)| Some(((*key).to_owned(), layer.get(*property)?.clone()))),
        );
    }
    let settings = S3Settings::of_options(&options);
    // A token is valid only with the keys beside it.
    match layers.iter().rfind(|layer| layer.contains_key(ACCESS_KEY)).and_then(|layer| layer.get(SESSION_TOKEN)) {
        Some(token) => settings.with_session_token(token),
        None => settings,
    }
}

impl FileSystem for S3 {
    fn write(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (bucket, key) = self.locate(location)?;
        bucket.write(key, &mut std::iter::once(bytes))
    }

    fn create(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        let (bucket, key) = self.locate(location)?;
        bucket.put_if_absent(key, bytes).wait()
    }

    fn replace(&self, location: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.write(location, bytes)
    }

    fn remove(&self, location: &str) -> io::Result<()> {
        let (bucket, key) = self.locate(location)?;
        bucket.remove(key).wait()
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let (bucket, start) = self.locate(prefix)?;
        let objects = bucket.list(start).wait()?;
        Ok(objects.iter().filter_map(|object| object.key.rsplit('/').next()).map(str::to_owned).collect())
    }

    fn read(&self, location: &str) -> io::Result<Vec<u8>> {
        let size = self.size(location)?.ok_or(io::ErrorKind::NotFound)?;
        let (bucket, key) = self.locate(location)?;
        Ok(bucket.read(key, None, 0..size).wait()?.1.into())
    }

    fn size(&self, location: &str) -> io::Result<Option<u64>> {
        let (bucket, key) = self.locate(location)?;
        Ok(bucket.find(key).wait()?.map(|object| object.bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::iceberg::vended::Credential;

    fn keys(id: &str, more: &[(&str, &str)]) -> Properties {
        let all = [&[(ACCESS_KEY, id), ("s3.secret-access-key", "secret")], more].concat();
        all.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn vended_credentials_apply_by_prefix_unless_the_job_has_its_own() {
        let credential = |prefix: &str, config| Credential { prefix: prefix.to_owned(), config };
        let vended = Vended {
            properties: keys("table", &[(SESSION_TOKEN, "token")]),
            credentials: vec![
                credential("s3://b/t/data", keys("data", &[])),
                credential("s3://b/", keys("bucket", &[])),
            ],
        };
        let of = |id| S3Settings::new().with_credentials(id, "secret");
        let (none, own) = (Properties::new(), keys("own", &[]));
        let asking = keys("own", &[("header.x-iceberg-access-delegation", "vended-credentials")]);
        let process = [(S3_ACCESS_KEY.key, "process"), (S3_SECRET_KEY.key, "secret")];
        let process = process.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        for (options, process, location, expected) in [
            (&none, &none, "s3://b/t/data/f", of("data")),
            (&none, &none, "s3://b/t/metadata/f", of("bucket")),
            (&none, &none, "s3://other/f", of("table").with_session_token("token")),
            (&own, &none, "s3://b/t/data/f", of("own")),
            (&none, &process, "s3://b/t/data/f", of("process")),
            (&asking, &process, "s3://b/t/data/f", of("data")),
        ] {
            assert_eq!(S3::new(options, &vended, process).settings(location), Some(&expected), "{location}");
        }
        let properties = [("s3.endpoint".to_owned(), "http://internal:9000".to_owned())].into();
        let without_keys = Vended { properties, credentials: Vec::new() };
        assert_eq!(S3::new(&none, &without_keys, &none).settings("s3://b/f"), Some(&S3Settings::new()));
    }
}
