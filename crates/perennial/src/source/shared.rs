//! A source with several outputs, such as the tables of one database log.
//!
//! Each output is an operator in the source's chain, and stores its splits as a source of its own would. A job can therefore add, remove
//! and regroup outputs without losing the position of the others.

use std::any::type_name;
use std::sync::Arc;

use perennial_runtime::{ChainEvent, Output, Sliced, Source, SourceHead, TaskError};
use perennial_types::Record;
use perennial_types::layout::{SPLITS, StateLayout};

use crate::graph::code::{NodeCode, Records, wrong_job};
use crate::graph::{Chaining, NodeKind};
use crate::stream::Port;
use crate::{DataStream, StreamExecutionEnvironment};

impl StreamExecutionEnvironment {
    /// Adds a source with one subtask and `count` outputs. Its records and splits have the index of their output. For
    /// `perennial-connectors`.
    #[doc(hidden)]
    pub fn add_shared_source<T, P, S>(
        &self,
        name: &str,
        count: usize,
        make: impl Fn() -> S + Send + Sync + 'static,
    ) -> Vec<DataStream<T>>
    where
        T: Record,
        P: Record,
        S: Source<(u32, T), Split = (u32, P)> + 'static,
    {
        let code = NodeCode::Head(Arc::new(move |context, outputs| {
            let owners = if count == 1 { &[context.operator][..] } else { &context.chained };
            if owners.len() != count {
                return Err(wrong_job("the outputs of a shared source must stay in its chain and slot sharing group"));
            }
            let owners = owners.iter().map(|owner| context.builder.state_of(owner, &owner.name));
            let owners = owners.collect::<Result<_, _>>()?;
            let outputs = outputs.all::<T>()?.into_iter().map(|output| (Vec::new(), Sliced::new(output)));
            let first = Box::new(Demultiplexer(outputs.collect()));
            let (of, counters) = (context.state()?, Arc::clone(&context.counters));
            Ok(Box::new(SourceHead::with_split_owners(of, owners, make(), &context.runtime(), counters, first)?))
        }));
        let output = Some((type_name::<T>(), Records::<T>::code()));
        let head = self.add_node(NodeKind::Source, name, code, type_name::<()>(), output);
        self.update(head, |node| (node.parallel, node.parallelism) = (false, 1));
        let states = || vec![StateLayout::plain::<P>(SPLITS)];
        if count == 1 {
            return vec![DataStream::new(self.clone(), vec![Port::main(head)]).keeping(states())];
        }
        let add_output = |index: usize| {
            let output = if index == 0 { Some(0) } else { self.side_output::<T>(head, &index.to_string()) };
            let ports = output.map(|output| Port { output, ..Port::main(head) });
            let input = DataStream::<T>::new(self.clone(), ports.into_iter().collect());
            let stream = input.add_operator::<T>(name, |_, outputs| Ok(Box::new(outputs.main::<T>()?)));
            for port in stream.ports() {
                self.update(port.node, |node| {
                    (node.parallel, node.parallelism, node.chaining) = (false, 1, Chaining::Required);
                });
            }
            stream.keeping(states())
        };
        (0..count).map(add_output).collect()
    }
}

/// A buffer and an output for each index.
struct Demultiplexer<T>(Vec<(Vec<T>, Sliced<T>)>);

impl<T: Send> Output<(u32, T)> for Demultiplexer<T> {
    fn push(&mut self, batch: &mut Vec<(u32, T)>) -> Result<(), TaskError> {
        for (index, record) in batch.drain(..) {
            let output = self.0.get_mut(index as usize);
            output.ok_or_else(|| wrong_job("internal error: a source has used an unknown output"))?.0.push(record);
        }
        let mut filled = self.0.iter_mut().filter(|(records, _)| !records.is_empty());
        filled.try_for_each(|(records, output)| output.push(records))
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.0.iter_mut().try_for_each(|(_, output)| output.control(event))
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.0.iter_mut().try_for_each(|(_, output)| output.finish())
    }
}
