//! `docs/cli.md`, made from the definition of the command line.

use clap::builder::PossibleValue;
use clap::{Arg, Command, ValueEnum};
use perennial_commands::args::{Format, GROUPS, definition, examples};

/// The whole page.
pub(crate) fn page() -> String {
    let definition = definition();
    let exit_codes = definition.get_after_help().map(ToString::to_string).unwrap_or_default();
    let mut page = format!(
        "# Command line\n\n\
         <!-- Generated: UPDATE_DOCS=1 cargo test -p perennial-commands --test pages -->\n\n\
         `perennial COMMAND` runs the processes of a cluster and manages a cluster. Flink's command lines work as they are, long\n\
         flags with one dash included. Results go to standard output, everything else to standard error. `--help` after a\n\
         command shows what this page says.\n\n\
         {}\n\
         ## Global flags\n\n{}\n\
         [Configuration](configuration.md) lists the keys for `-D`. A command warns about a global flag that it does not use, and its\n\
         help omits the flag. Commands that start no process silently ignore such a flag in front of their name, where an alias puts it.\n\
         Environment variables give no warning.\n\n\
         ## Output formats\n\n\
         Commands with `-o FORMAT`, or `--output FORMAT`, support these formats:\n\n{}\n\
         For `run`, the flag must precede the artifact. Verdicts and errors are coloured on a terminal, unless `NO_COLOR` is set.\n\n\
         ## Exit codes\n\n{}",
        overview(&definition),
        table_of_arguments(definition.get_arguments()),
        table_of_formats(),
        table_of_exit_codes(&exit_codes)
    );
    for (subject, names) in GROUPS {
        page += &format!("\n## {subject}\n");
        page.extend(names.iter().map(|name| section(named(&definition, name), "", 3)));
    }
    page + "\nNext: [operations](operations.md), [troubleshooting](troubleshooting.md).\n"
}

/// Every command with its meaning.
fn overview(definition: &Command) -> String {
    let all = definition.get_subcommands().filter(|command| !command.is_hide_set());
    let listed = |name: &str| GROUPS.iter().any(|(_, names)| names.contains(&name));
    assert_eq!(all.map(Command::get_name).find(|name| !listed(name)), None, "no subject has this command");
    let mut table = "| Subject | Command | Description |\n| --- | --- | --- |\n".to_owned();
    for (subject, names) in GROUPS {
        for (at, name) in names.iter().enumerate() {
            let subject = if at == 0 { subject } else { "" };
            table += &format!("| {subject} | [`{name}`](#{name}) | {} |\n", cell(&about(named(definition, name))));
        }
    }
    table
}

fn named<'a>(definition: &'a Command, name: &str) -> &'a Command {
    definition.find_subcommand(name).unwrap_or_else(|| panic!("there is no command {name}"))
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// A command, and below it its own commands. `above` are the words before its name.
fn section(command: &Command, above: &str, depth: usize) -> String {
    let name = format!("{above}{}", command.get_name());
    let mut text = format!("\n{} {name}\n\n{}.\n", "#".repeat(depth), about(command));
    let aliases: Vec<String> = command.get_visible_aliases().map(|alias| format!("`{alias}`")).collect();
    if !aliases.is_empty() {
        text += &format!("\nAlias: {}.\n", aliases.join(" or "));
    }
    if !command.is_subcommand_required_set() {
        text += &format!("\n{}\n", usage(command, &name));
    }
    let shown = command.get_arguments().filter(|argument| !argument.is_hide_set() && !is_format(argument));
    let (arguments, flags): (Vec<&Arg>, Vec<&Arg>) = shown.partition(|argument| argument.is_positional());
    if !(arguments.is_empty() && flags.is_empty()) {
        text += &format!("\n{}", table_of_arguments(arguments.into_iter().chain(flags)));
    }
    let lines = examples(command);
    if !command.is_subcommand_required_set() && !lines.is_empty() {
        text += &format!("\n```console\n{}\n```\n", lines.join("\n"));
    }
    text.extend(command.get_subcommands().map(|below| section(below, &format!("{name} "), depth + 1)));
    text
}

