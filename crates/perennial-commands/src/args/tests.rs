use super::*;

fn parse(line: &str) -> Result<Cli, clap::Error> {
    Cli::try_parse_from(std::iter::once("perennial").chain(line.split_whitespace()))
}

#[test]
fn the_definition_is_sound() {
    definition().debug_assert();
}

#[test]
fn run_takes_flinks_flags_and_leaves_the_jobs_arguments_alone() {
    let cli = parse("run -d -p 4 -c words -D a=b -Dc=d=e --endpoints h1:1,h2:2 ./job -- -p 9 --input x").unwrap();
    let Command::Client(ClientCommand::Run(run)) = cli.command else { panic!("{cli:?}") };
    assert!(run.detached);
    assert_eq!((run.choice.parallelism, run.choice.job.as_deref()), (Some(4), Some("words")));
    assert_eq!(run.choice.artifact, PathBuf::from("./job"));
    assert_eq!(run.choice.args, ["-p", "9", "--input", "x"]);
    assert_eq!(cli.global.options, ["a=b", "c=d=e"]);
    assert_eq!(cli.global.endpoints, ["h1:1", "h2:2"]);
}

#[test]
fn a_jobs_arguments_follow_its_artifact_as_in_flink() {
    let cli = parse("run -m h:1 -p 4 ./job --input x -p 9").unwrap();
    let Command::Client(ClientCommand::Run(run)) = cli.command else { panic!("{cli:?}") };
    assert_eq!((run.choice.parallelism, run.choice.args.join(" ")), (Some(4), "--input x -p 9".to_owned()));
    assert_eq!(cli.global.endpoints, ["h:1"]);
    let cli = parse("run ./job words -d -- y").unwrap();
    let Command::Client(ClientCommand::Run(run)) = cli.command else { panic!("{cli:?}") };
    assert_eq!((run.detached, run.choice.args.join(" ")), (false, "words -d -- y".to_owned()));
}

#[test]
fn a_savepoint_is_taken_of_a_job_or_looked_into() {
    let (job, trigger) = ("7".repeat(32), "ab".repeat(16));
    let cli = parse(&format!("savepoint {job} /s --detached --trigger-id {trigger} -o json")).unwrap();
    let Command::Client(ClientCommand::Savepoint { command: None, take }) = cli.command else { panic!("{cli:?}") };
    assert_eq!(take.job, Some(job.clone().into()));
    assert_eq!((take.directory.as_deref(), take.wait.detached), (Some("/s"), true));
    assert_eq!(take.wait.trigger_id.map(|id| id.to_string()), Some(trigger));
    let cli = parse("savepoint --dispose /s").unwrap();
    let Command::Client(ClientCommand::Savepoint { command: None, take }) = cli.command else { panic!("{cli:?}") };
    assert_eq!(take.dispose.as_deref(), Some("/s"));
    let cli = parse("savepoint inspect /s").unwrap();
    assert!(matches!(
        cli.command,
        Command::Client(ClientCommand::Savepoint { command: Some(SavepointCommand::Inspect { .. }), .. })
    ));
    let cli = parse(&format!("stop --drain -p /s {job}")).unwrap();
    let Command::Client(ClientCommand::Stop(stop)) = cli.command else { panic!("{cli:?}") };
    assert_eq!((stop.drain, stop.directory.as_deref()), (true, Some("/s")));
    let cli = parse(&format!("checkpoint --full {job}")).unwrap();
    assert!(matches!(cli.command, Command::Client(ClientCommand::Checkpoint(TakeCheckpoint { full: true, .. }))));
}

#[test]
fn a_standalone_job_takes_flinks_flags_and_then_the_jobs_own() {
    let cli = parse("standalone-job --job-classname words -D a=b --jars /opt/job --input x -p 9").unwrap();
    let Command::Process(Process::StandaloneJob(job)) = cli.command else { panic!("{cli:?}") };
    assert_eq!((job.job.as_deref(), job.job_id, job.parallelism), (Some("words"), None, None));
    assert_eq!((job.jars, job.args.join(" ")), (vec!["/opt/job".to_owned()], "--input x -p 9".to_owned()));
    let id = "0".repeat(31) + "7";
    let cli = parse(&format!("standalone-job --job-id {id} --jars a,b")).unwrap();
    let Command::Process(Process::StandaloneJob(job)) = cli.command else { panic!("{cli:?}") };
    assert_eq!((job.job_id.map(|job| job.to_string()), job.jars.len()), (Some(id), 2));
}

#[test]
fn jobmanagers_are_told_their_address_as_by_flink() {
    for (line, options) in [
        ("jobmanager", ""),
        ("jobmanager --host jm --webui-port 80", "jobmanager.rpc.address=jm rest.port=80"),
        ("jobmanager 10.0.0.7 -D a=b", "jobmanager.rpc.address=10.0.0.7"),
        ("jobmanager jm 80", "jobmanager.rpc.address=jm rest.port=80"),
        ("standalone-job --host jm --job-classname words -r 80 x --host y", "jobmanager.rpc.address=jm rest.port=80"),
        ("standalone-job --job-classname words --input x --host y", ""),
    ] {
        let Command::Process(process) = parse(line).unwrap().command else { panic!("{line}") };
        assert_eq!(process.options().join(" "), options, "{line}");
    }
}

