//! Settings of one operator, the same for streams and sinks.

/// The setters of an operator: names, parallelism, chaining, slots.
///
/// The type they are written for has `fn set(&self, setting: &str, change: impl FnOnce(&mut StreamNode)) -> Self`, which
/// finds the node, and `fn environment(&self)`.
macro_rules! operator_settings {
    () => {
        /// Names the operator in listings, logs and errors.
        pub fn name(&self, name: &str) -> Self {
            self.set("name", |node| node.name = name.to_owned())
        }

        /// Gives the operator its identity across versions of the job: its state is found under it.
        ///
        /// Without one its identity follows from the operators in front of it: when they change, its state is not found any more, and
        /// starting from a savepoint is refused.
        pub fn uid(&self, uid: &str) -> Self {
            self.set("uid", |node| node.uid = Some(uid.to_owned()))
        }

        /// Says which version of its state this is: 0 unless set.
        ///
        /// Fields may be added, removed, reordered and widened without it. Raise it for other changes, and say how the old type becomes the new
        /// one with [`migrate_state_from`](Self::migrate_state_from).
        pub fn state_version(&self, version: u32) -> Self {
            self.set("state_version", |node| node.state_version = version)
        }

        /// Says how state of another version is read: the function makes a value of the type that the operator keeps now from one of the type that it
        /// kept then. It runs once for each value, when a job starts from a savepoint or checkpoint of that version.
        ///
        /// ```
        /// # use perennial::prelude::*;
        /// #[derive(Clone, Default, Record)]
        /// struct Mean { sum: f64, count: u64 }
        ///
        /// # fn means(readings: &DataStream<(u32, f64)>) -> DataStream<f64> {
        /// readings
        ///     .key_by(|reading| reading.0)
        ///     .process(|_, (_, value), mean: &mut Mean, out| {
        ///         (mean.sum, mean.count) = (mean.sum + value, mean.count + 1);
        ///         out.collect(mean.sum / mean.count as f64);
        ///         Ok::<_, UserError>(())
        ///     })
        ///     .uid("mean")
        ///     .state_version(2)
        ///     .migrate_state_from(1, |(sum, count): (f32, u32)| Mean { sum: sum.into(), count: count.into() })
        /// # }
        /// ```
        pub fn migrate_state_from<Old, New>(
            &self,
            version: u32,
            migrate: impl Fn(Old) -> New + Send + Sync + 'static,
        ) -> Self
        where
            Old: perennial_types::Record,
            New: perennial_types::Record,
        {
            let migration = perennial_types::layout::Migration::new(version, migrate);
            self.set("migrate_state_from", |node| node.migrations.push(migration))
        }

        /// Sets the number of its subtasks, at least 1.
        pub fn set_parallelism(&self, parallelism: u32) -> Self {
            self.set("set_parallelism", |node| node.parallelism = parallelism)
        }

        /// Sets the number of its key groups, in `1..=32768`: how far its keyed state can be spread.
        pub fn set_max_parallelism(&self, max_parallelism: u32) -> Self {
            self.set("set_max_parallelism", |node| node.max_parallelism = Some(max_parallelism))
        }

        /// Begins a task with this operator: it is not chained to what comes before it.
        pub fn start_new_chain(&self) -> Self {
            self.set("start_new_chain", |node| node.chaining = crate::graph::Chaining::Head)
        }

        /// Makes the operator a task of its own, chained to nothing before or after it.
        pub fn disable_chaining(&self) -> Self {
            self.set("disable_chaining", |node| node.chaining = crate::graph::Chaining::Never)
        }

        /// Chains the operator to its input also if the job has disabled chaining. For `perennial-sql`, whose watermarks are per split.
        #[doc(hidden)]
        pub fn require_chaining(&self) -> Self {
            self.set("require_chaining", |node| node.chaining = crate::graph::Chaining::Required)
        }

        /// Says what the operator computes, which a restore then compares. For `perennial-sql`.
        #[doc(hidden)]
        pub fn defined_as(&self, definition: &perennial_types::layout::Definition) -> Self {
            self.set("defined_as", |node| node.states.push(definition.to_state()))
        }

        /// Puts the operator into a group: subtasks of different groups never share a slot.
        ///
        /// By default that is the group of its inputs if they agree, else `default`.
        pub fn slot_sharing_group(&self, group: &str) -> Self {
            self.set("slot_sharing_group", |node| node.slot_sharing_group = Some(group.to_owned()))
        }
    };
}
pub(crate) use operator_settings;
