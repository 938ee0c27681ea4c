//! Messages as gRPC carries them.
//!
//! tonic's code for a call is generic in both messages, and is large. Here it is compiled for one pair: a message that can write
//! itself, and bytes. What is generic is left to a few lines in [`super::client`] and [`super::server`].

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use prost::Message;
use tokio_stream::{Stream, StreamExt};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Status, Streaming};

/// A message that is sent.
pub(crate) trait Outgoing: Send + Sync {
    /// Writes it into its frame.
    fn write(&self, frame: &mut EncodeBuf<'_>) -> Result<(), Status>;
}

impl<M: Message> Outgoing for M {
    fn write(&self, frame: &mut EncodeBuf<'_>) -> Result<(), Status> {
        self.encode(frame).map_err(|error| Status::internal(error.to_string()))
    }
}

/// How messages get into frames and out of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Frames;

impl Codec for Frames {
    type Encode = Box<dyn Outgoing>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for Frames {
    type Item = Box<dyn Outgoing>;
    type Error = Status;

    fn encode(&mut self, message: Box<dyn Outgoing>, frame: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.write(frame)
    }
}

impl Decoder for Frames {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, frame: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(frame.copy_to_bytes(frame.remaining())))
    }
}

/// Reads a message.
pub(super) fn read<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// The only message of one side of a call.
pub(super) async fn only(messages: &mut Streaming<Bytes>) -> Result<Bytes, Status> {
    let message = messages
        .message()
        .await?
        .ok_or_else(|| Status::internal("the gRPC call ended without the expected message"))?;
    // After it comes what the peer makes of the call.
    messages.trailers().await?;
    Ok(message)
}

/// Messages that arrive, in the order they were sent.
#[derive(Debug)]
pub(crate) struct Messages<M> {
    bytes: Streaming<Bytes>,
    of: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Messages<M> {
    pub(super) fn new(bytes: Streaming<Bytes>) -> Self {
        Self { bytes, of: PhantomData }
    }

    /// The next one; `None` after the last.
    pub(crate) async fn message(&mut self) -> Result<Option<M>, Status> {
        self.next().await.transpose()
    }
}

impl<M: Message + Default> Stream for Messages<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let bytes = ready!(Pin::new(&mut self.bytes).poll_next(context));
        Poll::Ready(bytes.map(|bytes| bytes.and_then(read)))
    }
}
