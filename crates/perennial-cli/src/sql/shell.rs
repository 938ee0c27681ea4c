//! The interactive shell.

use std::path::PathBuf;

use anyhow::Context;
use perennial_commands::{Exit, Failure};
use perennial_sql_planner::{script, secrets};
use perennial_types::WarningKind;
use rustyline::error::ReadlineError;
use rustyline::history::{FileHistory, History};
use rustyline::{CompletionType, Config, Editor};

use super::completion::Completion;
use super::runner::{Flow, Runner, next_signal};

/// In the user's home directory.
const HISTORY_FILE: &str = ".perennial_sql_history";

const HISTORY_ENTRIES: usize = 1000;

struct Prompt {
    /// Its history has statements as they were typed, so that they can be corrected.
    editor: Editor<Completion, FileHistory>,
    /// The history without passwords.
    saved: FileHistory,
    path: Option<PathBuf>,
}

pub(super) async fn run(runner: &mut Runner<'_>) -> Result<Exit, Failure> {
    eprintln!(
        "Statements end with a semicolon. `HELP;` lists the statements, Tab completes, Ctrl-C stops a query, \
        Ctrl-D quits."
    );
    let mut prompt = Prompt::new().context("cannot use the terminal")?;
    loop {
        prompt.editor.set_helper(Some(Completion { tables: runner.session.tables(), earlier: String::new() }));
        let reading = perennial_base::spawn_blocking(move || (prompt.read(), prompt));
        let terminated = async { while next_signal(&mut runner.signals).await == Flow::Interrupted {} };
        let input;
        (input, prompt) = tokio::select! {
            read = reading => read.context("the line editor crashed")?,
            () = terminated => return Ok(Exit::Interrupted),
        };
        let text = match input {
            Err(ReadlineError::Interrupted) => continue,
            Err(ReadlineError::Eof) => return Ok(Exit::Done),
            input => input.context("cannot read from the terminal")?,
        };
        match runner.script("<input>", &text).await {
            Ok(Flow::Continue | Flow::Repeat | Flow::Interrupted) => {}
            Ok(Flow::Exit(exit)) => return Ok(exit),
            Err(failure) => _ = failure.report(),
        }
    }
}

impl Prompt {
    fn new() -> rustyline::Result<Self> {
        let config = Config::builder().max_history_size(HISTORY_ENTRIES)?.completion_type(CompletionType::List).build();
        let saved = FileHistory::with_config(&config);
        let mut editor = Editor::with_config(config)?;
        let path = std::env::home_dir().map(|home| home.join(HISTORY_FILE));
        if let Some(path) = &path {
            // The first session finds none.
            _ = editor.load_history(path);
        }
        Ok(Self { editor, saved, path })
    }

    /// Reads lines until no statement is left open.
    fn read(&mut self) -> rustyline::Result<String> {
        let mut text = self.editor.readline("sql> ")?;
        if let Some(statement) = shortcut(&text) {
            return Ok(statement);
        }
        while !script::is_complete(&text) && text.len() <= script::BYTES_MAX {
            if let Some(completion) = self.editor.helper_mut() {
                completion.earlier.clone_from(&text);
            }
            text = text + "\n" + &self.editor.readline("  -> ")?;
        }
        self.editor.add_history_entry(&text)?;
        self.saved.add(&secrets::redact(&text))?;
        if let Some(path) = self.path.take() {
            match self.saved.append(&path) {
                Ok(()) => self.path = Some(path),
                Err(error) => WarningKind::Unavailable
                    .warning(format!("cannot save the history in {}: {error}", path.display()))
                    .print(),
            }
        }
        Ok(text)
    }
}

/// The statement for a line that needs no semicolon.
fn shortcut(line: &str) -> Option<String> {
    let line = line.trim().trim_end_matches(';');
    match line.to_ascii_lowercase().as_str() {
        "\\q" | "quit" | "exit" => Some("QUIT".to_owned()),
        "\\d" => Some("SHOW TABLES".to_owned()),
        other if other.starts_with("\\d ") => Some(format!("DESCRIBE{}", line.get(2..)?)),
        other => (other == "help" || other.starts_with('\\')).then(|| "HELP".to_owned()),
    }
}
