//! `perennial config`: options, their values and their meaning.

use std::path::Path;

use anyhow::Context;
use perennial_config::{LoadErrors, Loader};
use perennial_types::config::{AnyOption, Origin, options, shown};
use perennial_types::{Configuration, WarningKind};
use serde_json::{Value, json};

use crate::args::{ConfigCommand, Format};
use crate::failure::{Exit, Failure};
use crate::settings::{self, read_text, unserved_places};
use crate::{bind, output};

pub(crate) fn run(command: ConfigCommand, config: &Configuration) -> Result<(), Failure> {
    match command {
        ConfigCommand::Show { origin, output } => show(config, origin, output.format),
        ConfigCommand::Check { file } => check(&file),
        ConfigCommand::List { pattern, output } => list(&pattern.unwrap_or_default(), output.format),
        ConfigCommand::Explain { key } => explain(config, &key),
    }
}

/// Tells all that is wrong with a file, as the process that is given it would.
pub(crate) fn check(file: &Path) -> Result<(), Failure> {
    let text = read_text(file).with_context(|| format!("cannot read {}", file.display()));
    let text = text.map_err(|error| Failure::of_file(Exit::Failed, error))?;
    let mut loader = Loader::new();
    loader.file(&file.display().to_string(), &text);
    let wrong = |errors| {
        Failure::new(Exit::Usage, errors).hint("perennial config explain KEY shows which values an option accepts")
    };
    let loaded = loader.finish().map_err(wrong)?;
    loaded.warnings.iter().for_each(|warning| WarningKind::NoEffect.warning(warning).print());
    // A process starts without them. Whoever has a file checked wants to know.
    if !loaded.unknown.is_empty() {
        return Err(wrong(LoadErrors { errors: loaded.unknown.into_iter().map(Into::into).collect() }));
    }
    let places = unserved_places(&loaded.config);
    if !places.is_empty() {
        return Err(Failure::new(Exit::Usage, anyhow::anyhow!(places.join("\n"))));
    }
    // In the image, the bind addresses are among the defaults.
    let mut of_process = settings::defaults()?;
    settings::add_file(&mut of_process, file, &text);
    bind::check(&of_process.finish().map_err(wrong)?.config)?;
    let verdict = match loaded.warnings.len() {
        0 => "nothing is wrong".to_owned(),
        count => format!("valid with {}", output::counted(count as u64, "warning")),
    };
    output::line(format_args!("{}: {verdict}, options set: {}", file.display(), loaded.config.overrides().len()))
}

/// Prints the options with this text in their key or meaning.
fn list(pattern: &str, format: Format) -> Result<(), Failure> {
    let pattern = pattern.to_lowercase();
    let matches =
        |option: &&AnyOption| [option.key, option.doc].iter().any(|text| text.to_lowercase().contains(&pattern));
    let found: Vec<&AnyOption> = options::all().filter(matches).collect();
    if found.is_empty() {
        let error = anyhow::anyhow!("no option has `{pattern}` in its name or description");
        return Err(Failure::new(Exit::NotFound, error).hint("perennial config list shows all options"));
    }
    let answer = found.iter().map(|option| {
        json!({ "key": option.key, "default": option.default, "form": option.expected, "meaning": option.doc })
    });
    let answer: Vec<Value> = answer.collect();
    output::show(format, found.iter().map(|option| option.key), &answer, || {
        let rows = found.iter().map(|option| [option.key.to_owned(), written(option.default), option.doc.to_owned()]);
        output::table(["OPTION", "DEFAULT", "DESCRIPTION"], rows)
    })
}

/// Prints every option with its effective value; as a table in the syntax of a configuration file.
fn show(config: &Configuration, origin: bool, format: Format) -> Result<(), Failure> {
    let origin = origin || format == Format::Wide;
    let options = config.effective().map(|(option, value, from)| {
        let mut entry = json!({ "key": option.key, "value": shown(option.key, value) });
        if let Some(entry) = entry.as_object_mut().filter(|_| origin) {
            entry.insert("origin".to_owned(), json!(from.to_string()));
        }
        entry
    });
    let options: Vec<Value> = options.collect();
    output::show(format, config.effective().map(|(option, ..)| option.key), &options, || {
        let line = |(option, value, from): (&AnyOption, &str, &Origin)| {
            (format!("{}: {}", option.key, written(&shown(option.key, value))), from.to_string())
        };
        let lines: Vec<(String, String)> = config.effective().map(line).collect();
        let width = lines.iter().map(|(line, _)| line.chars().count()).max().unwrap_or_default();
        let line = |(line, from)| if origin { format!("{line:width$}  # {from}") } else { line };
        lines.into_iter().map(line).collect::<Vec<_>>().join("\n")
    })
}

/// Prints what an option means.
fn explain(config: &Configuration, key: &str) -> Result<(), Failure> {
    if let Some(explanation) = perennial_config::built_in(key) {
        return output::line(format_args!("{key}\n  {explanation}"));
    }
    let Some((option, value, origin)) = config.effective().find(|(option, ..)| option.key == key) else {
        let hint = match options::nearest(key) {
            Some(near) => format!("perennial config explain {near}"),
            None => "perennial config show lists every option".to_owned(),
        };
        return Err(Failure::new(Exit::NotFound, anyhow::anyhow!("there is no option {key}")).hint(hint));
    };
    output::line(format_args!("{}\n  {}\n", option.key, option.doc))?;
    output::line(format_args!("Accepts:  {}\nDefault:  {}", option.expected, written(option.default)))?;
    output::line(format_args!("Value:    {}  # {origin}", written(&shown(option.key, value))))
}

/// A value as a configuration file has to hold it.
fn written(value: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || " ./_-+,;=:".contains(c);
    let safe = value.chars().all(plain)
        && value.trim_start_matches('-').starts_with(|c: char| c.is_ascii_alphanumeric() || c == '/')
        && !value.contains(": ")
        && !value.contains(" #")
        && !value.ends_with([':', ' ']);
    match value {
        "" => "~".to_owned(),
        value if safe => value.to_owned(),
        value => format!("'{}'", value.replace('\'', "''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is shown is a configuration file with the same values.
    #[test]
    fn shown_values_can_be_loaded_again() {
        let mut config = Configuration::new();
        for value in
            ["plain", "a b", "it's", "a: b", "x #y", "", "- no list", "{no: map}", "a:1,b:2", "1.20", "*", "true"]
        {
            config.set("pipeline.name", value, Origin::Flag(String::new())).unwrap();
            let mut loader = Loader::new();
            loader.file("shown", &format!("pipeline.name: {}\n", written(value)));
            let loaded = loader.finish().unwrap_or_else(|error| panic!("{value:?}: {error}")).config;
            let shown = |config: &Configuration| {
                config.effective().find(|(option, ..)| option.key == "pipeline.name").unwrap().1.to_owned()
            };
            assert_eq!(shown(&loaded), shown(&config), "{value:?}");
        }
    }

    #[test]
    fn a_file_in_utf16_is_checked() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "\u{feff}rest.port: none\r\n";
        std::fs::write(&file, Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        let failure = check(file.path()).unwrap_err().to_string();
        assert!(failure.contains("rest.port"), "{failure}");
    }
}
