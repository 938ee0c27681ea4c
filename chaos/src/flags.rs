//! Warns of flags that have no effect.

use perennial_commands::args::ChaosRun;
use perennial_types::WarningKind;

use crate::scenario::Scenario;
use crate::sql::is_script;

/// `scenarios` is empty if they are generated later.
pub(crate) fn warn_of_ignored(options: &ChaosRun, scenarios: &[Scenario]) {
    ignored(options, scenarios).iter().for_each(|warning| WarningKind::NoEffect.warning(warning).print());
}

fn ignored(options: &ChaosRun, scenarios: &[Scenario]) -> Vec<&'static str> {
    let workload = &options.workload;
    let is_sql = workload.job.as_deref().is_some_and(is_script);
    let reads_sink = scenarios.iter().any(|scenario| scenario.file.sink.is_some());
    let compares = workload.upsert_key.is_some() || workload.tolerance.is_some() || workload.at_least_once;
    let uses_release = |it: &Scenario| it.file.cluster.released || it.text.to_lowercase().contains("released");
    let warnings = [
        (is_sql && workload.name != "chaos", "--job-classname is ignored, because a SQL script is a single job"),
        (is_sql && !workload.args.is_empty(), "a SQL script takes no arguments, so those after `--` are ignored"),
        (
            is_sql && reads_sink && options.committed.is_none(),
            "the scenario's `sink` is ignored, because a SQL job writes to temporary tables; use --committed with a \
             script that prints the real sink's contents",
        ),
        (
            compares && workload.check.is_some() && options.committed.is_none() && !reads_sink,
            "--check replaces the comparison with the expected results, so --upsert-key, --tolerance and \
             --at-least-once have no effect",
        ),
        (
            options.released.is_some() && !scenarios.iter().any(uses_release),
            "--released is ignored, because none of these scenarios uses an earlier release",
        ),
    ];
    warnings.into_iter().filter_map(|(applies, warning)| applies.then_some(warning)).collect()
}

#[cfg(test)]
mod tests {
    use anyhow::{Result, bail};
    use perennial_commands::args::{ChaosCommand, Cli, Command};

    use super::*;
    use crate::scenario::find;

    fn check(line: &str) -> Result<String> {
        let cli = Cli::read(line.split(' ').map(Into::into).collect())?;
        let Command::Chaos { command } = cli.command else { bail!("not a chaos command") };
        let ChaosCommand::Run(options) = command else { bail!("not `chaos run`") };
        Ok(ignored(&options, &find(options.scenarios.first().map_or("tour", String::as_str))?).concat())
    }

    #[test]
    fn a_flag_without_effect_gives_a_warning() {
        for (line, expected) in [
            ("chaos run --job a.sql -c other", "--job-classname"),
            ("chaos run --job a.sql -- --out x", "no arguments"),
            ("chaos run --job a --check true --at-least-once", "no effect"),
            ("chaos run tour --released old", "--released"),
        ] {
            assert!(check(line).unwrap().contains(expected), "{line}");
        }
        for line in [
            "chaos run -D a=b --job a.sql -o json",
            "chaos run all --released old",
            "chaos run samples-restored --released old",
            "chaos run --job a --check true --at-least-once --committed true",
        ] {
            assert_eq!(check(line).unwrap(), "");
        }
    }
}
