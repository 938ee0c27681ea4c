//! Relays the leader's request for a page of a `SELECT` to the executor that has the result.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use perennial_rpc::taskmanager::{Finding, Inquiry, LogName};
use perennial_types::sql_result::{FILE_PREFIX, PageRequest};

/// The executor answers from memory, and never waits for rows.
const TIMEOUT: Duration = Duration::from_secs(3);

/// More than the largest page of the executor.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// The request, if the inquiry is about a result.
pub(crate) fn request(inquiry: &Inquiry) -> Option<PageRequest> {
    let Inquiry::ReadLog { file: LogName::Named(name), .. } = inquiry else { return None };
    serde_json::from_str(name.strip_prefix(FILE_PREFIX)?).ok()
}

/// Blocks.
pub(crate) fn fetch(socket: &Path, request: PageRequest) -> Finding {
    let exchange = || -> io::Result<Finding> {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(&serde_json::to_vec(&request)?)?;
        stream.shutdown(Shutdown::Write)?;
        let mut bytes = Vec::new();
        let size = stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes)? as u64;
        Ok(Finding::Chunk { bytes: bytes.into(), size })
    };
    exchange().unwrap_or_else(|error| Finding::Missing(error.to_string()))
}
