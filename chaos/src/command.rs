//! The subcommands of `perennial chaos`.

use std::ffi::OsString;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use perennial_commands::args::{
    ChaosBackend, ChaosCommand, ChaosExplore, ChaosRun, Cli, Command, Format, Global, Output,
};
use perennial_commands::{Exit, Failure, output, settings};
use perennial_types::config::secret::{MASK, shown_arguments};
use perennial_types::config::shown;
use perennial_types::{WarningKind, planted, private};

use crate::backend::{Compose, relay, word};
use crate::conclusion::{Conclusion, announce};
use crate::evidence::{Evidence, RUN, Run, SCENARIO};
use crate::flags::warn_of_ignored;
use crate::job::Job;
use crate::report::{self, Report};
use crate::runner::{Runner, in_parallel};
use crate::scenario::{self, BUILT_IN, Scenario};
use crate::sql::PlanScript;
use crate::user_options::{Configured, UserOptions, configures_cluster};
use crate::{console, doctor, explore, fresh_seed};

/// Carries out `perennial chaos`.
pub fn run(mut command: ChaosCommand, global: &Global, plan_script: PlanScript) -> Result<Exit, Failure> {
    if let ChaosCommand::Run(options) = &mut command {
        find_project(options)?;
    }
    match command {
        ChaosCommand::Run(options) if options.faults.is_empty() => {
            run_all(&find(&chosen(&options))?, *options, global, plan_script)
        }
        ChaosCommand::Run(options) => {
            run_all(&[scenario::of_faults(&options.faults).map_err(usage)?], *options, global, plan_script)
        }
        ChaosCommand::Explore(options) => explore(&options, global, plan_script),
        ChaosCommand::List { scenario: Some(name) } => {
            find(&[name])?.iter().try_for_each(|scenario| output::line(scenario.text.trim_end())).map(|()| Exit::Done)
        }
        ChaosCommand::List { scenario: None } => {
            let all = BUILT_IN.iter().map(|(name, text)| Scenario::parse(name, text)).collect::<Result<Vec<_>>>()?;
            let rows = all.into_iter().map(|scenario| [scenario.name, word(scenario.file.tier), scenario.file.about]);
            output::line(output::table(["SCENARIO", "TIER", "ABOUT"], rows)).map(|()| Exit::Done)
        }
        ChaosCommand::Validate { scenarios } => {
            let scenarios = find(&scenarios)?;
            let mistakes: Vec<String> = scenarios.iter().flat_map(mistakes).collect();
            if !mistakes.is_empty() {
                return Err(usage(anyhow!(mistakes.join("\n"))));
            }
            scenarios.iter().try_for_each(|scenario| output::line(format_args!("{} is valid", scenario.name)))?;
            Ok(Exit::Done)
        }
        ChaosCommand::NetworkRelay => Ok(relay::run().map(|()| Exit::Done)?),
        ChaosCommand::Check { runs, output } => judge_again(&runs, false, output.format),
        ChaosCommand::Report { runs, output } => judge_again(&runs, true, output.format),
        ChaosCommand::Replay { run, output } => replay(&run, output, global, plan_script),
        ChaosCommand::Doctor => output::line(doctor::table()).map(|()| Exit::Done),
    }
}

/// Says what `--compose` is going to test, and asks if a copy may have effects outside itself.
fn find_project(options: &mut ChaosRun) -> Result<(), Failure> {
    let Some(choice) = Compose::choose(options).map_err(bad_file)? else { return Ok(()) };
    eprintln!("testing {}", choice.description);
    // `job-recovery` is written for three JobManagers.
    if options.scenarios.is_empty() && choice.jobmanagers != 3 {
        options.scenarios.push("tour".to_owned());
    }
    if choice.risks.is_empty() {
        return Ok(());
    }
    eprintln!(
        "The test runs a copy of your Compose project, which may use the same external servers as the project:\n  {}",
        choice.risks.join("\n  ")
    );
    ask_to_continue(options)
}

/// The scenarios that were named, or the default.
fn chosen(options: &ChaosRun) -> Vec<String> {
    if !options.scenarios.is_empty() {
        return options.scenarios.clone();
    }
    let has_crash_points = options.cluster.is_empty() && options.backend != ChaosBackend::Kubernetes;
    vec![if options.workload.job.is_some() && has_crash_points { "job-recovery" } else { "tour" }.to_owned()]
}

pub(crate) fn has_driver(options: &ChaosRun) -> bool {
    !options.cluster.is_empty() || options.backend != ChaosBackend::Proc
}

