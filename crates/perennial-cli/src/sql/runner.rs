//! Carries out the actions of a session.

use std::io::{self, IsTerminal, stdout};
use std::pin::Pin;

use anyhow::Context;
use perennial_client::Client;
use perennial_commands::args::{Format, Global, Sql};
use perennial_commands::{Exit, Failure, StopSignals, output, settings};
use perennial_sql::print::{Printer, Style};
use perennial_sql::{Error, describe_connector, execute, is_bounded, run_local};
use perennial_sql_planner::session::Rows;
use perennial_sql_planner::session::options::{DML_SYNC, RESULT_MODE};
use perennial_sql_planner::{Action, Job, Session, SqlError};
use perennial_types::Configuration;
use tokio_util::sync::CancellationToken;

use super::cluster::{Cluster, Planned};
use super::local::LocalInserts;
use super::warnings;

/// What follows a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Flow {
    Continue,
    /// The statement has to be planned again, with the current catalog of the cluster.
    Repeat,
    /// Ctrl-C ends a script, but not the shell.
    Interrupted,
    Exit(Exit),
}

pub(super) struct Runner<'a> {
    pub(super) session: Session,
    arguments: &'a Sql,
    global: &'a Global,
    config: &'a Configuration,
    inserts: LocalInserts,
    /// For the cluster's catalog. Once it has been connected, it waits for a cluster that restarts.
    client: Option<Client>,
    pub(super) signals: StopSignals,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        session: Session,
        arguments: &'a Sql,
        global: &'a Global,
        config: &'a Configuration,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            session,
            arguments,
            global,
            config,
            inserts: LocalInserts::default(),
            client: None,
            signals: StopSignals::listen()?,
        })
    }

    fn failure(&self, error: &SqlError) -> Failure {
        Failure::new(Exit::Failed, Error::rendered(&self.session, error))
    }

    /// Runs statements up to the first that fails.
    pub(super) async fn script(&mut self, name: &str, text: &str) -> Result<Flow, Failure> {
        for statement in self.session.load(name, text).map_err(|error| self.failure(&error))? {
            self.inserts.take_failure().map_or(Ok(()), |error| Err(self.failure(&error)))?;
            let mut flow = Flow::Repeat;
            while flow == Flow::Repeat {
                let action = execute(&mut self.session, &statement).map_err(|error| self.failure(&error))?;
                flow = self.perform(action).await.map_err(with_restore_hint)?;
            }
            if flow != Flow::Continue {
                return Ok(flow);
            }
        }
        Ok(Flow::Continue)
    }

    /// Ends the session, whose statements have ended with `flow`. After the last statement of a script, local inserts run until a signal.
    pub(super) async fn finish(&mut self, mut flow: Result<Flow, Failure>) -> Result<Flow, Failure> {
        if matches!(flow, Ok(Flow::Continue)) {
            flow = tokio::select! {
                error = self.inserts.next_failure() => match error {
                    Some(error) => Err(with_restore_hint(self.failure(&error))),
                    None => Ok(Flow::Continue),
                },
                flow = next_signal(&mut self.signals) => Ok(flow),
            };
        }
        self.inserts.stop();
        let mut errors = Vec::new();
        let ended = async {
            while let Some(error) = self.inserts.next_failure().await {
                errors.push(error);
            }
        };
        self.signals.unless_again(ended).await;
        errors.iter().for_each(|error| _ = self.failure(error).report());
        flow
    }

    async fn perform(&mut self, action: Action) -> Result<Flow, Failure> {
        let format = self.arguments.output;
        let cluster = Cluster::new(&self.session, self.global, self.config.clone(), format)?;
        let signals = &mut self.signals;
        // The warnings are about jobs that run for long. `EXPLAIN` shows those of a `SELECT`.
        if !matches!(action, Action::Query(_)) {
            warnings::of(&action, self.config).iter().for_each(|line| eprintln!("{line}"));
        }
        // A change of the catalog has its warnings only once it is applied.
        if matches!(action, Action::Insert(_) | Action::Explain(_)) {
            warnings::of_catalog(&self.session).iter().for_each(|line| eprintln!("{line}"));
        }
        let waits = self.arguments.wait || self.session.options().is(DML_SYNC, "true");
        match action {
            Action::Done => Ok(Flow::Continue),
            Action::Quit => Ok(Flow::Exit(Exit::Done)),
            Action::Warn(warning) => {
                eprintln!("warning: {warning}");
                Ok(Flow::Continue)
            }
            Action::Text(text) => print_text(text, format),
            Action::Rows(rows) => print_rows(rows, format),
            Action::DescribeConnector(name, at) => {
                print_rows(describe_connector(&name, at).map_err(|error| self.failure(&error))?, format)
            }
            Action::Query(job) => self.run_here(job).await,
            // Later statements may read what a bounded insert has written.
            Action::Insert(job) if self.arguments.local && (waits || is_bounded(&job.plan)) => self.run_here(job).await,
            Action::Insert(job) if self.arguments.local => {
                self.inserts.start(job, self.config.overrides());
                Ok(Flow::Continue)
            }
            Action::Insert(job) => interruptible(signals, Box::pin(cluster.insert(&job, waits))).await,
            Action::Explain(job) => {
                print_text(job.plan.explain(), format)?;
                interruptible(signals, Box::pin(cluster.check_savepoint(&job))).await
            }
            Action::LoadCatalog => Box::pin(self.use_catalog(None)).await,
            Action::ChangeCatalog(..) | Action::Materialize(..) | Action::Rebuild { .. } if self.arguments.local => {
                let error = anyhow::anyhow!("with --local, the catalog `cluster` can be read but not changed");
                Err(Failure::new(Exit::Usage, error).hint("run the statement without --local"))
            }
            Action::ChangeCatalog(version, change) => {
                Box::pin(self.use_catalog(Some((version, Planned::Change(change))))).await
            }
            Action::Materialize(version, entry, job) => {
                Box::pin(self.use_catalog(Some((version, Planned::Materialize(entry, &job))))).await
            }
            Action::Rebuild { version, tables, is_forced } => {
                Box::pin(self.use_catalog(Some((version, Planned::Rebuild { tables: &tables, is_forced })))).await
            }
            Action::ShowMaterializedTables(names) => {
                interruptible(signals, Box::pin(cluster.show_tables(&names))).await
            }
            Action::ShowJobs => interruptible(signals, Box::pin(cluster.show_jobs())).await,
            Action::StopJob { job, savepoint, drain } => {
                interruptible(signals, Box::pin(cluster.stop(job, savepoint, drain))).await
            }
        }
    }

    /// Applies a change that was planned against a version of the cluster's catalog, or else loads the catalog.
    async fn use_catalog(&mut self, change: Option<(u64, Planned<'_>)>) -> Result<Flow, Failure> {
        let client = self.client.take().map_or_else(|| settings::client(self.global, self.config), Ok)?;
        let client = &*self.client.insert(client);
        let cluster = Cluster::new(&self.session, self.global, self.config.clone(), self.arguments.output)?;
        let mut loaded = None;
        let request = async {
            if let Some((version, planned)) = change
                && cluster.change_catalog(client, version, planned).await?
            {
                return Ok(Exit::Done);
            }
            loaded = Some(cluster.catalog(client).await?);
            Ok(Exit::Done)
        };
        let flow = interruptible(&mut self.signals, Box::pin(request)).await?;
        let Some(catalog) = loaded else { return Ok(flow) };
        self.session.load_catalog(catalog).map(|()| Flow::Repeat).map_err(|error| self.failure(&error))
    }

    /// Prints on another thread, so that signals are noticed while standard output blocks.
    async fn run_here(&mut self, mut job: Job) -> Result<Flow, Failure> {
        let style = match self.arguments.output {
            Format::Json => Style::Json,
            _ if self.session.options().is(RESULT_MODE, "table") => {
                Style::Materialized { live: stdout().is_terminal() }
            }
            _ => Style::Changelog,
        };
        let options = self.config.overrides();
        let cancel = CancellationToken::new();
        let cancelled = cancel.clone();
        let mut running = perennial_base::spawn_blocking(move || {
            let mut out = stdout();
            let columns = job.result_columns().map(<[_]>::to_vec);
            if matches!(style, Style::Materialized { .. }) {
                job.plan.append_sort_columns();
            }
            let printer =
                Printer::new(&mut out, style, columns.as_deref().unwrap_or_default(), Some(&job.plan.settings.zone));
            let mut printer = printer.with_order(job.plan.result_order());
            let mut printed = Ok(());
            let ended = run_local(&job, options, &mut |rows| {
                printed = printer.push(rows);
                printed.is_ok() && !cancelled.is_cancelled()
            });
            if !printer.is_empty() || columns.is_some() && ended.is_ok() {
                printed = printed.and_then(|()| printer.finish());
            }
            ended.map(|()| printed)
        });
        tokio::select! {
            ended = &mut running => after_printing(ended.context("the query crashed")?.map_err(|error| self.failure(&error))?),
            Some(error) = self.inserts.next_failure() => {
                cancel.cancel();
                self.signals.unless_again(async { drop(running.await) }).await;
                Err(self.failure(&error))
            }
            flow = next_signal(&mut self.signals) => {
                cancel.cancel();
                let mut error = None;
                self.signals.unless_again(async { error = running.await.ok().and_then(Result::err) }).await;
                error.inspect(|error| _ = self.failure(error).report());
                Ok(flow)
            }
        }
    }
}

