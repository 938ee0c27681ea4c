//! What an HTTP sink of the user's is made of.

use std::sync::Arc;
use std::time::Duration;

use perennial::{SuppressRestarts, UserError};
use perennial_formats::{FormatError, Framing, SerializationSchema};
use serde::Serialize;
use ureq::http::{HeaderMap, HeaderName, HeaderValue, Uri, header};

use super::client::parse_url;
use crate::format::{ForEach, encode, unavailable};

/// Appends the body of a request for these records.
pub(super) type Body<T> = Box<dyn FnMut(&[T], &mut Vec<u8>) -> Result<(), UserError> + Send>;

/// Says what an answer means.
type Check = Arc<dyn Fn(&[u8]) -> Result<(), UserError> + Send + Sync>;

/// Sends records to an HTTP server: a `POST` request for each batch.
///
/// A request is sent again when there is no answer, or one that asks for patience (408, 425, 429 and 5xx; `Retry-After` is heeded). Its header
/// `Idempotency-Key` is then the same, so that a server can tell a repetition. After a failure of the job, records since the newest
/// checkpoint come again under other keys. Every other answer than 2xx fails the task, and so does what [`with_answer`](Self::with_answer)
/// refuses.
///
/// ```
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// # fn send(counts: &DataStream<(String, u64)>, token: &str) {
/// let sink = HttpSink::json("https://collector.example/v1/counts")
///     .with_header("authorization", &format!("Bearer {token}"))
///     .with_batch_size(200);
/// counts.sink_to_http(sink);
/// # }
/// ```
pub struct HttpSink<T> {
    address: String,
    headers: Vec<(String, String)>,
    encode: ForEach<Body<T>>,
    check: Option<Check>,
    batch_size: usize,
    batch_interval: Duration,
    timeout: Duration,
}

impl<T: 'static> HttpSink<T> {
    /// A JSON array of records in each request.
    pub fn json(address: &str) -> Self
    where
        T: Serialize,
    {
        Self::new(address, "application/json", |records, body| Ok(serde_json::to_writer(body, records)?))
    }

    /// Messages of a format, one behind the other as in a file. Those of text are lines.
    ///
    /// The content type follows from that, unless [`with_header`](Self::with_header) names another.
    pub fn for_format(address: &str, format: impl SerializationSchema<T>) -> Self {
        let framing = format.framing();
        let content_type = match framing {
            Framing::Lines => "text/plain; charset=utf-8",
            Framing::Rows => "text/csv; charset=utf-8",
            Framing::LengthPrefixed | Framing::Whole => "application/octet-stream",
        };
        let encode = encode(format.clone());
        let each = move || -> Body<T> {
            let (mut format, mut encode) = (format.clone(), encode(framing));
            Box::new(move |records, body| {
                let written = match framing {
                    Framing::Whole => {
                        format.open().map_err(unavailable).and_then(|()| format.serialize_all(records, body))
                    }
                    _ => records.iter().try_for_each(|record| encode(record, body.is_empty(), body)),
                };
                written.map_err(|error| match error {
                    FormatError::BadRecord(problem) => {
                        SuppressRestarts(crate::abbreviate::abbreviate_error(problem)).into()
                    }
                    FormatError::Unavailable(error) => error,
                })
            })
        };
        Self::of(address, content_type, Arc::new(each))
    }

    /// What a function makes of the records of a batch. It appends the body, which is of the given content type.
    pub fn new(
        address: &str,
        content_type: &str,
        encode: impl Fn(&[T], &mut Vec<u8>) -> Result<(), UserError> + Send + Sync + 'static,
    ) -> Self {
        let encode = Arc::new(encode);
        let each = move || -> Body<T> {
            let encode = Arc::clone(&encode);
            Box::new(move |records, body| encode(records, body))
        };
        Self::of(address, content_type, Arc::new(each))
    }

    fn of(address: &str, content_type: &str, encode: ForEach<Body<T>>) -> Self {
        Self {
            address: address.to_owned(),
            headers: vec![(header::CONTENT_TYPE.to_string(), content_type.to_owned())],
            encode,
            check: None,
            batch_size: 500,
            batch_interval: Duration::from_secs(1),
            timeout: Duration::from_secs(30),
        }
    }

    /// A header of every request. Its value is shown nowhere.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Looks into the body of each answer with status 2xx. Some servers, such as Elasticsearch, answer so even though they have refused records, which are lost
    /// unless somebody notices.
    ///
    /// An error fails the task, which sends the records again when it is restarted. [`SuppressRestarts`](perennial::SuppressRestarts) ends the job.
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// # use perennial_connectors::prelude::*;
    /// # fn checked(sink: HttpSink<String>) -> HttpSink<String> {
    /// sink.with_answer(|body| match String::from_utf8_lossy(body) {
    ///     answer if answer.contains("\"errors\":true") => Err(format!("records were refused: {answer}").into()),
    ///     _ => Ok(()),
    /// })
    /// # }
    /// ```
    pub fn with_answer(self, check: impl Fn(&[u8]) -> Result<(), UserError> + Send + Sync + 'static) -> Self {
        Self { check: Some(Arc::new(check)), ..self }
    }

    /// Most records in a request: 500, unless it is said here.
    pub fn with_batch_size(self, records: usize) -> Self {
        Self { batch_size: records, ..self }
    }

    /// How long a record may wait for its batch to fill up: a second, unless it is said here.
    pub fn with_batch_interval(self, interval: Duration) -> Self {
        Self { batch_interval: interval, ..self }
    }

    /// Longest time from the request to the end of its answer: 30 seconds, unless it is said here.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// What the tasks work with, or what is wrong with it.
    pub(super) fn build(self) -> Result<Settings<T>, String> {
        let Self { address, headers: given, encode, check, batch_size, batch_interval, timeout } = self;
        // The address may hold a secret.
        let uri = parse_url(&address).ok_or("the address is not of the form https://HOST/PATH")?;
        if batch_size == 0 {
            return Err("the batch size is 0, but a batch must hold at least one record".to_owned());
        }
        let mut headers = HeaderMap::new();
        for (name, value) in given {
            let checked = HeaderName::try_from(&name).ok().zip(HeaderValue::try_from(value).ok());
            let (known, mut value) = checked.ok_or_else(|| {
                format!(
                    "the header `{name}` cannot be sent: its name or \
                value is not valid in HTTP"
                )
            })?;
            value.set_sensitive(true);
            headers.insert(known, value);
        }
        Ok(Settings { uri, headers, encode, check, batch_size, batch_interval, timeout })
    }
}

/// An [`HttpSink`] in which nothing is wrong.
pub(super) struct Settings<T> {
    pub(super) uri: Uri,
    pub(super) headers: HeaderMap,
    pub(super) encode: ForEach<Body<T>>,
    pub(super) check: Option<Check>,
    pub(super) batch_size: usize,
    pub(super) batch_interval: Duration,
    pub(super) timeout: Duration,
}
