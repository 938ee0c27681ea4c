//! Refuses flags that would have no effect.

use anyhow::{Result, bail, ensure};
use perennial_commands::args::{ChaosCommand, ChaosRun, Global};

use crate::scenario::Scenario;
use crate::sql::is_script;

/// Every command has the global flags. Values from the environment are meant for other commands too, and pass.
pub(crate) fn check_global(
    command: &ChaosCommand,
    global: &Global,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<()> {
    let is_flag = |name, value: Option<String>| value.is_some() && value != variable(name);
    ensure!(
        !is_flag("PERENNIAL_ENDPOINTS", (!global.endpoints.is_empty()).then(|| global.endpoints.join(","))),
        "`perennial chaos` does not use --endpoints; to test a running cluster, use `perennial chaos run --cluster`"
    );
    if matches!(command, ChaosCommand::Run(_) | ChaosCommand::Explore(_) | ChaosCommand::Replay { .. }) {
        return Ok(());
    }
    let [config, directory] =
        [&global.config, &global.config_dir].map(|path| Some(path.as_ref()?.display().to_string()));
    let given = [
        ("--config", is_flag("PERENNIAL_CONFIG", config)),
        ("--configDir", is_flag("PERENNIAL_CONF_DIR", directory)),
        ("-D", !global.options.is_empty()),
    ];
    match given.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => bail!("this command runs no job, so it does not use {flag}"),
        None => Ok(()),
    }
}

/// `scenarios` is empty if they are generated later.
pub(crate) fn check_run(options: &ChaosRun, scenarios: &[Scenario]) -> Result<()> {
    let workload = &options.workload;
    let reads_sink = |scenario: &Scenario| scenario.file.sink.is_some();
    if workload.job.as_deref().is_some_and(is_script) {
        ensure!(workload.name == "chaos", "a SQL script is a single job, so it does not use --job-classname");
        ensure!(workload.args.is_empty(), "a SQL script takes no arguments");
        ensure!(
            options.committed.is_some() || !scenarios.iter().any(reads_sink),
            "a SQL job writes to temporary tables, which the scenario's `sink` cannot read; use --committed"
        );
    }
    let compares = workload.upsert_key.is_some() || workload.tolerance.is_some() || workload.at_least_once;
    ensure!(
        !compares || workload.check.is_none() || options.committed.is_some() || scenarios.iter().any(reads_sink),
        "--check replaces the comparison, so --upsert-key, --tolerance and --at-least-once have no effect"
    );
    let uses_release = |it: &Scenario| it.file.cluster.released || it.text.to_lowercase().contains("released");
    ensure!(
        options.released.is_none() || scenarios.iter().any(uses_release),
        "none of these scenarios uses --released"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use perennial_commands::args::{Cli, Command};

    use super::*;
    use crate::scenario::find;

    fn check(line: &str) -> Result<()> {
        let cli = Cli::read(line.split(' ').map(Into::into).collect())?;
        let Command::Chaos { command } = cli.command else { bail!("not a chaos command") };
        check_global(&command, &cli.global, |name| std::env::var(name).ok())?;
        let ChaosCommand::Run(options) = command else { return Ok(()) };
        check_run(&options, &find(options.scenarios.first().map_or("tour", String::as_str))?)
    }

    #[test]
    fn a_flag_without_effect_is_refused() {
        for (line, expected) in [
            ("chaos run -m elsewhere:1", "--cluster"),
            ("chaos list -D a=b", "-D"),
            ("chaos check run --config other.yaml", "--config"),
            ("chaos doctor --configDir other", "--configDir"),
            ("chaos run --job a.sql -c other", "--job-classname"),
            ("chaos run --job a.sql -- --out x", "no arguments"),
            ("chaos run --job a --check true --at-least-once", "no effect"),
            ("chaos run tour --released old", "--released"),
        ] {
            assert!(check(line).is_err_and(|error| error.to_string().contains(expected)), "{line}");
        }
        for line in [
            "chaos run -D a=b --job a.sql -o json",
            "chaos run all --released old",
            "chaos run samples-restored --released old",
            "chaos run --job a --check true --at-least-once --committed true",
        ] {
            check(line).unwrap();
        }
    }

    #[test]
    fn the_environment_is_not_a_flag() {
        let endpoints = vec!["a:1".to_owned(), "b:1".to_owned()];
        let global = Global { endpoints, config: None, config_dir: None, options: Vec::new() };
        check_global(&ChaosCommand::Doctor, &global, |_| Some("a:1,b:1".to_owned())).unwrap();
    }
}
