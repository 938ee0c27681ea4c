//! The TaskManager conversation over gRPC: the gateway a JobManager implements, and both adapters.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use perennial_base::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};

use super::{FromTaskManager, ToTaskManager};
use crate::grpc;
use crate::grpc::client::Caller;
use crate::grpc::frames::Messages;
use crate::grpc::server::Answers;
use crate::transport::{Whom, connect, peer_timeout};
use crate::wire::{WireError, pb};
use pb::task_manager_gateway_client::TaskManagerGatewayClient;
use pb::task_manager_gateway_server as server;

/// Messages a side may have under way on one stream before its sender waits.
///
/// A failover makes a burst of one message per execution; this holds that of a large TaskManager.
pub const STREAM_CAPACITY: usize = 1024;

/// Why an attachment could not be made, or ended.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// Nobody answers there, or somebody who does not serve TaskManagers. Try again later.
    #[error("cannot reach the JobManager at {address}: {reason}")]
    Unreachable {
        /// What was dialled.
        address: String,
        /// Why it failed, with all causes.
        reason: String,
    },
    /// The connection broke. Dial again.
    #[error("connection lost: {reason}")]
    Lost {
        /// Why, with all causes.
        reason: String,
    },
    /// The peer sent what is not a message of this conversation. Its connection is not used any more.
    #[error(transparent)]
    Malformed(#[from] WireError),
}

/// The messages of the other side, in the order they were sent. Ends after the first error.
pub struct Incoming<T> {
    messages: Pin<Box<dyn Stream<Item = Result<T, AttachError>> + Send>>,
}

impl<T: Send + 'static> Incoming<T> {
    /// The next message; `None` after an orderly end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Result<T, AttachError>> {
        self.messages.next().await
    }
}

impl<T> Stream for Incoming<T> {
    type Item = Result<T, AttachError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.messages.as_mut().poll_next(context)
    }
}

fn incoming<W, T>(stream: Messages<W>) -> Incoming<T>
where
    W: prost::Message + Default + 'static,
    T: TryFrom<W, Error = WireError> + Send + 'static,
{
    let mut ended = false;
    let messages = stream.map(|message| match message {
        Ok(message) => T::try_from(message).map_err(AttachError::Malformed),
        Err(status) => Err(AttachError::Lost { reason: grpc::causes(&status) }),
    });
    Incoming {
        messages: Box::pin(messages.take_while(move |message| !std::mem::replace(&mut ended, message.is_err()))),
    }
}

/// What a JobManager does for TaskManagers.
pub trait TaskManagerGateway: Send + Sync + 'static {
    /// A TaskManager has opened its stream. The answer is what this JobManager tells it, first of all who leads.
    ///
    /// Must not block: the work belongs to a task of the implementor. The TaskManager is gone when `from` ends or
    /// the returned channel is closed; dropping the channel's sender ends the conversation.
    fn attach(&self, peer: Option<SocketAddr>, from: Incoming<FromTaskManager>) -> mpsc::Receiver<ToTaskManager>;
}

/// Offers a [`TaskManagerGateway`] as a gRPC service.
#[derive(Clone)]
pub struct TaskManagerServer {
    gateway: Arc<dyn TaskManagerGateway>,
}

impl TaskManagerServer {
    /// Offers this gateway.
    pub fn new(gateway: impl TaskManagerGateway) -> Self {
        Self { gateway: Arc::new(gateway) }
    }

    /// Adds the service to a listener's routes.
    pub fn add_to(self, routes: &mut RoutesBuilder) {
        routes.add_service(server::serve(self).message_bytes_max(grpc::MESSAGE_BYTES_MAX));
    }
}

#[tonic::async_trait]
impl server::TaskManagerGateway for TaskManagerServer {
    async fn attach(
        &self,
        request: Request<Messages<pb::TaskManagerMessage>>,
    ) -> Result<Response<Answers<pb::JobManagerMessage>>, Status> {
        let peer = request.remote_addr();
        let to = self.gateway.attach(peer, incoming(request.into_inner()));
        let mut response =
            Response::<Answers<_>>::new(Box::pin(ReceiverStream::new(to).map(|message| Ok(message.into()))));
        grpc::padding::pad(response.metadata_mut());
        Ok(response)
    }
}

/// Both directions of a TaskManager's stream.
pub type Attached = (mpsc::Sender<FromTaskManager>, Incoming<ToTaskManager>);

/// Opens a TaskManager's stream to the JobManager at `address` (`host:port`).
///
/// Dropping the sender ends the conversation in an orderly way. A peer that vanishes without a word is noticed within
/// four seconds. These times grow with `heartbeat.timeout`.
///
/// # Errors
/// [`AttachError::Unreachable`] with the exact cause, at the latest after the lookup of the host name, a second for the
/// connection and two for the answer.
pub fn attach(address: &str) -> BoxFuture<'_, Result<Attached, AttachError>> {
    Box::pin(async move {
        let unreachable = |reason: String| AttachError::Unreachable { address: address.to_owned(), reason };
        let endpoint = grpc::endpoint(address).map_err(|error| unreachable(grpc::causes(&error)))?;
        let channel = connect(&endpoint, Whom::Member).await.map_err(|error| unreachable(grpc::causes(&error)))?;
        let dial = async {
            let client =
                TaskManagerGatewayClient(Caller::new(channel).padded().message_bytes_max(grpc::MESSAGE_BYTES_MAX));
            let (sender, outgoing) = mpsc::channel::<FromTaskManager>(STREAM_CAPACITY);
            let outgoing = ReceiverStream::new(outgoing).map(pb::TaskManagerMessage::from);
            let answer = client.attach(outgoing).await.map_err(|status| grpc::causes(&status))?;
            Ok::<_, String>((sender, incoming(answer.into_inner())))
        };
        let timeout = peer_timeout(2 * grpc::CONNECT_TIMEOUT);
        match tokio::time::timeout(timeout, dial).await {
            Ok(attached) => attached.map_err(unreachable),
            Err(_) => Err(unreachable(format!("no answer within {} s", timeout.as_secs()))),
        }
    })
}
