//! Log output of a process: to standard error and to files, as text or JSON.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::str::FromStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perennial_types::terminal::message;
use tracing::{Metadata, info};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, filter_fn};
use tracing_subscriber::fmt::format::{DefaultFields, Writer, debug_fn};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::fmt::{FormatFields, MakeWriter, layer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::LogFiles;
use crate::line_queue::{Kind, LineQueue};

/// Form of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people. Coloured on a terminal unless `NO_COLOR` is set.
    Text,
    /// One JSON object per line.
    Json,
}

impl FromStr for LogFormat {
    type Err = InitError;

    fn from_str(text: &str) -> Result<Self, InitError> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(InitError::Format { format: text.to_owned() }),
        }
    }
}

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The level is neither a level nor a filter.
    #[error(
        "`{level}` is not a log level: expected `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,perennial_meta=debug` (log.level)"
    )]
    Level {
        /// What was given.
        level: String,
    },
    /// The format is not known.
    #[error("`{format}` is not a log format: expected `text` or `json` (log.format)")]
    Format {
        /// What was given.
        format: String,
    },
    /// It was set up before.
    #[error("internal error: logging is already initialized")]
    Repeated,
    /// Nothing can be written to standard error.
    #[error("cannot log to standard error")]
    Stderr(#[source] io::Error),
}

/// How log lines get to standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stderr {
    /// Not at all, if there are files.
    Off,
    /// Whoever logs writes them: a command, whose user reads along.
    Direct,
    /// A thread writes them: a server goes on if nobody reads.
    Queued,
}

/// What is not logged unless the filter names it: libraries that warn at every lost heartbeat, of which our own lines tell
/// once and in our words.
const QUIET: &str = "openraft=off,kube_client=off";

/// Target of events that are lines a job has printed. They have a file of their own, too.
pub const OUTPUT: &str = "perennial::output";

/// Formats fields without passwords and control characters. The colours of the rest of a line are unaffected.
struct Printable;

impl<'writer> FormatFields<'writer> for Printable {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&message(&text))
    }
}

/// Writes JSON events without passwords and control characters.
struct PrintableJson<W>(W);

impl<W: Write> Write for PrintableJson<W> {
    /// The formatter gives each event in one piece.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        self.0.write_all(message(&String::from_utf8_lossy(event)).as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for PrintableJson<M> {
    type Writer = PrintableJson<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        PrintableJson(self.0.make_writer())
    }
}

/// The files of this process, as long as it lives: there is one log, as there is one subscriber.
static FILES: OnceLock<LogFiles> = OnceLock::new();

/// The log files of this process, when it writes any.
pub fn log_files() -> Option<&'static LogFiles> {
    FILES.get()
}

/// Lines on their way to standard error.
static STDERR: OnceLock<LineQueue> = OnceLock::new();

/// Waits a moment until what was logged is written: the process ends.
pub fn flush() {
    if let Some(files) = FILES.get() {
        files.flush();
    }
    if let Some(stderr) = STDERR.get() {
        stderr.flush();
    }
}

fn to_stderr(how: Stderr) -> io::Result<BoxMakeWriter> {
    if how == Stderr::Direct {
        return Ok(BoxMakeWriter::new(io::stderr));
    }
    // Behind a descriptor of its own: a write that waits for a reader would keep the lock of `io::stderr` from everybody else.
    let mut stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?);
    let lines = LineQueue::start("log-stderr", "standard error was not read fast enough", move |_, line| {
        stderr.write_all(line)
    })?;
    let writer = lines.writer(Kind::Log);
    _ = STDERR.set(lines);
    Ok(BoxMakeWriter::new(writer))
}

/// What decides which events of this process are logged.
struct Filter {
    now: reload::Handle<EnvFilter, Registry>,
    /// What it was set up with.
    configured: String,
    /// Counts changes: the end of one that was followed by another is no event.
    changes: AtomicU64,
}

static FILTER: OnceLock<Filter> = OnceLock::new();

/// Logs with another level or filter for a while, and then as this process was set up again.
///
/// # Panics
/// Outside of a Tokio runtime.
pub fn change_level(level: &str, lasts: Duration) -> Result<(), InitError> {
    let filter = parse(level)?;
    let Some(current) = FILTER.get() else { return Ok(()) };
    info!(level, lasts_ms = lasts.as_millis() as u64, "another log level for a while");
    let change = current.changes.fetch_add(1, Ordering::Relaxed) + 1;
    _ = current.now.reload(filter);
    crate::spawn(async move {
        tokio::time::sleep(lasts).await;
        if current.changes.load(Ordering::Relaxed) == change
            && let Ok(configured) = parse(&current.configured)
        {
            _ = current.now.reload(configured);
            info!(level = current.configured, "the log level is as configured again");
        }
    });
    Ok(())
}

