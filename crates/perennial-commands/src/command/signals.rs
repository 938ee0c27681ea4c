//! SIGTERM and SIGINT: the first asks to stop, the second ends the process at once. SIGHUP is one of them for who sits at a
//! terminal. Scripts send it to services after they have moved log files; there it does no harm, nor does SIGQUIT, with which
//! people ask a process of Java for its threads.

use std::io::{IsTerminal, stdin};

use anyhow::Context;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::info;

/// The signals that ask a process to stop. As long as it exists, they do nothing else.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    quit: Signal,
}

impl StopSignals {
    /// Begins to listen; from here on the signals no longer end the process by themselves.
    pub fn listen() -> anyhow::Result<Self> {
        let terminate = signal(SignalKind::terminate()).context("cannot install a handler for SIGTERM")?;
        let interrupt = signal(SignalKind::interrupt()).context("cannot install a handler for SIGINT")?;
        let hangup = signal(SignalKind::hangup()).context("cannot install a handler for SIGHUP")?;
        let quit = signal(SignalKind::quit()).context("cannot install a handler for SIGQUIT")?;
        Ok(Self { terminate, interrupt, hangup, quit })
    }

    /// Resolves at the next signal, with its name and the exit code of a process it ends. Cancel-safe.
    pub async fn next(&mut self) -> (&'static str, i32) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return ("SIGTERM", 143),
                _ = self.interrupt.recv() => return ("SIGINT", 130),
                _ = self.hangup.recv() => match stdin().is_terminal() {
                    true => return ("SIGHUP", 129),
                    false => info!("SIGHUP is ignored: options are read only at startup, and moved log files are recreated automatically"),
                },
                _ = self.quit.recv() => info!("SIGQUIT is ignored: the REST API provides thread dumps"),
            }
        }
    }

    /// Waits for `work` to end; another signal ends the process at once.
    pub async fn unless_again(&mut self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = work => {}
            (name, code) = self.next() => {
                eprintln!("received a second {name}: exiting immediately");
                std::process::exit(code);
            }
        }
    }
}
