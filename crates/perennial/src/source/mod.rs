//! The sources that need nothing but this process, and the way to sources of the user's own.

mod collection;
mod divide;
mod generator;
mod sequence;
mod shared;

use std::any::type_name;
use std::convert::identity;
use std::marker::PhantomData;
use std::sync::Arc;

use perennial_runtime::{Route, Source, SourceHead, TaskContext, TaskError, UserError, splits_state};
use perennial_types::{Record, ShipStrategy};

use crate::graph::code::{NodeCode, Records};
use crate::graph::{Chaining, NodeId, NodeKind};
use crate::stream::{Partition, Port};
use crate::{DataStream, StreamExecutionEnvironment};

pub use generator::Generated;

impl StreamExecutionEnvironment {
    /// Reads from a custom source: `make` creates one for each subtask, where that subtask runs.
    ///
    /// Watermarks that are assigned directly after it are tracked per split. An error of `make` fails the task with its text.
    pub fn add_source<T, S, E, F>(&self, name: &str, make: F) -> DataStream<T>
    where
        T: Record,
        S: Source<T> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<S, E> + Send + Sync + 'static,
    {
        let node = self.add_source_node(name, type_name::<()>(), make, identity);
        DataStream::new(self.clone(), vec![Port::main(node)])
    }

    /// As [`add_source`](Self::add_source), for a source that has exactly one subtask, such as one connection.
    pub fn add_single_source<T, S, E, F>(&self, name: &str, make: F) -> DataStream<T>
    where
        T: Record,
        S: Source<T> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<S, E> + Send + Sync + 'static,
    {
        let node = self.add_source_node(name, type_name::<()>(), make, identity);
        self.update(node, |node| (node.parallel, node.parallelism) = (false, 1));
        DataStream::new(self.clone(), vec![Port::main(node)])
    }

    /// Discovers splits while the job runs. Flink's `SplitEnumerator`.
    ///
    /// The enumerator is a source with one subtask whose records are splits. Each goes to the [reader](Splits::read_with) that has
    /// received the least `weight` so far. The stream ends when the enumerator has finished and all splits are read.
    pub fn add_enumerator<T, S, E, F>(&self, name: &str, make: F, weight: fn(&T) -> u64) -> Splits<T>
    where
        T: Record,
        S: Source<T> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<S, E> + Send + Sync + 'static,
    {
        let node =
            self.add_source_node(&format!("{name} Enumerator"), type_name::<()>(), make, SourceHead::enumerating);
        let balanced = Partition::with_route::<T>(ShipStrategy::Custom, move || {
            let mut given = Vec::new();
            Route::Custom(Box::new(move |split, readers| to_the_least(&mut given, weight(split), readers)))
        });
        Splits { env: self.clone(), name: name.to_owned(), node, balanced, of: PhantomData }
    }

    fn add_source_node<T: Record, S: Source<T> + 'static, E: Into<UserError>>(
        &self,
        name: &str,
        input_type: &'static str,
        make: impl Fn(&TaskContext) -> Result<S, E> + Send + Sync + 'static,
        connect: impl Fn(SourceHead<T, S>) -> SourceHead<T, S> + Send + Sync + 'static,
    ) -> NodeId {
        let code = NodeCode::Head(Arc::new(move |context, outputs| {
            let source = make(context.task).map_err(|error| TaskError::user(context.name, error))?;
            let counters = Arc::clone(&context.counters);
            let head = SourceHead::new(context.state()?, source, &context.runtime(), counters, outputs.main()?)?;
            Ok(Box::new(connect(head)))
        }));
        let output = Some((type_name::<T>(), Records::<T>::code()));
        let node = self.add_node(NodeKind::Source, name, code, input_type, output);
        self.update(node, |node| node.states = vec![splits_state::<T, S>()]);
        node
    }
}

/// The splits of a source, as its enumerator gives them out.
#[must_use = "no source reads these splits"]
pub struct Splits<S> {
    env: StreamExecutionEnvironment,
    name: String,
    node: NodeId,
    /// Gives each split to one reader.
    balanced: Partition,
    of: PhantomData<fn() -> S>,
}

impl<S: Record> Splits<S> {
    /// Reads the splits: `make` creates a source for each subtask, which gets its splits through [`Source::add_split`].
    pub fn read_with<T, R, E, F>(self, make: F) -> DataStream<T>
    where
        T: Record,
        R: Source<T, Split = S> + 'static,
        E: Into<UserError>,
        F: Fn(&TaskContext) -> Result<R, E> + Send + Sync + 'static,
    {
        let Self { env, name, node: splits, balanced, .. } = self;
        let readers = env.add_source_node(&name, type_name::<S>(), make, SourceHead::enumerated);
        env.update(splits, |node| {
            (node.parallel, node.parallelism, node.enumerates) = (false, 1, Some(readers));
        });
        env.update(readers, |node| node.chaining = Chaining::Head);
        env.connect(&[Port { partition: Some(balanced), ..Port::main(splits) }], readers);
        DataStream::new(env, vec![Port::main(readers)])
    }
}

/// The reader that was given the least so far, which is given so much now.
fn to_the_least(given: &mut Vec<u64>, weight: u64, readers: u32) -> u32 {
    given.resize(readers as usize, 0);
    let Some((reader, so_far)) = (0..).zip(given.iter_mut()).min_by_key(|(_, so_far)| **so_far) else { return 0 };
    // Also a split that weighs nothing is some work.
    *so_far = so_far.saturating_add(weight.max(1));
    reader
}
