//! A connection that speaks the simple query protocol and the replication protocol, which `tokio-postgres` lacks.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use postgres_protocol::message::frontend;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_postgres::error::SqlState;

use crate::cdc::CdcError;
use crate::postgres::error::passes;

/// Longer than the session's `lock_timeout`, so that the server can report that cause first.
const SILENCE_MAX: Duration = Duration::from_secs(65);

/// Each read has at least this much room.
pub(super) const READ_BYTES: usize = 128 << 10;

/// A tag and a length.
const HEADER_BYTES: usize = 5;

pub(super) fn malformed() -> CdcError {
    CdcError::Refused("the server sent an unexpected or malformed message".into())
}

pub(super) async fn within<O>(limit: Duration, future: impl Future<Output = O>) -> Result<O, CdcError> {
    timeout(limit, future).await.map_err(|_| CdcError::unavailable("the server does not answer"))
}

/// The unread part of a message.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    pub(super) fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_be_bytes)
    }

    pub(super) fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_be_bytes)
    }

    pub(super) fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_be_bytes)
    }

    /// Text that ends with a zero byte.
    pub(super) fn string(&mut self) -> Option<String> {
        let (_, text) = self.0.split_off(..=memchr::memchr(0, self.0)?)?.split_last()?;
        Some(String::from_utf8_lossy(text).into_owned())
    }

    /// Bytes after their length, or null.
    pub(super) fn value(&mut self) -> Option<Option<&'a [u8]>> {
        match self.u32()? {
            u32::MAX => Some(None),
            length => self.0.split_off(..length as usize).map(Some),
        }
    }
}

/// The values of a row, in text form.
pub(super) type Tuple<'a> = Vec<Option<&'a [u8]>>;

pub(super) fn text(value: Option<&[u8]>) -> String {
    String::from_utf8_lossy(value.unwrap_or_default()).into_owned()
}

pub(super) fn data_row(body: &[u8]) -> Result<Tuple<'_>, CdcError> {
    let mut fields = Fields(body);
    fields.u16().and_then(|count| (0..count).map(|_| fields.value()).collect()).ok_or_else(malformed)
}

fn server_error(body: &[u8]) -> CdcError {
    let (mut fields, mut code, mut parts) = (Fields(body), String::new(), Vec::new());
    while let Some(([kind], value)) = fields.take().zip(fields.string()) {
        match kind {
            b'C' => code = value,
            b'M' | b'D' | b'H' => parts.push(value),
            _ => {}
        }
    }
    let (state, message) = (SqlState::from_code(&code), format!("{} (SQLSTATE {code})", parts.join(": ")));
    // Another connection holds the slot, or has just created the same slot or publication.
    let is_race = [SqlState::OBJECT_IN_USE, SqlState::DUPLICATE_OBJECT, SqlState::UNIQUE_VIOLATION].contains(&state);
    // The server may admit TaskManagers, but not the machine that submits.
    let depends_on_host = message.contains("pg_hba.conf");
    if passes(&state) || is_race || depends_on_host {
        CdcError::unavailable(message)
    } else {
        CdcError::Refused(message.into())
    }
}

/// The receiving half of a connection.
pub(super) struct Input {
    socket: Box<dyn AsyncRead + Unpin>,
    buffer: BytesMut,
}

impl Input {
    /// The tag and body of the next message, if all of it has arrived.
    pub(super) fn buffered(&mut self) -> Result<Option<(u8, BytesMut)>, CdcError> {
        let Some(&[tag, length @ ..]) = self.buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(length).checked_sub(4).ok_or_else(malformed)? as usize;
        if self.buffer.len() - HEADER_BYTES < length {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let body = self.buffer.split_to(length);
        if tag == b'E' { Err(server_error(&body)) } else { Ok(Some((tag, body))) }
    }

    /// Waits for more bytes, and returns their number.
    pub(super) async fn receive(&mut self) -> Result<usize, CdcError> {
        self.buffer.reserve(READ_BYTES);
        match within(SILENCE_MAX, self.socket.read_buf(&mut self.buffer)).await?? {
            0 => Err(CdcError::unavailable("the server has closed the connection")),
            count => Ok(count),
        }
    }

    pub(super) async fn next(&mut self) -> Result<(u8, BytesMut), CdcError> {
        loop {
            match self.buffered()? {
                Some(message) => return Ok(message),
                None => _ = self.receive().await?,
            }
        }
    }

    /// The next `DataRow` of a query, or `None` once the server is ready for another.
    pub(super) async fn next_row(&mut self) -> Result<Option<BytesMut>, CdcError> {
        loop {
            match self.next().await? {
                (b'D', body) => return Ok(Some(body)),
                (b'Z', _) => return Ok(None),
                _ => {}
            }
        }
    }
}

/// The sending half of a connection.
pub(super) struct Output(Box<dyn AsyncWrite + Unpin>);

impl Output {
    pub(super) async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<(), CdcError> {
        let mut bytes = BytesMut::new();
        encode(&mut bytes).map_err(|error| CdcError::Refused(error.into()))?;
        self.write(&bytes).await
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), CdcError> {
        within(SILENCE_MAX, self.0.write_all(bytes)).await??;
        Ok(within(SILENCE_MAX, self.0.flush()).await??)
    }
}

/// Unusable after an error.
pub(super) struct Connection {
    pub(super) input: Input,
    pub(super) output: Output,
}

impl Connection {
    pub(super) fn new(socket: impl AsyncRead + AsyncWrite + 'static) -> Self {
        let (input, output) = tokio::io::split(socket);
        Self { input: Input { socket: Box::new(input), buffer: BytesMut::new() }, output: Output(Box::new(output)) }
    }

    /// Sends a statement without waiting for its result.
    pub(super) async fn start(&mut self, sql: &str) -> Result<(), CdcError> {
        self.output.send(|bytes| frontend::query(sql, bytes)).await
    }

    /// Runs statements, and returns their last row, which is empty if there is none.
    pub(super) async fn execute(&mut self, sql: &str) -> Result<Vec<String>, CdcError> {
        self.start(sql).await?;
        let mut last = Vec::new();
        while let Some(body) = self.input.next_row().await? {
            last = data_row(&body)?.into_iter().map(text).collect();
        }
        Ok(last)
    }

    /// The row of a query, by column names. Columns that older servers lack can be optional fields.
    pub(super) async fn query<R: DeserializeOwned>(&mut self, sql: &str) -> Result<Option<R>, CdcError> {
        let row = self.execute(&format!("SELECT to_json(result) FROM ({sql}) result")).await?;
        row.first().map(|json| serde_json::from_str(json).map_err(|error| CdcError::Refused(error.into()))).transpose()
    }

    /// Evaluates a condition.
    pub(super) async fn is_true(&mut self, condition: &str) -> Result<bool, CdcError> {
        Ok(self.execute(&format!("SELECT {condition}")).await? == ["t"])
    }
}
