//! The upper ends of chains that read from exchanges.

use std::marker::PhantomData;

use perennial_exchange::{Encoded, Payload};
use perennial_types::Record;

use crate::pacing::{Sliced, Slicer};
use crate::{ChainEvent, Delivered, Head, Output, SourceStatus, TaskError};

/// Begins a chain that reads records of one type from exchanges: one, or the several of a union.
pub struct InputHead<T> {
    first: Sliced<T>,
    decoded: Vec<T>,
}

impl<T: Record> InputHead<T> {
    /// Feeds `first`.
    pub fn new(first: Box<dyn Output<T>>) -> Self {
        Self { first: Sliced::new(first), decoded: Vec::new() }
    }
}

/// The records that arrived on an input: where they lie, or decoded.
pub(crate) fn records<'a, T: Record>(
    input: usize,
    payload: &'a mut Payload,
    decoded: &'a mut Vec<T>,
) -> Result<(&'a mut Vec<T>, Delivered), TaskError> {
    let mut decode = |bytes: &[u8], count| {
        decoded.clear();
        T::decode_batch(bytes, count, decoded).map_err(|source| TaskError::Decode { input, source })
    };
    match payload {
        Payload::Local(batch) => {
            let batch = if let Some(Encoded { bytes, count }) = batch.downcast_ref() {
                decode(bytes, *count)?;
                decoded
            } else {
                batch.downcast_mut::<Vec<T>>().ok_or_else(|| TaskError::WrongJob {
                    reason: format!("the record type of input {input} differs from the type that its operator reads"),
                })?
            };
            let delivered = Delivered::of(batch.len(), size_of_val(batch.as_slice()));
            Ok((batch, delivered))
        }
        Payload::Remote { bytes, count } => {
            decode(bytes, *count)?;
            let delivered = Delivered::of(decoded.len(), bytes.len());
            Ok((decoded, delivered))
        }
    }
}

fn polled_as_source() -> TaskError {
    TaskError::WrongJob {
        reason: "internal error: a task that reads from upstream tasks was polled as a \
        source"
            .to_owned(),
    }
}

impl<T: Record> Head for InputHead<T> {
    fn deliver(&mut self, input: usize, payload: &mut Payload) -> Result<Delivered, TaskError> {
        let (batch, delivered) = records(input, payload, &mut self.decoded)?;
        self.first.push(batch)?;
        Ok(delivered)
    }

    fn poll_source(&mut self, _max: usize) -> Result<SourceStatus, TaskError> {
        Err(polled_as_source())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.first.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.first.finish()
    }
}

/// An operator with two inputs. It is always the first of its chain.
///
/// The grammar of calls is `(push1 | push2 | control)* finish`; events are about both inputs together.
pub trait TwoInputs<A, B>: Send {
    /// Takes all records of a batch of the first input and leaves it empty, its capacity kept.
    fn push1(&mut self, batch: &mut Vec<A>) -> Result<(), TaskError>;

    /// Takes all records of a batch of the second input and leaves it empty, its capacity kept.
    fn push2(&mut self, batch: &mut Vec<B>) -> Result<(), TaskError>;

    /// As [`Output::control`].
    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError>;

    /// Both inputs have ended: as [`Output::finish`].
    fn finish(&mut self) -> Result<(), TaskError>;
}

/// Begins a chain that reads records of two types from exchanges.
pub struct TwoInputHead<A, B, O> {
    /// In-edges of the first input; those after them belong to the second.
    first_edges: usize,
    operator: O,
    decoded1: Vec<A>,
    decoded2: Vec<B>,
    /// At most one of them has records queued: the task reads nothing until they are processed.
    slicer1: Slicer<A>,
    slicer2: Slicer<B>,
}

/// One input of an operator with two.
struct OneInput<'a, A, B, T, O> {
    operator: &'a mut O,
    push: fn(&mut O, &mut Vec<T>) -> Result<(), TaskError>,
    inputs: PhantomData<fn(A, B)>,
}

fn first_input<A, B, O: TwoInputs<A, B>>(operator: &mut O) -> OneInput<'_, A, B, A, O> {
    OneInput { operator, push: O::push1, inputs: PhantomData }
}

fn second_input<A, B, O: TwoInputs<A, B>>(operator: &mut O) -> OneInput<'_, A, B, B, O> {
    OneInput { operator, push: O::push2, inputs: PhantomData }
}

impl<A, B, T, O: TwoInputs<A, B>> Output<T> for OneInput<'_, A, B, T, O> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        (self.push)(self.operator, batch)
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.operator.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.operator.finish()
    }
}

impl<A, B, O: TwoInputs<A, B>> TwoInputHead<A, B, O> {
    /// Feeds `operator`: its first input from so many in-edges, the second one from the rest.
    pub fn new(first_edges: usize, operator: O) -> Self {
        let (slicer1, slicer2) = (Slicer::new(), Slicer::new());
        Self { first_edges, operator, decoded1: Vec::new(), decoded2: Vec::new(), slicer1, slicer2 }
    }
}

impl<A: Record, B: Record, O: TwoInputs<A, B>> Head for TwoInputHead<A, B, O> {
    fn deliver(&mut self, input: usize, payload: &mut Payload) -> Result<Delivered, TaskError> {
        let Self { first_edges, operator, decoded1, decoded2, slicer1, slicer2 } = self;
        if input < *first_edges {
            let (batch, delivered) = records(input, payload, decoded1)?;
            slicer1.push(batch, &mut first_input(operator))?;
            Ok(delivered)
        } else {
            let (batch, delivered) = records(input, payload, decoded2)?;
            slicer2.push(batch, &mut second_input(operator))?;
            Ok(delivered)
        }
    }

    fn poll_source(&mut self, _max: usize) -> Result<SourceStatus, TaskError> {
        Err(polled_as_source())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if self.slicer1.is_empty() {
            self.slicer2.control(event, &mut second_input(&mut self.operator))
        } else {
            self.slicer1.control(event, &mut first_input(&mut self.operator))
        }
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.operator.finish()
    }
}
