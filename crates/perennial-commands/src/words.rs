//! Flink's options of one dash and several letters, as users have them in their scripts: `run -detached`, `run -cm CLAIM`. Flink takes one dash for two.
//!
//! The parser of the command line takes `-cm` for `-c m`. So they are replaced before it sees them, but only where the command itself is still
//! spoken to: what follows an artifact, or `--`, belongs to the job.

use std::ffi::OsString;

use clap::{Arg, Command};

/// By command, short names that Flink has beside the long ones.
const OF_FLINK: [(&str, &str, &str); 10] = [
    ("run", "-cm", "--claimMode"),
    ("run", "-rm", "--restoreMode"),
    ("run", "-sae", "--shutdownOnAttachedExit"),
    ("standalone-job", "-jid", "--job-id"),
    ("standalone-job", "-cm", "--claimMode"),
    ("standalone-job", "-c", "--configDir"),
    ("standalone-job", "-h", "--host"),
    ("jobmanager", "-c", "--configDir"),
    ("jobmanager", "-h", "--host"),
    ("taskmanager", "-c", "--configDir"),
];

/// Commands whose words after the first that is no option are a job's.
const WITH_A_JOB: [&str; 3] = ["run", "info", "standalone-job"];

/// Words that Flink's scripts take before their options, and that change nothing, each with its commands.
const SCRIPT_WORDS: [(&str, &[&str]); 4] =
    [("start", &PROCESSES), ("start-foreground", &PROCESSES), ("cluster", &["jobmanager"]), ("local", &["jobmanager"])];

const PROCESSES: [&str; 4] = ["jobmanager", "taskmanager", "standalone-job", "history-server"];

fn is_script_word(command: &str, word: &str, follows_command: bool) -> bool {
    // After other words, `start` may be the first argument of a job.
    let may_be_of_job = WITH_A_JOB.contains(&command) && word == "start" && !follows_command;
    !may_be_of_job && SCRIPT_WORDS.iter().any(|(known, commands)| *known == word && commands.contains(&command))
}

/// The same command line with the names that options have here, and without [`SCRIPT_WORDS`]. `parser` is its definition.
pub(crate) fn with_ours(arguments: Vec<OsString>, mut parser: Command) -> Vec<OsString> {
    let is_flinks = |word: &str| {
        long_name(word).is_some()
            || OF_FLINK.iter().any(|(_, flinks, _)| *flinks == word)
            || SCRIPT_WORDS.iter().any(|(known, _)| *known == word)
    };
    if !arguments.iter().any(|word| word.to_str().is_some_and(is_flinks)) {
        return arguments;
    }
    parser.build();
    let (mut at, mut words, mut known) = (&parser, arguments.into_iter(), Vec::new());
    while let Some(word) = words.next() {
        let text = word.to_string_lossy().into_owned();
        if is_script_word(at.get_name(), &text, known.last().is_some_and(|last: &OsString| last == at.get_name())) {
            continue;
        }
        if !text.starts_with('-') {
            known.push(word);
            match at.find_subcommand(&text) {
                Some(command) => at = command,
                None if WITH_A_JOB.contains(&at.get_name()) => break,
                None => {}
            }
            continue;
        }
        // Where words of a job may follow, the parser takes `-Dkey=value` for the first of them.
        if let Some(option) = text.strip_prefix("-D").filter(|option| !option.is_empty()) {
            known.extend(["-D".into(), option.into()]);
            continue;
        }
        let short = OF_FLINK.iter().find(|(command, flinks, _)| *command == at.get_name() && *flinks == text);
        // Without a host behind it, it asks for help.
        let has_value = words.as_slice().first().is_some_and(|next| !next.to_string_lossy().starts_with('-'));
        let short = short.filter(|_| text != "-h" || has_value);
        let long = long_name(&text).map(|name| format!("--{name}"));
        let long = long
            .filter(|long| at.get_arguments().any(|option| is_named(option, long.split('=').next().unwrap_or(long))));
        let ours = short.map(|(.., ours)| (*ours).to_owned()).or(long);
        let is_ours = ours.is_none();
        let text = ours.unwrap_or(text);
        let takes_next = at.get_arguments().any(|option| is_named(option, &text) && takes_value(option));
        known.push(if is_ours { word } else { text.clone().into() });
        if takes_next {
            known.extend(words.next());
        }
        if text == "--" {
            break;
        }
    }
    known.extend(words);
    known
}

/// The values of `-D` before the last name of a command. clap drops them if another `-D` follows that name.
pub(crate) fn options_before_command(words: &[OsString], parser: &Command) -> Vec<String> {
    let mut words = words.iter().map(|word| word.to_string_lossy());
    let (mut at, mut options, mut count) = (parser, Vec::new(), 0);
    while let Some(word) = words.next() {
        if word == "-D" {
            options.extend(words.next().map(String::from));
        } else if parser.get_arguments().any(|option| is_named(option, &word) && takes_value(option)) {
            words.next();
        } else if let Some(command) = at.find_subcommand(&*word) {
            (at, count) = (command, options.len());
        } else if !word.starts_with('-') {
            break;
        }
    }
    options.truncate(count);
    options
}

