//! Files from elsewhere: over HTTP, in the clear or with TLS, and out of object stores.

use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use perennial_security::rustls::crypto::ring;
use perennial_security::web_authorities;
use perennial_storage::StorageResolver;
use perennial_types::config::options;
use perennial_types::{Configuration, private};
use ureq::http::{StatusCode, Uri};
use ureq::tls::{Certificate, TlsConfig};
use ureq::{Agent, ResponseExt};

/// Longest wait for a connection, an answer, and each piece of it.
const DEADLINE: Duration = Duration::from_secs(30);

/// Other addresses a server may name, one after the other.
const REDIRECTS_MAX: u32 = 5;

/// Fetches a file from `http://`, `https://` or an object store. One that is there already is replaced.
pub(crate) async fn file(address: &str, to: &Path, config: &Configuration) -> Result<()> {
    let bytes_max = config.get(&options::REST_MAX_CONTENT_LENGTH).0;
    if address.starts_with("http://") || address.starts_with("https://") {
        let shown = without_credentials(address);
        let uri: Uri = address.parse().with_context(|| format!("{shown} is not a valid URL"))?;
        let agent = agent(&uri, config)?;
        let into = to.to_owned();
        let fetched = perennial_base::spawn_blocking(move || from_server(&agent, uri, &into, bytes_max)).await?;
        fetched.with_context(|| format!("cannot fetch {shown}"))?;
    } else {
        let (resolver, from, into) = (StorageResolver::new(config), address.to_owned(), to.to_owned());
        perennial_base::spawn_blocking(move || from_store(&resolver, &from, &into, bytes_max)).await??;
    }
    // It may be a program.
    Ok(std::fs::set_permissions(to, std::fs::Permissions::from_mode(0o700))?)
}

/// A URL without its user, password and query, which has the signature of a presigned URL.
fn without_credentials(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let rest = rest.split('?').next().unwrap_or_default();
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!("{scheme}://{}{path}", authority.rsplit('@').next().unwrap_or_default())
}

fn from_store(resolver: &StorageResolver, address: &str, to: &Path, bytes_max: u64) -> Result<()> {
    let (directory, name) = address.rsplit_once('/').with_context(|| format!("the URL {address} has no file name"))?;
    let storage = resolver.open(&directory.into())?;
    // Files come as a whole: the first byte too many is asked for before memory is taken.
    ensure!(storage.get(name, Some(bytes_max..bytes_max + 1)).is_err(), "{address} {}", too_large(bytes_max));
    let content = storage.get(name, None)?;
    private::create(to)
        .and_then(|mut file| file.write_all(&content))
        .with_context(|| format!("cannot write {}", to.display()))
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

#[expect(deprecated, reason = "the provider that `perennial-security` uses")]
fn agent(uri: &Uri, config: &Configuration) -> Result<Agent> {
    let is_https = is_https(uri);
    // Plain HTTP needs CAs only after a redirect, and has to work on a machine without any.
    let authorities = if is_https { web_authorities(config)? } else { web_authorities(config).unwrap_or_default() };
    let tls = TlsConfig::builder()
        .root_certs(authorities.iter().map(|der| Certificate::from_der(der).to_owned()).into())
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()));
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .https_only(is_https)
        .proxy(None)
        .max_redirects(REDIRECTS_MAX)
        .save_redirect_history(true)
        .max_idle_connections(0)
        .http_status_as_error(false)
        .timeout_resolve(Some(DEADLINE))
        .timeout_connect(Some(DEADLINE))
        .timeout_per_write(Some(DEADLINE))
        .timeout_per_read(Some(DEADLINE));
    Ok(config.build().into())
}

fn from_server(agent: &Agent, uri: Uri, to: &Path, bytes_max: u64) -> Result<()> {
    let response = match agent.get(uri).call() {
        Err(ureq::Error::TooManyRedirects) => bail!("too many redirects"),
        Err(ureq::Error::RequireHttpsOnly(next)) => bail!("the server redirects from HTTPS to the insecure URL {next}"),
        response => response?,
    };
    // `https_only` does not cover a chain of redirects that starts without TLS.
    let history = response.get_redirect_history().unwrap_or_default();
    if let Some(next) = history.iter().skip_while(|uri| !is_https(uri)).find(|uri| !is_https(uri)) {
        bail!("the server redirects from HTTPS to the insecure URL {next}");
    }
    ensure!(response.status() == StatusCode::OK, "the server responded with {}", response.status());
    let mut file = private::create(to).with_context(|| format!("cannot write {}", to.display()))?;
    let mut body = response.into_body().into_reader().take(bytes_max.saturating_add(1));
    let size =
        io::copy(&mut body, &mut file).with_context(|| format!("cannot download the file to {}", to.display()))?;
    ensure!(size <= bytes_max, "it {}", too_large(bytes_max));
    Ok(())
}