/// The engine's advice is for jobs written in Rust. Its error arrives as text, also from a cluster.
fn with_restore_hint(failure: Failure) -> Failure {
    if !["another uid", "restore the uids", "their uids"].iter().any(|advice| failure.reason().contains(advice)) {
        return failure;
    }
    failure.hint(
        "SQL sets uids itself, so you cannot change them. This query no longer matches the savepoint: undo the change \
         to the query, or empty the sink tables and start without the savepoint",
    )
}

pub(super) async fn next_signal(signals: &mut StopSignals) -> Flow {
    match signals.next().await {
        ("SIGINT", _) => Flow::Interrupted,
        _ => Flow::Exit(Exit::Interrupted),
    }
}

async fn interruptible(
    signals: &mut StopSignals,
    request: Pin<Box<dyn Future<Output = Result<Exit, Failure>> + '_>>,
) -> Result<Flow, Failure> {
    tokio::select! {
        // Some requests listen for signals too. One that is not consumed here would interrupt the next statement.
        biased;
        flow = next_signal(signals) => {
            eprintln!("interrupted; statements that the cluster has accepted keep running, and SHOW JOBS lists the \
                cluster's jobs");
            Ok(flow)
        }
        exit = request => exit.map(|exit| if exit == Exit::Done { Flow::Continue } else { Flow::Exit(exit) }),
    }
}