/// Turns `help COMMAND` into `COMMAND --help`. clap's own `help` command would shadow a job of that name, as in `savepoint help`.
pub(crate) fn with_help_flag(mut words: Vec<OsString>, parser: &Command) -> Vec<OsString> {
    let Some(at) = words.iter().position(|word| word == "help") else { return words };
    let before = || words.iter().take(at);
    let command = before().fold(parser, |command, word| command.find_subcommand(word).unwrap_or(command));
    let is_value = before().next_back().is_some_and(|word| word.to_string_lossy().starts_with('-'));
    if command.is_subcommand_required_set() && !is_value {
        words.remove(at);
        words.push("--help".into());
    }
    words
}

/// Leaves `-o` and `--output` after the artifact of `run` to the job: many jobs take `--output` as their first argument.
pub(crate) fn with_job_output(mut words: Vec<OsString>, parser: &Command) -> Vec<OsString> {
    let Some(run) = parser.find_subcommand("run") else { return words };
    let (mut positionals, mut is_value) = (0, false);
    for (at, word) in words.iter().enumerate() {
        let word = word.to_string_lossy();
        if std::mem::take(&mut is_value) {
            continue;
        }
        if !word.starts_with('-') {
            // The command, then the artifact.
            positionals += 1;
            if (positionals == 1 && word != "run") || positionals > 2 {
                break;
            }
            continue;
        }
        let name = if word.starts_with("--") { word.split('=').next() } else { word.get(..2) };
        let options = || parser.get_arguments().chain(run.get_arguments());
        // After the artifact, clap takes a word such as `-p4` for the first argument of the job.
        let is_short = |letter| options().any(|option| option.get_short() == Some(letter));
        if positionals == 2 && !word.starts_with("--") && !word.chars().skip(1).all(is_short) {
            break;
        }
        let Some(option) = options().find(|option| name.is_some_and(|name| is_named(option, name))) else { break };
        if positionals == 2 && option.get_id() == "format" {
            words.insert(at, "--".into());
            break;
        }
        is_value = takes_value(option) && name == Some(&*word);
    }
    words
}

/// What a word may name with one dash: `-detached`, but neither `-d` nor `--detached`.
fn long_name(word: &str) -> Option<&str> {
    word.strip_prefix('-').filter(|name| name.len() > 1 && !name.starts_with('-'))
}

/// Whether a word is this option and nothing else: `-p`, but not `-p4` or `--parallelism=4`.
fn is_named(option: &Arg, word: &str) -> bool {
    match (word.strip_prefix("--"), word.strip_prefix('-')) {
        (Some(long), _) => option.get_long_and_visible_aliases().is_some_and(|names| names.contains(&long)),
        (None, Some(short)) => option.get_short().is_some_and(|name| short.chars().eq([name])),
        (None, None) => false,
    }
}

fn takes_value(option: &Arg) -> bool {
    option.get_action().takes_values() && !option.is_require_equals_set()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn flinks_options_get_our_names_and_a_jobs_words_stay() {
        let job = "1".repeat(32);
        for (flinks, ours) in [
            ("list -r", "list -r"),
            ("list -all", "list --all"),
            (
                "run -d -s /s -restoreMode CLAIM -parallelism 2 ./job -all",
                "run -d -s /s --restoreMode CLAIM --parallelism 2 ./job -all",
            ),
            ("run -class words -p4 -Drest.port=1 ./job", "run --class words -p4 -D rest.port=1 ./job"),
            ("stop -drain -savepointPath=/s JOB", "stop --drain --savepointPath=/s JOB"),
            ("savepoint -type NATIVE -detached JOB /s", "savepoint --type NATIVE --detached JOB /s"),
            ("stop -type canonical -p /s JOB", "stop --type canonical -p /s JOB"),
            ("checkpoint -full JOB", "checkpoint --full JOB"),
            ("run -s /s -cm claim -p 4 ./job -cm x -sae", "run -s /s --claimMode claim -p 4 ./job -cm x -sae"),
            ("-m h:1 run -c -cm ./job", "-m h:1 run -c -cm ./job"),
            ("standalone-job -jid JOB --jars a -jid 7", "standalone-job --job-id JOB --jars a --job-id 7"),
            ("standalone-job --jars a x -jid 7", "standalone-job --jars a x -jid 7"),
            ("run -- ./job -sae", "run -- ./job -sae"),
            ("standalone-job -Drest.port=1 -j words -Dx", "standalone-job -D rest.port=1 -j words -D x"),
            ("standalone-job -j words x -Dy=z", "standalone-job -j words x -Dy=z"),
            ("jobmanager -h jm -r 80", "jobmanager --host jm -r 80"),
            ("jobmanager -h", "jobmanager -h"),
            (
                "standalone-job -c /conf -h jm -j words -h x",
                "standalone-job --configDir /conf --host jm -j words --host x",
            ),
        ] {
            let line = flinks.replace("JOB", &job);
            let words = with_ours(line.split(' ').map(OsString::from).collect(), crate::args::Cli::command());
            let line: Vec<_> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
            assert_eq!(line.join(" "), ours.replace("JOB", &job), "{flinks}");
        }
    }
}
