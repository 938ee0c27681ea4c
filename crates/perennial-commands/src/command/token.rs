//! `perennial token`: who may ask the cluster for what.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use anyhow::Context;
use perennial_security::TokenEntry;
use perennial_types::Configuration;
use perennial_types::config::options;

use crate::args::TokenCommand;
use crate::failure::{Exit, Failure};
use crate::{output, settings};

pub(crate) fn run(command: TokenCommand, config: &Configuration) -> Result<Exit, Failure> {
    let TokenCommand::Create { name, role, file } = command;
    let usage = |problem: String, hint: &str| Err(Failure::new(Exit::Usage, anyhow::anyhow!(problem)).hint(hint));
    if name.is_empty() || name.starts_with('#') || name.contains(char::is_whitespace) {
        return usage(
            format!("`{name}` cannot be the name of a token"),
            "a token name must be one word, such as grafana",
        );
    }
    let Some(path) = file.or_else(|| config.get(&options::TOKENS_FILE).map(PathBuf::from)) else {
        return usage("no token file is configured".to_owned(), "pass --file FILE, or set security.tokens.file");
    };
    if path.exists()
        && TokenEntry::read_all(&path).map_err(Failure::of_token_file)?.iter().any(|entry| entry.name == name)
    {
        let error = anyhow::anyhow!("{} already has a token named {name}", path.display());
        return Err(Failure::new(Exit::Refused, error)
            .hint("delete that token's line from the file first, which revokes the old token"));
    }
    let token = settings::new_token()?;
    let written = OpenOptions::new().create(true).append(true).mode(0o600).open(&path).and_then(|mut file| {
        file.write_all(format!("{}\n", TokenEntry::new(&name, role, &token)).as_bytes())?;
        file.sync_all()
    });
    written.with_context(|| format!("cannot write {}", path.display()))?;
    eprintln!(
        "Created the token of {name} ({role}). It is shown only once; {} stores only its hash.\nEvery JobManager \
         needs that file (security.tokens.file) and reloads it automatically. Clients set PERENNIAL_TOKEN=…",
        path.display()
    );
    output::line(token)?;
    Ok(Exit::Done)
}
