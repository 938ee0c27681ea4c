//! The global flags that a command cannot honour. Its help hides them, and using one gives a warning.
//!
//! They stay in the definition, because scripts pass them. Their environment variables are meant for all commands, and
//! give no warning.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};

use super::Global;

/// Flags that some commands do not use.
struct Unused {
    /// Each includes its subcommands.
    commands: &'static [&'static str],
    flags: &'static [Flag],
    reason: &'static str,
    /// Whether the flag gives no warning in front of the command, where an alias or a wrapper script puts it for all commands. That is
    /// only safe if the command starts no process.
    is_silent_in_front: bool,
}

/// The id of an argument, and its names for the warning.
type Flag = (&'static str, &'static str);

const ENDPOINTS: &[Flag] = &[("endpoints", "--endpoints (-m, --jobmanager)")];
const CONFIGURATION: &[Flag] = &[("config", "--config"), ("config_dir", "--configDir"), ("options", "-D")];

/// The first matching row applies.
const UNUSED: [Unused; 10] = [
    Unused {
        commands: &["taskmanager"],
        flags: ENDPOINTS,
        reason: "a TaskManager registers at the RPC ports of the JobManagers\nhint: list their addresses with -D \
            taskmanager.jobmanagers=HOST:6123,…",
        is_silent_in_front: false,
    },
    Unused {
        commands: &["jobmanager", "standalone-job"],
        flags: ENDPOINTS,
        reason: "this command starts a JobManager\nhint: set its own address with --host and --webui-port, and its Raft \
             peers with -D jobmanager.raft.peers=…",
        is_silent_in_front: false,
    },
    Unused {
        commands: &["history-server"],
        flags: ENDPOINTS,
        reason: "this command reads archives and does not contact a cluster\nhint: set -D historyserver.archive.fs.dir=DIR",
        is_silent_in_front: false,
    },
    Unused {
        commands: &["chaos run"],
        flags: ENDPOINTS,
        reason: "this command starts its own cluster\nhint: test a running cluster with --cluster HOST:PORT,…",
        is_silent_in_front: false,
    },
    Unused {
        commands: &["demo", "chaos explore", "chaos replay"],
        flags: ENDPOINTS,
        reason: "this command starts its own cluster",
        is_silent_in_front: false,
    },
    Unused {
        commands: &["config"],
        flags: ENDPOINTS,
        reason: "this command reads the configuration of this machine\nhint: the web UI shows the configuration of a cluster",
        is_silent_in_front: true,
    },
    Unused {
        commands: &[
            "new",
            "info",
            "chaos",
            "backup list",
            "backup verify",
            "backup restore",
            "snapshot inspect",
            "snapshot restore",
            "recover",
            "tls",
            "token",
            "completion",
            "man",
            "version",
        ],
        flags: ENDPOINTS,
        reason: "this command does not contact a cluster",
        is_silent_in_front: true,
    },
    Unused {
        commands: &[
            "new",
            "chaos list",
            "chaos validate",
            "chaos check",
            "chaos report",
            "chaos doctor",
            "tls",
            "config check",
            "config list",
            "completion",
            "man",
            "version",
        ],
        flags: CONFIGURATION,
        reason: "this command does not depend on the configuration",
        is_silent_in_front: true,
    },
    Unused {
        commands: &["demo failover"],
        flags: &[("once", "--once")],
        reason: "this command kills the leader repeatedly\nhint: use --times 1 to kill it only once",
        is_silent_in_front: false,
    },
    Unused {
        commands: &["demo failover"],
        flags: &[("input", "--input")],
        reason: "this command generates its own input",
        is_silent_in_front: false,
    },
];

/// The flags that the command at `path`, such as `backup list`, does not use.
fn unused_by(path: &str) -> impl Iterator<Item = (Flag, &'static Unused)> {
    let includes =
        |command: &&str| path.strip_prefix(*command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '));
    let rows: Vec<&Unused> = UNUSED.iter().filter(|row| row.commands.iter().any(includes)).collect();
    rows.into_iter().flat_map(|row| row.flags.iter().map(move |flag| (*flag, row)))
}

/// Hides each global flag in the commands that do not use it.
pub(super) fn hide(root: Command) -> Command {
    let flags: Vec<Arg> = root.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect();
    root.mut_subcommands(|command| hide_in(command, "", &flags))
}

fn hide_in(command: Command, parent: &str, flags: &[Arg]) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let unused = flags.iter().filter(|flag| unused_by(path.trim_start()).any(|((id, _), _)| flag.get_id() == id));
    // clap does not propagate a global flag to a command that has one with the same id.
    let command = command.args(unused.map(|flag| flag.clone().hide(true)));
    command.mut_subcommands(|subcommand| hide_in(subcommand, &path, flags))
}

/// A warning for each flag that the command does not use. `matches` is the result of parsing `words`.
pub(super) fn warnings(matches: &ArgMatches, words: &[OsString]) -> Vec<String> {
    let levels = || std::iter::successors(matches.subcommand(), |(_, matches)| matches.subcommand());
    let path = levels().map(|(name, _)| name).collect::<Vec<_>>().join(" ");
    let mut seen = BTreeSet::new();
    let mut warnings = Vec::new();
    for ((id, names), row) in unused_by(&path).filter(|((id, _), _)| seen.insert(*id)) {
        let is_given = levels().any(|(_, matches)| is_on_command_line(matches, id));
        if is_given && !(row.is_silent_in_front && is_in_front(id, words)) {
            warnings.push(format!("`perennial {path}` ignores {names}: {}", row.reason));
        }
    }
    warnings
}

pub(super) fn is_on_command_line(matches: &ArgMatches, id: &str) -> bool {
    // `value_source` panics for an argument of another command.
    matches.ids().any(|present| present == id) && matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Whether a global flag precedes the name of the command.
pub(super) fn is_in_front(id: &str, words: &[OsString]) -> bool {
    let front = Global::augment_args(Command::new("perennial")).no_binary_name(true).allow_external_subcommands(true);
    front.try_get_matches_from(words).is_ok_and(|matches| is_on_command_line(&matches, id))
}
