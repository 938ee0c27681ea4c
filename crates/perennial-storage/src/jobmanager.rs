//! Checkpoints below a directory that an executor does not share with its JobManager: the JobManager keeps them, and this writes and reads them
//! by HTTP at its REST port.
//!
//! Whose directory it is shows by the mark of the cluster, which the leader leaves in it before anybody writes. Each request has a connection
//! of its own. They are few: one for each file of a subtask's snapshot.

use std::fs;
use std::io::{self, BufWriter, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use perennial_types::CLUSTER_MARK;

use crate::Storage;
use crate::directory::GATHER_BYTES;

/// Behind this path of the REST port follows that of the file.
pub const CHECKPOINTS_PATH: &str = "/v1/checkpoints";

/// A file of a checkpoint is at most so far below the mark.
const DEPTH_MAX: usize = 4;

/// Time to reach the JobManager, and longest silence of it after that: it may have a disk to wait for.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The directory of a job's checkpoints on this machine that a path leads into, or is.
pub fn marked_directory(path: &Path) -> Option<PathBuf> {
    let is_mark = |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with(CLUSTER_MARK);
    let is_marked = |directory: &&Path| fs::read_dir(directory).is_ok_and(|entries| entries.flatten().any(is_mark));
    path.ancestors().take(DEPTH_MAX).find(is_marked).map(Path::to_owned)
}

/// A directory of checkpoints at a JobManager.
pub struct AtJobManager {
    address: String,
    root: String,
}

impl AtJobManager {
    /// The directory of this path at the JobManager whose REST port is at `address`.
    pub fn new(address: &str, path: &str) -> Self {
        Self { address: address.to_owned(), root: path.trim_matches('/').to_owned() }
    }

    /// The directory of this path, if the JobManager at `address` keeps it and this machine does not have it.
    pub(crate) fn instead_of(address: &str, path: &str) -> Option<Self> {
        if marked_directory(Path::new(path)).is_some() {
            return None;
        }
        let kept = Self::new(address, path);
        kept.list("").is_ok().then_some(kept)
    }

    /// The answer to a request.
    fn ask(
        &self,
        method: &str,
        path: &str,
        query: &str,
        pieces: Option<&mut dyn Iterator<Item = Vec<u8>>>,
    ) -> io::Result<Vec<u8>> {
        let path = format!("{}/{path}", self.root);
        let path = path.trim_matches('/');
        let failed = |error: io::Error| {
            io::Error::new(
                error.kind(),
                format!(
                    "the checkpoint storage request {method} /{path} to the JobManager {} failed: {error}",
                    self.address
                ),
            )
        };
        if !path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#%".contains(&byte)) {
            return Err(failed(io::Error::new(
                io::ErrorKind::InvalidInput,
                "file and directory names must not contain spaces, `?`, `#`, `%` or non-ASCII characters",
            )));
        }
        let mut stream = connect(&self.address).map_err(failed)?;
        // The JobManager accepts every IP address as its host, but not every name that a TaskManager may have for it.
        let host = stream.peer_addr().map_err(failed)?;
        let head =
            format!("{method} {CHECKPOINTS_PATH}/{path}{query} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n");
        let sent = send(&stream, &head, pieces);
        let mut answer = Vec::new();
        let read = stream.read_to_end(&mut answer);
        // Who refuses a file may do so before all of it was sent: the answer says why.
        match understood(answer) {
            Some(answer) => answer.map_err(failed),
            None => {
                sent.and(read).map_err(failed)?;
                Err(failed(io::Error::new(io::ErrorKind::UnexpectedEof, "the JobManager's response is incomplete")))
            }
        }
    }
}

fn connect(address: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the JobManager's host name does not resolve to an address");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_LIMIT) {
            Ok(stream) => {
                stream.set_read_timeout(Some(SILENCE_MAX))?;
                stream.set_write_timeout(Some(SILENCE_MAX))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn send(stream: &TcpStream, head: &str, pieces: Option<&mut dyn Iterator<Item = Vec<u8>>>) -> io::Result<()> {
    let mut to = BufWriter::with_capacity(GATHER_BYTES, stream);
    to.write_all(head.as_bytes())?;
    let Some(pieces) = pieces else {
        to.write_all(b"\r\n")?;
        return to.flush();
    };
    to.write_all(b"Transfer-Encoding: chunked\r\n\r\n")?;
    // An empty chunk is the end.
    for piece in pieces.filter(|piece| !piece.is_empty()) {
        write!(to, "{:x}\r\n", piece.len())?;
        to.write_all(&piece)?;
        to.write_all(b"\r\n")?;
    }
    to.write_all(b"0\r\n\r\n")?;
    to.flush()
}

/// The body of an answer, or the error it tells of; nothing where the answer is not whole.
fn understood(mut answer: Vec<u8>) -> Option<io::Result<Vec<u8>>> {
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    let body = answer.split_off(end + 4);
    let head = String::from_utf8(answer).ok()?;
    let status: u16 = head.split(' ').nth(1)?.parse().ok()?;
    let length = head.lines().filter_map(|line| line.split_once(':'));
    let length = length.into_iter().find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let length: usize = length.map_or(Some(0), |(_, length)| length.trim().parse().ok())?;
    if body.len() != length {
        return None;
    }
    let kind = match status {
        200..300 => return Some(Ok(body)),
        400 => io::ErrorKind::InvalidInput,
        404 => io::ErrorKind::NotFound,
        416 => io::ErrorKind::UnexpectedEof,
        _ => io::ErrorKind::Other,
    };
    Some(Err(io::Error::new(kind, String::from_utf8_lossy(&body).into_owned())))
}

impl Storage for AtJobManager {
    fn put(&self, path: &str, pieces: &mut dyn Iterator<Item = Vec<u8>>) -> io::Result<()> {
        self.ask("PUT", path, "", Some(pieces)).map(drop)
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let query = range.map_or_else(String::new, |range| format!("?{}-{}", range.start, range.end));
        self.ask("GET", path, &query, None)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let names = self.ask("GET", path, "?list", None)?;
        Ok(String::from_utf8_lossy(&names).lines().map(str::to_owned).collect())
    }

    fn delete_all(&self, path: &str) -> io::Result<()> {
        self.ask("DELETE", path, "", None).map(drop)
    }
}
