//! Which TaskManagers a JobManager hears: asked by the leader before it gives one up, of the JobManagers that do not lead.
//!
//! TaskManagers keep a stream to every JobManager and say on each that they live. So a TaskManager that is silent here and
//! heard there is well, and it is the way between that is broken.
//!
//! The answer also says which cluster the JobManager is of, and what it can read.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use perennial_types::{ClusterId, TaskManagerId};
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};

use crate::WireError;
use crate::dispatcher::Unavailable;
use crate::grpc::client::Caller;
use crate::grpc::file::Peer;
use crate::transport::{Channel, explain};
use crate::wire::pb;

/// A TaskManager with a stream to the JobManager that was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attendant {
    /// Who it is.
    pub taskmanager: TaskManagerId,
    /// Since its last heartbeat.
    pub silence: Duration,
    /// Since its last [pulse](crate::taskmanager::Pulse). Zero if it sends none, or if the JobManager cannot tell.
    pub pulse_silence: Duration,
}

/// What a JobManager says of itself and of those it hears.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attending {
    /// Every TaskManager with a stream to it, once.
    pub attendants: Vec<Attendant>,
    /// Its cluster; none before it has one, and from one of the first releases.
    pub cluster: Option<ClusterId>,
    /// Which commands of the metadata log it reads; 0 from one of the first releases.
    pub commands_read: u32,
}

/// Asks one JobManager whom it hears.
#[async_trait]
pub trait AttendanceGateway: Send + Sync + 'static {
    /// Answered whether or not it leads.
    async fn attending(&self) -> Result<Attending, Unavailable>;
}

/// Offers a gateway as a gRPC service.
#[derive(Clone)]
pub struct AttendanceServer {
    gateway: Arc<dyn AttendanceGateway>,
}

impl AttendanceServer {
    /// Offers this gateway.
    pub fn new(gateway: impl AttendanceGateway) -> Self {
        Self { gateway: Arc::new(gateway) }
    }

    /// Adds the service to a listener's routes.
    pub fn add_to(self, routes: &mut RoutesBuilder) {
        routes.add_service(pb::attendance_server::serve(self));
    }
}

#[tonic::async_trait]
impl pb::attendance_server::Attendance for AttendanceServer {
    async fn attending(&self, _: Request<pb::AttendingRequest>) -> Result<Response<pb::AttendingResponse>, Status> {
        match self.gateway.attending().await {
            Ok(Attending { attendants, cluster, commands_read }) => Ok(Response::new(pb::AttendingResponse {
                attendants: attendants.into_iter().map(Into::into).collect(),
                cluster: cluster.map(|cluster| cluster.as_bytes().to_vec()).unwrap_or_default().into(),
                commands_read,
            })),
            Err(error) => Err(Status::unavailable(error.to_string())),
        }
    }
}

/// One JobManager, asked over gRPC. Connects when first used and again after a loss.
#[derive(Debug, Clone)]
pub struct AttendanceClient {
    client: pb::attendance_client::AttendanceClient,
    peer: Peer,
    deadline: Duration,
}

impl AttendanceClient {
    /// A client of the JobManager behind `channel` that waits so long for an answer; `endpoint` names it in errors.
    pub fn new(channel: Channel, endpoint: impl Into<String>, deadline: Duration) -> Self {
        let client = pb::attendance_client::AttendanceClient(Caller::new(channel));
        Self { client, peer: Peer(endpoint.into()), deadline }
    }
}

#[async_trait]
impl AttendanceGateway for AttendanceClient {
    async fn attending(&self) -> Result<Attending, Unavailable> {
        let call = self.client.attending(pb::AttendingRequest {});
        match tokio::time::timeout(self.deadline, call).await {
            Ok(Ok(response)) => {
                let pb::AttendingResponse { attendants, cluster, commands_read } = response.into_inner();
                let attendants = attendants.into_iter().map(TryInto::try_into).collect::<Result<_, WireError>>();
                let attendants = attendants.map_err(|error| self.peer.unreachable(error))?;
                let cluster = <[u8; 16]>::try_from(cluster.as_ref()).ok().map(ClusterId::from_bytes);
                Ok(Attending { attendants, cluster, commands_read })
            }
            Ok(Err(status)) => Err(self.peer.unreachable(explain(&status))),
            Err(_) => Err(self.peer.unreachable(format_args!("no answer within {} ms", self.deadline.as_millis()))),
        }
    }
}

impl From<Attendant> for pb::Attendant {
    fn from(attendant: Attendant) -> Self {
        let [silence_ms, pulse_silence_ms] = [attendant.silence, attendant.pulse_silence]
            .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        Self { taskmanager: attendant.taskmanager.0, silence_ms, pulse_silence_ms }
    }
}

impl TryFrom<pb::Attendant> for Attendant {
    type Error = WireError;

    fn try_from(attendant: pb::Attendant) -> Result<Self, WireError> {
        let pb::Attendant { taskmanager, silence_ms, pulse_silence_ms } = attendant;
        if taskmanager.is_empty() {
            return Err(WireError::missing("attendant.taskmanager"));
        }
        let [silence, pulse_silence] = [silence_ms, pulse_silence_ms].map(Duration::from_millis);
        Ok(Self { taskmanager: TaskManagerId(taskmanager), silence, pulse_silence })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attendants_come_back_as_they_were_and_need_a_name() {
        let [silence, pulse_silence] = [7, 5].map(Duration::from_millis);
        let one = Attendant { taskmanager: TaskManagerId("tm-1".to_owned()), silence, pulse_silence };
        assert_eq!(Attendant::try_from(pb::Attendant::from(one.clone())), Ok(one));
        assert_eq!(Attendant::try_from(pb::Attendant::default()).unwrap_err().field, "attendant.taskmanager");
    }
}
