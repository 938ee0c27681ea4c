//! `perennial sql`: reads statements from files, arguments or a terminal.

mod cluster;
mod completion;
mod local;
mod runner;
mod shell;

use std::fs::File;
use std::io::{IsTerminal, stdin};
use std::path::Path;

use perennial_commands::args::{Global, Sql};
use perennial_commands::{Exit, Failure, restore_settings, settings};
use perennial_sql::{Error, read_script};
use perennial_sql_planner::Session;
use perennial_sql_planner::session::options::Options;
use perennial_types::config::options;
use perennial_types::{Configuration, Warning};
use runner::{Flow, Runner};

pub(crate) fn run(arguments: &Sql, mut global: Global) -> Result<Exit, Failure> {
    let mut session = session(&mut global)?;
    let config = settings::load(&global)?;
    apply_restore_flags(arguments, &config, &mut session)?;

    let file = arguments.script.as_ref().or(arguments.file.as_ref());
    let mut scripts = arguments.init.iter().chain(file).map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
    scripts.extend(arguments.execute.clone().map(|text| ("--execute".to_owned(), text)));
    let reads_stdin = file.is_none() && arguments.execute.is_none();
    let is_interactive = reads_stdin && stdin().is_terminal();
    if reads_stdin && !is_interactive {
        scripts.push(read(Path::new("-"))?);
    }
    let run = async {
        let mut runner = Runner::new(session, arguments, &global, &config)?;
        let mut flow = Ok(Flow::Continue);
        for (name, text) in &scripts {
            if matches!(flow, Ok(Flow::Continue)) {
                flow = runner.script(name, text).await;
            }
        }
        if is_interactive && matches!(flow, Ok(Flow::Continue)) {
            flow = shell::run(&mut runner).await.map(Flow::Exit);
        }
        Ok(match runner.finish(flow).await? {
            Flow::Continue | Flow::Repeat => Exit::Done,
            Flow::Interrupted => Exit::Interrupted,
            Flow::Exit(exit) => exit,
        })
    };
    perennial_commands::client(&config, Box::pin(run))
}

/// A script's name and text.
fn read(path: &Path) -> Result<(String, String), Failure> {
    let is_stdin = path == Path::new("-");
    let name = if is_stdin { "<stdin>".to_owned() } else { path.display().to_string() };
    let text = if is_stdin { read_script(&name, Ok(stdin())) } else { read_script(&name, File::open(path)) };
    Ok((name, text.map_err(|error| Failure::of_file(Exit::Failed, error))?))
}

/// Takes the options of SQL out of the `-D` flags, because the configuration would ignore them.
fn session(global: &mut Global) -> Result<Session, Failure> {
    let mut session = Session::new();
    for flag in std::mem::take(&mut global.options) {
        match flag.split_once('=').filter(|(key, _)| Options::is_sql_key(key.trim())) {
            Some((key, value)) => match session.configure(key, value) {
                Ok(warning) => warning.iter().for_each(Warning::print),
                Err(error) => return Err(Failure::new(Exit::Usage, Error::rendered(&session, &error))),
            },
            None => global.options.push(flag),
        }
    }
    Ok(session)
}

/// Turns `-s` and its companions into options of the session, which `SET` can override.
fn apply_restore_flags(arguments: &Sql, config: &Configuration, session: &mut Session) -> Result<(), Failure> {
    let Some(restore) = restore_settings(&arguments.restore, config)? else { return Ok(()) };
    let values = [
        (options::STATE_RECOVERY_PATH.key, restore.path),
        (options::STATE_RECOVERY_IGNORE_UNCLAIMED.key, restore.allow_non_restored.to_string()),
        (options::STATE_RECOVERY_CLAIM_MODE.key, restore.claim.to_string()),
    ];
    for (key, value) in values {
        session.configure(key, &value).map_err(|error| Failure::new(Exit::Usage, error))?;
    }
    Ok(())
}