/// The flag `-o` of most commands, which the page explains once.
fn is_format(argument: &Arg) -> bool {
    argument.get_id() == "format"
}

/// How the words of a command follow each other.
fn usage(command: &Command, name: &str) -> String {
    let usage = command.clone().bin_name(format!("perennial {name}")).render_usage().to_string();
    let mut flags = command.get_arguments().filter(|argument| !argument.is_positional() && !argument.is_hide_set());
    let options = match (command.get_arguments().any(is_format), flags.any(|flag| !is_format(flag))) {
        (true, false) => "[-o FORMAT]",
        (true, true) => "[OPTIONS] [-o FORMAT]",
        (false, _) => "[OPTIONS]",
    };
    let usage = usage.trim_start_matches("Usage:").replace("[OPTIONS]", options);
    usage.lines().map(|line| format!("`{}`", line.trim())).collect::<Vec<_>>().join(" or\n")
}

fn table_of_formats() -> String {
    let formats = Format::value_variants().iter().filter_map(Format::to_possible_value);
    let help = |format: &PossibleValue| format.get_help().map(ToString::to_string).unwrap_or_default();
    let rows = formats.map(|format| format!("| `{}` | {} |\n", format.get_name(), help(&format)));
    "| Format | Description |\n| --- | --- |\n".to_owned() + &rows.collect::<String>()
}

fn table_of_arguments<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let row =
        |argument| format!("| {} | {} | {} |\n", cell(&names(argument)), default(argument), cell(&meaning(argument)));
    "| Argument | Default | Description |\n| --- | --- | --- |\n".to_owned() + &arguments.map(row).collect::<String>()
}

/// Every name of a flag, with its value; of an argument the word for it.
fn names(argument: &Arg) -> String {
    let short = argument.get_short().map(|name| format!("`-{name}`"));
    let long = argument.get_long_and_visible_aliases().unwrap_or_default();
    let names: Vec<String> = short.into_iter().chain(long.into_iter().map(|name| format!("`--{name}`"))).collect();
    let value = takes_value(argument).then(|| argument.get_value_names().unwrap_or_default().join(" "));
    let value = value.filter(|value| !value.is_empty()).map(|value| format!("`{value}`"));
    [names.join(", ")].into_iter().filter(|names| !names.is_empty()).chain(value).collect::<Vec<_>>().join(" ")
}

fn default(argument: &Arg) -> String {
    let values = argument.get_default_values().iter().map(|value| format!("`{}`", value.to_string_lossy()));
    if argument.is_hide_default_value_set() { String::new() } else { values.collect::<Vec<_>>().join(", ") }
}

/// The help, the words that a value may be, and the variable that says the same.
fn meaning(argument: &Arg) -> String {
    let mut text = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let values = if takes_value(argument) { argument.get_possible_values() } else { Vec::new() };
    let values: Vec<String> = values.iter().map(|value| format!("`{}`", value.get_name())).collect();
    if !values.is_empty() {
        text += &format!(" ({})", values.join(", "));
    }
    if let Some(variable) = argument.get_env() {
        text += &format!(". Also the environment variable `{}`", variable.to_string_lossy());
    }
    text
}

fn takes_value(argument: &Arg) -> bool {
    argument.get_action().takes_values()
}

/// The codes stand in two columns in the help.
fn table_of_exit_codes(text: &str) -> String {
    let codes = text.lines().skip(1).flat_map(|line| line.trim().split("   ")).map(str::trim);
    let mut codes: Vec<(&str, &str)> = codes.filter_map(|code| code.split_once(' ')).collect();
    codes.sort_by_key(|(code, _)| code.parse::<u8>().expect("a code is a number"));
    let rows = codes.into_iter().map(|(code, meaning)| format!("| {code} | {meaning} |\n"));
    "| Code | Description |\n| --- | --- |\n".to_owned() + &rows.collect::<String>()
}

/// Text that does not end its cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}
