//! Checkpoints of TaskManagers that do not share their directory with the JobManager: it keeps them, as Flink's does.
//!
//! The other side is `perennial-storage`'s `jobmanager.rs`.

use std::io;
use std::path::Path;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use perennial_security::{is_https, is_mutual_tls};
use perennial_storage::{CHECKPOINTS_PATH, LocalDirectory, Storage, marked_directory};
use perennial_types::config::options;
use perennial_types::{Configuration, error_chain};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;

/// Pieces of a file that wait for the disk.
const PIECES_MAX: usize = 8;

/// Whether this JobManager keeps them. Of several, the next leader would not have them. Executors have neither tokens nor certificates for
/// the REST port. There the directory has to be a shared one.
pub(crate) fn are_kept(config: &Configuration) -> bool {
    config.get(&options::JOBMANAGER_RAFT_PEERS).is_empty()
        && config.get(&options::TOKENS_FILE).is_none()
        && !is_mutual_tls(config)
        && !is_https(config)
}

/// Serves the files of checkpoints, and no others.
pub(crate) fn routes() -> Router {
    Router::new().route(&format!("{CHECKPOINTS_PATH}/{{*path}}"), any(serve)).layer(DefaultBodyLimit::disable())
}

async fn serve(request: Request) -> Response {
    let path = request.uri().path().strip_prefix(CHECKPOINTS_PATH).unwrap_or_default().trim_end_matches('/');
    let path = Path::new(path).to_owned();
    let found = blocking(move || {
        let directory = marked_directory(&path).ok_or(io::ErrorKind::NotFound)?;
        let below = path.strip_prefix(&directory).map_err(io::Error::other)?;
        let below = below.to_str().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        Ok((LocalDirectory::new(directory), below))
    });
    let (files, path) = match found.await {
        Ok(found) => found,
        Err(_) => return (StatusCode::NOT_FOUND, "no checkpoints found").into_response(),
    };
    let query = request.uri().query().unwrap_or_default().to_owned();
    let done = match *request.method() {
        Method::GET if query == "list" => {
            blocking(move || files.list(&path).map(|names| names.join("\n").into_bytes())).await
        }
        Method::GET => {
            let range = query.split_once('-').and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
            blocking(move || files.get(&path, range)).await
        }
        Method::PUT => put(files, path, request).await,
        // Never the job's whole directory.
        Method::DELETE if !path.is_empty() => blocking(move || files.delete_all(&path).map(|()| Vec::new())).await,
        _ => return StatusCode::METHOD_NOT_ALLOWED.into_response(),
    };
    match done {
        Ok(bytes) => bytes.into_response(),
        Err(error) => {
            let status = match error.kind() {
                io::ErrorKind::InvalidInput => StatusCode::BAD_REQUEST,
                io::ErrorKind::NotFound => StatusCode::NOT_FOUND,
                io::ErrorKind::UnexpectedEof => StatusCode::RANGE_NOT_SATISFIABLE,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            (status, error_chain(&error)).into_response()
        }
    }
}

async fn put(files: LocalDirectory, path: String, request: Request) -> io::Result<Vec<u8>> {
    let (pieces, mut waiting) = mpsc::channel::<io::Result<Vec<u8>>>(PIECES_MAX);
    let written = blocking(move || {
        let mut broken = None;
        let mut pieces = std::iter::from_fn(|| match waiting.blocking_recv()? {
            Ok(piece) => Some(piece),
            Err(error) => {
                broken = Some(error);
                None
            }
        });
        files.put(&path, &mut pieces)?;
        match broken {
            // Half a file is none.
            Some(error) => files.delete_all(&path).and(Err(error)),
            None => Ok(Vec::new()),
        }
    });
    let received = async move {
        let mut body = request.into_body().into_data_stream();
        while let Some(piece) = body.next().await {
            // Once the disk has had enough nobody takes them, and it says why.
            if pieces.send(piece.map(|piece| piece.to_vec()).map_err(io::Error::other)).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(written, received).0
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    perennial_base::spawn_blocking(work).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use perennial_storage::AtJobManager;
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn no_files_are_served_with_any_kind_of_tls_or_with_tokens() {
        assert!(are_kept(&Configuration::new()));
        for (key, value) in [
            (options::SSL_DIR.key, "/tls"),
            (options::SSL_INTERNAL_ENABLED.key, "true"),
            (options::SSL_REST_ENABLED.key, "true"),
            (options::TOKENS_FILE.key, "/tokens"),
        ] {
            let mut config = Configuration::new();
            config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
            assert!(!are_kept(&config), "{key}");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn checkpoints_at_a_jobmanager_are_as_in_a_directory_and_nothing_else_is_served() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap().to_owned();
        std::fs::create_dir(directory.path().join("job")).unwrap();
        std::fs::write(directory.path().join("job/cluster-1"), "").unwrap();
        std::fs::write(directory.path().join("secret"), "x").unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        perennial_base::spawn(axum::serve(listener, routes()).into_future());
        blocking(move || {
            let job = AtJobManager::new(&address, &format!("{root}/job"));
            assert_eq!(job.list("")?, ["cluster-1"]);
            // More than a server takes by default, an empty piece in the middle, and an empty file.
            let pieces = vec![vec![7; 3 << 20], Vec::new(), b"end".to_vec()];
            job.put("chk-1/a", &mut pieces.into_iter())?;
            job.put("chk-1/b", &mut std::iter::empty())?;
            assert_eq!((job.get("chk-1/a", None)?.len(), job.get("chk-1/b", None)?.len()), ((3 << 20) + 3, 0));
            assert_eq!(job.get("chk-1/a", Some(3 << 20..(3 << 20) + 3))?, b"end");
            assert_eq!(job.get("chk-1/a", Some(0..u64::MAX)).unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
            let missing = job.get("chk-2/a", None).unwrap_err();
            assert!(missing.kind() == io::ErrorKind::NotFound && missing.to_string().contains("chk-2/a"), "{missing}");
            let mut names = job.list("chk-1")?;
            names.sort();
            assert_eq!(names, ["a", "b"]);
            job.delete_all("chk-1")?;
            assert_eq!(job.list("")?, ["cluster-1"]);
            assert!(job.delete_all("").is_err(), "the whole job");

            let above = AtJobManager::new(&address, &root);
            for path in ["secret", "job/../secret"] {
                assert!(above.get(path, None).is_err(), "{path}");
            }
            assert!(above.put("new", &mut std::iter::empty()).is_err());
            Ok(())
        })
        .await
        .unwrap();
    }
}