fn read_line(line: &str) -> Result<Cli, clap::Error> {
    Cli::read(line.split(' ').map(OsString::from).collect())
}

#[test]
fn options_around_the_words_of_flinks_scripts_take_effect() {
    for line in [
        "taskmanager -D a=1 start-foreground -D b=2",
        "taskmanager start -Da=1 -Db=2",
        "jobmanager start-foreground cluster -D a=1 -D b=2",
        "history-server start-foreground -D a=1 -D b=2",
        "standalone-job start -D a=1 -j words -D b=2",
        "standalone-job -D a=1 start-foreground -D b=2",
    ] {
        let Cli { global, command: Command::Process(process) } = read_line(line).unwrap() else { panic!("{line}") };
        assert_eq!([global.options, process.options()].concat(), ["a=1", "b=2"], "{line}");
    }
    let cli = read_line("standalone-job -j local start now").unwrap();
    let Command::Process(Process::StandaloneJob(job)) = cli.command else { panic!("{cli:?}") };
    assert_eq!((job.job.as_deref(), job.args.join(" ")), (Some("local"), "start now".to_owned()));
}

#[test]
fn options_before_and_after_a_command_add_up() {
    for line in [
        "-D a=1 taskmanager -D b=2",
        "-Da=1 -m list config -D b=2 show",
        "-D a=1 -D b=2 config show",
        "config -D a=1 show -D b=2",
        "-D a=1 run -D b=2 ./job x -D c=3",
    ] {
        assert_eq!(read_line(line).unwrap().global.options, ["a=1", "b=2"], "{line}");
    }
}

#[test]
fn an_unknown_word_starts_no_process() {
    for line in [
        "taskmanager list",
        "taskmanager stop",
        "taskmanager start-foreground 4",
        "taskmanager --taskmanager.registration.timeout 5min",
        "history-server list",
        "jobmanager --host jm list",
    ] {
        assert!(read_line(line).is_err(), "{line}");
    }
    for (words, unknown) in
        [("list", Some("list")), ("stop", Some("stop")), ("start jm 80", None), ("jm.example", None)]
    {
        let cli = read_line(&format!("jobmanager {words}")).unwrap();
        let Command::Process(Process::JobManager(jobmanager)) = cli.command else { panic!("{cli:?}") };
        assert_eq!(jobmanager.unknown_word(|host| host == "jm"), unknown);
    }
}

#[test]
fn a_log_level_is_for_all_processes_or_for_one() {
    for (line, named) in [("log level debug", None), ("log level tm-1 info,perennial_rpc=trace --for 1h", Some("tm-1"))]
    {
        let cli = parse(line).unwrap();
        let Command::Client(ClientCommand::Log { command: LogCommand::Level { node, .. } }) = cli.command else {
            panic!("{cli:?}")
        };
        assert_eq!(node.as_deref(), named);
    }
}

#[test]
fn wrong_usage_is_refused() {
    for line in [
        "log tail",
        "run",
        "run -s /s --claimMode LEGACY ./job",
        "run -p 0 ./job",
        "list -r -a",
        "cancel",
        "completion tcsh",
        "run -d --shutdownOnAttachedExit ./job",
        "savepoint",
        "savepoint --trigger-id 12 11111111111111111111111111111111",
        "savepoint inspect",
        "savepoint -d /s 11111111111111111111111111111111",
        "checkpoint",
        "stop",
        "stop 11111111111111111111111111111111 /s",
        "list -o xml",
        "log level tm-1",
        "log level debug --for ever",
        "job get",
        "maintenance enable",
        "demo --jobmanagers 0",
        "demo failover --times 0",
    ] {
        assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
    }
}

#[test]
fn exit_codes_are_in_the_help() {
    let mut all = definition();
    assert!(all.render_long_help().to_string().contains("8 the job ended FAILED"));
    for command in all.get_subcommands_mut() {
        assert!(command.render_help().to_string().contains("8 the job ended FAILED"), "{}", command.get_name());
    }
}

fn read(line: &str) -> Result<CommandLine, clap::Error> {
    CommandLine::read(shlex::split(line).unwrap().into_iter().map(OsString::from).collect())
}

/// Every visible command with its path, such as `backup list`.
fn all_commands() -> Vec<(String, clap::Command)> {
    let mut root = definition();
    root.build();
    let (mut all, mut pending) = (Vec::new(), vec![(String::new(), root)]);
    while let Some((parent, command)) = pending.pop() {
        for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
            let found = (format!("{parent} {}", subcommand.get_name()).trim().to_owned(), subcommand.clone());
            all.push(found.clone());
            pending.push(found);
        }
    }
    all
}

