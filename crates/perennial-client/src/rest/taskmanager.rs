//! TaskManagers: who offers slots, and on which machine. What only a Java virtual machine has is 0, as in Flink before it was
//! measured.

use perennial_base::unix_ms;
use perennial_rpc::dispatcher::TaskManagerSummary;
use perennial_types::{JobId, TaskManagerId};
use serde::Serialize;

use super::Nothing;

/// A TaskManager in a listing: Flink's `TaskManagerInfo`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskManager {
    id: TaskManagerId,
    path: String,
    /// Every executor has a port of its own.
    data_port: i32,
    jmx_port: i32,
    /// Despite its name this is when it was last heard of.
    time_since_last_heartbeat: u64,
    slots_number: u32,
    free_slots: u32,
    total_resource: Resource,
    free_resource: Resource,
    hardware: Hardware,
    memory_configuration: MemoryConfiguration,
    blocked: bool,
    #[serde(flatten)]
    details: Option<Details>,
    #[serde(flatten)]
    ours: Option<Ours>,
}

/// What only we say of a TaskManager.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Ours {
    pid: u32,
    stale_commands_rejected: u64,
}

/// What is said of one TaskManager, and not in a listing: Flink's `TaskManagerDetailsInfo`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Details {
    allocated_slots: Vec<Slot>,
    metrics: Metrics,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Slot {
    job_id: JobId,
    resource: Resource,
}

/// Flink's `ResourceProfileInfo`. Only the memory for state is divided between slots. Flink counts it in MiB here.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    cpu_cores: f64,
    task_heap_memory: u64,
    task_off_heap_memory: u64,
    managed_memory: u64,
    network_memory: u64,
    extended_resources: Nothing,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Hardware {
    cpu_cores: u32,
    physical_memory: u64,
    /// Flink has the size of its heap there.
    free_memory: u64,
    managed_memory: u64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemoryConfiguration {
    managed_memory: u64,
    #[serde(flatten, serialize_with = "super::zeros")]
    others: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Metrics {
    heap_used: u64,
    heap_committed: u64,
    heap_max: u64,
    #[serde(flatten, serialize_with = "super::zeros")]
    others: &'static str,
    garbage_collectors: [(); 0],
}

/// Fields for which only a Java virtual machine has values.
const OTHER_MEMORY: &str = "frameworkHeap taskHeap frameworkOffHeap taskOffHeap networkMemory \
     jvmMetaspace jvmOverhead totalFlinkMemory totalProcessMemory";
const OTHER_METRICS: &str = "nonHeapUsed nonHeapCommitted nonHeapMax directCount directUsed directMax mappedCount \
     mappedUsed mappedMax memorySegmentsAvailable memorySegmentsTotal nettyShuffleMemorySegmentsAvailable \
     nettyShuffleMemorySegmentsUsed nettyShuffleMemorySegmentsTotal nettyShuffleMemoryAvailable \
     nettyShuffleMemoryUsed nettyShuffleMemoryTotal";

impl Resource {
    /// Of so many slots of a TaskManager.
    fn of(slots: u32, taskmanager: &TaskManagerSummary) -> Self {
        let per_slot = taskmanager.hardware.managed_memory_bytes.checked_div(taskmanager.slots.into()).unwrap_or(0);
        let managed_memory = per_slot.saturating_mul(slots.into()).div_ceil(1 << 20);
        Self { cpu_cores: f64::from(slots), managed_memory, ..Self::default() }
    }
}

impl From<&TaskManagerSummary> for TaskManager {
    fn from(taskmanager: &TaskManagerSummary) -> Self {
        let managed_memory = taskmanager.hardware.managed_memory_bytes;
        Self {
            id: taskmanager.id.clone(),
            path: taskmanager.host.clone(),
            data_port: -1,
            jmx_port: -1,
            time_since_last_heartbeat: unix_ms().saturating_sub(taskmanager.heartbeat_age_ms),
            slots_number: taskmanager.slots,
            free_slots: taskmanager.free_slots,
            total_resource: Resource::of(taskmanager.slots, taskmanager),
            free_resource: Resource::of(taskmanager.free_slots, taskmanager),
            hardware: Hardware {
                cpu_cores: taskmanager.hardware.cpu_cores,
                physical_memory: taskmanager.hardware.memory_bytes,
                free_memory: taskmanager.process.memory_bytes,
                managed_memory,
            },
            memory_configuration: MemoryConfiguration { managed_memory, others: OTHER_MEMORY },
            blocked: taskmanager.slots == 0,
            details: None,
            ours: None,
        }
    }
}

impl TaskManager {
    /// With what is not in a listing.
    pub fn with_details(taskmanager: &TaskManagerSummary) -> Self {
        let slot = |job: &JobId| Slot { job_id: *job, resource: Resource::of(1, taskmanager) };
        let (heap_used, heap_max) = (taskmanager.process.data_bytes, taskmanager.process.memory_bytes);
        let metrics =
            Metrics { heap_used, heap_committed: heap_used, heap_max, others: OTHER_METRICS, garbage_collectors: [] };
        let details = Details { allocated_slots: taskmanager.allocated.iter().map(slot).collect(), metrics };
        Self { details: Some(details), ..Self::from(taskmanager) }
    }

    /// With fields of our own: its process, and the commands of deposed leaders that it refused.
    #[must_use]
    pub fn with_ours(self, taskmanager: &TaskManagerSummary) -> Self {
        let ours = Ours { pid: taskmanager.pid, stale_commands_rejected: taskmanager.stale_commands };
        Self { ours: Some(ours), ..self }
    }
}
