//! The session of the shell: it runs queries and local inserts in this process, and gives all other statements to the executor.

use std::io::{self, IsTerminal, stdout};
use std::sync::OnceLock;

use anyhow::Context;
use perennial_client::Client;
use perennial_commands::args::{Format, Global, Sql};
use perennial_commands::{Exit, Failure, StopSignals, output, settings, sql};
use perennial_rpc::dispatcher::sql::Output;
use perennial_sql::print::{Printer, Style, print_strings};
use perennial_sql::{Error, execute, is_bounded, run_local};
use perennial_sql_planner::session::options::{DML_SYNC, RESULT_MODE};
use perennial_sql_planner::{Action, Job, Session, SqlError};
use perennial_sql_service::statement::{PlannedStatement, TEXT_COLUMN, restore_of};
use perennial_sql_service::{warnings, with_options};
use perennial_types::{Configuration, Warning};
use tokio_util::sync::CancellationToken;

use super::cluster::{self, Cluster};
use super::local::{LocalInserts, report_bad_records};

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

impl From<Exit> for Flow {
    fn from(exit: Exit) -> Self {
        if exit == Exit::Done { Self::Continue } else { Self::Exit(exit) }
    }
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
                flow = self.perform(action).await?;
                if flow == Flow::Repeat {
                    flow = self.load_catalog().await?;
                }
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
                    Some(error) => Err(self.failure(&error)),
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
        let is_local = self.arguments.local;
        if is_local && matches!(action, Action::Insert(_)) {
            warnings::of(&action, &self.session, self.config).iter().for_each(Warning::print);
        }
        let waits = self.arguments.wait || self.session.options().is(DML_SYNC, "true");
        match action {
            Action::Quit => Ok(Flow::Exit(Exit::Done)),
            Action::LoadCatalog => Ok(Flow::Repeat),
            Action::Query(job) => self.run_here(job).await,
            // Later statements may read what a bounded insert has written.
            Action::Insert(job) if is_local && (waits || is_bounded(&job.plan)) => self.run_here(job).await,
            Action::Insert(job) if is_local => {
                self.inserts.start(job, self.config.overrides());
                Ok(Flow::Continue)
            }
            Action::ChangeCatalog(..) | Action::Materialize(..) | Action::Rebuild { .. } if is_local => {
                let error = anyhow::anyhow!("with --local, the catalog `cluster` can be read but not changed");
                Err(Failure::new(Exit::Usage, error).hint("run the statement without --local"))
            }
            action => Box::pin(self.execute(action)).await,
        }
    }

    async fn execute(&mut self, action: Action) -> Result<Flow, Failure> {
        let (arguments, global, job_options) =
            (self.arguments, self.global, sql::job_options(self.global, self.config));
        let statement = PlannedStatement::new(&action, &self.session, self.config, &job_options);
        let statement = statement.map_err(|error| self.failure(&error))?;
        let config = with_options(self.config.clone(), &self.session.options().of_job());
        // A change goes to the cluster whose catalog it was planned against.
        let client = self.client.clone().filter(|_| statement.changes_catalog());
        let client = client.map_or_else(OnceLock::new, OnceLock::from);
        let cluster = Cluster { arguments, global, config, client };
        let flow = interruptible(&mut self.signals, cluster.execute(statement)).await?;
        // With a savepoint, `EXPLAIN INSERT` also shows what the job would restore.
        if let (Flow::Continue, Action::Explain(job)) = (flow, &action)
            && job.result_columns().is_none()
            && let Some(restore) = restore_of(&cluster.config)?
        {
            let request =
                perennial_sql::job::request(sql::JOB, job, job_options).map_err(|error| self.failure(&error))?;
            let check = sql::check_savepoint(request, restore, arguments.output, global, &cluster.config);
            return interruptible(&mut self.signals, async { check.await.map(Flow::from) }).await;
        }
        Ok(flow)
    }

    async fn load_catalog(&mut self) -> Result<Flow, Failure> {
        let client = match self.client.take() {
            Some(client) => client,
            None => settings::client(self.global, self.config).await?,
        };
        let (client, session) = (&*self.client.insert(client), &mut self.session);
        let load = async {
            let loaded = session.load_catalog(cluster::catalog(client).await?);
            loaded.map(|()| Flow::Repeat).map_err(|error| Failure::new(Exit::Failed, Error::rendered(session, &error)))
        };
        interruptible(&mut self.signals, Box::pin(load)).await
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
            ended.map(|counts| report_bad_records(&job, counts)).map(|()| printed)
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

pub(super) async fn next_signal(signals: &mut StopSignals) -> Flow {
    match signals.next().await {
        ("SIGINT", _) => Flow::Interrupted,
        _ => Flow::Exit(Exit::Interrupted),
    }
}

async fn interruptible(
    signals: &mut StopSignals,
    request: impl Future<Output = Result<Flow, Failure>>,
) -> Result<Flow, Failure> {
    tokio::select! {
        // Some requests listen for signals too. One that is not consumed here would interrupt the next statement.
        biased;
        flow = next_signal(signals) => {
            eprintln!("interrupted; statements that the cluster has accepted keep running, and SHOW JOBS lists the \
                cluster's jobs");
            Ok(flow)
        }
        flow = request => flow,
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

pub(super) fn print_output(Output { columns, rows, .. }: Output, format: Format) -> Result<Flow, Failure> {
    if columns.is_empty() {
        return Ok(Flow::Continue);
    }
    if columns == [TEXT_COLUMN] && format != Format::Json {
        return output::line(rows.concat().concat().trim_end()).map(|()| Flow::Continue);
    }
    let style = if format == Format::Json { Style::Json } else { Style::Listing };
    after_printing(print_strings(&mut stdout(), style, columns, rows))
}