fn too_large(bytes_max: u64) -> String {
    format!("has more than {bytes_max} bytes (the limit set by {})", options::REST_MAX_CONTENT_LENGTH.key)
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::response::Redirect;
    use axum::routing::get;
    use perennial_security::RestServer;
    use perennial_types::config::Origin;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::args::TlsCommand;

    fn config(options: &[(&str, &str)]) -> Configuration {
        let mut config = Configuration::new();
        for (key, value) in options {
            config.set(key, value, Origin::Flag("test".to_owned())).unwrap();
        }
        config
    }

    async fn refused(address: &str, to: &Path, config: &Configuration, reason: &str) {
        let error = format!("{:#}", file(address, to, config).await.unwrap_err());
        assert!(error.contains(reason), "{error}");
    }

    #[tokio::test]
    async fn an_error_shows_no_credentials() {
        let url = "http://user:hunter2@127.0.0.1/my job@2?signature=hunter2";
        let error = file(url, Path::new("unused"), &Configuration::new()).await.unwrap_err();
        assert_eq!(error.to_string(), "http://127.0.0.1/my job@2 is not a valid URL");
    }

    #[tokio::test]
    async fn a_file_is_fetched_through_redirects_and_refused_when_it_is_too_large_or_not_there() {
        let routes = Router::new()
            .route("/old/job", get(async || Redirect::temporary("/new")))
            .route("/loop", get(async || Redirect::temporary("/loop")))
            .route("/new", get(async || "program"));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        perennial_base::spawn(axum::serve(listener, routes).into_future());
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("job");
        file(&format!("{server}/old/job"), &to, &Configuration::new()).await.unwrap();
        assert_eq!(std::fs::read(&to).unwrap(), b"program");
        assert_eq!(to.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        let small = config(&[("rest.server.max-content-length", "3 b")]);
        refused(&format!("{server}/new"), &to, &small, "more than 3 bytes").await;
        refused(&format!("{server}/gone"), &to, &small, "404").await;
        refused(&format!("{server}/loop"), &to, &small, "too many redirects").await;
    }

    /// The CA is the cluster's; one that is not known is not believed, and TLS is not left for an address without.
    #[tokio::test]
    async fn https_is_spoken_with_servers_whose_ca_is_known() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let [known, other] = [&dir, &other].map(|dir| {
            super::super::tls::run(TlsCommand::Init { dir: dir.path().to_owned(), hosts: Vec::new() }).unwrap();
            config(&[("security.ssl.dir", dir.path().to_str().unwrap())])
        });
        let acceptor = TlsAcceptor::from(RestServer::new(&known).unwrap().unwrap().server());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("https://{}", listener.local_addr().unwrap());
        let away = Redirect::temporary(&format!("{server}/away"));
        let routes = Router::new().route("/detour", get(away)).route("/job", get("forged"));
        let plain_listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let plain = format!("http://{}", plain_listener.local_addr().unwrap());
        perennial_base::spawn(axum::serve(plain_listener, routes).into_future());
        let redirect = format!("HTTP/1.1 302 Found\r\nLocation: {plain}/job\r\nContent-Length: 0\r\n\r\n");
        perennial_base::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let mut request = [0; 1024];
                let length = stream.read(&mut request).await.unwrap();
                let answer: &[u8] = match request[..length].starts_with(b"GET /job ") {
                    true => b"HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\nprogram",
                    false => redirect.as_bytes(),
                };
                stream.write_all(answer).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        });
        let to = dir.path().join("job");
        file(&format!("{server}/job"), &to, &known).await.unwrap();
        assert_eq!(std::fs::read(&to).unwrap(), b"program");
        refused(&format!("{plain}/detour"), &to, &known, "insecure URL").await;
        refused(&format!("{server}/away"), &to, &known, "insecure URL").await;
        refused(&format!("{server}/job"), &to, &other, "invalid peer certificate").await;
    }

    /// `file://` stands for an object store, which is asked in the same words.
    #[tokio::test]
    async fn a_file_of_a_store_is_fetched_unless_it_is_too_large_or_not_there() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("stored"), "program").unwrap();
        let (to, stored) = (dir.path().join("job"), format!("file://{}/stored", dir.path().display()));
        file(&stored, &to, &config(&[("rest.server.max-content-length", "7 b")])).await.unwrap();
        assert_eq!(std::fs::read(&to).unwrap(), b"program");
        refused(&stored, &to, &config(&[("rest.server.max-content-length", "6 b")]), "more than 6 bytes").await;
        refused(&format!("{stored}.not"), &to, &Configuration::new(), "stored.not").await;
    }
}