fn mistakes(scenario: &Scenario) -> impl Iterator<Item = String> {
    scenario.mistakes().into_iter().map(|mistake| format!("scenario {}: {mistake}", scenario.name))
}

fn usage(error: anyhow::Error) -> Failure {
    Failure::new(Exit::Usage, error)
}

fn bad_file(error: anyhow::Error) -> Failure {
    Failure::of_file(Exit::Usage, error)
}

fn find(words: &[String]) -> Result<Vec<Scenario>, Failure> {
    let found = words.iter().map(|word| scenario::find(word)).collect::<Result<Vec<_>>>();
    Ok(found
        .map_err(|error| {
            usage(error).hint(
                "`perennial chaos list` shows the built-in scenarios; `perennial chaos list NAME` \
                prints one of them",
            )
        })?
        .concat())
}

fn judge_again(runs: &[PathBuf], is_written: bool, format: Format) -> Result<Exit, Failure> {
    let reports = runs.iter().map(|run| Report::of(run, is_written)).collect::<Result<Vec<_>>>().map_err(bad_file)?;
    reports.iter().filter(|_| reports.len() > 1).for_each(|report| announce(format, &report.headline()));
    conclude(&reports, format)
}

fn replay(directory: &Path, output: Output, global: &Global, plan_script: PlanScript) -> Result<Exit, Failure> {
    let Evidence { run, scenario, .. } = Evidence::read(directory).map_err(bad_file)?;
    let (mut options, recorded) = parse_flags(
        &[vec!["--seed".to_owned(), run.seed.to_string()], run.flags.clone()].concat(),
    )
    .ok_or_else(|| {
        usage(anyhow!(
            "cannot replay the test: this version of Perennial does not accept the flags \
            recorded in {RUN}: {}",
            run.flags.join(" ")
        ))
    })?;
    if options.workload.args.iter().any(|argument| argument.contains(MASK)) {
        return Err(usage(anyhow!(
            "cannot replay the test, because {RUN} does not record the passwords in the job's arguments; fill them \
            in, and run: perennial chaos run {} --seed {} {}",
            directory.join(SCENARIO).display(),
            run.seed,
            run.flags.join(" ")
        )));
    }
    find_project(&mut options)?;
    run_all(
        &[scenario],
        ChaosRun { out: directory.parent().unwrap_or(directory).to_owned(), output, ..options },
        &Global { options: [recorded, global.options.clone()].concat(), ..global.clone() },
        plan_script,
    )
}

/// The options of `chaos run` with these flags, and the values of `-D`.
fn parse_flags(flags: &[String]) -> Option<(ChaosRun, Vec<String>)> {
    let words = ["chaos", "run"].into_iter().chain(flags.iter().map(String::as_str)).map(OsString::from);
    let cli = Cli::read(words.collect()).ok()?;
    match cli.command {
        Command::Chaos { command: ChaosCommand::Run(options) } => Some((*options, cli.global.options)),
        _ => None,
    }
}

fn explore(options: &ChaosExplore, global: &Global, plan_script: PlanScript) -> Result<Exit, Failure> {
    check_planted_bug()?;
    let (defaults, _) =
        parse_flags(&[]).context("internal error: cannot determine the default flags of `chaos run`")?;
    let mut each = ChaosRun { workload: options.workload.clone(), out: options.out.clone(), ..defaults };
    warn_of_ignored(&each, &[]);
    resolve_paths(&mut each)?;
    let user = UserOptions::new(settings::load(global)?, global, &each);
    user.apply(&scenario::of_faults(&["heal".to_owned()])?).describe().iter().for_each(|line| eprintln!("{line}"));
    let job = Job::of(&each, plan_script).map_err(usage)?;
    if options.write_sinks && job.sql().is_none() {
        WarningKind::NoEffect.warning("--write-sinks is ignored, because the job is not a SQL job").print();
    }
    let job = if options.write_sinks && job.sql().is_some() { job } else { job.without_own_sinks() };
    let runner = Runner::new(job, &each, global, &user)?;
    let explored = explore::explore(&runner, options);
    runner.shut_down();
    let (reports, shrunk) = explored.map_err(|error| Failure::new(Exit::Harness, error))?;
    let reports = write_junit(Ok(reports), &options.out)?;
    // Some random faults find nothing to hit. Such a run says nothing against the others.
    let counts = |report: &Report| !report.judgement.is_untested;
    let exit = Conclusion::of(&reports, shrunk.as_ref(), counts).print(options.output.format)?;
    Ok(if console::is_interrupted() { Exit::Interrupted } else { exit })
}