/// A level or a filter such as `info,perennial_meta=debug`, with what is quiet unless that names it.
pub fn parse(level: &str) -> Result<EnvFilter, InitError> {
    let refused = || InitError::Level { level: level.to_owned() };
    // The library takes a word that is no level for the name of a target, and is silent about the rest.
    let is_meant = |part: &str| part.contains(['=', '[']) || part.trim().parse::<LevelFilter>().is_ok();
    if !level.split(',').all(is_meant) {
        return Err(refused());
    }
    EnvFilter::builder().parse(level).map_err(|_| refused())?;
    // A later directive for the same target replaces an earlier one.
    EnvFilter::builder().parse(format!("{QUIET},{level}")).map_err(|_| refused())
}

/// Sets up logging for this process, once. `level` is a level or a filter such as `info,perennial_meta=debug`.
///
/// The consensus library stays silent unless the filter says otherwise, such as `info,openraft=info`.
pub fn init(level: &str, format: LogFormat, files: Option<LogFiles>, stderr: Stderr) -> Result<(), InitError> {
    let (filter, now) = reload::Layer::new(parse(level)?);
    let colour = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|it| it.is_empty());
    let stderr = match stderr {
        Stderr::Off if files.is_some() => None,
        how => Some(to_stderr(how).map_err(InitError::Stderr)?),
    };
    let stderr = stderr.map(|writer| match format {
        LogFormat::Text => layer().fmt_fields(Printable).with_writer(writer).with_ansi(colour).boxed(),
        LogFormat::Json => layer().with_writer(PrintableJson(writer)).json().flatten_event(true).boxed(),
    });
    let in_files = files.as_ref().map(|files| {
        let log = files.writer(Kind::Log);
        let log = match format {
            LogFormat::Text => layer().fmt_fields(Printable).with_writer(log).with_ansi(false).boxed(),
            LogFormat::Json => layer().with_writer(PrintableJson(log)).json().flatten_event(true).boxed(),
        };
        let is_output = |event: &Metadata<'_>| event.target() == OUTPUT;
        let output = layer().with_writer(files.writer(Kind::Output)).with_ansi(false).without_time();
        // The line alone, as the job has printed it.
        let line = debug_fn(|to, field, text| if field.name() == "message" { write!(to, "{text:?}") } else { Ok(()) });
        let output = output.with_level(false).with_target(false).fmt_fields(line);
        log.and_then(output.with_filter(filter_fn(is_output)))
    });
    tracing_subscriber::registry()
        .with(filter)
        .with(stderr)
        .with(in_files)
        .try_init()
        .map_err(|_| InitError::Repeated)?;
    _ = FILTER.set(Filter { now, configured: level.to_owned(), changes: AtomicU64::new(0) });
    if let Some(files) = files {
        _ = FILES.set(files);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_levels_and_formats_are_named() {
        let error = init("perennial=loud", LogFormat::Text, None, Stderr::Direct).unwrap_err().to_string();
        assert!(error.contains("`perennial=loud` is not a log level"), "{error}");
        let error = parse("debgu").unwrap_err().to_string();
        assert!(error.contains("`debgu` is not a log level"), "{error}");
        let error = "xml".parse::<LogFormat>().unwrap_err().to_string();
        assert_eq!(error, "`xml` is not a log format: expected `text` or `json` (log.format)");
    }

    #[test]
    fn events_have_no_passwords_and_no_control_characters() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let open = || std::sync::Arc::new(File::options().append(true).open(file.path()).unwrap());
        let text = layer().fmt_fields(Printable).with_writer(open()).with_ansi(false);
        let json = layer().with_writer(PrintableJson(open())).json();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(text).with(json), || {
            tracing::warn!(job = %"a\x1b[2J\u{202e}", "cannot reach http://me:hunter2@host");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        for expected in [r"a\u001b[2J\u202e", "http://me:******@host"] {
            assert_eq!(log.matches(expected).count(), 2, "{log}");
        }
    }

    #[tokio::test]
    async fn another_level_is_over_after_its_time() {
        init("info", LogFormat::Text, None, Stderr::Direct).unwrap();
        let logs_details = || tracing::enabled!(tracing::Level::DEBUG);
        assert!(!logs_details());
        change_level("debug", Duration::from_millis(1)).unwrap();
        assert!(logs_details());
        while logs_details() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // The end of a change that was followed by another is none of that one.
        change_level("debug", Duration::from_millis(1)).unwrap();
        change_level("debug", Duration::from_secs(3600)).unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(logs_details());
    }
}
