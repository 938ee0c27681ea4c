//! The leader: starts the Dispatcher, the ResourceManager and the other services of one epoch.
//!
//! It is made when this member may command and dropped, with all its tasks, when it may not any more. Whatever it knows
//! beyond the log comes back from the TaskManagers, so nothing has to be handed over.

mod history;

use std::sync::Arc;
use std::time::Instant;

use perennial_meta::{MetaStore, ReadError};
use perennial_types::LeaderEpoch;
use tracing::info;

use crate::deployments::{self, Deployments};
use crate::dispatcher::autoscale::Autoscalers;
use crate::dispatcher::ended::EndedJobs;
use crate::dispatcher::{Dispatcher, cancel, recover, retention};
use crate::job_master::masters::Masters;
use crate::leadership::Leadership;
use crate::outages::OutageRecorder;
use crate::outages::contacts::Contacts;
use crate::resource_manager::taskmanagers::TaskManagers;
use crate::settings::Settings;
use crate::sql_gateway::SqlGateway;
use crate::takeover::Takeover;
use crate::takeover::coordinator::TakeoverCoordinator;
use crate::upgrade;
use history::FailoverTimer;

pub(crate) use history::Awaited;

/// The services of one leadership. None of them refers to this struct.
pub(crate) struct Leader {
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) masters: Arc<Masters>,
    pub(crate) taskmanagers: Arc<TaskManagers>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) autoscalers: Arc<Autoscalers>,
    pub(crate) deployments: Arc<Deployments>,
    pub(crate) sql_gateway: Arc<SqlGateway>,
    pub(crate) restore: Arc<TakeoverCoordinator>,
    pub(crate) outages: OutageRecorder,
}

impl Leader {
    /// Takes over: every job of the log that has not ended gets its JobMaster.
    pub(crate) async fn start(
        epoch: LeaderEpoch,
        meta: MetaStore,
        settings: Arc<Settings>,
        ended: EndedJobs,
        contacts: Contacts,
    ) -> Result<Arc<Self>, ReadError> {
        let begun = Instant::now();
        let mut applied = meta.applied();
        let cluster = loop {
            if let Some(cluster) = meta.state().cluster_id()? {
                break cluster;
            }
            // The first leader names the cluster right after its election.
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        };
        let index = *applied.borrow();
        let (recovered, ledger, lost) = recover::read(&settings.resolver, &meta)?;
        let jobs = recovered.len();
        let unverified = deployments::unverified_jobs(&meta.state())?;
        let awaited = recover::awaited(&recovered);
        let takeover = Takeover::new(meta.state(), settings.is_drill)?;

        let leadership = Arc::new(Leadership::new(epoch, cluster, index, meta));
        let masters = Arc::<Masters>::default();
        let expected = awaited.taskmanagers.clone();
        let outages = OutageRecorder::start(&leadership);
        let taskmanagers = TaskManagers::start(&leadership, &settings, &masters, ledger, expected, outages.clone());
        let dispatcher = Dispatcher::start(&leadership, &settings, &taskmanagers, &masters, &ended, &takeover);
        let autoscalers = Arc::new(Autoscalers::new(Arc::clone(&dispatcher)));
        let deployments = Deployments::new(&leadership, &settings, &dispatcher, &taskmanagers, &takeover);
        let sql_gateway = SqlGateway::new(&leadership, &settings, &dispatcher, &masters, &taskmanagers);
        let restore = TakeoverCoordinator::new(&leadership, &settings, &masters, &deployments, &takeover);
        leadership.spawn("upgrade", upgrade::finish_upgrade(leadership.meta.clone()));
        leadership.spawn("autoscaler", Arc::clone(&autoscalers).run());
        leadership.spawn("retention", retention::run(Arc::clone(&dispatcher)));

        for job in recovered {
            dispatcher.take_over(job, &lost, &unverified);
        }
        // These act on the recovered jobs, so they start after the JobMasters.
        leadership.spawn("deployments", deployments::supervise(Arc::clone(&deployments)));
        leadership.spawn("cancellations", cancel::supervise(Arc::clone(&dispatcher)));
        leadership.spawn("takeover", Arc::clone(&restore).run());
        let sessions = Arc::clone(&taskmanagers.sessions);
        let timer = FailoverTimer {
            leadership: Arc::clone(&leadership),
            sessions,
            masters: Arc::clone(&masters),
            ended,
            contacts,
            outages: outages.clone(),
        };
        timer.start(awaited);
        dispatcher.clean_up_ended();
        info!(%epoch, jobs, elapsed_ms = begun.elapsed().as_millis() as u64, "leading");
        Ok(Arc::new(Self {
            leadership,
            settings,
            masters,
            taskmanagers,
            dispatcher,
            autoscalers,
            deployments,
            sql_gateway,
            restore,
            outages,
        }))
    }
}
