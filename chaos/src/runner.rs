//! Runs scenarios with the options of one command.

use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use perennial_commands::args::{ChaosRun, Global};
use tokio::runtime::Runtime;

use crate::command::prepare;
use crate::console;
use crate::job::Job;
use crate::play::{Plan, play};
use crate::report::Report;
use crate::scenario::Scenario;
use crate::user_options::UserOptions;

pub(crate) struct Runner<'a> {
    job: Job,
    options: &'a ChaosRun,
    global: &'a Global,
    user: &'a UserOptions,
    runtime: Runtime,
}

impl<'a> Runner<'a> {
    pub(crate) fn new(job: Job, options: &'a ChaosRun, global: &'a Global, user: &'a UserOptions) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .context("cannot start the threads of `perennial chaos`")?;
        runtime.block_on(async { console::listen() })?;
        Ok(Self { job, options, global, user, runtime })
    }

    /// With `is_told`, each phase and fault is printed.
    pub(crate) fn run(&self, scenario: &Scenario, seed: u64, is_told: bool) -> Result<Report> {
        let Self { job, options, global, user, runtime } = self;
        let _inside = runtime.enter();
        let configured = user.apply(scenario);
        let directory = &prepare(&configured, seed, job, options)?;
        play(Plan {
            scenario: &configured.scenario,
            user_options: &configured.applied,
            seed,
            job,
            options,
            global,
            directory,
            is_told,
        })?;
        Report::of(directory, true)
    }

    /// Does not wait for requests to members that never answer.
    pub(crate) fn shut_down(self) {
        self.runtime.shutdown_background();
    }
}

/// Maps items on so many threads, and keeps their order. After Ctrl-C, no further item is started.
pub(crate) fn in_parallel<T>(
    threads: u32,
    items: impl Iterator<Item = T> + Send,
    run: impl Fn(T) -> Result<Report> + Sync,
) -> Result<Vec<Report>> {
    let items = Mutex::new(items.enumerate());
    let reports = Mutex::new(Vec::new());
    let next = || items.lock().unwrap_or_else(PoisonError::into_inner).next().filter(|_| !console::is_interrupted());
    let work = || {
        while let Some((number, item)) = next() {
            let report = run(item);
            reports.lock().unwrap_or_else(PoisonError::into_inner).push((number, report));
        }
    };
    std::thread::scope(|scope| (0..threads).for_each(|_| _ = scope.spawn(work)));
    let mut reports = reports.into_inner().unwrap_or_else(PoisonError::into_inner);
    reports.sort_by_key(|(number, _)| *number);
    reports.into_iter().map(|(_, report)| report).collect()
}
