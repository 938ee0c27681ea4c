//! What commands print: tables, JSON, times. Control characters are escaped here, so callers pass users' text as it is.

use perennial_types::civil;
use perennial_types::terminal::{printable, printable_line};
use std::io::{self, IsTerminal, Write};

use serde::Serialize;

use crate::args::Format;
use crate::failure::Failure;

/// Prints a line to standard output. A reader that went away (`| head`) is no error.
pub fn line(text: impl std::fmt::Display) -> Result<(), Failure> {
    write(&printable(&format!("{text}\n"))).map(drop)
}

/// Prints an answer in the form that was asked for: `names` are for scripts, `answer` is for programs, `table` for people.
pub fn show<N: std::fmt::Display>(
    format: Format,
    names: impl IntoIterator<Item = N>,
    answer: &impl Serialize,
    table: impl FnOnce() -> String,
) -> Result<(), Failure> {
    text(render(format, names, answer, table)?.as_bytes()).map(drop)
}

/// What [`show`] prints.
pub(crate) fn render<N: std::fmt::Display>(
    format: Format,
    names: impl IntoIterator<Item = N>,
    answer: &impl Serialize,
    table: impl FnOnce() -> String,
) -> Result<String, Failure> {
    let json = || serde_json::to_string_pretty(answer).map_err(anyhow::Error::from);
    let text = match format {
        Format::Table | Format::Wide => table(),
        Format::Json => json()?,
        Format::Yaml => {
            let yaml = serde_saphyr::to_string(answer).map_err(anyhow::Error::from)?;
            // An escape would change a scalar without quotes. JSON is YAML too, and quotes every string.
            if printable(&yaml) == yaml { yaml.trim_end().to_owned() } else { json()? }
        }
        Format::Name => {
            return Ok(names.into_iter().map(|name| format!("{}\n", printable_line(&name.to_string()))).collect());
        }
    };
    Ok(text + "\n")
}

/// Escapes a text, and colours the verdict or `error` before its first colon, if `stream` is a terminal and `NO_COLOR` is not set.
pub(crate) fn highlight(text: &str, stream: &dyn IsTerminal) -> String {
    let variable = |name| std::env::var_os(name).unwrap_or_default();
    let has_colour = stream.is_terminal() && variable("NO_COLOR").is_empty() && variable("TERM") != "dumb";
    let text = printable(text);
    if has_colour { coloured(&text) } else { text.into_owned() }
}

fn coloured(text: &str) -> String {
    let (label, colour, rest) = match text.split_once(':') {
        Some((label @ ("healthy" | "alive"), rest)) => (label, 32, rest),
        Some((label @ "degraded", rest)) => (label, 33, rest),
        Some((label @ ("unavailable" | "error"), rest)) => (label, 31, rest),
        _ => {
            // The verdict of a stale status is in its second line.
            let stale = text.split_once('\n').filter(|_| text.starts_with("stale:"));
            return stale.map_or_else(|| text.to_owned(), |(first, rest)| format!("{first}\n{}", coloured(rest)));
        }
    };
    format!("\x1b[1;{colour}m{label}:\x1b[0m{rest}")
}

/// A count with its noun, whose plural ends in `s`: `1 file`, `2 files`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Prints a text without adding a line feed. `false` when nobody reads it any more.
pub(crate) fn text(bytes: &[u8]) -> Result<bool, Failure> {
    write(&printable(&String::from_utf8_lossy(bytes)))
}

/// The same with a coloured verdict.
pub(crate) fn highlighted(text: &str) -> Result<bool, Failure> {
    write(&highlight(text, &io::stdout()))
}

/// Clears the terminal.
pub(crate) fn clear_screen() -> Result<bool, Failure> {
    write("\x1b[H\x1b[2J\n")
}

fn write(text: &str) -> Result<bool, Failure> {
    let mut out = io::stdout();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(anyhow::Error::from(error).into()),
        written => Ok(written.is_ok()),
    }
}

/// Names and values of one thing, a line each.
pub(crate) fn fields(fields: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let fields: Vec<_> = fields.into_iter().collect();
    let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    fields.iter().map(|(name, value)| format!("{name:width$}  {value}")).collect::<Vec<_>>().join("\n")
}

/// One line about what goes on, written over as it does, and gone when it is over. Shown to people only: on standard error, if that is a
/// terminal.
pub struct Progress<W: Write> {
    to: Option<W>,
    shown: String,
}

impl Progress<io::Stderr> {
    /// On standard error, when that is a terminal.
    #[expect(clippy::new_without_default, reason = "it looks at the terminal")]
    pub fn new() -> Self {
        Self::on(io::stderr(), io::stderr().is_terminal())
    }
}

