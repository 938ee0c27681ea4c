//! The person at the terminal: Ctrl-C, and questions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use anyhow::{Result, bail};
use perennial_commands::StopSignals;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// From now on a signal ends runs at their next step, so that they can heal and clean up. Needs a tokio runtime.
pub fn listen() -> Result<()> {
    let mut signals = StopSignals::listen()?;
    perennial_base::spawn(async move {
        loop {
            signals.next().await;
            INTERRUPTED.store(true, Ordering::Relaxed);
        }
    });
    Ok(())
}

/// Whether a signal has arrived since [`listen`].
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Prints a question and waits for a line.
pub(crate) fn ask(question: &str) -> Result<String> {
    eprint!("{} ", perennial_types::terminal::message(question));
    let (answer, answered) = sync_channel(1);
    // Reading cannot be cancelled. After Ctrl-C the thread ends with the process.
    std::thread::Builder::new().spawn(move || answer.send(std::io::stdin().lines().next()))?;
    while !is_interrupted() {
        match answered.recv_timeout(Duration::from_millis(50)) {
            Ok(Some(line)) => return Ok(line?),
            Err(RecvTimeoutError::Timeout) => {}
            Ok(None) | Err(RecvTimeoutError::Disconnected) => {
                bail!("cannot prompt for input: standard input is closed")
            }
        }
    }
    eprintln!();
    bail!("interrupted")
}
