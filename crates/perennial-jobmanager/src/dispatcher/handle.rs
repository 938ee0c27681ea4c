//! The Dispatcher as this member offers it: takes each request to the member that answers it.
//!
//! Clients and REST get a handle that forwards. Other members get one that does not, so no request can travel in circles.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use perennial_base::{BoxFuture, boxed};
use perennial_rpc::dispatcher::request::{self, AnyRequest, AnyResponse, Responder};
use perennial_rpc::dispatcher::{Answer, DispatcherClient, DispatcherGateway, Query, RequestError, Unavailable, query};
use perennial_rpc::group::Node;
use perennial_rpc::transport;
use perennial_types::JobId;
use perennial_types::planted::Bug;

use super::{Local, handlers};
use crate::role::{RoleWatch, Route, at_leader, while_leading};
use crate::sql::StatementRunner;
use crate::sql_gateway;

/// Connections to other members kept for forwarding: more than a group has members.
const CLIENTS_MAX: usize = 16;

/// The Dispatcher, wherever the leader is. Cheap to clone.
///
/// A request waits up to two seconds for an election to end. It is retried if the leader changes or is not reached, which is safe
/// because every request is idempotent.
#[derive(Clone)]
pub struct DispatcherHandle {
    local: Local,
    role: RoleWatch,
    /// Whether requests are forwarded to other members.
    forwards: bool,
    clients: Arc<Mutex<HashMap<String, DispatcherClient>>>,
}

impl std::fmt::Debug for DispatcherHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DispatcherHandle").field("this", &self.local.this).finish_non_exhaustive()
    }
}

#[async_trait]
impl DispatcherGateway for DispatcherHandle {
    async fn dispatch(&self, mut request: AnyRequest) -> Result<AnyResponse, RequestError> {
        match &mut request {
            // The id is chosen before the first attempt, so that whichever attempt is recorded creates the same job.
            AnyRequest::Submit(request::Submit(submit)) => _ = submit.job.get_or_insert_with(JobId::random),
            AnyRequest::Query(Query::Job(query::Job(job))) if Bug::FollowerAnswersReads.is_planted() => {
                return Ok(AnyResponse::Query(Box::new(Answer::Job(self.local.applied_job(*job)?.value))));
            }
            AnyRequest::Query(Query::Inspect(query::Inspect(Node::JobManager(who), _))) if self.forwards => {
                if let Some(other) = self.local.meta.member(who).filter(|member| member.id != self.local.this) {
                    *who = other.name;
                    return self.inspect_other(&other.address, request).await;
                }
            }
            _ => {}
        }
        match request.responder() {
            Responder::AnyMember => boxed(handlers::handle(&self.local, None, request)).await,
            Responder::Leader => {
                at_leader(&self.role, self.forwards, |route| self.attempt(route, request.clone())).await
            }
        }
    }
}

impl DispatcherHandle {
    pub(crate) fn new(local: Local, role: RoleWatch) -> Self {
        Self { local, role, forwards: true, clients: Arc::default() }
    }

    /// The handle for other members. Unless this member leads, it refuses the leader's requests, and names the leader.
    pub(crate) fn without_forwarding(&self) -> Self {
        Self { forwards: false, ..self.clone() }
    }

    /// Carries out the statements of the SQL gateway with `runner` whenever this member leads, and lets it reach the replication
    /// slots of SQL deployments. Ends with the JobManager.
    pub fn serve_sql(&self, runner: Arc<dyn StatementRunner>) -> BoxFuture<'static, ()> {
        let dispatcher: Arc<dyn DispatcherGateway> = Arc::new(self.without_forwarding());
        boxed(while_leading(self.role.clone(), move |leader| {
            let (dispatcher, runner) = (Arc::clone(&dispatcher), Arc::clone(&runner));
            async move {
                let statements = sql_gateway::supervise(&leader.sql_gateway, &dispatcher, &runner);
                tokio::join!(statements, leader.deployments.idle_slots.watch(&runner));
            }
        }))
    }

    fn attempt(&self, route: Route, request: AnyRequest) -> BoxFuture<'_, Result<AnyResponse, RequestError>> {
        boxed(async move {
            match &route {
                Route::Here(leader) => handlers::handle(&self.local, Some(leader), request).await,
                Route::There(address) => {
                    let client = self.client(address)?;
                    tokio::select! {
                        response = client.dispatch(request) => response,
                        // A leader that is paused or cut off would never answer.
                        () = route.over(&self.role) => {
                            Err(Unavailable::NoLeader { reason: "the leader has changed while the request was in \
                                progress".to_owned() }.into())
                        }
                    }
                }
            }
        })
    }

    async fn inspect_other(&self, address: &str, request: AnyRequest) -> Result<AnyResponse, RequestError> {
        match self.client(address)?.dispatch(request).await {
            // Not `Unreachable`: the client has reached this member, and would retry at another one in vain.
            Err(RequestError::Unavailable(Unavailable::Unreachable { .. })) => {
                Ok(AnyResponse::Query(Box::new(Answer::Inspect(None))))
            }
            response => response,
        }
    }

    fn client(&self, address: &str) -> Result<DispatcherClient, Unavailable> {
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(address) {
            return Ok(client.clone());
        }
        let unreachable = |error: transport::AddressError| Unavailable::Unreachable { reason: error.to_string() };
        let client = DispatcherClient::new(transport::member(address).map_err(unreachable)?, address);
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(address.to_owned(), client.clone());
        Ok(client)
    }
}