/// A reader that went away (`| head`) ends only its query: later statements must not be skipped silently.
fn after_printing(printed: io::Result<()>) -> Result<Flow, Failure> {
    match printed {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(anyhow::Error::from(error).context("cannot print the result").into())
        }
        _ => Ok(Flow::Continue),
    }
}

pub(super) fn print_rows(Rows { columns, rows }: Rows, format: Format) -> Result<Flow, Failure> {
    let mut out = stdout();
    let style = if format == Format::Json { Style::Json } else { Style::Listing };
    let mut printer = Printer::new(&mut out, style, &columns, None);
    after_printing(printer.push(rows).and_then(|()| printer.finish()))
}

fn print_text(text: String, format: Format) -> Result<Flow, Failure> {
    match format {
        Format::Json => print_rows(Rows::new(["result"], [[text]]), format),
        _ => output::line(text.trim_end()).map(|()| Flow::Continue),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_advice_about_uids_gets_the_restore_hint() {
        let shown = |reason: &'static str| with_restore_hint(anyhow::anyhow!(reason).into()).to_string();
        for advice in ["give the operator another uid", "restore the uids of the operators"] {
            assert!(shown(advice).contains("hint: SQL sets uids itself"));
        }
        assert_eq!(shown("no such file"), "error: no such file");
    }
}
