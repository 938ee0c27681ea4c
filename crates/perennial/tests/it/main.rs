//! Jobs that run in this process, and what the derives write. One program, because each compiles the operators that it uses.

use std::alloc::System;

use perennial::StreamExecutionEnvironment;

mod alignment;
mod any_speed;
mod async_wait;
mod back_pressure;
mod broadcast;
mod custom;
mod derive;
mod disk_space;
mod enumerator;
mod joins;
mod large_collections;
mod large_windows;
mod local;
mod memory;
mod on_disk;
mod paged_records;
mod recovery;
mod testing;
mod time;
mod windows;

/// A program may name an allocator of its own, though the library brings one.
#[global_allocator]
static ALLOCATOR: System = System;

/// Most tests run at several parallelisms. At parallelism 2 their state has no room in memory, and the results have to be the same.
fn local_env(parallelism: u32) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism);
    if parallelism == 2 {
        env.set_option("taskmanager.memory.managed.size", "1");
    }
    env
}
