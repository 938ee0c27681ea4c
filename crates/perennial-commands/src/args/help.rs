//! The parts of `--help` that clap does not derive: groups of commands, examples and exit codes.

use std::fmt::Write;

use clap::Command;

use super::examples::EXAMPLES;

/// The headings of `perennial --help` and of `docs/cli.md`, with their commands.
pub const GROUPS: [(&str, &[&str]); 7] = [
    ("Getting started", &["demo", "sql", "new"]),
    (
        "Jobs",
        &[
            "run",
            "deploy",
            "deployment",
            "list",
            "job",
            "exceptions",
            "cancel",
            "stop",
            "savepoint",
            "checkpoint",
            "rescale",
            "info",
            "chaos",
        ],
    ),
    ("Processes", &["jobmanager", "taskmanager", "standalone-job", "history-server"]),
    ("The cluster", &["status", "health", "tm", "log", "debug"]),
    ("The JobManager group", &["member", "maintenance", "raft", "endpoint", "backup", "snapshot", "recover"]),
    ("Security", &["tls", "token"]),
    ("Configuration and tools", &["config", "completion", "man", "version"]),
];

const EXIT_CODES: &str = "Exit codes:
  0 done                                    1 failed
  2 wrong usage                             3 no leader, or no reachable JobManager: try again
  4 not allowed, or unusable certificates   5 not found, such as a job or a file
  6 refused                                 7 timed out; the cluster may still finish it
  8 the job ended FAILED                    9 the cluster is reachable but degraded
  10 a scenario was inconclusive (chaos)    11 a scenario could not be carried out (chaos)
  130 interrupted";

/// Completes the help of `perennial` and of all its commands.
pub(super) fn complete(root: Command) -> Command {
    let template = overview(&root);
    root.help_template(template).after_help(EXIT_CODES).mut_subcommands(|command| {
        let command = with_examples(command, "");
        let examples = command.get_after_help().map(|examples| format!("{examples}\n\n")).unwrap_or_default();
        command.after_help(examples + EXIT_CODES)
    })
}

/// The command lines that the help of a command shows as examples.
pub fn examples(command: &Command) -> Vec<String> {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default().replace("\\\n", "");
    text.lines().map(str::trim).filter(|line| line.starts_with("perennial ")).map(str::to_owned).collect()
}

/// A command that has examples in its definition keeps them. A command with subcommands also shows the first example of each.
fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let command = command.mut_subcommands(|subcommand| with_examples(subcommand, &path));
    let own = EXAMPLES.iter().filter(|(name, _)| *name == path.trim_start());
    let mut lines: Vec<String> = own.map(|(name, rest)| format!("perennial {name} {rest}")).collect();
    lines.extend(command.get_subcommands().filter_map(|subcommand| examples(subcommand).into_iter().next()));
    if lines.is_empty() || command.get_after_help().is_some() {
        return command;
    }
    let heading = if lines.len() == 1 { "Example:" } else { "Examples:" };
    command.after_help(lines.iter().fold(heading.to_owned(), |text, line| text + "\n  " + line.trim_end()))
}

/// The template of `perennial --help`. clap can list commands only under a single heading.
fn overview(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or_default();
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let summary = about.split([';', ':']).next().unwrap_or_default();
            _ = writeln!(text, "  {literal}{:width$}{literal:#}  {summary}", command.get_name());
        }
    }
    text += "\n`perennial help COMMAND` shows the flags of a command, with examples.\n";
    text + &format!("\n{header}Global flags:{header:#}\n{{options}}{{after-help}}")
}