fn check_planted_bug() -> Result<(), Failure> {
    if let Ok(bug) = std::env::var(planted::VARIABLE) {
        let is_found = |scenario: &Scenario| scenario.file.finds.contains(&bug);
        if !planted::ARE_COMPILED || !scenario::find("all")?.iter().any(is_found) {
            return Err(usage(anyhow!("this build has no deliberate test bug named `{bug}`"))
                .hint("deliberate test bugs need a build with the Cargo feature `planted-bugs`"));
        }
    }
    Ok(())
}

/// Processes and scripts have working directories of their own.
fn resolve_paths(options: &mut ChaosRun) -> Result<(), Failure> {
    for path in [&mut options.workload.job, &mut options.released, &mut options.driver].into_iter().flatten() {
        *path = path.canonicalize().with_context(|| format!("cannot find {}", path.display())).map_err(bad_file)?;
    }
    Ok(())
}

fn write_junit(reports: Result<Vec<Report>>, out: &Path) -> Result<Vec<Report>, Failure> {
    let written = reports.and_then(|reports| {
        fs::create_dir_all(out)?;
        fs::write(out.join("junit.xml"), report::junit(&reports)).context("cannot write junit.xml")?;
        Ok(reports)
    });
    written.map_err(|error| Failure::new(Exit::Harness, error))
}

fn run_all(
    scenarios: &[Scenario],
    mut options: ChaosRun,
    global: &Global,
    plan_script: PlanScript,
) -> Result<Exit, Failure> {
    check_planted_bug()?;
    warn_of_ignored(&options, scenarios);
    // An existing cluster has other members and slots than the scenario describes.
    if options.cluster.is_empty() {
        scenarios.iter().flat_map(mistakes).for_each(|mistake| WarningKind::PossibleFailure.warning(mistake).print());
    }
    let is_single = scenarios.len() == 1 && options.seeds == 1;
    if options.committed.is_some() && !is_single {
        return Err(usage(anyhow!(
            "--committed needs one scenario and one seed, because the sink must be empty before each run"
        ))
        .hint("run one scenario and one seed at a time, and empty your sink between two runs"));
    }
    resolve_paths(&mut options)?;
    let config = settings::load(global)?;
    if !configures_cluster(&options) {
        settings::identify_client(&config)?;
    }
    let user = UserOptions::new(config, global, &options);
    if !options.cluster.is_empty() {
        confirm(scenarios, &options)?;
    }
    let job = Job::of(&options, plan_script).map_err(usage)?;
    for table in job.sql().iter().flat_map(|sql| &sql.copied) {
        eprintln!("the job writes to a temporary copy of the table `{table}`");
    }
    let (runner, format) = (Runner::new(job, &options, global, &user)?, options.output.format);
    let first = options.seed.map_or_else(fresh_seed, u64::from);
    let runs = scenarios
        .iter()
        .flat_map(|scenario| (first..first + u64::from(options.seeds)).map(move |seed| (scenario, seed)));
    let reports = in_parallel(options.parallel, runs, |(scenario, seed)| {
        if !is_single {
            eprintln!("running {}, seed {seed}", scenario.name);
        }
        if seed == first {
            print_overrides(&user.apply(scenario), &options);
        }
        let report = runner.run(scenario, seed, is_single)?;
        if !is_single {
            announce(format, &report.headline());
        }
        Ok(report)
    });
    runner.shut_down();
    let reports = write_junit(reports, &options.out)?;
    conclude(&reports, format).map(|exit| if console::is_interrupted() { Exit::Interrupted } else { exit })
}

/// A verdict holds for the configuration that was tested, so the user sees each option that is not a default.
fn print_overrides(configured: &Configured, options: &ChaosRun) {
    let Scenario { name, file, .. } = &configured.scenario;
    if configures_cluster(options) {
        eprintln!("{name} sets for the cluster: {}", scenario::describe_options(&file.cluster.process_options()));
    }
    eprintln!("{name} sets for the job: {}", scenario::describe_options(&file.load.job_options()));
    configured.describe().iter().for_each(|line| eprintln!("{line}"));
}

/// Says what will happen to a cluster that already runs, and asks.
fn confirm(scenarios: &[Scenario], options: &ChaosRun) -> Result<(), Failure> {
    let driver = options.driver.as_deref().or(options.compose.as_ref().map(|_| Path::new("docker")));
    let who = driver.map_or("You will be asked to inject each fault manually".to_owned(), |driver| {
        format!("{} injects the faults", driver.display())
    });
    eprintln!(
        "This submits a job to the cluster at {}. It also submits small jobs that never start, to test job \
         submission. {who}.",
        options.cluster.join(", ")
    );
    eprintln!(
        "Faults hit only the listed JobManagers and the TaskManagers that run the test job. Other jobs on them \
         are affected too."
    );
    scenarios.iter().for_each(|scenario| eprintln!("\n{}", scenario.text.trim_end()));
    ask_to_continue(options)
}

