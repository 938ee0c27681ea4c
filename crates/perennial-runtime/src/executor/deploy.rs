//! Starts executions: connects each with those it exchanges records with, and gives it to the thread of its slot.

use std::sync::Arc;

use perennial_exchange::{Cork, OutChannel, Room};
use perennial_rpc::taskmanager::{CommandError, Deploy, TaskDeployment};
use perennial_types::{SlotIndex, error_chain};

use super::executions::placement_of;
use super::task_executor::TaskExecutor;
use crate::builder::TaskBuilder;
use crate::slot::{NewTask, Slot};
use crate::wiring::Placement;
use crate::{TaskContext, TaskMeters};

/// Name of a slot's thread.
pub(super) fn slot_name(slot: SlotIndex) -> String {
    format!("slot-{slot}")
}

impl TaskExecutor {
    /// Starts the executions that are not known yet.
    pub(super) fn deploy(&mut self, deploy: &Deploy) -> Result<(), CommandError> {
        if self.stopping {
            return Err(CommandError::Failed("the job's process is stopping".to_owned()));
        }
        self.wiring.reshape(&deploy.vertices);
        let placement =
            placement_of(self.wiring.graph(), deploy, &self.about.taskmanager).map_err(CommandError::Failed)?;
        let _cork = Cork::begin();
        let mut ready = Vec::new();
        for task in &deploy.tasks {
            if self.executions.knows(task.attempt) {
                continue;
            }
            ready.push((task.slot, self.prepare(task, &placement, deploy.run_version_max)?));
        }
        for (slot, task) in ready {
            self.executions.add(task.attempt, slot, &task);
            if let Some(slot) = self.slots.get(&slot) {
                slot.run(task);
            }
        }
        Ok(())
    }

    /// Connects one execution; its code runs later, on the slot's thread.
    fn prepare(
        &mut self,
        task: &TaskDeployment,
        placement: &Placement,
        run_version_max: u32,
    ) -> Result<NewTask, CommandError> {
        let failed = |reason: String| CommandError::Failed(reason);
        let attempt = task.attempt;
        let mut vertices = self.wiring.graph().vertices.iter().zip(&self.about.job.vertices).enumerate();
        let (index, (vertex, factory)) = vertices
            .find(|(_, (vertex, _))| vertex.id == attempt.vertex)
            .ok_or_else(|| failed(format!("internal error: the job has no vertex {}", attempt.vertex)))?;
        if attempt.subtask >= vertex.parallelism {
            return Err(failed(format!("`{}` has no subtask {}", vertex.name, attempt.subtask)));
        }
        if !self.slots.contains_key(&task.slot) {
            let name = slot_name(task.slot);
            let slot = (self.start_slot)(&name)
                .map_err(|error| failed(format!("cannot start the thread of {name}: {error}")))?;
            self.slots.insert(task.slot, slot);
        }
        let signal = self
            .slots
            .get(&task.slot)
            .map(Slot::signal)
            .ok_or_else(|| failed("the task's slot no longer exists".to_owned()))?;
        let meters = Arc::<TaskMeters>::default();
        let room = Arc::new(Room::new(Arc::clone(signal)));
        let input = self.wiring.input(index, attempt, placement);
        input.attach(signal);
        let outputs =
            self.wiring.outputs(index, attempt, placement, &room).map_err(|error| failed(error_chain(&error)))?;
        let channels = outputs.iter().flat_map(|edge| &edge.channels).map(OutChannel::credit_view).collect();
        meters.watch(input.gate(), channels, self.settings.writer.credit);
        let context = TaskContext {
            job: self.about.id,
            cluster: self.about.cluster,
            vertex_name: vertex.name.clone(),
            attempt,
            parallelism: vertex.parallelism,
            max_parallelism: vertex.max_parallelism,
            config: Arc::clone(&self.about.config),
        };
        let restore = task.restore.clone().map(Arc::new);
        let builder = TaskBuilder::new(context, outputs, self.settings, meters, restore, room);
        let builder = builder.with_resolver(self.about.resolver.clone()).with_memory(self.about.memory.of(task.slot));
        let builder = builder.with_watermark_groups(&self.watermark_groups, input.gate().is_some());
        let builder = builder.with_leases(self.leases.clone()).with_run_version_max(run_version_max);
        let builder = match &self.clock {
            Some(clock) => builder.with_clock(clock.of_another_task()),
            None => builder,
        };
        let (factory, cancelled, mailbox) = (Arc::clone(factory), Arc::default(), Arc::default());
        let last_checkpoint = self.settings.last_checkpoint;
        Ok(NewTask { attempt, builder, factory, input, cancelled, mailbox, last_checkpoint })
    }
}
