//! Serves the checkpoint directories that a single JobManager does not share with its TaskManagers, as releases 0.1.1 to 0.1.5 did.
//!
//! Executors of 0.1.4 and 0.1.5 list, read and write their checkpoints here. Newer ones never do: their TaskManager only downloads what
//! those releases have stored (`transfer/migrate.rs`). Listing and writing can go once jobs of 0.1.5 no longer run.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{self, Request, State};
use axum::http::{Method, StatusCode};
use axum::{Router, routing};
use perennial_meta::{CompletedCheckpoint, ReadError, StateReader};
use perennial_security::{is_https, is_mutual_tls};
use perennial_storage::{LocalDirectory, Storage, marker_owner};
use perennial_types::config::options;
use perennial_types::{CheckpointId, Configuration, Location, error_chain};
use tokio::runtime::Handle;
use tokio_stream::StreamExt;

/// How many ancestors of a file may have the marker.
const DEPTH_MAX: usize = 4;

/// The longest pause within an upload.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// In a group, the next leader would not have the files. Executors have neither tokens nor certificates.
pub(crate) fn is_served(config: &Configuration) -> bool {
    config.get(&options::JOBMANAGER_RAFT_PEERS).is_empty()
        && config.get(&options::TOKENS_FILE).is_none()
        && !is_mutual_tls(config)
        && !is_https(config)
}

pub(crate) fn routes(state: StateReader) -> Router {
    Router::new().route("/v1/checkpoints/{*path}", routing::get(serve).put(serve)).with_state(state)
}

async fn serve(
    State(state): State<StateReader>,
    extract::Path(path): extract::Path<String>,
    request: Request,
) -> Result<Vec<u8>, (StatusCode, String)> {
    let answered = perennial_base::spawn_blocking(move || answer(&state, &Path::new("/").join(path), request)).await;
    answered.map_err(io::Error::from).flatten().map_err(|error| match error.kind() {
        ErrorKind::NotFound => (StatusCode::NOT_FOUND, error_chain(&error)),
        ErrorKind::UnexpectedEof => (StatusCode::RANGE_NOT_SATISFIABLE, error_chain(&error)),
        _ => (StatusCode::INTERNAL_SERVER_ERROR, error_chain(&error)),
    })
}

fn answer(state: &StateReader, path: &Path, request: Request) -> io::Result<Vec<u8>> {
    let is_write = request.method() == Method::PUT;
    let directory = directory_in_use(state, path, is_write).map_err(io::Error::other)?;
    let Some(directory) = directory.filter(|_| path.ancestors().take(DEPTH_MAX).any(has_marker)) else {
        return Err(io::Error::new(ErrorKind::NotFound, "no running job has checkpoints there"));
    };
    let name = path.strip_prefix(&directory).map_err(io::Error::other)?.to_string_lossy();
    let files = LocalDirectory::new(directory);
    if is_write {
        return write(&files, &name, request.into_body()).map(|()| Vec::new());
    }
    match request.uri().query().unwrap_or_default() {
        "list" => Ok(files.list(&name)?.join("\n").into_bytes()),
        range => files.get(&name, range.split_once('-').and_then(|(a, b)| Some(a.parse().ok()?..b.parse().ok()?))),
    }
}

/// A directory without the marker of a cluster has to be shared, as that of a savepoint usually is.
fn has_marker(directory: &Path) -> bool {
    let is_marker = |entry: fs::DirEntry| entry.file_name().to_str().and_then(marker_owner).is_some();
    fs::read_dir(directory).is_ok_and(|entries| entries.flatten().any(is_marker))
}

/// The directory around a path in which a job that has not ended has a checkpoint, or is taking one. A job only reads what another has left.
fn directory_in_use(state: &StateReader, path: &Path, is_write: bool) -> Result<Option<PathBuf>, ReadError> {
    let running = state.job_heads()?.into_iter().filter(|head| !head.status.is_globally_terminal());
    let mut jobs = Vec::from_iter(running.map(|head| head.job));
    // The job that the path names comes first, which saves decoding the checkpoints of all others.
    jobs.sort_by_cached_key(|job| !path.to_string_lossy().contains(&job.to_string()));
    for job in jobs {
        let in_flight = state.checkpoint_head(job)?.unwrap_or_default().in_flight;
        let mut directories = Vec::from_iter(in_flight.into_iter().map(|reserved| reserved.directory));
        for CompletedCheckpoint { location, .. } in state.checkpoints(job)? {
            // The shared files of a checkpoint are beside it.
            let is_checkpoint = CheckpointId::from_directory_name(location.name()).is_some();
            let directory = if is_checkpoint { location.parent() } else { location };
            if !is_write || directory.name() == job.to_string() {
                directories.push(directory);
            }
        }
        if let Some(found) = directories.iter().filter_map(Location::local_path).find(|it| path.starts_with(it)) {
            return Ok(Some(found.into()));
        }
    }
    Ok(None)
}

/// Leaves no file if the upload breaks off. Blocks.
fn write(files: &LocalDirectory, name: &str, body: Body) -> io::Result<()> {
    let mut chunks = pin!(body.into_data_stream().timeout(STALL_TIMEOUT));
    let mut received = Ok(());
    let mut pieces = std::iter::from_fn(|| {
        let chunk = Handle::current().block_on(chunks.next())?.map_err(io::Error::from);
        chunk.and_then(|chunk| chunk.map_err(io::Error::other)).map(Vec::from).map_err(|it| received = Err(it)).ok()
    });
    files.put(name, &mut pieces)?;
    received.inspect_err(|_| _ = files.delete_all(name))
}

#[cfg(test)]
mod tests {
    use perennial_types::config::Origin;

    use super::*;

    #[test]
    fn no_files_are_served_with_any_kind_of_tls_or_with_tokens() {
        assert!(is_served(&Configuration::new()));
        for (key, value) in [
            (options::SSL_DIR.key, "/tls"),
            (options::SSL_INTERNAL_ENABLED.key, "true"),
            (options::SSL_REST_ENABLED.key, "true"),
            (options::TOKENS_FILE.key, "/tokens"),
        ] {
            let mut config = Configuration::new();
            config.set(key, value, Origin::Flag(key.to_owned())).unwrap();
            assert!(!is_served(&config), "{key}");
        }
    }
}