#[test]
fn the_help_lists_every_command_in_a_group() {
    let help = read("help").unwrap_err().to_string();
    for (name, _) in all_commands().iter().filter(|(path, _)| !path.contains(' ')) {
        assert_eq!(help.matches(&format!("\n  {name}  ")).count(), 1, "{name} in {help}");
    }
    assert!(help.lines().all(|line| line.chars().count() <= 110), "{help}");
    for line in ["help job get", "job help get", "-m h:1 help job get"] {
        let help = read(line).unwrap_err().to_string();
        let (own, global) = help.split_once("Global flags:").unwrap();
        assert!(own.contains("--output") && global.contains("--endpoints"), "{help}");
        assert!(global.contains("Example:\n  perennial job get "), "{help}");
    }
    assert!(read("savepoint help").is_ok(), "a job can have this name");
}

#[test]
fn every_command_has_an_example_that_parses() {
    let all = all_commands();
    for (path, command) in &all {
        let lines = examples(command);
        assert!(!lines.is_empty(), "`{path}` has no example");
        for line in lines {
            let line = line.strip_prefix("perennial ").unwrap();
            assert!(line.starts_with(path), "{path}: {line}");
            let warnings = read(line).unwrap_or_else(|error| panic!("{line}: {error}")).warnings();
            assert!(warnings.is_empty(), "{line}: {warnings:?}");
        }
    }
    for (name, _) in examples::EXAMPLES {
        assert!(all.iter().any(|(path, _)| path == name), "there is no command `{name}`");
    }
}

/// `tests/it/command_line.rs` checks that the other flags have an effect.
#[test]
fn a_command_accepts_all_global_flags_and_warns_of_those_that_its_help_hides() {
    for (path, command) in all_commands().iter().filter(|(_, command)| !command.is_subcommand_required_set()) {
        let Some(example) = examples(command).into_iter().next() else { continue };
        let rest = example.strip_prefix(&format!("perennial {path}")).unwrap();
        for (id, flag) in [("endpoints", "--endpoints"), ("config_dir", "--configDir"), ("options", "-D")] {
            let is_hidden = command.get_arguments().find(|argument| argument.get_id() == id).unwrap().is_hide_set();
            let rest = rest.replace("--configDir /etc/perennial", "");
            let warnings = read(&format!("{path} {flag} a=b {rest}")).unwrap().warnings();
            assert_eq!(warnings.len(), usize::from(is_hidden), "{path} {flag}: {warnings:?}");
            assert!(warnings.iter().all(|it| it.contains(&format!("ignores {flag}"))), "{warnings:?}");
        }
    }
}

#[test]
fn global_flags_in_front_give_no_warning_unless_they_would_mislead() {
    for (line, is_silent) in [
        ("-m h:1 --config c.yaml version", true),
        ("-m h:1 config show", true),
        ("version --config c.yaml", false),
        ("-m h:1 taskmanager", false),
        ("taskmanager --jobmanager h:1", false),
        ("-m h:1 chaos run", false),
        ("demo --input words.txt failover", false),
    ] {
        assert_eq!(read(line).unwrap().warnings().is_empty(), is_silent, "{line}");
    }
    let endpoints = |line| read(line).unwrap().into_cli().unwrap().global.endpoints;
    assert_eq!((endpoints("health -m h:1").len(), endpoints("-m h:1,h:2 health").len()), (1, 0));
}

#[test]
fn output_after_the_artifact_belongs_to_the_job() {
    for (line, format, args) in [
        ("run -o json ./job --output /out", Format::Json, "--output /out"),
        ("-m h:1 run ./job -o json", Format::Table, "-o json"),
        ("run -d -c run ./job -p 4 -D a=b --output=/out -d", Format::Table, "--output=/out -d"),
        ("run --output yaml ./job --input x --output y", Format::Yaml, "--input x --output y"),
        ("run ./job -p4 --output x", Format::Table, "-p4 --output x"),
        ("run ./job -- -o x", Format::Table, "-o x"),
    ] {
        let cli = read(line).unwrap().into_cli().unwrap();
        let Command::Client(ClientCommand::Run(run)) = cli.command else { panic!("{cli:?}") };
        assert_eq!((run.output.format, run.choice.args.join(" ").as_str()), (format, args), "{line}");
    }
}

#[test]
fn a_file_is_an_argument_or_a_flag() {
    for line in ["sql x.sql", "sql -f x.sql", "sql -", "deploy x.yaml", "deploy -f x.yaml"] {
        assert!(read(line).is_ok(), "{line}");
    }
    for line in ["sql x.sql -f y.sql", "sql x.sql -e 'SELECT 1'", "deploy", "deploy x.yaml -f y.yaml"] {
        assert!(read(line).is_err(), "{line}");
    }
}
