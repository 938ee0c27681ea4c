//! The side that asks.

use std::pin::Pin;

use bytes::Bytes;
use perennial_base::BoxFuture;
use prost::Message;
use tokio_stream::{Stream, StreamExt};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Response, Status, Streaming};

use super::frames::{Frames, Messages, Outgoing, only, read};
use crate::transport::{Channel, Progress, Streamed, show_token};

type Questions = Pin<Box<dyn Stream<Item = Box<dyn Outgoing>> + Send>>;

/// Calls what one process serves. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    grpc: Grpc<Channel>,
    /// Whether the token of this process goes with each call.
    shows_token: bool,
    is_padded: bool,
    progress: Option<Progress>,
}

impl Caller {
    /// Calls over this channel.
    pub(crate) fn new(channel: impl Into<Channel>) -> Self {
        Self { grpc: Grpc::new(channel.into()), shows_token: false, is_padded: false, progress: None }
    }

    /// Shows the token of this process, if it has one.
    pub(crate) fn with_token(self) -> Self {
        Self { shows_token: true, ..self }
    }

    /// Adds [padding](super::padding) to each request.
    pub(crate) fn padded(self) -> Self {
        Self { is_padded: true, ..self }
    }

    /// Counts the bytes of the answers.
    pub(crate) fn counting(self, progress: Progress) -> Self {
        Self { progress: Some(progress), ..self }
    }

    /// Takes and sends messages of so many bytes.
    pub(crate) fn message_bytes_max(mut self, bytes: usize) -> Self {
        self.grpc = self.grpc.max_decoding_message_size(bytes).max_encoding_message_size(bytes);
        self
    }

    /// One message each way.
    pub(crate) async fn unary<A: Message + Default>(
        &self,
        path: &'static str,
        question: impl Message + 'static,
    ) -> Result<Response<A>, Status> {
        Ok(Response::new(read(self.ask(path, Box::new(question)).await?)?))
    }

    /// One message there, many back.
    pub(crate) async fn server_streaming<A: Message + Default>(
        &self,
        path: &'static str,
        question: impl Message + 'static,
    ) -> Result<Response<Messages<A>>, Status> {
        let question: Box<dyn Outgoing> = Box::new(question);
        let answers = self.open(path, one(question)).await?;
        Ok(Response::new(Messages::new(answers)))
    }

    /// Many messages there, one back.
    pub(crate) async fn client_streaming<Q: Message + 'static, A: Message + Default>(
        &self,
        path: &'static str,
        questions: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Response<A>, Status> {
        let mut answers = self.open(path, many(questions)).await?;
        Ok(Response::new(read(only(&mut answers).await?)?))
    }

    /// Many messages each way.
    pub(crate) async fn streaming<Q: Message + 'static, A: Message + Default>(
        &self,
        path: &'static str,
        questions: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Response<Messages<A>>, Status> {
        Ok(Response::new(Messages::new(self.open(path, many(questions)).await?)))
    }

    fn ask(&self, path: &'static str, question: Box<dyn Outgoing>) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move {
            let mut answers = self.open(path, one(question)).await?;
            only(&mut answers).await
        })
    }

    fn open(
        &self,
        path: &'static str,
        mut request: Request<Questions>,
    ) -> BoxFuture<'_, Result<Streaming<Bytes>, Status>> {
        Box::pin(async move {
            let mut grpc = self.grpc.clone();
            grpc.ready().await.map_err(Status::from_error)?;
            if self.shows_token {
                show_token(request.metadata_mut());
            }
            if self.is_padded {
                super::padding::pad(request.metadata_mut());
            }
            if let Some(progress) = &self.progress {
                request.extensions_mut().insert(progress.clone());
            }
            let answers = grpc.streaming(request, PathAndQuery::from_static(path), Frames).await?;
            Ok(answers.into_inner())
        })
    }
}

fn one(question: Box<dyn Outgoing>) -> Request<Questions> {
    Request::new(Box::pin(tokio_stream::once(question)))
}

fn many<Q: Message + 'static>(questions: impl Stream<Item = Q> + Send + 'static) -> Request<Questions> {
    let questions = questions.map(|question| -> Box<dyn Outgoing> { Box::new(question) });
    let mut request = Request::new(Box::pin(questions) as Questions);
    request.extensions_mut().insert(Streamed);
    request
}
