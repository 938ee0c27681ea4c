//! What is wrong with the examples and links of a page.

use std::ffi::OsString;

use clap::error::ErrorKind;
use perennial_commands::args::CommandLine;
use perennial_config::Loader;
use perennial_config::job_file::JobFile;

use crate::page::{Page, Part};

/// Programs whose commands are checked.
const PROGRAMS: [&str; 2] = ["perennial ", "flink "];

/// Keys at the top of YAML for Kubernetes and Compose.
const OF_OTHERS: [&str; 2] = ["apiVersion:", "services:"];

/// Placeholders that are no plain words for the parser, and what stands for them.
const PLACEHOLDERS: [(&str, &str); 3] =
    [("ID", "00000000000000000000000000000001"), ("N", "2"), ("$gateway", "127.0.0.1")];

/// One line for each fault: page, line, and what is wrong.
pub(crate) fn faults(page: &Page) -> Vec<String> {
    let mut faults = Vec::new();
    let name = page.path.strip_prefix(crate::root()).unwrap_or(&page.path).display();
    for (line, part) in &page.parts {
        let found = match part {
            Part::Code { language, text } if language == "console" => refused_commands(text),
            Part::Code { language, text } if language == "yaml" => refused_options(&name.to_string(), *line, text),
            Part::Link(to) => dead_link(page, to).into_iter().map(|fault| (0, fault)).collect(),
            Part::Code { .. } | Part::Heading(_) => Vec::new(),
        };
        let fault = |(below, fault)| format!("{name}:{}: {fault}", line + below);
        faults.extend(found.into_iter().map(fault));
    }
    faults
}

/// The commands in a block that the command line does not take, with their lines in it.
fn refused_commands(text: &str) -> Vec<(usize, String)> {
    let refused = |(line, command): (usize, String)| Some((line, format!("`{command}`: {}", refusal(&command)?)));
    commands(text).into_iter().filter_map(refused).collect()
}

/// The commands of our programs in a block. What goes on behind a backslash is one.
fn commands(text: &str) -> Vec<(usize, String)> {
    let (mut commands, mut begun) = (Vec::new(), None);
    for (line, text) in (1..).zip(text.lines()) {
        let (line, start) = begun.take().unwrap_or((line, String::new()));
        match text.strip_suffix('\\') {
            Some(part) => begun = Some((line, start + part)),
            None => commands.push((line, start + text)),
        }
    }
    commands.retain(|(_, command)| PROGRAMS.iter().any(|program| command.starts_with(program)));
    commands
}

/// What the command line has against a command.
fn refusal(command: &str) -> Option<String> {
    let Some(words) = words(command) else { return Some("a quote is not closed".to_owned()) };
    let error = match CommandLine::read(words) {
        Ok(line) => return line.warnings().pop(),
        Err(error) => error,
    };
    let is_answer = matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion);
    let text = error.to_string();
    let problem = text.lines().take_while(|line| !line.is_empty()).map(str::trim);
    (!is_answer).then(|| problem.collect::<Vec<_>>().join(" "))
}

/// The words behind the program's name, as a shell gives them to it.
fn words(command: &str) -> Option<Vec<OsString>> {
    let mut command = command.to_owned();
    while let Some((start, rest)) = command.split_once("$(") {
        let (_, end) = rest.split_once(')')?;
        command = format!("{start}WORD{end}");
    }
    let words = shlex::split(&command)?.into_iter().skip(1).take_while(|word| !is_operator(word));
    let word =
        |word: String| PLACEHOLDERS.iter().find(|(name, _)| *name == word).map_or(word, |(_, value)| (*value).into());
    Some(words.map(|text| word(text).into()).collect())
}

/// Whether the shell ends the command here, or redirects it.
fn is_operator(word: &str) -> bool {
    let redirection = word.trim_start_matches(|c: char| c.is_ascii_digit() || c == '&');
    ["|", "||", "&", "&&", ";"].contains(&word) || redirection.starts_with(['<', '>'])
}

/// What is wrong with a configuration that begins below this line of a page.
fn refused_options(page: &str, line: usize, text: &str) -> Vec<(usize, String)> {
    if text.lines().any(|line| OF_OTHERS.iter().any(|key| line.starts_with(key))) {
        return Vec::new();
    }
    // So that the texts name lines of the page.
    let text = "\n".repeat(line) + text;
    if text.lines().any(|line| line.starts_with("artifact:") || line.starts_with("sql:")) {
        return Vec::from_iter(JobFile::parse(page, text.as_bytes()).err().map(|error| (0, error.to_string())));
    }
    let mut loader = Loader::new();
    loader.file(page, &text);
    let faults: Vec<String> = match loader.finish() {
        Ok(loaded) => loaded.unknown.iter().map(ToString::to_string).collect(),
        Err(errors) => errors.errors.iter().map(ToString::to_string).collect(),
    };
    faults.into_iter().map(|fault| (0, fault)).collect()
}

/// Why a link leads nowhere. Addresses of other sites are not asked.
fn dead_link(page: &Page, to: &str) -> Option<String> {
    if to.contains("://") || to.starts_with("mailto:") {
        return None;
    }
    let (path, heading) = to.split_once('#').unwrap_or((to, ""));
    let other = (!path.is_empty()).then(|| page.path.with_file_name(path));
    if other.as_ref().is_some_and(|other| !other.exists()) {
        return Some(format!("no file is at `{to}`"));
    }
    let has_heading = match other {
        _ if heading.is_empty() => true,
        Some(other) => Page::read(other).has_heading(heading),
        None => page.has_heading(heading),
    };
    (!has_heading).then(|| format!("no heading is at `{to}`"))
}
