//! `perennial completion`.

use clap_complete::generate;

use crate::args::{Shell, commands};
use crate::failure::Failure;
use crate::output;

pub(crate) fn print(shell: Shell) -> Result<(), Failure> {
    output::line(script(shell).trim_end())
}

/// The script for a shell.
fn script(shell: Shell) -> String {
    let (mut command, mut script) = (commands(), Vec::new());
    let shell = match shell {
        Shell::Bash => clap_complete::Shell::Bash,
        Shell::Zsh => clap_complete::Shell::Zsh,
        Shell::Fish => clap_complete::Shell::Fish,
    };
    generate(shell, &mut command, "perennial", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command, Stdio};

    use super::*;

    /// What bash would offer after these words.
    fn offered(words: &[&str]) -> String {
        let last = words.len() - 1;
        let quoted: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
        let line = format!(
            "{}\nCOMP_WORDS=({}); COMP_CWORD={last}; _perennial perennial '{}' '{}'; echo \"${{COMPREPLY[@]}}\"",
            script(Shell::Bash),
            quoted.join(" "),
            words[last],
            words[last - 1],
        );
        // It is longer than an argument may be.
        let mut bash =
            Command::new("bash").args(["--norc", "-s"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        bash.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
        let answer = bash.wait_with_output().unwrap();
        String::from_utf8_lossy(&answer.stdout).into_owned()
    }

    #[test]
    #[ignore = "needs bash"]
    fn bash_completes_commands_and_options() {
        assert_eq!(offered(&["perennial", "savep"]).trim(), "savepoint");
        assert!(offered(&["perennial", "run", "--from"]).contains("--fromSavepoint"));
        for shell in [Shell::Zsh, Shell::Fish] {
            assert!(script(shell).contains("fromSavepoint"));
        }
    }
}