fn ask_to_continue(options: &ChaosRun) -> Result<(), Failure> {
    if options.yes || matches!(console::ask("\nContinue? [y/N]")?.trim(), "y" | "Y" | "yes") {
        return Ok(());
    }
    Err(Failure::new(Exit::Refused, anyhow!("cancelled; nothing was changed")))
}

/// Makes a new directory for a run, with all that is known before it.
pub(crate) fn prepare(configured: &Configured, seed: u64, job: &Job, options: &ChaosRun) -> Result<PathBuf> {
    let Configured { scenario, applied, .. } = configured;
    // Reports are shared, so they record no secret.
    let recorded = || applied.iter().filter(|(key, value)| shown(key, value) == value.as_str());
    let make = || {
        fs::create_dir_all(&options.out)?;
        let name = |nth| {
            if nth == 1 { format!("{}-{seed}", scenario.name) } else { format!("{}-{seed}-{nth}", scenario.name) }
        };
        let mut made =
            (1..).map(|nth: u64| options.out.join(name(nth))).map(|path| fs::create_dir(&path).map(|()| path));
        let directory = made
            .find(|made| !made.as_ref().is_err_and(|error| error.kind() == ErrorKind::AlreadyExists))
            .context("internal error: there is no unused name for the run's directory")??;
        private::restrict(&directory);
        let (version, started_ms) = (perennial_base::version::full().to_owned(), perennial_base::unix_ms());
        let run = Run {
            scenario: scenario.name.clone(),
            seed,
            version,
            started_ms,
            is_timed: !options.untimed,
            has_driver: has_driver(options),
            has_user_job: options.workload.job.is_some(),
            is_sql: job.sql().is_some(),
            untested: job.sql_with_sinks().map(|sql| sql.untested.clone()).unwrap_or_default(),
            comparison: job.comparison(options),
            is_autoscaled: scenario.is_autoscaled(),
            flags: recorded()
                .flat_map(|(key, value)| ["-D".to_owned(), format!("{key}={value}")])
                .chain(flags(options))
                .collect(),
        };
        fs::write(directory.join(RUN), serde_json::to_string_pretty(&run)?)?;
        fs::write(directory.join(SCENARIO), &scenario.text)?;
        anyhow::Ok(directory)
    };
    make().with_context(|| format!("cannot write to {}", options.out.display()))
}

/// The flags that decide what a run does. `--yes` is not among them: a run that is repeated asks again.
fn flags(options: &ChaosRun) -> Vec<String> {
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let valued = [
        ("--job", path(&options.workload.job)),
        ("-c", Some(options.workload.name.clone()).filter(|name| name != "chaos")),
        ("--rate", options.workload.rate.map(|rate| rate.to_string())),
        ("--committed", options.committed.clone()),
        ("--expected", options.expected.clone()),
        ("--upsert-key", options.workload.upsert_key.map(|fields| fields.to_string())),
        ("--tolerance", options.workload.tolerance.map(|fraction| format!("{fraction:?}"))),
        ("--check", options.workload.check.clone()),
        ("--backend", Some(word(options.backend)).filter(|backend| backend != "proc")),
        (
            "--cluster",
            Some(options.cluster.join(",")).filter(|cluster| !cluster.is_empty() && options.compose.is_none()),
        ),
        ("--compose", path(&options.compose)),
        ("--driver", path(&options.driver)),
        ("--listen", options.listen.map(|ip| ip.to_string())),
        ("--released", path(&options.released)),
    ];
    let mut flags: Vec<String> =
        valued.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten().collect();
    flags.extend(options.workload.at_least_once.then(|| "--at-least-once".to_owned()));
    flags.extend(options.untimed.then(|| "--untimed".to_owned()));
    flags.extend(
        (!options.workload.args.is_empty())
            .then(|| "--".to_owned())
            .into_iter()
            .chain(shown_arguments(&options.workload.args)),
    );
    flags
}

/// Prints the results, and gives the exit code of the worst.
fn conclude(reports: &[Report], format: Format) -> Result<Exit, Failure> {
    match reports {
        [single] => announce(format, &single.text()),
        _ => announce(format, &format!("\n{}", report::summary(reports))),
    }
    Conclusion::of(reports, None, |_| true).print(format)
}
