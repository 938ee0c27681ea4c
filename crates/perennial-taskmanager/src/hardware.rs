//! The machine, as the system describes it.

use perennial_rpc::taskmanager::Hardware;

/// What the system says of this machine now, with the memory that the options give to state.
pub(crate) fn describe(managed_memory_bytes: u64) -> Hardware {
    let cores = std::thread::available_parallelism().map_or(0, |cores| cores.get() as u32);
    let info = rustix::system::sysinfo();
    let bytes = |units| u64::from(info.mem_unit).saturating_mul(units);
    Hardware {
        cpu_cores: cores,
        memory_bytes: bytes(info.totalram as u64),
        free_memory_bytes: bytes(info.freeram as u64),
        managed_memory_bytes,
    }
}