impl<W: Write> Progress<W> {
    fn on(to: W, is_terminal: bool) -> Self {
        Self { to: is_terminal.then_some(to), shown: String::new() }
    }

    /// Shows this instead of what was shown before. A terminal that is gone is no error.
    pub fn show(&mut self, text: &str) {
        let Some(to) = self.to.as_mut().filter(|_| self.shown != text) else { return };
        _ = write!(to, "\r{}\x1b[K", printable_line(text)).and_then(|()| to.flush());
        text.clone_into(&mut self.shown);
    }
}

impl<W: Write> Drop for Progress<W> {
    fn drop(&mut self) {
        self.show("");
    }
}

/// A table without lines, its columns two spaces apart: readable, and easy to cut with other tools.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows = rows.into_iter().map(|row| row.map(|cell| printable_line(&cell).into_owned()));
    let rows: Vec<[String; N]> = std::iter::once(header.map(str::to_owned)).chain(rows).collect();
    let mut widths = [0; N];
    for row in &rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  "));
        cells.collect::<String>().trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// A time in UTC, such as `2020-11-30 16:02:29`.
pub fn date(ms: u64) -> String {
    let (year, month, day) = civil((ms / 86_400_000) as i64);
    format!("{year}-{month:02}-{day:02} {}", time_of_day(ms))
}

/// The same as Flink's command line writes it, `30.11.2020 16:02:29`. Only for output that scripts parse.
pub fn flink_date(ms: u64) -> String {
    let (year, month, day) = civil((ms / 86_400_000) as i64);
    format!("{day:02}.{month:02}.{year} {}", time_of_day(ms))
}

fn time_of_day(ms: u64) -> String {
    let second = ms / 1000 % 86_400;
    format!("{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60)
}

/// A number of bytes with one decimal, such as `1.5 MiB`.
pub fn size(bytes: u64) -> String {
    let unit = [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)].into_iter().find(|(_, unit)| bytes >= *unit);
    unit.map_or_else(|| counted(bytes, "byte"), |(name, unit)| format!("{:.1} {name}", bytes as f64 / unit as f64))
}

/// A count with separated thousands: `1,234,567`.
pub fn thousands(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (ms, expect) in [
            (0, "1970-01-01 00:00:00"),
            (951_782_400_000, "2000-02-29 00:00:00"),
            (1_606_752_149_999, "2020-11-30 16:02:29"),
            (4_107_542_400_000, "2100-03-01 00:00:00"),
        ] {
            assert_eq!(date(ms), expect);
        }
    }

    #[test]
    fn progress_is_one_line_on_a_terminal_and_none_elsewhere() {
        let shown = |is_terminal| {
            let mut written = Vec::new();
            let mut progress = Progress::on(&mut written, is_terminal);
            ["1 of 2", "1 of 2", "2 of 2"].iter().for_each(|text| progress.show(text));
            drop(progress);
            String::from_utf8(written).unwrap()
        };
        assert_eq!(shown(true), "\r1 of 2\x1b[K\r2 of 2\x1b[K\r\x1b[K");
        assert_eq!(shown(false), "");
    }

    #[test]
    fn tables_line_up() {
        let rows = [["a".to_owned(), "1".to_owned()], ["longer".to_owned(), "2".to_owned()]];
        assert_eq!(table(["NAME", "N"], rows), "NAME    N\na       1\nlonger  2");
    }

    #[test]
    fn users_text_stays_text_in_every_format() {
        let name = "a\x1b[2J\n\u{202e}";
        assert_eq!(table(["NAME"], [[name.to_owned()]]), "NAME\na\\u001b[2J\\n\\u202e");
        assert_eq!(highlight("error: \x1b[2J", &tempfile::tempfile().unwrap()), r"error: \u001b[2J");
        for name in [name, "a\u{202e}b", "a\u{9b}b"] {
            let yaml = render(Format::Yaml, [name], &[name], String::new).ok().unwrap();
            assert_eq!(serde_saphyr::from_str::<Vec<String>>(&printable(&yaml)).unwrap(), [name]);
        }
    }

    #[test]
    fn thousands_are_separated() {
        assert_eq!([0, 999, 1000, 1_234_567].map(thousands), ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn verdicts_and_errors_are_coloured_only_on_a_terminal() {
        assert_eq!(coloured("degraded: a: b"), "\x1b[1;33mdegraded:\x1b[0m a: b");
        assert_eq!(coloured("stale: a"), "stale: a");
        assert_eq!(coloured("stale: a\nhealthy: b"), "stale: a\n\x1b[1;32mhealthy:\x1b[0m b");
        assert_eq!(highlight("error: a", &tempfile::tempfile().unwrap()), "error: a");
    }
}
