//! Refuses flags that would have no effect.

use anyhow::{Result, ensure};
use perennial_commands::args::ChaosRun;

use crate::scenario::Scenario;
use crate::sql::is_script;

/// `scenarios` is empty if they are generated later.
pub(crate) fn check_run(options: &ChaosRun, scenarios: &[Scenario]) -> Result<()> {
    let workload = &options.workload;
    let reads_sink = |scenario: &Scenario| scenario.file.sink.is_some();
    if workload.job.as_deref().is_some_and(is_script) {
        ensure!(
            workload.name == "chaos",
            "a SQL script is a single job, so it does not use --job-classname; remove \
            that flag"
        );
        ensure!(workload.args.is_empty(), "a SQL script takes no arguments");
        ensure!(
            options.committed.is_some() || !scenarios.iter().any(reads_sink),
            "a SQL job writes to temporary tables, which the scenario's `sink` cannot read; use --committed with a \
             script that prints the real sink's contents"
        );
    }
    let compares = workload.upsert_key.is_some() || workload.tolerance.is_some() || workload.at_least_once;
    ensure!(
        !compares || workload.check.is_none() || options.committed.is_some() || scenarios.iter().any(reads_sink),
        "--check replaces the comparison with the expected results, so --upsert-key, --tolerance and --at-least-once \
         have no effect"
    );
    let uses_release = |it: &Scenario| it.file.cluster.released || it.text.to_lowercase().contains("released");
    ensure!(
        options.released.is_none() || scenarios.iter().any(uses_release),
        "none of these scenarios uses --released (the binary of an earlier release)"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use anyhow::bail;
    use perennial_commands::args::{ChaosCommand, Cli, Command};

    use super::*;
    use crate::scenario::find;

    fn check(line: &str) -> Result<()> {
        let cli = Cli::read(line.split(' ').map(Into::into).collect())?;
        let Command::Chaos { command } = cli.command else { bail!("not a chaos command") };
        let ChaosCommand::Run(options) = command else { return Ok(()) };
        check_run(&options, &find(options.scenarios.first().map_or("tour", String::as_str))?)
    }

    #[test]
    fn a_flag_without_effect_is_refused() {
        for (line, expected) in [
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
}
